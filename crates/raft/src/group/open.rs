//! Opens the member's files. After a crash each of them may be torn.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::{Arc, Mutex};

use raft::{Config, RawNode};
use skua_protocol::{Millis, PhysicalOffset};
use skua_store::{Disk, Store, StoreControl, StoreOptions};

use super::lost_store::LostStoreCheck;
use super::{RaftNode, RaftRole};
use crate::cold_read::ColdReads;
use crate::conf_change::ConfChangeLog;
use crate::error::OpenError;
use crate::frame::NO_ORIGIN;
use crate::index::{CompactedEntry, RaftIndex};
use crate::log::{RaftLogStorage, SharedLog};
use crate::logger::logger;
use crate::members::Membership;
use crate::options::{LostWrites, RaftOptions, hash};
use crate::slot::EntryKind;
use crate::state::{Loss, PersistentState, StateFile};

/// The number of bytes at the start of the log that its origin is made of.
const LOG_FINGERPRINT_BYTES: usize = 1 << 16;

/// Sets the options in which a store needs facts about its group, before the store is opened.
pub fn prepare_store(
    disk: Arc<dyn Disk>,
    options: &RaftOptions,
    store: &mut StoreOptions,
) -> Result<(), OpenError> {
    let Some((_, state)) = StateFile::read(&disk, &options.root)? else {
        // There is no group yet, so the whole log counts as committed.
        store.confirmed = Some(u64::MAX);
        return Ok(());
    };
    // After a power cut even committed bytes may be torn. Readers see nothing before the index was
    // compared with the log.
    let may_be_torn = options.lost_writes != LostWrites::None;
    store.confirmed = Some(if may_be_torn { 0 } else { state.committed_end });
    // No entry of the group is after this offset. The log may be in any state there if the machine
    // stopped while the log was being truncated.
    let index = RaftIndex::open(disk, options, state.base)?;
    store.void_from = Some(index.end().max(state.committed_end));
    Ok(())
}

impl RaftNode {
    /// Opens the member's files next to an opened store, or creates them. If there is no group yet
    /// and the store has messages, the group's log starts with them.
    ///
    /// The store must have been opened with the options of [`prepare_store`] for the same disk.
    pub fn open(
        options: RaftOptions,
        disk: Arc<dyn Disk>,
        store: StoreControl,
        now: Millis,
    ) -> Result<Self, OpenError> {
        options.check()?;
        if !store.is_raft() {
            return Err(OpenError::Options("the store was not opened for a group".to_owned()));
        }
        let root = options.root.clone();
        let found = StateFile::read(&disk, &root)?;
        let is_new = found.is_none();
        let (state_file, mut state) = match found {
            Some((file, state)) => {
                check_owner(&options, &state)?;
                (file, state)
            }
            None => {
                let state = first_state(&options, &*disk, &store)?;
                let file = StateFile::create(&disk, &root, &state)?;
                (file, state)
            }
        };
        let index = RaftIndex::open(Arc::clone(&disk), &options, state.base)?;
        let changes = ConfChangeLog::open(Arc::clone(&disk), &root)?;

        let previous = state.incarnation;
        state.incarnation = next_incarnation(previous, now, options.seed);
        let hint = state.committed;
        let mut log = RaftLogStorage {
            store: store.shared(),
            index,
            changes,
            state,
            state_file,
            applied: 0,
            cold: ColdReads::default(),
            has_failed_read: false,
        };
        log.align_with_store(&root)?;
        let last = log.index.last();
        let dispatched = log.index.last_with_bytes(store.confirmed().0)?;
        log.applied = hint.min(last).max(dispatched).max(log.index.base().index);
        if log.state.copying {
            // This member does not know whether the entries after the applied one were committed.
            // If they were, the copy has them.
            let applied = log.applied;
            log.index.truncate(applied + 1)?;
            if applied == 0 && store.confirmed() > store.min_physical_offset() {
                // The last run removed its entries to start at a later offset, but ended before it
                // had removed the bytes.
                let file = store.commit_log_file_size();
                let next_file = (store.appended().0 / file + 1) * file;
                store.restart_log(PhysicalOffset(next_file), &[])?;
            }
        } else if last < hint {
            // A committed entry is missing. With `SYNC_FLUSH` a power cut cannot cause that, so the
            // store is an old copy.
            log.state.loss =
                log.state.loss.max(if options.sync { Loss::Store } else { Loss::Entries });
        }
        // Before the first leader there was no entry to lose. A log that a broker brought into the
        // group has term 1 itself.
        let base = log.index.base();
        let first_term = u64::from(base.index == 1 && base.end > 0);
        if options.lost_writes == LostWrites::Acknowledged && log.state.term > first_term {
            log.state.loss = log.state.loss.max(Loss::Entries);
        }
        log.save_applied(true)?;
        if !log.state.copying {
            store.confirm(PhysicalOffset(log.state.committed_end));
        }
        if is_new && log.state.loss == Loss::Store {
            skua_coverage::info!(
                "the store is empty, so this member asks the others before it votes"
            );
        } else if log.state.loss != Loss::None {
            skua_coverage::warn!(
                "this member may have lost messages that it acknowledged; it does not vote until it has them again"
            );
        }

        // The index must be synced with the log, because the log counts only as far as the index
        // goes.
        let dirty = Arc::clone(&log.index.dirty);
        store.on_flush(Box::new(move || dirty.sync()));
        // After this sync everything that was found is durable.
        store.flush_now()?;
        let log = SharedLog(Arc::new(Mutex::new(log)));
        let node = new_node(&options, &log)?;
        let mut group = Self {
            options,
            store,
            log,
            node,
            effects: VecDeque::new(),
            role: RaftRole::Follower { leader: None },
            leading: None,
            awaited_syncs: VecDeque::new(),
            slow_disk: <_>::default(),
            next_sync: 1,
            done_sync: 0,
            flush_asked: Millis(0),
            pending: None,
            heard: BTreeMap::new(),
            advances: <_>::default(),
            peer_errors: BTreeMap::new(),
            copying: None,
            outgoing: BTreeMap::new(),
            target: None,
            has_caught_up: false,
            is_leaving: false,
            may_lack_entries: false,
            doubtful_term: 0,
            lost_store_check: LostStoreCheck::after(previous),
            answered_origins: BTreeMap::new(),
            lost_leader: None,
            ignore_disconnects_until: 0,
            timeout: (u64::MAX, 0),
            now: Millis(0),
            ticks: 0,
            removed_by: None,
            diverged: false,
            failed: None,
        };
        group.set_timeout();
        Ok(group)
    }

