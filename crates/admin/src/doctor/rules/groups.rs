//! Consumer groups that are too slow, have no consumer, or have two kinds of consumers.

use std::collections::{BTreeMap, BTreeSet};

use skua_protocol::names::MIXED_GROUPS;

use super::{Bounds, Finding, Level, Tell};
use crate::doctor::facts::Facts;

pub(super) fn examine(facts: &Facts, bounds: &Bounds, out: &mut Vec<Finding>) {
    // Every master has a part of the lag, but all consumers connect to each master.
    let mut groups: BTreeMap<&str, (i64, Option<usize>)> = BTreeMap::new();
    let mut mixed = BTreeSet::new();
    for broker in facts.brokers.iter().filter(|broker| broker.is_master()) {
        let Ok(answer) = &broker.answer else { continue };
        mixed.extend(answer.runtime.get(MIXED_GROUPS).into_iter().flat_map(|it| it.split(',')));
        for group in &answer.groups {
            let (lag, consumers) = groups.entry(&group.name).or_default();
            *lag += group.lag;
            *consumers = (*consumers).max(group.consumers);
        }
    }
    for name in mixed {
        let what = "it has gRPC consumers and older consumers, so it gets most messages twice";
        let advice =
            format!("stop the consumers of one kind: mqadmin consumerConnection -g {name}");
        out.tell(Level::Warning, "group-mixed", name, what, advice);
    }
    for (name, (lag, consumers)) in groups {
        if lag <= 0 {
            continue;
        }
        match consumers {
            Some(0) => {
                let what = format!("{lag} messages wait, and no consumer is connected");
                let advice = format!(
                    "start its consumers; if nobody uses the group any more: mqadmin deleteSubGroup -g {name} -r true"
                );
                out.tell(Level::Warning, "group-without-consumer", name, what, advice);
            }
            _ if lag > bounds.lag_messages => {
                let of = consumers.map_or(String::new(), |count| format!(" by {count} consumers"));
                let what = format!("{lag} messages are not consumed yet{of}");
                let advice = format!(
                    "add consumers up to the number of queues, or look for slow or failing handlers: mqadmin consumerProgress -g {name}"
                );
                out.tell(Level::Warning, "group-lags", name, what, advice);
            }
            _ => {}
        }
    }
}
