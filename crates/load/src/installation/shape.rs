//! The topics, groups and clients of an installation.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use skua_protocol::names::RETRY_PREFIX;

use crate::numbers::random;

/// Topics have numbers, and a topic with a smaller number gets more messages. Group `g` reads the
/// topics `2g` and `2g + 1`. Half of the connections are the consumers of the first groups, and the
/// others are producers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::Args, Serialize, Deserialize)]
pub struct WorkloadShape {
    /// Topics of the installation, with 4 queues each.
    #[arg(long, default_value_t = 50_000, value_parser = clap::value_parser!(u32).range(1..=900_000))]
    pub topics: u32,
    /// Its consumer groups. Each reads two topics and has a retry topic.
    #[arg(long, default_value_t = 20_000, value_parser = clap::value_parser!(u32).range(1..=900_000))]
    pub groups: u32,
    /// Its clients: half consumers, half producers.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(2..=25_000))]
    pub connections: u32,
}

impl WorkloadShape {
    /// Queues of each topic. A retry topic has one.
    pub const QUEUES: u32 = 4;

    pub fn topic(number: u32) -> String {
        format!("topic-{number:06}")
    }

    pub fn group(number: u32) -> String {
        format!("group-{number:06}")
    }

    pub fn retry_topic(group: u32) -> String {
        format!("{RETRY_PREFIX}{}", Self::group(group))
    }

    /// The number of queues that have an offset.
    pub fn offsets(self) -> u32 {
        self.topics.min(2 * self.groups) * Self::QUEUES
    }

    pub(super) fn topics_of(self, group: u32) -> Range<u32> {
        2 * group..self.topics.min(2 * group + 2)
    }

    pub(super) fn group_of(topic: u32) -> u32 {
        topic / 2
    }

    /// The number of groups that read a topic.
    pub(super) fn readers(self) -> u32 {
        self.groups.min(self.topics.div_ceil(2))
    }

    pub(super) fn consumers(self) -> u32 {
        self.readers().min(self.connections / 2)
    }

    pub(super) fn producers(self) -> u32 {
        self.connections - self.consumers()
    }

    /// Chooses a topic by Zipf's law: the n-th topic gets about 1/n of the messages of the first.
    pub(super) fn popular_topic(self, state: &mut u64) -> u32 {
        let share = (random(state) >> 11) as f64 / (1_u64 << 53) as f64;
        (f64::from(self.topics + 1).powf(share) as u32).clamp(1, self.topics) - 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_topics_are_busy_and_the_tail_is_long() {
        let shape = WorkloadShape { topics: 50_000, groups: 20_000, connections: 10_000 };
        let mut state = 1;
        let chosen: Vec<u32> = (0..10_000).map(|_| shape.popular_topic(&mut state)).collect();
        let within = |range: Range<u32>| chosen.iter().filter(|n| range.contains(n)).count();
        assert!((2000..2400).contains(&within(0..10)));
        assert!((1300..1700).contains(&within(10_000..50_000)));
        assert_eq!((within(0..50_000), shape.offsets()), (10_000, 160_000));
    }
}