    /// Makes a new node from the files, after they were changed without the library.
    pub(super) fn rebuild(&mut self) -> Result<(), crate::GroupError> {
        self.awaited_syncs.clear();
        self.pending = None;
        self.node = new_node(&self.options, &self.log)?;
        self.set_timeout();
        Ok(())
    }
}

/// The id of this run: the time of its start. If the clock is not ahead of the run before, the id
/// grows by a small random number, so that two members that started from copies of one store get
/// different ids.
fn next_incarnation(previous: u64, now: Millis, seed: u64) -> u64 {
    let dice = hash(&[&now.0.to_be_bytes(), &seed.to_be_bytes()]) >> 44;
    (previous + 1 + dice).max(u64::try_from(now.0).unwrap_or(0))
}

fn new_node(options: &RaftOptions, log: &SharedLog) -> Result<RawNode<SharedLog>, raft::Error> {
    let applied = log.lock().applied;
    let config = Config {
        id: options.id.0,
        election_tick: options.election_ticks,
        heartbeat_tick: options.heartbeat_ticks,
        min_election_tick: options.election_ticks,
        max_election_tick: 2 * options.election_ticks,
        applied,
        max_size_per_msg: options.message_bytes as u64,
        max_inflight_msgs: options.window,
        check_quorum: true,
        pre_vote: true,
        max_committed_size_per_ready: 1 << 20,
        // Followers learn what is committed with the next entries or with the next tick.
        skip_bcast_commit: true,
        // The first tick sets the priority.
        priority: super::degraded::PRIORITY_UNKNOWN,
        ..Config::default()
    };
    RawNode::new(&config, log.clone(), &logger())
}

pub(crate) fn check_owner(options: &RaftOptions, state: &PersistentState) -> Result<(), OpenError> {
    let other = |found: String, expected: String| Err(OpenError::OtherOwner { found, expected });
    if state.group != options.group_hash() {
        return other("another group".to_owned(), format!("dLegerGroup {}", options.group));
    }
    if state.id != options.id.0 {
        let name = |id: u64| format!("dLegerSelfId n{}", id.wrapping_sub(1));
        return other(name(state.id), name(options.id.0));
    }
    Ok(())
}

