//! Brokers that clients cannot reach, that are not ready, or whose clock is wrong.

use std::net::{IpAddr, SocketAddr};

use super::{Bounds, Finding, Level, Tell};
use crate::doctor::facts::{Answer, Facts};

/// A larger difference is critical, in milliseconds.
const CLOCK_BROKEN_MS: i64 = 60_000;

pub(super) fn examine(facts: &Facts, bounds: &Bounds, out: &mut Vec<Finding>) {
    let asked_from_afar = facts.name_servers.iter().any(|server| !is_loopback(&server.addr));
    for broker in &facts.brokers {
        let (key, addr) = (&broker.key, &broker.addr);
        if asked_from_afar && is_loopback(addr) {
            let what = format!(
                "clients get the address {addr}, which only the broker's own machine can reach"
            );
            let advice = "set brokerIP1 to an address that clients can reach";
            out.tell(Level::Critical, "address-loopback", key, what, advice);
        }
        let answer = match &broker.answer {
            Ok(answer) => answer,
            Err(cause) if cause.starts_with("CODE: 16 ") => {
                let what = format!("the broker runs, but refuses the doctor: {cause}");
                out.tell(Level::Critical, "no-access", key, what, crate::failure::ACCOUNT_ADVICE);
                continue;
            }
            Err(cause) => {
                let what =
                    format!("clients get the address {addr}, where no broker answers: {cause}");
                let advice = "if it runs, clients need another address: check brokerIP1, firewalls and container networks; if it has stopped, the name server removes it within two minutes";
                out.tell(Level::Critical, "broker-unreachable", key, what, advice);
                continue;
            }
        };
        for reason in &answer.not_ready {
            let advice =
                "see docs/help/sends-fail.md, and the broker's log for the first occurrence";
            out.tell(Level::Critical, "not-ready", key, reason, advice);
        }
        if let Some(perm) = answer.setting("brokerPermission").filter(|perm| *perm != "6") {
            let advice =
                "mqadmin updateBrokerConfig -k brokerPermission -v 6, unless it is being drained";
            let what = format!("brokerPermission={perm} forbids clients to write or to read");
            out.tell(Level::Note, "permission", key, what, advice);
        }
        if let Some(apart) = clock_apart(answer)
            && apart.abs() > bounds.clock_ms
        {
            let level =
                if apart.abs() > CLOCK_BROKEN_MS { Level::Critical } else { Level::Warning };
            let way = if apart > 0 { "ahead of" } else { "behind" };
            let seconds = apart.abs() as f64 / 1000.0;
            let what = format!("its clock is {seconds:.0} s {way} this machine's");
            let advice = "synchronise the clocks by NTP: delayed messages, retention and searches by time depend on them";
            out.tell(level, "clock-apart", key, what, advice);
        }
    }
    masterless(facts, out);
}

/// Reports broker names with slaves only, because clients cannot send to them.
fn masterless(facts: &Facts, out: &mut Vec<Finding>) {
    for broker in &facts.brokers {
        let same = |other: &&crate::doctor::facts::Broker| {
            (&other.key.cluster, &other.key.name) == (&broker.key.cluster, &broker.key.name)
        };
        let members = || facts.brokers.iter().filter(same);
        if members().all(|member| !member.is_master()) {
            let elects = members().any(|member| member.answer.as_ref().is_ok_and(Answer::elects));
            let (what, advice) = if elects {
                (
                    "the group has no leader: clients cannot send to its queues",
                    format!(
                        "start members until more than half of them run; `skua raft status {}` shows them",
                        super::raft::options(facts, &broker.key.name)
                    ),
                )
            } else {
                (
                    "only slaves are registered and no master: clients cannot send to its queues",
                    "start the master (brokerId=0), or make a slave the master".to_owned(),
                )
            };
            out.tell(Level::Critical, "no-master", &broker.key.name, what, advice);
        }
    }
}

/// Milliseconds by which the broker's clock is ahead of this machine's: the broker's start time
/// plus its running time. The running time is cut to whole seconds, so half a second is added.
fn clock_apart(answer: &Answer) -> Option<i64> {
    let boot: i64 = answer.runtime.get("bootTimestamp")?.parse().ok()?;
    let running = running_ms(answer.runtime.get("runtime")?)?;
    Some(boot + running + 500 - answer.asked_at.0)
}

/// Reads `[ 0 days, 0 hours, 2 minutes, 54 seconds ]`.
fn running_ms(text: &str) -> Option<i64> {
    let numbers: Vec<i64> =
        text.split(|c: char| !c.is_ascii_digit()).filter_map(|part| part.parse().ok()).collect();
    let [days, hours, minutes, seconds] = numbers[..] else { return None };
    Some((((days * 24 + hours) * 60 + minutes) * 60 + seconds) * 1000)
}

fn is_loopback(addr: &str) -> bool {
    match addr.parse::<SocketAddr>() {
        Ok(addr) => addr.ip().is_loopback(),
        Err(_) => addr.rsplit_once(':').is_some_and(|(host, _)| {
            host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
        }),
    }
}
