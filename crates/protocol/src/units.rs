//! Types for numbers that must not be confused with each other.

use serde::{Deserialize, Serialize};

macro_rules! unit {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub $inner);

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

unit! {
    /// A byte position in the commit log, counted from the first byte that was ever written.
    PhysicalOffset(u64)
}
unit! {
    /// The position of a message in its queue. A consumer offset is the position of the next
    /// message that a group reads.
    QueueOffset(u64)
}
unit! {
    /// The id of a topic's queue on one broker.
    QueueId(u32)
}
unit! {
    /// Milliseconds since the Unix epoch, as clients and files store them.
    Millis(i64)
}

/// The number of a topic's queues on one broker.
///
/// Requests, routes and stored tables may have any number here, and the number is used for loops
/// and memory. So this type never returns more than [`MAX`](Self::MAX). [`check`](Self::check)
/// refuses a request that would set a larger number; tables and routes are limited.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Deserialize)]
#[serde(transparent)]
pub struct QueueCount(i32);

/// The error if a request asks for more queues than a topic may have.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name} cannot be {said}, accepted: at most {max}", max = QueueCount::MAX)]
pub struct TooManyQueues {
    pub name: &'static str,
    pub said: i32,
}

impl QueueCount {
    /// The most queues that a topic can have on one broker.
    pub const MAX: i32 = 4096;

    pub const fn new(said: i32) -> Self {
        Self(said)
    }

    /// The number to use. It can be negative, as in Java, which means no queues.
    pub fn get(self) -> i32 {
        self.0.min(Self::MAX)
    }

    /// Returns an error if [`get`](Self::get) would reduce the number. `name` is the request's
    /// field.
    pub fn check(self, name: &'static str) -> Result<(), TooManyQueues> {
        let said = self.0;
        if said > Self::MAX { Err(TooManyQueues { name, said }) } else { Ok(()) }
    }
}

impl From<i32> for QueueCount {
    fn from(said: i32) -> Self {
        Self::new(said)
    }
}

impl PartialEq<i32> for QueueCount {
    fn eq(&self, other: &i32) -> bool {
        self.get() == *other
    }
}

impl Serialize for QueueCount {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_i32(self.get())
    }
}

impl std::fmt::Display for QueueCount {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.get().fmt(f)
    }
}

impl std::fmt::Debug for QueueCount {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.get().fmt(f)
    }
}

impl PhysicalOffset {
    pub fn plus(self, bytes: u64) -> Self {
        Self(self.0 + bytes)
    }
}

impl Millis {
    /// The date and the time of day in UTC. A time outside the calendar counts as 1970.
    pub fn utc(self) -> jiff::civil::DateTime {
        jiff::tz::Offset::UTC
            .to_datetime(jiff::Timestamp::from_millisecond(self.0).unwrap_or_default())
    }

    /// This time plus `ms` milliseconds. Stops at the limits of the type.
    pub fn plus(self, ms: i64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    /// Milliseconds from `earlier` to this time. Negative if the clock was set back.
    pub fn since(self, earlier: Self) -> i64 {
        self.0.saturating_sub(earlier.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_count_of_queues_is_larger_than_the_limit() {
        let wide: QueueCount = serde_json::from_str("2147483647").expect("a number");
        assert_eq!(wide.get(), QueueCount::MAX);
        assert_eq!(serde_json::to_string(&wide).expect("a number"), "4096");
        let refused = wide.check("readQueueNums").expect_err("too many");
        let text = "readQueueNums cannot be 2147483647, accepted: at most 4096";
        assert_eq!(refused.to_string(), text);
        assert_eq!(QueueCount::new(QueueCount::MAX).check("x"), Ok(()));
        assert_eq!(QueueCount::new(-1).get(), -1);
    }
}