/// The first state of a member that has no file yet.
fn first_state(
    options: &RaftOptions,
    disk: &dyn Disk,
    store: &Store,
) -> Result<PersistentState, OpenError> {
    let dir = RaftIndex::dir(&options.root);
    if !disk.list(&dir)?.is_empty() {
        let cause = "there is an index but no raft/state".to_owned();
        return Err(OpenError::Broken { path: dir, cause });
    }
    let (group, id) = (options.group_hash(), options.id.0);
    let mut state = PersistentState { group, id, ..PersistentState::default() };
    let (min, end) = (store.min_physical_offset(), store.appended());
    if min < end {
        // The broker's log becomes the start of the group's log.
        store.flush_now()?;
        let len = (end.0 - min.0).min(LOG_FINGERPRINT_BYTES as u64) as usize;
        let bytes = store.log_bytes(min, len)?;
        let ends = [min.0, end.0, id].map(u64::to_be_bytes).concat();
        state.origin = hash(&[&bytes, &ends]).clamp(1, NO_ORIGIN - 1);
        state.base = CompactedEntry { index: 1, term: 1, end: end.0 };
        (state.term, state.committed, state.committed_end) = (1, 1, end.0);
        state.members = Membership::of(&options.peers);
        state.first_members = state.members.clone();
        state.members_at = 1;
        tracing::info!(end = end.0, "the group starts with this broker's log");
    } else {
        // The empty store may be the replacement of a lost one. The other members know.
        state.loss = Loss::Store;
    }
    Ok(state)
}

impl RaftLogStorage {
    /// Makes the commit log and the index end at the same entry, the last one that is complete in
    /// both.
    fn align_with_store(&mut self, root: &Path) -> Result<(), OpenError> {
        let (from, log_end) = (self.store.recovered().from, self.store.appended().0);
        // Up to this entry, the log and the index were synced together.
        let first = self.index.last_with_bytes(from)? + 1;
        let mut at = first;
        while let Some(slot) = self.index.slot(at)? {
            let is_whole = match slot.kind {
                EntryKind::Empty => true,
                EntryKind::Data => {
                    slot.end() <= log_end && (self.has_bytes(&slot)? || self.heal(at, &slot)?)
                }
                EntryKind::Change => {
                    let change = self.changes.get(at, slot.term);
                    change.is_some_and(|change| crc32fast::hash(change) == slot.crc)
                }
            };
            if !is_whole {
                break;
            }
            at += 1;
        }
        let lost = (self.index.last() + 1).saturating_sub(at);
        if lost > 0 {
            skua_coverage::warn!(entries = lost, from = at, "torn entries are removed");
            self.index.truncate(at)?;
        }
        // The slots of the last run may be only in the page cache, or lost if a sync failed.
        self.index.rewrite(first)?;
        let kept = self.index.first();
        self.changes.rewrite(kept)?;
        if self.state.copying {
            return Ok(());
        }
        let end = self.index.end();
        let confirmed = self.store.confirmed().0;
        if end < confirmed {
            return Err(OpenError::Broken {
                path: RaftIndex::dir(root),
                cause: format!(
                    "the commit log is committed up to {confirmed}, but the index ends at {end}"
                ),
            });
        }
        if log_end > end {
            skua_coverage::info!(
                bytes = log_end - end,
                "bytes that were never proposed are removed"
            );
            self.store.truncate_to(PhysicalOffset(end))?;
        }
        Ok(())
    }

    /// Fetches the bytes of a committed entry from another member. An uncommitted entry may be
    /// torn, and no other member has to have it.
    fn heal(&self, index: u64, slot: &crate::slot::IndexSlot) -> Result<bool, OpenError> {
        skua_coverage::mark!("a member tries to heal an entry at its start");
        if index > self.state.committed {
            return Ok(false);
        }
        self.store.refetch(PhysicalOffset(slot.at), slot.data_len() as u64)?;
        self.has_bytes(slot)
    }

    fn has_bytes(&self, slot: &crate::slot::IndexSlot) -> Result<bool, OpenError> {
        let bytes = self.store.log_bytes(PhysicalOffset(slot.at), slot.data_len())?;
        Ok(crc32fast::hash(&bytes) == slot.crc)
    }
}
