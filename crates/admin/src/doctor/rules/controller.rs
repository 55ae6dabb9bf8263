//! Controller mode: missing controllers, and replicas that cannot replace their master.

use skua_protocol::body::ReplicasInfo;

use super::{Finding, Level, Tell};
use crate::doctor::facts::{Controllers, Facts};

pub(super) fn examine(facts: &Facts, out: &mut Vec<Finding>) {
    for group in &facts.controllers {
        controllers(group, out);
        let Some(sets) = &group.sets else { continue };
        for name in &group.broker_names {
            replicas(name, sets.get(name).unwrap_or(&ReplicasInfo::default()), &group.listed, out);
        }
    }
    for broker in &facts.brokers {
        let Ok(answer) = &broker.answer else { continue };
        if answer.has_controller() && answer.setting("allAckInSyncStateSet") == Some("false") {
            let what = "allAckInSyncStateSet=false: an election can lose acknowledged messages";
            let advice = "set allAckInSyncStateSet=true on all brokers of this name";
            out.tell(Level::Warning, "election-can-lose", &broker.key, what, advice);
        }
    }
}

fn controllers(group: &Controllers, out: &mut Vec<Finding>) {
    let of = &group.listed;
    for (addr, cause) in &group.silent {
        let advice = "start this controller, or correct controllerAddr";
        out.tell(Level::Warning, "controller-unreachable", addr, cause, advice);
    }
    if group.sets.is_none() {
        let what = "no leading controller answers, so no master can be elected";
        let advice =
            "start more than half of the controllers, and check that they reach each other";
        out.tell(Level::Critical, "controller-no-leader", of, what, advice);
    }
    if (1..3).contains(&group.members) {
        let what = format!("a group of {} controllers cannot lose any member", group.members);
        out.tell(Level::Warning, "controller-peers", of, what, "use three controllers or five");
    }
    if group.is_open {
        let what = "the brokers check users, but anybody can make a controller elect a master";
        let advice =
            "give Skua's controllers the innerClientAuthenticationCredentials of the brokers";
        out.tell(Level::Critical, "controller-open", of, what, advice);
    }
    if group.allows_unclean {
        let what = "enableElectUncleanMaster=true: a replica that lacks messages can become master";
        let advice = "set enableElectUncleanMaster=false on all controllers";
        out.tell(Level::Warning, "election-can-lose", of, what, advice);
    }
}

fn replicas(name: &str, set: &ReplicasInfo, controllers: &str, out: &mut Vec<Finding>) {
    let in_sync: Vec<_> = set.in_sync_replicas.iter().map(|one| &*one.broker_address).collect();
    if set.master_broker_id.is_none() {
        let advice = if in_sync.is_empty() {
            format!(
                "choose the broker that has all messages: `skua mqadmin electMaster -a '{controllers}' -c CLUSTER -bn {name} -b ID`"
            )
        } else {
            format!("start a broker that has all messages: {}", in_sync.join(" or "))
        };
        let what = "the controller has no replica that it may elect";
        return out.tell(Level::Critical, "no-electable-replica", name, what, advice);
    }
    if in_sync.len() == 1 {
        let what = "only the master is in sync, so no broker can replace it";
        let advice = "start another broker of this name, or read in its log why it does not follow";
        out.tell(Level::Warning, "master-alone", name, what, advice);
    }
    for replica in &set.not_in_sync_replicas {
        let what =
            format!("broker {} at {} is not in sync", replica.broker_id, replica.broker_address);
        let advice = match replica.alive {
            Some(false) => "start it, or remove it with `skua mqadmin cleanBrokerMetadata -b ID`",
            _ => "wait until it has caught up; check that it reaches the master's haListenPort",
        };
        out.tell(Level::Warning, "replica-not-in-sync", name, what, advice);
    }
}
