//! Recovers the timer's files at a start, whether Skua or Java wrote them.
//!
//! Everything before the checkpoint is valid. Units after it are valid up to the first one that
//! does not refer to a message of the timer topic, and the wheel is updated with them. All messages
//! from the checkpoint's queue offset on are read again, and those without a unit get one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::sync::{Arc, Mutex};

use skua_protocol::Millis;
use skua_protocol::properties::REAL_TOPIC;
use skua_protocol::record::Record;

use super::flush::TimerFlusher;
use super::layout::{
    NO_PREVIOUS_UNIT, RebuildMark, TimerCheckpoint, TimerUnit, WheelSlot, read_relocated,
};
use super::log::TimerLog;
use super::metrics::TimerTopicMetrics;
use super::wheel::TimerWheel;
use super::{
    BLANK_SLOTS, SharedTimerState, TIMER_TOPIC, Timer, TimerMessageStore, TimerOptions,
    TimerWorkerState, checkpoint_file,
};
use crate::checkpoint::LastShutdown;
use crate::config_files::ConfigFiles;
use crate::disk::{Disk, DiskError, DiskResult};
use crate::error::OpenError;
use crate::signal::WakeSignal;

impl Timer {
    /// For a start that cuts the commit log. The files may say that timers are delivered whose deliveries
    /// are cut. New files follow from the timer topic and the progress in the log, as at a new slave.
    pub(crate) fn remove_files(disk: &dyn Disk, root: &Path) -> DiskResult<()> {
        for name in ["timercheck", "timermetrics", "timermetrics.bak"] {
            disk.remove(&root.join("config").join(name))?;
        }
        disk.sync_deletions(&root.join("config"))?;
        disk.remove(&root.join("timerwheel"))?;
        disk.remove_dir(&root.join("timerlog"))?;
        disk.sync_dir(root)
    }

