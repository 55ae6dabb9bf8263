//! The controller: its leader, its configuration, and elections of masters.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;
use skua_cluster::client::{ServerResponse, split_addresses};
use skua_cluster::failure::{AdminError, ServerRole};
use skua_cluster::time;
use skua_config::properties;
use skua_protocol::Command;
use skua_protocol::body::ElectMasterBody;
use skua_protocol::request::{
    CleanBrokerData, ControllerElectMaster, ControllerElectMasterResponse,
    ControllerGetMetadataInfo, ControllerGetMetadataInfoResponse, GetControllerConfig, Request,
    UpdateControllerConfig,
};

use crate::command::{CommandContext, SubCommand, SuccessMessage};
use crate::options::{flag, required, value};
use crate::text;

pub(crate) const GET_CONTROLLER_META_DATA: SubCommand = SubCommand {
    name: "getControllerMetaData",
    about: "Get controller cluster's metadata.",
    example: "-a 192.168.0.1:9878",
    answer: &["controllerLeaderAddress controllerLeaderId group isLeader peers"],
    options: &[required("a", "controllerAddress", "the address of controller")],
    run: |context| Box::pin(get_metadata(context)),
};

pub(crate) const GET_CONTROLLER_CONFIG: SubCommand = SubCommand {
    name: "getControllerConfig",
    about: "Get controller config.",
    example: "-a 192.168.0.1:9878",
    answer: &["addr properties.*"],
    options: &[required(
        "a",
        "controllerAddress",
        "Controller address list, eg: 192.168.0.1:9878;192.168.0.2:9878",
    )],
    run: |context| Box::pin(get_config(context)),
};

pub(crate) const UPDATE_CONTROLLER_CONFIG: SubCommand = SubCommand {
    name: "updateControllerConfig",
    about: "Update controller config.",
    example: "-a 192.168.0.1:9878 -k scanNotActiveBrokerInterval -v 5000",
    answer: &["done key value"],
    options: &[
        required(
            "a",
            "controllerAddress",
            "Controller address list, eg: 192.168.0.1:9878;192.168.0.2:9878",
        ),
        required("k", "key", "config key"),
        required("v", "value", "config value"),
    ],
    run: |context| Box::pin(update_config(context)),
};

pub(crate) const ELECT_MASTER: SubCommand = SubCommand {
    name: "electMaster",
    about: "Re-elect the specified broker as master.",
    example: "-a 192.168.0.1:9878 -b 2 -bn broker-a -c DefaultCluster",
    answer: &["brokerName brokers.* clusterName masterAddress masterEpoch syncStateSetEpoch"],
    options: &[
        required("a", "controllerAddress", "The address of controller"),
        required("b", "brokerId", "The id of the broker which requires to become master"),
        required(
            "bn",
            "brokerName",
            "The broker name of the replicas that require to be manipulated",
        ),
        required("c", "clusterName", "the clusterName of broker"),
    ],
    run: |context| Box::pin(elect_master(context)),
};

pub(crate) const CLEAN_BROKER_METADATA: SubCommand = SubCommand {
    name: "cleanBrokerMetadata",
    about: "Clean metadata of broker on controller.",
    example: "-a 192.168.0.1:9878 -b 2 -bn broker-a -c DefaultCluster",
    answer: &["done brokerName"],
    options: &[
        required("a", "controllerAddress", "The address of controller"),
        value(
            "b",
            "brokerControllerIdsToClean",
            "The brokerController id list which requires to clean metadata. eg: 1;2;3, means that clean broker-1, broker-2 and broker-3",
        ),
        required(
            "bn",
            "brokerName",
            "The broker name of the replicas that require to be manipulated",
        ),
        value("c", "clusterName", "The clusterName of broker"),
        flag("l", "cleanLivingBroker", "Whether clean up living brokers,default value is false"),
    ],
    run: |context| Box::pin(clean_metadata(context)),
};

/// Sends a request to one controller; a refusal is an error.
pub(crate) async fn controller<H: Request>(
    context: &CommandContext<'_>,
    addr: &str,
    header: &H,
    body: Vec<u8>,
) -> Result<ServerResponse, AdminError> {
    let request = Command::request(header).with_body(body);
    context.cluster.call(addr, request).await?.accepted(ServerRole::Controller)
}

/// The state of the controller group, from the first controller of `-a` that can be reached.
async fn metadata(
    context: &CommandContext<'_>,
) -> Result<ControllerGetMetadataInfoResponse, AdminError> {
    let mut failed = None;
    for addr in split_addresses(context.required("a")?) {
        match controller(context, &addr, &ControllerGetMetadataInfo {}, Vec::new()).await {
            Ok(answer) => return answer.header(),
            Err(failure @ AdminError::Call { .. }) => failed = Some(failure),
            Err(failure) => return Err(failure),
        }
    }
    Err(failed.unwrap_or_else(|| AdminError::other("no controller address given")))
}

/// The address of the controller that leads the group and accepts changes.
pub(crate) async fn leader(context: &CommandContext<'_>) -> Result<String, AdminError> {
    let metadata = metadata(context).await?;
    match metadata.controller_leader_address.as_deref() {
        Some(addr) if !addr.is_empty() => Ok(addr.to_owned()),
        _ => Err(AdminError::other("the controllers have no leader")),
    }
}

