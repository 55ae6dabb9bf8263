//! Groups that elect their master: too few members, silent members, and files that list other
//! members than the group has.

use std::collections::BTreeMap;

use skua_config::addresses;
use skua_config::members::{self, Member};
use skua_protocol::body::RaftStatus;

use super::{Finding, Level, Tell, names};
use crate::doctor::facts::{Answer, Facts};

/// A member is reported if the leader has not heard it for this many milliseconds.
const SILENT_MS: u64 = 5000;

/// The options with which `skua raft` finds the group.
pub(super) fn options(facts: &Facts, name: &str) -> String {
    format!("-n '{}' -b {name}", names::addresses(facts))
}

pub(super) fn examine(facts: &Facts, out: &mut Vec<Finding>) {
    let mut groups = BTreeMap::<&str, Vec<&Answer>>::new();
    for broker in &facts.brokers {
        if let Some(answer) = broker.answer.as_ref().ok().filter(|answer| answer.elects()) {
            groups.entry(&broker.key.name).or_default().push(answer);
        }
    }
    for (name, answers) in groups {
        let options = options(facts, name);
        let views = answers.iter().filter_map(|answer| answer.raft.as_ref());
        let newest = views.max_by_key(|view| (view.begun, view.term, view.role == "leader"));
        for answer in answers {
            size(name, answer, newest, &options, out);
            if let Some(view) = newest {
                differences(name, answer, view, &options, out);
            }
        }
        if let Some(view) = newest.filter(|view| view.role == "leader") {
            silent_members(name, view, out);
        }
    }
}

fn size(
    name: &str,
    answer: &Answer,
    view: Option<&RaftStatus>,
    options: &str,
    out: &mut Vec<Finding>,
) {
    let voters = match (view, answer.metric("skua_raft_voters")) {
        (Some(view), _) => view.members.iter().filter(|member| member.votes).count(),
        // The user may lack the right to ask for the status.
        (None, Some(voters)) => voters as usize,
        (None, None) => addresses::split(answer.setting("dLegerPeers").unwrap_or_default()).count(),
    };
    let advice = if answer.is_skua() {
        format!(
            "use three members or five: start a new one with an empty store, then run `skua raft add {options} ID HOST:PORT`"
        )
    } else {
        "list three members or five in dLegerPeers".to_owned()
    };
    if voters < 3 {
        let what = format!("a group of {voters} cannot lose any member");
        out.tell(Level::Critical, "raft-peers", name, what, advice);
    } else if voters % 2 == 0 {
        let what =
            format!("a group of {voters} can lose no more members than a group of {}", voters - 1);
        out.tell(Level::Note, "raft-peers", name, what, advice);
    }
}

fn differences(
    name: &str,
    answer: &Answer,
    view: &RaftStatus,
    options: &str,
    out: &mut Vec<Finding>,
) {
    let Some(Ok(listed)) = answer.setting("dLegerPeers").map(members::parse) else { return };
    let real = view.members.iter().filter_map(|member| {
        Some(Member { number: members::number(&member.id).ok()?, address: member.address.clone() })
    });
    for found in members::differences(&listed, &real.collect::<Vec<_>>(), options) {
        out.tell(Level::Warning, "raft-list-differs", name, found.problem, found.advice);
    }
}

fn silent_members(name: &str, leader: &RaftStatus, out: &mut Vec<Finding>) {
    for member in leader.members.iter().filter(|member| !member.is_leader) {
        if member.heard_millis.is_none_or(|ms| ms > SILENT_MS) {
            let (id, address) = (&member.id, &member.address);
            let error = member.error.as_deref().unwrap_or("it gets no copy");
            let what = format!("the leader does not hear {id}: {error}");
            let advice = format!("start {id}, and check that the other members reach {address}");
            out.tell(Level::Warning, "raft-member-silent", name, what, advice);
        }
    }
}