    /// Opens the files under `root`, or creates them.
    pub(crate) fn open(
        options: TimerOptions,
        root: &Path,
        disk: &Arc<dyn Disk>,
        config_files: ConfigFiles,
        last_run: LastShutdown,
        messages: &dyn TimerMessageStore,
        now: Millis,
    ) -> Result<Self, OpenError> {
        if options.precision_ms < 1 {
            let value = options.precision_ms as u64;
            return Err(OpenError::Option { key: "timerPrecisionMs", value, must: "at least 1" });
        }
        let checkpoint_file = checkpoint_file(&**disk, &root.join("config/timercheck"))?;
        let checkpoint = TimerCheckpoint::read(&*checkpoint_file)?;
        let mut saved = checkpoint;
        let mut log =
            TimerLog::open(Arc::clone(disk), root.join("timerlog"), options.log_file_size)?;
        let (mut wheel, is_new) = TimerWheel::open(
            &**disk,
            &root.join("timerwheel"),
            u64::from(options.slots.max(1)) * 2,
        )?;
        let snapshots = snapshots(&**disk, root)?;
        let had_units = !log.is_empty();

        let (min, max) = messages.queue()?;
        let queue_offset = u64::try_from(checkpoint.queue_offset).unwrap_or(0);
        let is_ahead = queue_offset > max;
        if is_ahead {
            // The commit log has lost messages that have units, so all units are checked.
            skua_coverage::warn!(
                queue_offset,
                max,
                "the timer's queue offset is after the end of its queue"
            );
        }
        let flushed = u64::try_from(checkpoint.log_flushed).unwrap_or(0);
        let is_known =
            !is_ahead && flushed > 0 && (log.is_unit_start(flushed) || log.is_file_end(flushed));
        let from = if is_known { flushed } else { log.start() };
        let mut recovered = VecDeque::new();
        let mut record = Vec::new();
        let mut new_slots = BTreeSet::new();
        // True if the timer log ends early only because the commit log does.
        let mut is_cut = false;
        log.recover(from, &mut |_, unit| {
            let is_right = is_message(messages, unit, &mut record)?;
            is_cut = is_ahead && !is_right && unit.physical_offset >= messages.dispatched();
            if is_right {
                let tick = options.tick(unit.time());
                recovered.push_back((unit.physical_offset, tick));
                if unit.before == NO_PREVIOUS_UNIT {
                    new_slots.insert(tick);
                }
            }
            Ok(is_right)
        })?;

        let read = if checkpoint.last_read_time > 0 {
            options.tick(checkpoint.last_read_time)
        } else {
            // The last delivered time is unknown. As in Java, go back as far as the wheel allows.
            options.tick(now.0) - i64::from(options.slots.saturating_sub(BLANK_SLOTS))
        };
        recovered.retain(|(_, tick)| *tick >= read);
        let last = wheel.load(read)?;
        // The wheel must have all slots of the checkpoint, and may have newer ones.
        new_slots.retain(|tick| *tick >= read && wheel.is_unread(*tick));
        let found = wheel.unread_slots().saturating_sub(new_slots.len() as u32);
        let expected = checkpoint.read_slots(&*checkpoint_file)?.unwrap_or(0);
        let lacks_slots = is_known && found < expected;
        if lacks_slots {
            skua_coverage::error!(found, expected, "the timer wheel has lost slots");
        }
        let is_lost = lacks_slots
            || (had_units && (is_new || !is_known))
            || !snapshots.is_empty()
            || last >= log.end() as i64;
        let lacks_rolls = RebuildMark::LacksRolls.is_set(&*checkpoint_file)?;
        let is_damaged = RebuildMark::Damaged.is_set(&*checkpoint_file)?
            || (!is_cut && flushed > log.end())
            || (is_lost && log.walk(log.start(), &mut |_, _| Ok(true))? < log.end());
        if is_damaged {
            RebuildMark::Damaged.set(&*checkpoint_file, true)?;
        }
        let mut add_from = from;
        if is_lost {
            skua_coverage::warn!(last, end = log.end(), "the timer wheel is rebuilt from its log");
            // Until the new wheel is durable, every start must rebuild it.
            if is_known {
                // The flushed end stays, or the next start would take a damaged unit for that end.
                saved.write_slots(&*checkpoint_file, u32::MAX)?;
            } else {
                saved.log_flushed = 0;
                saved.version.bump(now);
            }
            saved.write(&*checkpoint_file)?;
            wheel.clear()?;
            add_from = log.start();
        }
        let mut metrics = TimerTopicMetrics::load(&config_files)?;
        let mut added = 0;
        let mut touched: BTreeMap<i64, Vec<(u64, i32)>> = BTreeMap::new();
        log.walk(add_from, &mut |position, unit| {
            let tick = options.tick(unit.time());
            if tick >= read && is_lost {
                let slot = wheel.get(tick)?;
                wheel.add(slot, position, unit.counts());
            } else if tick >= read {
                touched.entry(tick).or_default().push((position, unit.counts()));
            }
            if position >= from && is_known {
                count(messages, unit, &mut metrics, &mut record, now)?;
            }
            added += 1;
            Ok(true)
        })?;
        for (tick, units) in touched {
            update_slot(&mut wheel, tick, &units)?;
        }
        if last_run == LastShutdown::DiskFailed {
            log.rewrite(from)?;
            wheel.rewrite()?;
        }
        for name in &snapshots {
            disk.remove(&root.join(name))?;
        }

        let queue_offset = queue_offset.clamp(min, max.max(min));
        // Messages on their way to a past slot must still find it open.
        let is_behind =
            is_damaged || lacks_rolls || wheel.next_unread(read).is_some() || queue_offset < max;
        // On a slave, the master decides which slots are delivered.
        let read =
            if is_behind || !options.delivers { read } else { read.max(options.tick(now.0)) };
        if saved.last_read_time == 0 {
            // Otherwise a start after a long outage would skip slots that were never delivered.
            saved.last_read_time = read.saturating_mul(options.precision_ms);
            saved.version.bump(now);
            saved.write(&*checkpoint_file)?;
        }
        tracing::info!(units = added, waiting = wheel.waiting(), queue_offset, "timer recovered");
        let relocated_until = read_relocated(&*checkpoint_file)?;
        let unsynced = log.nothing_unsynced();
        let flusher =
            TimerFlusher { checkpoint_file, log: unsynced, relocated_until, metrics: None };
        let work = TimerWorkerState {
            log,
            slots: VecDeque::new(),
            barrier: None,
            is_blocked: false,
            is_damaged,
            lacks_rolls,
            late: None,
            rolled_until: 0,
            // The commit log may have lost the copies.
            relocated_until: if is_ahead { 0 } else { relocated_until },
            relocate_before: 0,
            relocated_bytes: 0,
            relocated_bytes_max: u64::MAX,
            waiting_from: 0,
            recovered,
            rewind_to: None,
            // Flush soon, to save what this start has changed.
            flush_at: Some(now),
            retry_at: None,
            unflushed_units: 0,
            entries: Vec::new(),
            record,
            properties: Vec::new(),
        };
        let master_queue_offset = u64::try_from(checkpoint.master_queue_offset).unwrap_or(0);
        let shared = SharedTimerState {
            wheel,
            read,
            queue_offset,
            saved,
            metrics,
            delivers: options.delivers,
            is_paused: false,
            master: None,
            // Other messages will get the queue offsets that the commit log has lost.
            master_queue_offset: if is_ahead { queue_offset } else { master_queue_offset },
        };
        Ok(Self {
            options,
            config_files,
            work: Mutex::new(work),
            flusher: Mutex::new(flusher),
            shared: Mutex::new(shared),
            wanted: WakeSignal::default(),
            flush_wanted: WakeSignal::default(),
        })
    }
}

