//! Work without a request: new messages, deadlines, saving, and the shutdown.

use std::cell::{Cell, OnceCell};
use std::sync::atomic::{Ordering, fence};
use std::sync::{Arc, TryLockError};

use skua_protocol::Millis;
use skua_protocol::names::{SCHEDULE_TOPIC, TABLES_TOPIC};
use skua_protocol::sync::lock;
use skua_store::{Arrival, UncheckedRecord};

use super::{Broker, deletion};
use crate::clock::earlier;
use crate::lite;
use crate::stats::Traffic;

/// Most filters by properties that are evaluated when a message arrives.
const FILTERS_AT_ARRIVAL: u32 = 64;

impl Broker {
    /// Lets the store call this broker: for new messages, for delivered timer messages, and to ask
    /// which part of the log the broker still needs. Call this once, before the store dispatches.
    pub fn follow_store(self: &Arc<Self>) {
        let broker = Arc::downgrade(self);
        self.store.on_arrival(Box::new(move |arrivals| {
            if let Some(broker) = broker.upgrade() {
                broker.on_arrival(arrivals);
            }
        }));
        let broker = Arc::downgrade(self);
        self.store.on_timer_delivery(Box::new(move |topic, queue, bytes| {
            if let Some(broker) = broker.upgrade() {
                broker.stats().count_timer_delivery(topic, queue, bytes);
                broker.scheduler().wake_to_log_tables(broker.clock.now());
            }
        }));
        let broker = Arc::downgrade(self);
        self.store.keep_needed(Box::new(move || {
            let broker = broker.upgrade()?;
            broker.queues().needed_from(&broker.delay)
        }));
    }

    /// Handles messages that can be read now. The store's dispatch calls this.
    pub fn on_arrival(&self, arrivals: &[Arrival<'_>]) {
        // The timer, a flush or other members can end a wait. A pop counts its invisible time from then.
        self.clock.catch_up();
        // A request that starts to wait has a fence, too. So it finds these messages, or it is
        // found here.
        fence(Ordering::SeqCst);
        arrivals.iter().for_each(|arrival| self.message_arrived(arrival));
        let due_at = self.tables.snapshot_due_at.load(Ordering::Relaxed);
        if arrivals.iter().any(|arrival| arrival.physical_offset.0 >= due_at) {
            self.scheduler().wake_to_log_tables(self.clock.now());
        }
    }

    fn message_arrived(&self, arrival: &Arrival<'_>) {
        let read = OnceCell::new();
        let looks = Cell::new(0);
        let record = || {
            // Beyond the limit, the message is not read here. Its consumers wake up and look for it
            // on their own threads.
            looks.set(looks.get() + 1);
            if looks.get() > FILTERS_AT_ARRIVAL {
                return None;
            }
            let size = Some(arrival.size);
            let read = read.get_or_init(|| {
                let found = self.store.record_at(arrival.physical_offset, size).ok()?;
                found.map(UncheckedRecord::for_broker)
            });
            read.clone()
        };
        self.waiting.arrived(arrival, &record);
        if lite::is_queue(arrival.topic) {
            self.lite_topics().lite_arrived(arrival.topic, self.clock.now());
        }
        if arrival.topic == self.pop.revive_topic {
            self.pops().revive_entry_arrived();
        }
        if arrival.topic == TABLES_TOPIC {
            match arrival.queue_id {
                deletion::QUEUE => self.clock.wake_at(self.clock.now()),
                crate::tables::QUEUE => self.agreement().tables_arrived(),
                _ => {}
            }
        }
        if arrival.topic == SCHEDULE_TOPIC
            && let Some(at) = self.delay.arrived(arrival.queue_id, arrival.tags_code)
        {
            self.clock.wake_at(at);
        }
    }

    /// Does all work that is due. Returns when to call this again, unless
    /// [`BrokerRuntime::wake`](crate::BrokerRuntime) asks for an earlier time. May wait for the disk. Must not
    /// run twice at the same time.
    pub fn run_due(&self, now: Millis) -> Option<Millis> {
        let _running = lock(&self.clock.running);
        self.clock.set(now);
        // From here on, `wake_at` reports earlier deadlines.
        self.clock.next_run.clear();
        let mut next = self.waiting.end_waits(&self.clock, now);
        // A slave copies delivered messages from its master.
        if self.is_master() && self.escaped.is_complete(self.clock.monotonic(now)) {
            let delivered =
                |topic: &str, put: Traffic| self.stats().count_delivery(topic, put, now);
            next = earlier(next, self.delay.run_due(&self.store, &delivered, now));
        } else {
            next = earlier(next, self.delay.save_due(now));
        }
        next = earlier(next, self.pops().run_pops(now));
        next = earlier(next, self.lite_topics().run_lite(&self.deleter(), now));
        next = earlier(next, self.transactions.run_due(&self.transaction_context(), now));
        let monotonic = self.runtime.monotonic(now);
        let sweep = self.tables.locks.run_due(monotonic);
        next = earlier(next, sweep.map(|at| now.plus(at.since(monotonic))));
        let notify = |group: &str| self.clients().notifies_group(group);
        next = earlier(next, self.consumers.run_due(now, notify));
        self.clients().expire_filters(now);
        let span_ms = self.settings.dead_filters_ms();
        next = earlier(next, self.filters.run_due(span_ms, now));
        next = earlier(next, self.producers.run_due(now));
        next = earlier(next, self.deleter().run_deletions(now));
        self.durability().update_high_watermark();
        let (sees_master, pause_ms) =
            (self.slave().sees_master(), self.settings().broker.pause_after_loss_ms);
        next = earlier(next, self.agreement().run_tables(sees_master, pause_ms, now));
        next = earlier(next, self.scheduler().export_due(now));
        next = earlier(next, self.scheduler().save_offsets_due(&self.role, now));
        next = earlier(next, self.stats().sample_due(now));
        next = earlier(next, lock(&self.cold_data).run_due(&self.settings.cold_rules(), now));
        if self.audit_log.has_unsaved() {
            self.audit_log.save();
        }
        if let Some(at) = next {
            self.clock.next_run.set(at);
        }
        next
    }

    /// Keeps the time limits of requests while [`run_due`](Self::run_due) waits for the disk. Returns
    /// false if that method does not run.
    pub fn end_waits_while_busy(&self, now: Millis) -> bool {
        let is_busy = matches!(self.clock.running.try_lock(), Err(TryLockError::WouldBlock));
        if is_busy {
            self.clock.set(now);
            self.waiting.end_waits(&self.clock, now);
        }
        is_busy
    }

    /// Ends all waiting requests, and writes every table. From now on clients that know `GO_AWAY`
    /// get it. Other requests are still served, but their changes may be lost.
    pub fn shutdown(&self, now: Millis) {
        self.clock.set(now);
        self.stopping.store(true, Ordering::SeqCst);
        self.waiting.wake_all();
        let span_ms = self.settings.dead_filters_ms();
        self.transactions.shutdown(&self.transaction_context(), now);
        if self.is_master() {
            self.log_last_progress(now);
        }
        self.audit_log.save();
        let saved = [
            ("filters of consumers", self.filters.save(span_ms, now)),
            ("topics", self.tables.topics.save()),
            ("subscription groups", self.tables.groups.save()),
            (
                "consumer offsets and ordered pops",
                self.tables.save_consumed(&self.store, &self.role, now),
            ),
            ("progress of delayed messages", self.delay.save()),
        ];
        for (what, saved) in saved {
            if let Err(error) = saved {
                tracing::error!(%error, what, "not saved at the end");
            }
        }
    }
}

#[cfg(test)]
mod tests;
