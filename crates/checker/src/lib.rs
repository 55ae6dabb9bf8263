//! Judges a history by the guarantees of its mode.
//!
//! A history is a list of [`Event`]s: what clients and operators have done and seen, and which faults
//! have happened. The checker knows nothing else. It does not depend on the server or the simulation.
//!
//! A loss, a repeat or a pause is allowed only if the table in `guarantees.rs` allows it for a failure
//! that can have touched this message. A test writes the tables of `docs/run/promises.md` from there.
//!
//! All times are milliseconds since the start of the history.

mod availability;
mod consumers;
mod event;
mod faults;
mod guarantees;
mod messages;
mod violation;

pub use event::{
    DamagedData, Delivery, Event, EventKind, Impairment, MessageId, MessageKind, Operation,
    Position, Queue, ShutdownKind,
};
pub use guarantees::{ClusterConfig, Mode, SendOutcome};
pub use violation::{Anomaly, Violation};

use consumers::Consumers;
use faults::Faults;
use messages::Messages;

/// All broken guarantees of a finished history, the worst kind first.
pub fn check(events: &[Event], config: &ClusterConfig) -> Vec<Violation> {
    let faults = Faults::new(events, config);
    let messages = Messages::new(events, &faults);
    let mut found = messages.check(events);
    found.extend(Consumers::new(events, &messages).check(events));
    for time in events.iter().filter_map(|event| faults.split_brain(event)) {
        found.retain(|it| {
            !(it.anomaly.follows_from_two_logs() && time.overlaps(Interval(it.at, it.at)))
        });
    }
    found.extend(availability::check(events, &faults));
    found.sort_by_key(|violation| (violation.anomaly, violation.at));
    found
}

/// The messages that groups must still get. A test waits until there are none.
pub fn unconsumed(events: &[Event], config: &ClusterConfig) -> Vec<Violation> {
    let faults = Faults::new(events, config);
    Consumers::new(events, &Messages::new(events, &faults)).unconsumed()
}

/// A time from one millisecond to another one, with both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Interval(pub i64, pub i64);

impl Interval {
    /// The end of something that has not ended. Sums with it do not overflow.
    const OPEN_END: i64 = i64::MAX / 4;

    fn overlaps(self, other: Self) -> bool {
        self.0 <= other.1 && other.0 <= self.1
    }
}
