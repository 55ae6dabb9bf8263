//! Missing copies: masters without a slave, slaves that lag or follow nobody.

use skua_protocol::body::HaRuntimeInfo;

use super::{Finding, Level, Tell, mebibytes};
use crate::doctor::facts::{Answer, Broker, Facts};

/// A larger lag of a slave is reported, in bytes.
const LAG_BYTES: f64 = 16.0 * 1024.0 * 1024.0;

pub(super) fn examine(facts: &Facts, out: &mut Vec<Finding>) {
    for broker in &facts.brokers {
        let Ok(answer) = &broker.answer else { continue };
        match &answer.ha {
            Some(ha) if broker.is_master() && ha.master => master(facts, broker, answer, ha, out),
            Some(ha) if !broker.is_master() && !ha.master && !answer.elects() => {
                slave(broker, ha, out)
            }
            _ => {}
        }
    }
}

fn is(answer: &Answer, key: &str, value: &str) -> bool {
    answer.setting(key).is_some_and(|given| given.eq_ignore_ascii_case(value))
}

fn master(
    facts: &Facts,
    broker: &Broker,
    answer: &Answer,
    ha: &HaRuntimeInfo,
    out: &mut Vec<Finding>,
) {
    let key = &broker.key;
    let in_sync = ha.ha_connection_info.iter().filter(|slave| slave.in_sync).count();
    let is_elected = answer.elects() || answer.has_controller();
    if is(answer, "brokerRole", "SYNC_MASTER") && in_sync == 0 && !is_elected {
        let what = match ha.ha_connection_info.len() {
            0 => "brokerRole=SYNC_MASTER promises two copies, but no slave is connected".to_owned(),
            some => format!(
                "brokerRole=SYNC_MASTER promises two copies, but of {some} slaves none is in sync"
            ),
        };
        let advice = "start a slave (same brokerName, brokerId above 0, brokerRole=SLAVE), or set brokerRole=ASYNC_MASTER if one copy is enough; until then clients get SLAVE_NOT_AVAILABLE (from a Java broker SEND_OK)";
        out.tell(Level::Critical, "master-without-slave", key, what, advice);
    }
    let gap_max = answer.setting("haMaxGapNotInSync").and_then(|gap| gap.parse().ok());
    let gap_max: f64 = gap_max.unwrap_or(256.0 * 1024.0 * 1024.0);
    for slave in &ha.ha_connection_info {
        let behind = slave.diff as f64;
        if behind > gap_max {
            let what = format!(
                "slave {} is {} behind, more than haMaxGapNotInSync allows: it does not count as a copy",
                slave.addr,
                mebibytes(behind)
            );
            let advice = "check the slave's disk and the network; the slave catches up by itself if both are fast enough";
            out.tell(Level::Critical, "replication-lag", key, what, advice);
        } else if behind > LAG_BYTES {
            let what = format!("slave {} is {} behind", slave.addr, mebibytes(behind));
            let advice = "check the slave's disk and the network if the lag does not shrink";
            out.tell(Level::Warning, "replication-lag", key, what, advice);
        }
    }
    let registered = facts
        .brokers
        .iter()
        .filter(|other| other.key.name == key.name && other.key.cluster == key.cluster)
        .filter(|other| !other.is_master())
        .count();
    if registered > ha.ha_connection_info.len() && !is_elected {
        let what = format!(
            "{registered} slaves are registered, but {} are connected to the master",
            ha.ha_connection_info.len()
        );
        let advice = "check the slaves' logs for a wrong haMasterAddress, a closed haListenPort, or a log that differs from the master's";
        out.tell(Level::Warning, "slave-not-following", key, what, advice);
    }
}

fn slave(broker: &Broker, ha: &HaRuntimeInfo, out: &mut Vec<Finding>) {
    let slave = &ha.ha_client_runtime_info;
    if slave.master_addr.as_deref().unwrap_or_default().is_empty() {
        let what = "it has no master";
        let advice = "register a master with the same brokerName, or set haMasterAddress";
        out.tell(Level::Warning, "slave-not-following", &broker.key, what, advice);
    }
}
