//! The position of a broker in the log of table changes: the records that it has read, the records
//! that it may write, and what an answer waits for. Uses no store, no tables and no clock.

use skua_protocol::{Millis, PhysicalOffset};
use skua_store::Epoch;

use crate::deleted_topics::Deletions;

#[derive(Debug, Default)]
pub struct TableLog {
    /// The epoch in which this broker writes the log.
    leads: Option<Epoch>,
    /// For a leader, the offset of its next record. For a follower, the offset of the first record
    /// that it has not read.
    next: u64,
    /// The group has agreed on the records before this one, and the tables include them.
    kept: u64,
    /// The number of records that the tables include which this follower copied from the leader.
    copied: u64,
    /// The end of this leader's newest record in the commit log.
    end: PhysicalOffset,
    /// How often all changes have been written.
    rounds: u64,
    /// See [`set_back_at`](Self::set_back_at).
    set_back: u64,
    /// When the disk first had no room for this leader's records.
    full_since: Option<Millis>,
    /// The deleted topics in this leader's records from `kept` on, with the offset of each record.
    deleted: Vec<(u64, Deletions)>,
}

/// The work that an answer waits for. With a number, all changes must be written once more after that round.
#[derive(Clone, Copy, Debug)]
pub struct Ticket(Option<u64>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Write all changes to the log.
    Append,
    /// Wait until the group agrees on the log up to here. Then ask again.
    Wait(PhysicalOffset),
    Done,
}

impl TableLog {
    pub fn from(next: u64) -> Self {
        Self { next, kept: next, ..Self::default() }
    }

    pub fn next(&self) -> u64 {
        self.next
    }

    pub fn kept(&self) -> u64 {
        self.kept
    }

    /// Whether this broker leads in `epoch`.
    pub fn leads(&self, epoch: Option<Epoch>) -> bool {
        self.leads.is_some() && self.leads == epoch
    }

    /// Applies the bounds of the queue. Returns true if records are gone that this broker has not
    /// read.
    pub fn bound(&mut self, min: u64, max: u64) -> bool {
        let is_torn = self.next < min;
        self.next = self.next.clamp(min.min(max), max);
        self.kept = self.kept.min(self.next);
        is_torn
    }

    /// Whether a copy that includes `at` records is not older than this broker's table.
    pub fn takes_copy(&self, at: u64) -> bool {
        self.leads.is_none() && self.next <= at
    }

    /// This follower was offered a copy that includes `at` records.
    pub fn copied(&mut self, at: u64) {
        self.copied = at;
    }

    /// Whether the copied tables include records that this follower has not read.
    pub fn is_behind_copy(&self) -> bool {
        self.next < self.copied
    }

    /// The newest record sets an offset back or deletes a topic.
    pub fn set_back(&mut self) {
        self.set_back = self.next;
    }

    /// A follower that has read fewer records may have offsets or messages that do not count any
    /// more.
    pub fn set_back_at(&self) -> u64 {
        self.set_back
    }

    /// A follower has applied the records before `next`.
    pub fn took(&mut self, next: u64) {
        (self.next, self.kept) = (next, next);
    }

    /// This broker has read everything, and writes from now on.
    pub fn lead(&mut self, epoch: Option<Epoch>) {
        self.leads = epoch;
        self.deleted.clear();
        self.end = PhysicalOffset(0);
        self.full_since = None;
        // Offsets that earlier leaders set back are not looked for.
        self.set_back = self.next;
    }

    /// This broker does not write any more. Records may be gone that the group has not agreed on.
    pub fn give_up(&mut self) {
        self.leads = None;
        self.deleted.clear();
        self.next = self.kept;
    }

    /// The record at `at` deletes topics.
    pub fn deletes(&mut self, at: u64, topics: Deletions) {
        if !topics.is_empty() {
            self.set_back();
            self.deleted.push((at, topics));
        }
    }

    /// The group has agreed on this leader's records before `max`. Returns the topics that the
    /// newly agreed records delete.
    pub fn agreed_up_to(&mut self, max: u64) -> Deletions {
        self.kept = self.kept.max(max.min(self.next));
        self.deleted.extract_if(.., |(at, _)| *at < max).flat_map(|(_, topics)| topics).collect()
    }

    /// A record was stored. Returns false if the record is ignored because another leader was in
    /// between.
    pub fn appended(&mut self, at: u64, end: PhysicalOffset, epoch: Epoch) -> bool {
        if at != self.next || !self.leads(Some(epoch)) {
            self.give_up();
            return false;
        }
        self.next += 1;
        self.end = end;
        true
    }

    /// All changes are in the log.
    pub fn has_all(&mut self) {
        self.rounds += 1;
        self.full_since = None;
    }

    /// The disk has no room for a record. Returns for how many milliseconds.
    pub fn found_full(&mut self, now: Millis) -> i64 {
        now.since(*self.full_since.get_or_insert(now))
    }

    /// A ticket for an answer that depends on all changes so far. `has_changes`: some are not in
    /// the log yet.
    pub fn ticket(&self, has_changes: bool) -> Ticket {
        Ticket(has_changes.then_some(self.rounds))
    }

    /// Only one round runs at a time. Answers that come meanwhile share the next round.
    pub fn step(&self, ticket: Ticket, confirmed: PhysicalOffset) -> Step {
        let is_in = ticket.0.is_none_or(|round| self.rounds > round);
        match self.end <= confirmed {
            true if is_in => Step::Done,
            true => Step::Append,
            false => Step::Wait(self.end),
        }
    }
}
