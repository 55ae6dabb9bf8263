//! The position of a broker in the log of table changes: the records that it has read, the records
//! that it may write, and what an answer waits for. Uses no store, no tables and no clock.

use skua_protocol::{Millis, PhysicalOffset};
use skua_store::Epoch;

use crate::table_change::MetadataSnapshot;

/// A snapshot is written again only after this many times its bytes, which bounds its share of the log.
const SNAPSHOT_SPACING_FACTOR: u64 = 3;
/// A snapshot that is not urgent waits one millisecond per this many bytes of the last one.
const SNAPSHOT_BYTES_PER_MS: u64 = 200;
/// This many bytes of records are read quickly, however small the tables are.
const REPLAY_BYTES_MIN: u64 = 1 << 20;
/// The shortest time between two records that have only commits, in a log with few messages.
const COMMIT_INTERVAL_MS: i64 = 950;
/// Such records come more often if the messages between them have this many times their bytes.
const COMMIT_SPACING_FACTOR: u64 = 3;
/// More records after a snapshot make a start slow, because each may need its own read of the disk.
const RECORDS_AFTER_SNAPSHOT_MAX: u64 = 4096;

#[derive(Debug, Default)]
pub(crate) struct MetadataLogState {
    /// The epoch in which this broker writes the log.
    leads: Option<Epoch>,
    /// For a leader, the offset of its next record. For a follower, the offset of the first record
    /// that it has not read.
    next: u64,
    /// The group has agreed on the records before this one, and the tables include them.
    kept: u64,
    /// The end of this leader's newest record in the commit log.
    end: PhysicalOffset,
    /// The time of that record by the monotonic clock, and its length.
    newest: Option<(Millis, u64)>,
    /// How often all changes have been written.
    rounds: u64,
    /// See [`set_back_at`](Self::set_back_at).
    set_back: u64,
    /// When the disk first had no room for this leader's records.
    full_since: Option<Millis>,
    /// The newest snapshot that is complete before `next`, and before `kept`.
    snapshot: Option<MetadataSnapshot>,
    kept_snapshot: Option<MetadataSnapshot>,
    /// The record with which this leader has completed `snapshot`.
    completed_at: u64,
    lens: Lengths,
    /// Since when this follower has entries that are in no record, by the monotonic clock.
    pub differs_since: Option<Millis>,
    /// When this leader began its last draft, by the monotonic clock.
    pub drafted: Option<Millis>,
    /// The snapshot that this leader is writing.
    pub draft: Option<PartialSnapshot>,
    pub source: MetadataSource,
}

/// The bytes of the records of the newest snapshot, and of all records from its start on.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Lengths {
    pub snapshot: u64,
    pub replay: u64,
    /// The number of records after the snapshot.
    pub later_records: u64,
}

/// Where the tables in memory come from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum MetadataSource {
    /// They may differ from the log, so they must be restored from its snapshot.
    #[default]
    Unchecked,
    Log,
    /// The log has no snapshot that can be read, so the files count.
    Files,
}

/// A snapshot that is not complete.
#[derive(Debug)]
pub(crate) struct PartialSnapshot {
    pub snapshot: MetadataSnapshot,
    /// The bytes of its records so far.
    pub len: u64,
    /// The entries that must still be noted.
    pub left: Vec<EntryName>,
}

/// An entry, and the index of its table among the logged tables.
#[derive(Debug)]
pub(crate) struct EntryName {
    pub table: usize,
    pub name: String,
}

/// The work that an answer waits for. With a number, all changes must be written once more after that round.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommitTicket(Option<u64>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommitStep {
    /// Write all changes to the log.
    Append,
    /// Wait until the group agrees on the log up to here. Then ask again.
    Wait(PhysicalOffset),
    Done,
}

impl MetadataLogState {
    pub(crate) fn from(next: u64) -> Self {
        Self { next, kept: next, ..Self::default() }
    }

    pub(crate) fn next(&self) -> u64 {
        self.next
    }

    pub(crate) fn kept(&self) -> u64 {
        self.kept
    }

    /// The end of this leader's newest record in the commit log.
    pub(crate) fn end(&self) -> PhysicalOffset {
        self.end
    }

    /// The epoch in which this broker writes the log.
    pub(crate) fn epoch(&self) -> Option<Epoch> {
        self.leads
    }

