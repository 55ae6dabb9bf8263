//! The guarantees of each mode after each kind of failure, and the meaning of response codes.

use std::collections::BTreeSet;

/// How the brokers of one name copy their log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Single,
    AsyncPair,
    SyncPair,
    Raft,
    Controller,
    /// With `allAckInSyncStateSet=false`.
    AsyncController,
}

/// The settings of a test on which guarantees depend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterConfig {
    pub mode: Mode,
    pub is_sync_flush: bool,
    /// The names of machines. All other machines are brokers.
    pub name_servers: Vec<String>,
    pub controllers: Vec<String>,
    pub proxies: Vec<String>,
    /// Groups that must get the messages of a queue in order.
    pub ordered_groups: BTreeSet<String>,
    /// `flushIntervalCommitLog`.
    pub flush_interval_ms: i64,
    /// `pauseAfterLossMillis`.
    pub pause_ms: i64,
    /// `maxWaitForReplicasMillis`.
    pub replica_wait_ms: i64,
    /// How long a start may wait for a silent object store.
    pub bucket_wait_ms: i64,
}

/// A kind of failure, as one write sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// Any fault that leaves the disks and their caches as they are.
    Crash,
    FullDisk,
    /// An operator moves the role of the master in order, or changes the members.
    Handover,
    WrongClock,
    /// Damage to a file with delivery times. These files have no checksums.
    DamagedTimes,
    /// Without this file, a broker cannot know which failure it has had. A master that finds its log
    /// shorter than that of its slave cannot know either.
    DamagedLastRun,
    /// The end of a master's log is damaged, and the master cannot ask its slave.
    DamagedEnd,
    /// A broker loses its page cache, and the mode can use another copy.
    PowerOfOne,
    /// All copies that the mode can use lose their page cache.
    PowerOfAll,
    /// The store of a slave or a follower is lost.
    ReplicaDisk,
    /// Another broker becomes master without a handover.
    Failover,
    /// A replaced master starts with its old file, and cannot hear of its successor.
    SplitBrain,
    /// The brokers of a pair serve consumers while they cannot reach each other.
    Apart,
    Restore,
    /// The broker cannot tell its moved store from an old copy, and no other replica is known to have all records.
    OnlyCopyMoved,
}

/// The acknowledged writes that a failure may remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    None,
    /// Writes that were not flushed. `SYNC_FLUSH` has none.
    Unflushed,
    /// Writes that had no checksum yet.
    Unchecked,
    /// Writes that the new master had not copied.
    Uncopied,
    /// Writes while two masters serve. Consumers also mix the offsets of the two logs.
    Concurrent,
    /// Writes after the copy of the store was made.
    SinceBackup,
    /// Delayed messages that still wait, and all timers in a damaged slot of the wheel.
    Waiting,
}

/// The messages that a broker may deliver again or at a wrong time, although no client has caused that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Delayed messages, timers, retries and transactions that were due around the failure.
    Due,
    /// Popped messages that were invisible during the failure.
    Invisible,
    /// Messages whose pop, acknowledgement or commit is among the lost writes.
    Forgotten,
    /// Messages whose progress only one broker of a pair knows.
    Unshared,
    /// Delayed messages, timers and retries come early or late.
    Mistimed,
}

/// Whether the pause after a possible loss may follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pause {
    No,
    WithAsyncFlush,
    Yes,
}

/// A failure, its words in the book, and what it may cause.
type Guarantee = (Failure, &'static str, Loss, Pause, &'static [Effect]);

#[rustfmt::skip]
const EVERY_MODE: &[Guarantee] = {
    use {Failure::*, Effect::*};
    &[
        (Crash, "stop, crash, freeze or network fault", Loss::None, Pause::No, &[Due]),
        (FullDisk, "full disk (2)", Loss::None, Pause::No, &[Due, Invisible]),
        (Handover, "handover or change of members", Loss::None, Pause::No, &[Due]),
        (WrongClock, "a broker's clock is wrong", Loss::None, Pause::No, &[Due, Invisible, Mistimed]),
        (DamagedTimes, "[damage](../help/damaged-log.md) to a file with delivery times", Loss::Waiting, Pause::No, &[Due, Mistimed]),
        (DamagedLastRun, "the file `lastRun` is damaged or cannot be written, or outside of a Raft group the log is damaged", Loss::None, Pause::Yes, &[]),
    ]
};

