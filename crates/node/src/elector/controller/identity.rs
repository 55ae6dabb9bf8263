//! The broker id that a broker gets from the controller for life, and its files.
//!
//! `brokerIdentity` has `cluster#name#id`. While the broker applies for an id, `brokerIdentity-temp`
//! has the same with a check code, so that a crash does not waste the id.

use std::path::{Path, PathBuf};

use anyhow::Context;
use skua_config::Settings;
use skua_protocol::ResponseCode;
use skua_protocol::blocking::block_in_place;
use skua_protocol::request::{
    ControllerApplyBrokerId, ControllerGetNextBrokerId, ControllerRegisterBroker,
};

use super::controllers::{ControllerClient, refusal};
use crate::runtime::Runtime;

pub(super) struct BrokerIdentity {
    runtime: Runtime,
    pub cluster: String,
    pub name: String,
    /// The broker's address for requests.
    pub address: String,
    path: PathBuf,
}

impl BrokerIdentity {
    /// Fails if the store belongs to another cluster or broker name.
    pub(crate) fn open(
        runtime: Runtime,
        settings: &Settings,
        address: String,
    ) -> anyhow::Result<Self> {
        let default = Path::new(&settings.store.store_path_root_dir).join("brokerIdentity");
        let path =
            settings.store.store_path_broker_identity.as_ref().map_or(default, PathBuf::from);
        let names = &settings.broker;
        let (cluster, name) = (names.broker_cluster_name.clone(), names.broker_name.clone());
        let identity = Self { runtime, cluster, name, address, path };
        identity.read(&identity.path)?;
        Ok(identity)
    }

    fn prefix(&self) -> String {
        format!("{}#{}#", self.cluster, self.name)
    }

    /// The id and the check code in a file.
    fn read(&self, path: &Path) -> anyhow::Result<Option<(i64, String)>> {
        let runtime = &self.runtime;
        let Some(text) = block_in_place(|| runtime.disk().read_text(path))? else {
            return Ok(None);
        };
        let parsed = text.trim().strip_prefix(&self.prefix()).and_then(|rest| {
            let (id, code) = rest.split_once('#').unwrap_or((rest, ""));
            Some((id.parse().ok().filter(|id| *id > 0)?, code.to_owned()))
        });
        parsed.map(Some).with_context(|| {
            let (path, prefix) = (path.display(), self.prefix());
            format!("{path} has {text:?}, but brokerClusterName and brokerName need \"{prefix}ID\"")
        })
    }

    fn write(&self, path: &Path, rest: &str) -> anyhow::Result<()> {
        let runtime = &self.runtime;
        let text = self.prefix() + rest;
        Ok(block_in_place(|| runtime.disk().replace(path, text.as_bytes()))?)
    }

    /// Tells the controller this broker's address, and returns the broker's id.
    pub(crate) async fn register(&self, controllers: &ControllerClient) -> anyhow::Result<i64> {
        let runtime = &self.runtime;
        let id = match self.read(&self.path)? {
            Some((id, _)) => id,
            None => self.apply(controllers).await?,
        };
        let register = ControllerRegisterBroker {
            cluster_name: Some(self.cluster.as_str().into()),
            broker_name: Some(self.name.as_str().into()),
            broker_id: Some(id),
            broker_address: Some(self.address.as_str().into()),
            invoke_time: Some(runtime.now().0),
        };
        match controllers.call(&register, Vec::new()).await {
            Err(error)
                if refusal(&error) == Some(ResponseCode::ControllerBrokerNeedToBeRegistered) =>
            {
                let path = self.path.display();
                Err(error.context(format!(
                    "the controller does not know broker id {id}; to get a new id, remove {path}. If \
                     the controllers are new, begin with the last master"
                )))
            }
            answer => answer.map(|_| id),
        }
    }

    async fn apply(&self, controllers: &ControllerClient) -> anyhow::Result<i64> {
        let runtime = &self.runtime;
        let mut temp = self.path.clone();
        temp.as_mut_os_string().push("-temp");
        let next = ControllerGetNextBrokerId {
            cluster_name: Some(self.cluster.as_str().into()),
            broker_name: Some(self.name.as_str().into()),
        };
        let (id, code) = match self.read(&temp)? {
            Some(started) => started,
            None => {
                let (answer, _) = controllers.call(&next, Vec::new()).await?;
                let id = answer.next_broker_id.context("the controller names no broker id")?;
                let code = format!("{};{}", self.address, runtime.now().0);
                self.write(&temp, &format!("{id}#{code}"))?;
                (id, code)
            }
        };
        let apply = ControllerApplyBrokerId {
            cluster_name: next.cluster_name,
            broker_name: next.broker_name,
            applied_broker_id: Some(id),
            register_check_code: Some(code.into()),
        };
        if let Err(error) = controllers.call(&apply, Vec::new()).await {
            if refusal(&error) == Some(ResponseCode::ControllerBrokerIdInvalid) {
                // Another broker was faster.
                block_in_place(|| runtime.disk().remove(&temp))?;
            }
            return Err(error);
        }
        self.write(&self.path, &id.to_string())?;
        block_in_place(|| runtime.disk().remove(&temp))?;
        Ok(id)
    }
}