    /// Whether this broker leads in `epoch`.
    pub(crate) fn leads(&self, epoch: Option<Epoch>) -> bool {
        self.leads.is_some() && self.leads == epoch
    }

    /// Whether this broker has led and has not given up. Its log may be closed for a handover.
    pub(crate) fn is_leader(&self) -> bool {
        self.leads.is_some()
    }

    /// Applies the bounds of the queue. Returns true if records are gone that this broker has not
    /// read.
    pub(crate) fn bound(&mut self, min: u64, max: u64) -> bool {
        let is_torn = self.next < min;
        self.next = self.next.clamp(min.min(max), max);
        self.kept = self.kept.min(self.next);
        if is_torn {
            self.source = MetadataSource::Unchecked;
        }
        is_torn
    }

    /// The newest snapshot that the group has agreed on.
    pub(crate) fn kept_snapshot(&self) -> Option<MetadataSnapshot> {
        self.kept_snapshot
    }

    /// Whether the log has no snapshot, and none is being written.
    pub(crate) fn lacks_snapshot(&self) -> bool {
        self.snapshot.is_none() && self.draft.is_none()
    }

    /// From where the commit log must stay. `None` if it has no snapshot.
    pub(crate) fn needed_from(&self) -> Option<u64> {
        let first =
            self.kept_snapshot.or(self.snapshot).or(self.draft.as_ref().map(|it| it.snapshot));
        let is_unknown = self.source == MetadataSource::Unchecked && self.next > 0;
        first.map(|snapshot| snapshot.position).or(is_unknown.then_some(0))
    }

    /// The snapshot that the next record names. `has_all`: no change is left for a later record.
    pub(crate) fn snapshot_for_record(&self, has_all: bool) -> Option<MetadataSnapshot> {
        let complete = self.draft.as_ref().filter(|draft| has_all && draft.left.is_empty());
        complete.map(|draft| draft.snapshot).or(self.snapshot)
    }

    /// This leader has appended a record of `len` bytes that names `snapshot`.
    pub(crate) fn wrote(&mut self, snapshot: Option<MetadataSnapshot>, len: u64, now: Millis) {
        self.newest = Some((now, len));
        self.lens.replay += len;
        self.lens.later_records += 1;
        let Some(draft) = &mut self.draft else { return };
        draft.len += len;
        if snapshot != self.snapshot {
            self.lens = Lengths { snapshot: draft.len, replay: draft.len, later_records: 0 };
            self.completed_at = self.next - 1;
            (self.snapshot, self.draft) = (snapshot, None);
        }
    }

    /// This follower has applied a record of `len` bytes that names `snapshot`.
    pub(crate) fn read(&mut self, snapshot: Option<MetadataSnapshot>, len: u64) {
        self.lens.replay += len;
        self.lens.later_records += 1;
        if snapshot != self.snapshot {
            self.source = MetadataSource::Unchecked;
        }
    }

    /// The tables were restored from `snapshot`, by reading `lens`. `None`: that has failed.
    pub(crate) fn restored(&mut self, snapshot: Option<MetadataSnapshot>, lens: Option<Lengths>) {
        (self.snapshot, self.kept_snapshot) = (snapshot, snapshot);
        self.lens = lens.unwrap_or_default();
        self.source = if lens.is_some() { MetadataSource::Log } else { MetadataSource::Files };
    }

    /// The end of the commit log from which a new snapshot is due. A snapshot keeps its file from
    /// expiring, and a restore reads all records after it.
    ///
    /// An empty log stays empty, so that its broker can still join any replica set. A snapshot before
    /// `wanted_from` is of no use to some slave.
    pub(crate) fn snapshot_due_at(&self, file_len: u64, wanted_from: u64) -> u64 {
        let snapshot = self.snapshot.filter(|snapshot| snapshot.position >= wanted_from);
        let Some(MetadataSnapshot { position, .. }) = snapshot else { return 1 };
        let spacing = self.lens.snapshot.saturating_mul(SNAPSHOT_SPACING_FACTOR);
        if self.lens.replay > spacing.max(REPLAY_BYTES_MIN) {
            return 0;
        }
        if self.lens.later_records > RECORDS_AFTER_SNAPSHOT_MAX {
            return position.saturating_add(spacing);
        }
        let next_file = (position - position % file_len).saturating_add(file_len);
        next_file.max(position.saturating_add(spacing))
    }

