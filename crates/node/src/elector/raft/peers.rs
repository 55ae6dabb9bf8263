//! Makes a group's options from configuration keys.

use anyhow::{Context, ensure};
use skua_config::members::{self, RaftPeer};
use skua_config::{FlushDiskType, ServerRole, Settings};
use skua_raft::{Peer, PeerId, RaftNodeStatus, RaftOptions};

use crate::runtime::OperatingSystem;

/// The ticks without a leader before an election, for machines with few cores or synchronous
/// flushing.
const SLOW_ELECTION_TICKS: usize = 20;

/// Reads `n0`: a letter and a number. The member's id is the number plus one, because 0 is the
/// master's broker id.
fn id_of(text: &str) -> anyhow::Result<PeerId> {
    Ok(PeerId(members::number(text).map_err(anyhow::Error::msg)? + 1))
}

/// Reads `n0-host:port;n1-host:port`.
fn peers_of(text: &str) -> anyhow::Result<Vec<Peer>> {
    let listed = members::parse(text).map_err(anyhow::Error::msg)?;
    let peer = |RaftPeer { number, address }| Peer { id: PeerId(number + 1), address };
    Ok(listed.into_iter().map(peer).collect())
}

/// The group's options; `None` if the broker is not in a group. Returns an error for wrong values.
pub fn group_options(settings: &Settings) -> anyhow::Result<Option<RaftOptions>> {
    let store = &settings.store;
    if !store.enable_dleger_commit_log {
        return Ok(None);
    }
    let wanted = |key: &str, value: &Option<String>| {
        let given = value.clone().filter(|value| !value.is_empty());
        given.with_context(|| format!("enableDLegerCommitLog=true needs {key}"))
    };
    let id = wanted("dLegerSelfId", &store.dleger_self_id)?;
    let id = id_of(&id).context("dLegerSelfId")?;
    let peers = peers_of(&wanted("dLegerPeers", &store.dleger_peers)?).context("dLegerPeers")?;
    let group = store.dleger_group.clone().filter(|group| !group.is_empty());
    let group = group.unwrap_or_else(|| settings.broker.broker_name.clone());
    let known: Vec<String> = peers.iter().map(|peer| peer.id.to_string()).collect();
    ensure!(
        peers.iter().any(|peer| peer.id == id),
        "dLegerSelfId={id} is not among the members of dLegerPeers: {}",
        known.join(", ")
    );
    let mut options = RaftOptions::new(&store.store_path_root_dir, &group, id, peers);
    options.sync = store.flush_disk_type == FlushDiskType::SyncFlush;
    options.waits_for_all = store.dleger_wait_for_all;
    options.flush_ms = u64::try_from(store.flush_interval_commit_log).unwrap_or(0);
    Ok(Some(options))
}

/// The options of a controller's group. The settings have been checked when they were loaded.
pub fn controller_options(settings: &Settings) -> anyhow::Result<RaftOptions> {
    let config = &settings.controller;
    let id = id_of(config.self_id.as_deref().unwrap_or_default())?;
    let peers = peers_of(config.peers.as_deref().unwrap_or_default())?;
    // Java: the sample files give several controllers of one machine the same controllerStorePath.
    let root = format!("{}/skua-{id}", config.store_path);
    let options = RaftOptions::new(root, config.group.as_deref().unwrap_or_default(), id, peers);
    Ok(RaftOptions { sync: true, index_file_slots: 1 << 14, ..options })
}

/// Sets the options that depend on the machine.
pub(crate) fn for_machine(
    mut options: RaftOptions,
    system: &dyn OperatingSystem,
) -> anyhow::Result<RaftOptions> {
    if options.sync || system.cores() < 4 {
        options.election_ticks = SLOW_ELECTION_TICKS;
    }
    options.seed = u64::from_be_bytes(system.random()?.as_chunks().0[0]);
    system.size_group(&mut options);
    Ok(options)
}

/// Logs a warning if the group is too small, and one for each difference from `dLegerPeers`.
pub(crate) fn warn_of_members(settings: &Settings, status: &RaftNodeStatus) {
    let voters = status.peers.iter().filter(|peer| peer.votes).count();
    let is_controller = settings.role == ServerRole::Controller;
    if let Some(warning) = too_few(voters).filter(|_| !is_controller) {
        skua_coverage::warn!(members = voters, "{warning}; use three or five");
    }
    let (key, listed) = if is_controller {
        ("controllerDLegerPeers", &settings.controller.peers)
    } else {
        ("dLegerPeers", &settings.store.dleger_peers)
    };
    let Some(Ok(listed)) = listed.as_deref().map(members::parse) else {
        return;
    };
    let real = status.peers.iter().map(|peer| RaftPeer {
        number: peer.id.0.saturating_sub(1),
        address: peer.address.clone(),
    });
    let options = match (settings.broker.namesrv_addr.as_str(), &settings.broker.broker_name) {
        _ if is_controller => "-a LEADER".to_owned(),
        ("", name) => format!("-b {name}"),
        (addrs, name) => format!("-n '{addrs}' -b {name}"),
    };
    for found in members::differences(&listed, &real.collect::<Vec<_>>(), &options) {
        let text = format!("{}: {}", found.problem, found.advice);
        skua_coverage::warn!("{}", text.replace("dLegerPeers", key));
    }
}

/// A warning for groups that are too small to survive a failure.
pub(crate) fn too_few(voters: usize) -> Option<&'static str> {
    match voters {
        0 | 1 => Some("a group of one has no replica: if the disk is lost, all messages are lost"),
        2 => Some("a group of two survives no failure, because both members are needed"),
        _ => None,
    }
}

/// The members that should lead if they can, in order of preference.
pub(crate) fn preferred(settings: &Settings) -> anyhow::Result<Vec<PeerId>> {
    let text = settings.store.preferred_leader_id.clone().unwrap_or_default();
    let ids = text.split([';', ',']).map(str::trim).filter(|id| !id.is_empty());
    ids.map(id_of).collect::<anyhow::Result<_>>().context("preferredLeaderId")
}

/// The port in this member's own entry, where the member listens.
pub(crate) fn own_port(options: &RaftOptions) -> anyhow::Result<u16> {
    let own = options.peers.iter().find(|peer| peer.id == options.id);
    let own = own.context("a member of its own group")?;
    let (_, port) = own.address.rsplit_once(':').context("host:port")?;
    port.parse().context("a port")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_as_rocketmq_writes_them() {
        let peers = peers_of("n0-10.0.0.1:40911; n1-broker-b:40911;n2-[::1]:40911").expect("well");
        let found: Vec<_> = peers.iter().map(|peer| (peer.id.0, &*peer.address)).collect();
        assert_eq!(found, [(1, "10.0.0.1:40911"), (2, "broker-b:40911"), (3, "[::1]:40911")]);
        for bad in ["n0", "n-a:1", "0-a:1", "n0-a", "n0-a:0", "n0-a:x"] {
            assert!(peers_of(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_member_listens_where_its_own_entry_says_that_it_is() {
        let peers = peers_of("n0-10.0.0.1:40911;n1-broker-b:40912;n2-[::1]:40913").expect("well");
        for (id, port) in [(1, 40911), (2, 40912), (3, 40913)] {
            let options = RaftOptions::new("/store", "g", PeerId(id), peers.clone());
            assert_eq!(own_port(&options).expect("a port"), port);
        }
    }
}