#[derive(Serialize)]
#[serde(transparent)]
struct ControllerMetadata(ControllerGetMetadataInfoResponse);

impl fmt::Display for ControllerMetadata {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "\n#ControllerGroup\t{}", text::or_null(&self.0.group))?;
        writeln!(f, "#ControllerLeaderId\t{}", text::or_null(&self.0.controller_leader_id))?;
        let addr = text::or_null(&self.0.controller_leader_address);
        writeln!(f, "#ControllerLeaderAddress\t{addr}")?;
        split_addresses(self.0.peers.as_deref().unwrap_or_default())
            .iter()
            .try_for_each(|peer| writeln!(f, "#Peer:\t{peer}"))
    }
}

async fn get_metadata(context: &CommandContext<'_>) -> Result<(), AdminError> {
    context.print(&ControllerMetadata(metadata(context).await?))
}

#[derive(Serialize)]
struct ControllerConfigOutput {
    addr: String,
    properties: BTreeMap<String, String>,
}

impl fmt::Display for ControllerConfigOutput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "============{}============", self.addr)?;
        self.properties.iter().try_for_each(|(key, value)| writeln!(f, "{key:<50}=  {value}"))
    }
}

async fn get_config(context: &CommandContext<'_>) -> Result<(), AdminError> {
    for addr in split_addresses(context.required("a")?) {
        let answer = controller(context, &addr, &GetControllerConfig {}, Vec::new()).await?;
        context.print(&ControllerConfigOutput { addr, properties: answer.properties() })?;
    }
    Ok(())
}

async fn update_config(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let (key, value) = (context.required("k")?, context.required("v")?);
    let body = properties::write([(key, value)]);
    let servers = split_addresses(context.required("a")?);
    for addr in &servers {
        controller(context, addr, &UpdateControllerConfig {}, body.clone().into_bytes()).await?;
    }
    let servers = servers.join(", ");
    let sentence = format!("update controller config success![{servers}]\n{key} : {value}");
    context.print(&SuccessMessage::new(sentence).with("key", key).with("value", value))
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ElectionResult {
    cluster_name: String,
    broker_name: String,
    master_address: Option<String>,
    master_epoch: Option<i32>,
    sync_state_set_epoch: Option<i32>,
    brokers: BTreeMap<i64, String>,
}

impl fmt::Display for ElectionResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "\n#ClusterName\t{}", self.cluster_name)?;
        writeln!(f, "#BrokerName\t{}", self.broker_name)?;
        writeln!(f, "#BrokerMasterAddr\t{}", text::or_null(&self.master_address))?;
        writeln!(f, "#MasterEpoch\t{}", text::or_null(&self.master_epoch))?;
        writeln!(f, "#SyncStateSetEpoch\t{}", text::or_null(&self.sync_state_set_epoch))?;
        self.brokers.iter().try_for_each(|(id, addr)| writeln!(f, "\t#Broker\t{id}\t{addr}"))
    }
}

async fn elect_master(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let (cluster, broker) = (context.required("c")?, context.required("bn")?);
    let header = ControllerElectMaster {
        resigned_epoch: None,
        cluster_name: cluster.into(),
        broker_name: broker.into(),
        broker_id: context.number("b")?.unwrap_or_default(),
        designate_elect: true,
        invoke_time: Some(time::now().0),
    };
    let answer = controller(context, &leader(context).await?, &header, Vec::new()).await?;
    let elected: ControllerElectMasterResponse = answer.header()?;
    let body: ElectMasterBody =
        if answer.command.body.is_empty() { ElectMasterBody::default() } else { answer.json()? };
    let group = body.broker_member_group.unwrap_or_default();
    context.print(&ElectionResult {
        cluster_name: cluster.to_owned(),
        broker_name: broker.to_owned(),
        master_address: elected.master_address.map(|addr| addr.to_string()),
        master_epoch: elected.master_epoch,
        sync_state_set_epoch: elected.sync_state_set_epoch,
        brokers: group.broker_addrs.into_iter().collect(),
    })
}

async fn clean_metadata(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let broker = context.required("bn")?;
    let ids = context.get("b");
    if let Some(ids) = ids
        && !ids.split(';').all(|id| id.trim().parse::<i64>().is_ok())
    {
        return Err(AdminError::bad_value("b", ids, "a list of broker ids such as 1;2;3"));
    }
    let living = context.has("l");
    if !living && context.get("c").is_none() {
        return Err(AdminError::missing("c"));
    }
    let header = CleanBrokerData {
        cluster_name: context.get("c").map(Into::into),
        broker_name: broker.into(),
        broker_controller_ids_to_clean: ids.map(Into::into),
        is_clean_living_broker: Some(living),
        invoke_time: Some(time::now().0),
    };
    controller(context, &leader(context).await?, &header, Vec::new()).await?;
    // Java ends this line with a blank.
    let sentence = format!("clear broker {broker} metadata from controller success! ");
    context.print(&SuccessMessage::new(sentence).with("brokerName", broker))
}