    /// Whether a snapshot that is due at `due_at` should still wait. Otherwise a busy broker with large
    /// tables would write one after the other.
    pub(crate) fn is_snapshot_early(&self, due_at: u64, now: Millis) -> bool {
        let pause_ms = (self.lens.snapshot / SNAPSHOT_BYTES_PER_MS) as i64;
        self.snapshot.is_some_and(|newest| due_at > newest.position.max(1))
            && self.drafted.is_some_and(|drafted| now.since(drafted) < pause_ms)
    }

    /// Whether commits should wait for further ones, because they would take more of the log than the
    /// messages do. The commit log ends at `appended`.
    pub(crate) fn are_commits_early(&self, appended: PhysicalOffset, now: Millis) -> bool {
        self.newest.is_some_and(|(at, len)| {
            now.since(at) < COMMIT_INTERVAL_MS
                && appended.0.saturating_sub(self.end.0) < len * COMMIT_SPACING_FACTOR
        })
    }

    /// The newest record sets an offset back or deletes a topic.
    pub(crate) fn set_back(&mut self) {
        self.set_back = self.next;
    }

    /// A follower that has read fewer records may have offsets or messages that do not count any
    /// more.
    pub(crate) fn set_back_at(&self) -> u64 {
        self.set_back
    }

    /// A follower has applied the records before `next`.
    pub(crate) fn took(&mut self, next: u64) {
        assert!(!self.is_leader(), "a leader gives up before it reads records");
        (self.next, self.kept) = (next, next);
    }

    /// This broker has read everything, and writes from now on.
    pub(crate) fn lead(&mut self, epoch: Option<Epoch>) {
        self.leads = epoch;
        self.end = PhysicalOffset(0);
        self.full_since = None;
        // Offsets that earlier leaders set back are not looked for.
        self.set_back = self.next;
    }

    /// This broker has kept its role after a handover that failed. Its store may have a new epoch.
    pub(crate) fn resume_leading(&mut self, epoch: Option<Epoch>) {
        self.leads = self.leads.and(epoch);
    }

    /// This broker does not write any more. Records may be gone that the group has not agreed on.
    pub(crate) fn give_up(&mut self) {
        if self.leads.take().is_some() {
            skua_coverage::mark!("a former leader checks its tables again");
            self.source = MetadataSource::Unchecked;
        }
        self.draft = None;
        self.next = self.kept;
    }

    /// The group has agreed on this leader's records before `max`.
    pub(crate) fn committed_up_to(&mut self, max: u64) {
        self.kept = self.kept.max(max.min(self.next));
        if self.completed_at < self.kept {
            self.kept_snapshot = self.snapshot;
        }
    }

    /// A record was stored. Returns false if the record is ignored because another leader was in
    /// between.
    pub(crate) fn appended(&mut self, at: u64, end: PhysicalOffset, epoch: Epoch) -> bool {
        if at != self.next || !self.leads(Some(epoch)) {
            self.give_up();
            return false;
        }
        self.next += 1;
        self.end = end;
        true
    }

    /// All changes are in the log.
    pub(crate) fn has_all(&mut self) {
        self.rounds += 1;
        self.full_since = None;
    }

    /// The disk has no room for a record. Returns for how many milliseconds.
    pub(crate) fn found_full(&mut self, now: Millis) -> i64 {
        now.since(*self.full_since.get_or_insert(now))
    }

    /// A ticket for an answer that depends on all changes so far. `has_changes`: some are not in
    /// the log yet.
    pub(crate) fn ticket(&self, has_changes: bool) -> CommitTicket {
        CommitTicket(has_changes.then_some(self.rounds))
    }

    /// Only one round runs at a time. Answers that come meanwhile share the next round.
    pub(crate) fn step(&self, ticket: CommitTicket, confirmed: PhysicalOffset) -> CommitStep {
        let is_in = ticket.0.is_none_or(|round| self.rounds > round);
        if self.end > confirmed {
            CommitStep::Wait(self.end)
        } else if is_in {
            CommitStep::Done
        } else {
            CommitStep::Append
        }
    }
}