/// The thread that flushes may run this much later than its interval says.
pub(crate) const FLUSH_LATENESS_MS_MAX: i64 = 50;
/// New bytes of a replicated log have their checksums after this time.
pub(crate) const CHECKSUM_DELAY_MS_MAX: i64 = 3000;
/// A broker that starts after a power failure needs this long without a fault to ask its replicas.
pub(crate) const SLAVE_QUERY_TIMEOUT_MS: i64 = 5000;
/// A broker stores a due message twice only if a fault comes within this time after the first copy.
pub(crate) const PROGRESS_DELAY_MS_MAX: i64 = 15_000;
/// When all servers are healthy, a send succeeds within this time.
pub(crate) const RECOVERY_MS_MAX: i64 = 5000;
/// The default of `registerNameServerPeriod`. A test must not set a longer time.
const REGISTER_PERIOD_MS: i64 = 30_000;
/// After this long without a fault, all replicas follow their master and all routes are right. A slave
/// may need the next registration to find its master, and then recovers.
pub(crate) const SETTLE_MS: i64 = REGISTER_PERIOD_MS + RECOVERY_MS_MAX;

impl Mode {
    /// A failure without a row here or in [`EVERY_MODE`] may cause nothing.
    #[rustfmt::skip]
    fn guarantees(self) -> &'static [Guarantee] {
        use {Failure::*, Effect::*};
        const RESTORE: Guarantee = (Restore, "an older copy of the store is restored", Loss::SinceBackup, Pause::Yes, &[Due, Forgotten]);
        const SLAVE_DISK: Guarantee = (ReplicaDisk, "slave's disk lost", Loss::None, Pause::No, &[]);
        const DAMAGED_END: Guarantee = (DamagedEnd, "the master's last log file is cut, and the slave does not answer in time (4)", Loss::Unchecked, Pause::Yes, &[Due, Forgotten]);
        const SPLIT_BRAIN: Guarantee = (SplitBrain, "the old master then starts with its old file, and reaches nobody who knows of the promotion (5)", Loss::Concurrent, Pause::No, &[Due, Invisible, Forgotten]);
        const APART: Guarantee = (Apart, "one broker serves consumers while it cannot reach the other one", Loss::None, Pause::No, &[Unshared]);
        const BY_HAND: &str = "the master is lost, and you promote the slave";
        match self {
            Self::Single => &[
                (PowerOfAll, "power failure", Loss::Unflushed, Pause::WithAsyncFlush, &[Due, Forgotten]),
                RESTORE,
            ],
            Self::AsyncPair => &[
                (PowerOfOne, "power failure of the slave", Loss::None, Pause::No, &[]),
                (PowerOfAll, "power failure of the master", Loss::Unflushed, Pause::WithAsyncFlush, &[Due, Forgotten]),
                SLAVE_DISK,
                APART,
                DAMAGED_END,
                (Failover, BY_HAND, Loss::Uncopied, Pause::Yes, &[Due, Forgotten]),
                SPLIT_BRAIN,
                RESTORE,
            ],
            Self::SyncPair => &[
                (PowerOfOne, "power failure of one (3)", Loss::None, Pause::WithAsyncFlush, &[Due]),
                (PowerOfAll, "power failure of both, or the slave does not answer in time at the master's next start (4)", Loss::Unflushed, Pause::WithAsyncFlush, &[Due, Forgotten]),
                SLAVE_DISK,
                APART,
                DAMAGED_END,
                (Failover, BY_HAND, Loss::None, Pause::Yes, &[Due]),
                SPLIT_BRAIN,
                RESTORE,
            ],
            Self::Raft => &[
                (PowerOfOne, "power failure of one (3)", Loss::None, Pause::WithAsyncFlush, &[Due]),
                (PowerOfAll, "power failure of two or three", Loss::Unflushed, Pause::WithAsyncFlush, &[Due, Forgotten]),
                (ReplicaDisk, "disk lost on one", Loss::None, Pause::No, &[]),
            ],
            Self::Controller => &[
                (PowerOfOne, "power failure of one, while another replica is in sync (3) (4)", Loss::None, Pause::WithAsyncFlush, &[Due]),
                (PowerOfAll, "power failure of all replicas in sync", Loss::Unflushed, Pause::WithAsyncFlush, &[Due, Forgotten]),
                (Failover, "the master is lost, and a replica in sync is elected", Loss::None, Pause::No, &[Due]),
                (OnlyCopyMoved, "the store of the only replica in sync is moved, and another one has more records", Loss::None, Pause::Yes, &[]),
                RESTORE,
            ],
            Self::AsyncController => &[
                (PowerOfAll, "power failure of the master", Loss::Unflushed, Pause::WithAsyncFlush, &[Due, Forgotten]),
                (Failover, "any election without a handover", Loss::Uncopied, Pause::Yes, &[Due, Forgotten]),
                RESTORE,
            ],
        }
    }

    /// The time within which a send succeeds while one broker is faulty. `None`: no such guarantee.
    pub(crate) fn failover_ms_max(self) -> Option<i64> {
        match self {
            Self::Single | Self::AsyncPair | Self::SyncPair => None,
            Self::Raft => Some(5000),
            // `controllerHeartBeatTimeoutMills`, `haMaxTimeSlaveNotCatchup`, and the recovery.
            Self::Controller | Self::AsyncController => Some(30_000),
        }
    }
}