/// Updates a slot with its units after the checkpoint, in their order. A crash may have interrupted
/// the last write of the slot.
fn update_slot(wheel: &mut TimerWheel, tick: i64, units: &[(u64, i32)]) -> DiskResult<()> {
    let slot = wheel.get(tick)?;
    let Some((last, _)) = units.last().filter(|(last, _)| slot.last != *last as i64) else {
        return Ok(());
    };
    let is_missing = |position: u64| slot.last > *last as i64 || position as i64 > slot.last;
    let missing = units.iter().filter(|(position, _)| is_missing(*position));
    // Units before `first` count as delivered, so their files could be deleted without a copy.
    let oldest = missing.clone().map(|(position, _)| *position).fold(*last, u64::min) as i64;
    let first = if (0..oldest).contains(&slot.first) { slot.first } else { oldest };
    wheel.add(WheelSlot { first, ..slot }, *last, missing.map(|(_, counts)| counts).sum());
    Ok(())
}

/// Returns true if the unit refers to a message of the timer topic, or to a deleted record.
fn is_message(
    messages: &dyn TimerMessageStore,
    unit: &TimerUnit,
    buffer: &mut Vec<u8>,
) -> DiskResult<bool> {
    if unit.physical_offset < messages.min_physical_offset() {
        return Ok(true);
    }
    if !messages.record(unit.physical_offset, unit.size, buffer)? {
        return Ok(false);
    }
    Ok(Record::parse(buffer).is_ok_and(|record| record.topic() == TIMER_TOPIC))
}

/// Counts a message whose unit was written after the counts were saved.
fn count(
    messages: &dyn TimerMessageStore,
    unit: &TimerUnit,
    metrics: &mut TimerTopicMetrics,
    buffer: &mut Vec<u8>,
    now: Millis,
) -> DiskResult<()> {
    if messages.record(unit.physical_offset, unit.size, buffer)?
        && let Ok(record) = Record::parse(buffer)
        && let Some(topic) = record.properties().get(REAL_TOPIC)
    {
        metrics.add(topic, i64::from(unit.counts()), now);
    }
    Ok(())
}

/// Returns the names of wheel snapshots that Java has written (`timerWheelSnapshotFlush`). If there
/// are any, the wheel itself is out of date.
fn snapshots(disk: &dyn Disk, root: &Path) -> Result<Vec<String>, DiskError> {
    let listed = disk.list(root)?.into_iter().map(|listed| listed.name);
    let is_snapshot = |name: &String| {
        name.strip_prefix("timerwheel.")
            .is_some_and(|rest| !rest.is_empty() && rest.bytes().all(|byte| byte.is_ascii_digit()))
    };
    Ok(listed.filter(is_snapshot).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::SimDisk;

    #[test]
    fn a_recovered_slot_begins_with_its_oldest_unit() {
        let disk = SimDisk::new(0);
        disk.create_dir("/store".as_ref()).expect("a folder");
        let (mut wheel, _) =
            TimerWheel::open(&disk, "/store/timerwheel".as_ref(), 8).expect("a wheel");
        for (units, expected) in
            [(&[(52, 1), (104, 1)][..], (52, 104, 2)), (&[(104, 1), (156, 1)], (52, 156, 3))]
        {
            update_slot(&mut wheel, 3, units).expect("nothing fails");
            let slot = wheel.get(3).expect("a slot");
            assert_eq!((slot.first, slot.last, slot.count), expected);
        }
    }
}
