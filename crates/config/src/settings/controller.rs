//! The values of a controller that follow from other keys.

use super::{ConfigError, ServerRole, Settings};
use crate::{ControllerConfig, addresses, members};

impl Settings {
    /// True for a controller, and for a name server that runs one.
    pub fn has_controller(&self) -> bool {
        self.role == ServerRole::Controller || self.namesrv.enable_controller
    }

    /// Makes these the settings of the controller alone. As in Java, its entry among the peers
    /// replaces `listenPort`.
    pub fn become_controller(&mut self) {
        self.role = ServerRole::Controller;
        self.server.listen_port = own_port(&self.controller).unwrap_or_default();
    }

    pub(super) fn derive_controller(&mut self, file: &str) -> Result<(), ConfigError> {
        let place = if file.is_empty() { "no file was given with -c" } else { file };
        let wrong = |text| ConfigError::Inconsistent(format!("{place}: {text}"));
        let config = &mut self.controller;
        file.clone_into(&mut config.config_store_path);
        if config.store_path.is_empty() {
            config.store_path =
                self.env.under_home(&format!("{}Controller", config.controller_type));
        }
        if config.controller_type.eq_ignore_ascii_case("jRaft") {
            from_jraft(config).map_err(wrong)?;
        }
        number_ids(config);
        own_port(config).map_err(wrong)?;
        if self.role == ServerRole::Controller {
            self.become_controller();
        }
        Ok(())
    }
}

/// Names the controllers n0, n1 and so on, at the addresses that the brokers know.
fn from_jraft(config: &mut ControllerConfig) -> Result<(), String> {
    let ids: Vec<_> = config.jraft_ids.split(',').map(str::trim).collect();
    let addresses = config.jraft_addresses.split(',').map(str::trim).enumerate();
    let peers: Vec<_> = addresses.map(|(nth, address)| format!("n{nth}-{address}")).collect();
    if peers.len() != ids.len() {
        let (peers, ids) = (peers.len(), ids.len());
        return Err(format!(
            "jRaftControllerRPCAddr has {peers} entries, but jRaftInitConf has {ids}"
        ));
    }
    let Some(own) = ids.iter().position(|id| *id == config.jraft_self_id) else {
        return Err(format!("jRaftServerId={} is not in jRaftInitConf", config.jraft_self_id));
    };
    let peers = peers.join(";");
    members::parse(&peers).map_err(|cause| format!("jRaftControllerRPCAddr: {cause}"))?;
    config.group = Some(config.jraft_group.clone());
    (config.peers, config.self_id) = (Some(peers), Some(format!("n{own}")));
    Ok(())
}

/// Replaces ids such as `controller0` by n0, n1 and so on, in alphabetical order.
fn number_ids(config: &mut ControllerConfig) {
    let list = config.peers.clone().unwrap_or_default();
    let peers: Option<Vec<_>> = addresses::split(&list).map(|peer| peer.split_once('-')).collect();
    let mut peers = peers.unwrap_or_default();
    peers.sort_unstable();
    let own = peers.iter().position(|(id, _)| Some(*id) == config.self_id.as_deref());
    let Some(own) = own.filter(|_| members::parse(&list).is_err()) else { return };
    if peers.windows(2).all(|pair| pair[0].0 != pair[1].0) {
        let peers = peers.iter().enumerate().map(|(nth, (_, address))| format!("n{nth}-{address}"));
        config.peers = Some(peers.collect::<Vec<_>>().join(";"));
        config.self_id = Some(format!("n{own}"));
    }
}

fn own_port(config: &ControllerConfig) -> Result<u16, String> {
    let (Some(_), Some(peers), Some(id)) = (&config.group, &config.peers, &config.self_id) else {
        return Err("a controller needs controllerDLegerGroup, controllerDLegerPeers and \
                    controllerDLegerSelfId, for example group1, n0-127.0.0.1:9878 and n0"
            .into());
    };
    let listed =
        members::parse(peers).map_err(|cause| format!("controllerDLegerPeers: {cause}"))?;
    let own = listed.into_iter().find(|member| members::number(id) == Ok(member.number));
    let port = own.and_then(|own| own.address.rsplit_once(':')?.1.parse().ok());
    port.ok_or_else(|| {
        format!("controllerDLegerSelfId={id} is not in controllerDLegerPeers={peers}")
    })
}