impl ClusterConfig {
    fn guarantee(&self, failure: Failure) -> (Loss, Pause, &'static [Effect]) {
        let row = self.mode.guarantees().iter().chain(EVERY_MODE).find(|row| row.0 == failure);
        row.map_or((Loss::None, Pause::No, &[]), |&(_, _, loss, pause, effects)| {
            (loss, pause, effects)
        })
    }

    pub(crate) fn allows_loss(&self, failure: Failure) -> bool {
        match self.guarantee(failure).0 {
            Loss::None => false,
            Loss::Unflushed => !self.is_sync_flush,
            Loss::Concurrent
            | Loss::Unchecked
            | Loss::Uncopied
            | Loss::SinceBackup
            | Loss::Waiting => true,
        }
    }

    pub(crate) fn allows(&self, failure: Failure, effect: Effect) -> bool {
        self.guarantee(failure).2.contains(&effect)
            && (effect != Effect::Forgotten || self.allows_loss(failure))
    }

    pub(crate) fn allows_pause(&self, failure: Failure) -> bool {
        match self.guarantee(failure).1 {
            Pause::No => false,
            Pause::WithAsyncFlush => !self.is_sync_flush,
            Pause::Yes => true,
        }
    }

    pub(crate) fn is_broker(&self, machine: &str) -> bool {
        let mut others = self.name_servers.iter().chain(&self.controllers).chain(&self.proxies);
        others.all(|other| other != machine)
    }
}

/// Says whether a send has stored its message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendOutcome {
    Stored,
    NotStored,
    Unknown,
}

/// RocketMQ's `ResponseCode`. All other codes are [`SendOutcome::Unknown`].
const SEND_OUTCOMES: [(i32, &str, SendOutcome); 11] = [
    (0, "SEND_OK", SendOutcome::Stored),
    (1, "SYSTEM_ERROR", SendOutcome::Unknown),
    (2, "SYSTEM_BUSY", SendOutcome::NotStored),
    (10, "FLUSH_DISK_TIMEOUT", SendOutcome::Unknown),
    (11, "SLAVE_NOT_AVAILABLE", SendOutcome::Unknown),
    (12, "FLUSH_SLAVE_TIMEOUT", SendOutcome::Unknown),
    (13, "MESSAGE_ILLEGAL", SendOutcome::NotStored),
    // A broker can give this answer after the append, if it cannot log its tables.
    (14, "SERVICE_NOT_AVAILABLE", SendOutcome::Unknown),
    (16, "NO_PERMISSION", SendOutcome::NotStored),
    (17, "TOPIC_NOT_EXIST", SendOutcome::NotStored),
    (29, "INVALID_PARAMETER", SendOutcome::NotStored),
];

impl SendOutcome {
    /// The meaning of a response code of the remoting protocol.
    pub fn of_code(code: i32) -> Self {
        SEND_OUTCOMES.iter().find(|row| row.0 == code).map_or(Self::Unknown, |row| row.2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MODES: [(Mode, &str); 6] = [
        (Mode::Single, "one broker"),
        (Mode::AsyncPair, "`ASYNC_MASTER` with a slave"),
        (Mode::SyncPair, "`SYNC_MASTER` with a slave"),
        (Mode::Raft, "Raft group of three"),
        (Mode::Controller, "controller mode"),
        (Mode::AsyncController, "controller mode, `allAckInSyncStateSet=false`"),
    ];

    fn loss_rows() -> String {
        let mut rows = String::new();
        let modes = MODES.map(|(mode, name)| (mode.guarantees(), name));
        for (guarantees, name) in [(EVERY_MODE, "every mode")].into_iter().chain(modes) {
            let mut name = format!(" **{name}**");
            for (_, failure, loss, pause, effects) in guarantees {
                let loss = match loss {
                    Loss::None => "none",
                    Loss::Unflushed => "the last 500 ms (1); none with `SYNC_FLUSH`",
                    Loss::Unchecked => "the last 3 s",
                    Loss::Concurrent => "those of that time",
                    Loss::Uncopied => "those that the new master did not have yet",
                    Loss::SinceBackup => "those after the copy, if no other broker has them",
                    Loss::Waiting => {
                        "delayed messages that still wait, and timers, also later ones"
                    }
                };
                let pause = match pause {
                    Pause::No => "no",
                    Pause::WithAsyncFlush => "with `ASYNC_FLUSH`",
                    Pause::Yes => "yes",
                };
                let effects = Vec::from_iter(effects.iter().map(|effect| match effect {
                    Effect::Due => "due",
                    Effect::Invisible => "invisible",
                    Effect::Forgotten => "forgotten",
                    Effect::Unshared => "unshared",
                    Effect::Mistimed => "mistimed",
                }));
                let effects = if effects.is_empty() { "none" } else { &effects.join(", ") };
                let name = std::mem::take(&mut name);
                rows += &format!("|{name} | {failure} | {loss} | {pause} | {effects} |\n");
            }
        }
        rows
    }

    fn outcome_rows() -> String {
        let row = |(outcome, others, meaning)| {
            let codes = SEND_OUTCOMES.iter().filter(|row| row.2 == outcome);
            let codes = Vec::from_iter(codes.map(|(code, name, _)| format!("`{name}` ({code})")));
            format!("| {}{others} | {meaning} |\n", codes.join(", "))
        };
        [
            (SendOutcome::Stored, "", "stored"),
            (SendOutcome::NotStored, "", "not stored. No consumer gets it"),
            (SendOutcome::Unknown, ", any other code, no answer", "unknown. Consumers may get it"),
        ]
        .map(row)
        .concat()
    }

    #[test]
    fn the_register_period_is_the_default_of_the_product() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/configuration.md");
        let row = format!("| `registerNameServerPeriod` | int | `{REGISTER_PERIOD_MS}` |");
        assert!(std::fs::read_to_string(path).unwrap().contains(&row));
    }

    #[test]
    fn the_book_has_these_tables() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/run/promises.md");
        let old = std::fs::read_to_string(path).unwrap();
        let mut new = old.clone();
        for (head, rows) in [("| mode | failure |", loss_rows()), ("| answer |", outcome_rows())] {
            let after =
                |from: usize, text: &str| from + new[from..].find(text).unwrap() + text.len();
            let start = after(after(0, head), "---|\n");
            let end = after(start - 1, "\n\n") - 1;
            new.replace_range(start..end, &rows);
        }
        if std::env::var_os("UPDATE").is_some() {
            return std::fs::write(path, new).unwrap();
        }
        assert!(new == old, "run `UPDATE=1 cargo test -p skua-checker`");
    }
}
