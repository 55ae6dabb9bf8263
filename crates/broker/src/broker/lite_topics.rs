//! Connects [`crate::lite`] to the store, the tables and the pops that wait.

use std::sync::atomic::Ordering;

use skua_protocol::quota::QuotaOwner;
use skua_protocol::request::NotifyUnsubscribeLite;
use skua_protocol::sync::lock;
use skua_protocol::{Command, Millis, QueueId};
use skua_store::Store;

use super::deletion::{DeletionBatch, ResourceDeleter};
use super::messages::MessageReader;
use super::scheduler::MetadataScheduler;
use crate::clock::{BrokerClock, earlier, is_due};
use crate::error::RequestError;
use crate::group_queue::GroupQueue;
use crate::lite::clients::{
    BrokerView, ChangeContext, GroupAttributes, LiteClients, LiteEffect, LiteOptions,
};
use crate::lite::{
    LITE_QUEUE_ID, LiteTopicState, bound_topic, expiration, is_parent, is_wildcard, lite_of,
    parent_of, prefix_of,
};
use crate::outage::AcceptingSince;
use crate::pop::order;
use crate::pop::polls::ANY_QUEUE_ID;
use crate::role::RoleState;
use crate::runtime::ScheduledTaskKind;
use crate::settings::LiveSettings;
use crate::suspended::{LITE_NOTIFICATION_QUEUE_ID, SuspendedRequests};
use crate::table_change::ReplicatedTable;
use crate::tables::MetadataTables;
use crate::tables::quota::Table;
use crate::topic_table::attributes::{
    LITE_EVENT_LIMIT_ATTRIBUTE, LITE_RESET_EXCLUSIVE_ATTRIBUTE, LITE_RESET_UNSUBSCRIBE_ATTRIBUTE,
    LITE_SUB_EXCLUSIVE, LITE_SUB_MODEL_ATTRIBUTE,
};

const QUEUE_ID: QueueId = QueueId(0);
/// Maximum number of expired lite topics in one record of the log.
const EXPIRED_TOPICS_PER_RECORD_MAX: usize = 200;
/// The store's dispatch visits at most this many subscribers for a message, because all topics wait for it.
const INLINE_SUBSCRIBERS_MAX: usize = 32;

/// Gives the messages of lite topics to their subscribers, and finds expired lite topics.
pub(crate) struct LiteTopics<'a> {
    pub(super) lite: &'a LiteTopicState,
    pub(super) messages: MessageReader<'a>,
    pub(super) store: &'a Store,
    pub(super) tables: &'a MetadataTables,
    pub(super) waiting: &'a SuspendedRequests,
    pub(super) role: &'a RoleState,
    pub(super) settings: &'a LiveSettings,
    pub(super) clock: &'a BrokerClock,
    pub(super) scheduler: MetadataScheduler<'a>,
}

impl BrokerView for LiteTopics<'_> {
    fn group(&self, group: &str) -> GroupAttributes {
        let settings = self.settings.load();
        let most = usize::try_from(settings.broker.max_client_event_count).unwrap_or(0).max(1);
        let Some(config) = self.tables.groups.get(group) else {
            return GroupAttributes { events_max: most, ..GroupAttributes::default() };
        };
        let is = |name: &str, value: &str| {
            config.attributes.get(name).is_some_and(|given| given.eq_ignore_ascii_case(value))
        };
        let own =
            config.attributes.get(LITE_EVENT_LIMIT_ATTRIBUTE).and_then(|max| max.parse().ok());
        GroupAttributes {
            bound: bound_topic(&config).map(Into::into),
            wildcard: is_wildcard(&config),
            exclusive: is(LITE_SUB_MODEL_ATTRIBUTE, LITE_SUB_EXCLUSIVE),
            reset_when_excluded: is(LITE_RESET_EXCLUSIVE_ATTRIBUTE, "true"),
            reset_on_leave: is(LITE_RESET_UNSUBSCRIBE_ATTRIBUTE, "true"),
            events_max: own.filter(|&own: &usize| own > 0).unwrap_or(most),
        }
    }

    fn max_offset(&self, queue: &str) -> i64 {
        self.store.consumable_end(queue, QUEUE_ID).map_or(0, |max| max.0 as i64)
    }

    fn is_loaded(&self, queue: &str) -> bool {
        self.store.is_queue_loaded(queue, QUEUE_ID)
    }

    fn committed(&self, group: &str, queue: &str) -> i64 {
        self.tables
            .offsets
            .committed(GroupQueue { topic: queue, group, queue: LITE_QUEUE_ID })
            .unwrap_or(-1)
    }

    fn queues_of(&self, parent: &str) -> Vec<String> {
        let names = self.store.topics(&prefix_of(parent)).unwrap_or_else(|error| {
            skua_coverage::warn!(%error, parent, "lite topics cannot be listed");
            Vec::new()
        });
        let names = names.iter().filter(|name| parent_of(name) == Some(parent));
        names.map(|name| name.to_string()).collect()
    }

    fn now(&self) -> Millis {
        self.clock.catch_up()
    }
}

impl LiteTopics<'_> {
    fn lite_rules(&self) -> LiteOptions {
        let (settings, budget) = (&self.settings.load().broker, self.tables.quota.budget);
        LiteOptions {
            by_events: settings.enable_lite_event_mode,
            subscriptions_max: usize::try_from(settings.max_lite_subscription_count)
                .unwrap_or(0)
                .min(budget.lite_subscriptions()),
            clients_max: budget.lite_clients(),
            inline_subscribers_max: INLINE_SUBSCRIBERS_MAX,
            scan_every_ms: settings.lite_event_check_interval,
            again_after_ms: settings.lite_event_full_dispatch_delay_time,
            wildcard_again_after_ms: settings
                .lite_event_full_dispatch_delay_time_for_wildcard_group,
            subscriptions_checked_every_ms: settings.lite_subscription_check_interval,
            subscription_ttl_ms: settings.lite_subscription_check_timeout_mills,
        }
    }

    /// Changes the clients' subscriptions or events, and then does what follows from the change.
    pub(crate) fn with_lite<T>(
        &self,
        now: Millis,
        change: impl FnOnce(&mut LiteClients, &mut ChangeContext<'_>) -> T,
    ) -> T {
        let (out, due) = self.change_clients(now, change);
        if let Some(due) = due {
            self.clock.wake_at(ScheduledTaskKind::Deliveries, due);
        }
        out
    }

    /// Like [`with_lite`](Self::with_lite), for a request whose work grows with the subscriptions.
    ///
    /// # Errors
    /// If the requests of `user` have held the lock for too long.
    pub(crate) fn with_lite_for<T>(
        &self,
        user: &QuotaOwner,
        now: Millis,
        change: impl FnOnce(&mut LiteClients, &mut ChangeContext<'_>) -> T,
    ) -> Result<T, RequestError> {
        let time = || self.clock.monotonic(self.clock.catch_up());
        self.with_lite(now, |clients, at| {
            let (mut limiter, start) = (lock(&self.lite.lock_time), time());
            if let Some(wait_ms) = limiter.wait_ms(user, start) {
                return Err(RequestError::LiteRateLimited { user: user.clone(), wait_ms });
            }
            let out = change(clients, at);
            limiter.record(user, start, time());
            Ok(out)
        })
    }

    /// Also returns when the clients need timed work.
    fn change_clients<T>(
        &self,
        now: Millis,
        change: impl FnOnce(&mut LiteClients, &mut ChangeContext<'_>) -> T,
    ) -> (T, Option<Millis>) {
        let rules = self.lite_rules();
        let mut at = ChangeContext { broker: self, rules: &rules, effects: Vec::new(), now };
        let (out, due) = {
            let mut clients = lock(&self.lite.clients);
            let out = change(&mut clients, &mut at);
            self.lite.in_use.store(clients.subscriptions() > 0, Ordering::Relaxed);
            (out, clients.due())
        };
        for effect in at.effects {
            self.do_lite(effect, now);
        }
        (out, due)
    }

    fn do_lite(&self, effect: LiteEffect, now: Millis) {
        match effect {
            LiteEffect::Wake { client, group } => {
                for queue in [ANY_QUEUE_ID, LITE_NOTIFICATION_QUEUE_ID] {
                    self.waiting.lite_pops.more(GroupQueue {
                        topic: &client,
                        group: &group,
                        queue,
                    });
                }
            }
            LiteEffect::Begin { group, queue, by } => {
                if self.tables.topics.contains(&queue) && self.make_room(&group, &queue, by) {
                    let key = GroupQueue { topic: &*queue, group: &*group, queue: LITE_QUEUE_ID };
                    self.tables.offsets.commit_forward(key, 0, now);
                    self.scheduler.wake_to_save_offsets(now);
                }
            }
            LiteEffect::Reset { group, queue, offset, by } => {
                if !self.make_room(&group, &queue, by) {
                    return;
                }
                let key = GroupQueue { topic: &*queue, group: &*group, queue: LITE_QUEUE_ID };
                self.tables.offsets.reset(key, offset);
                self.clear_pop(key);
                self.lite_is_free(&queue, &group, now);
                self.scheduler.wake_to_save_offsets(now);
            }
            LiteEffect::NotifyExcluded { peer, client, group, queue } => {
                let Some(lite) = lite_of(&queue) else { return };
                let header = NotifyUnsubscribeLite {
                    lite_topic: lite.into(),
                    consumer_group: (&*group).into(),
                    client_id: (&*client).into(),
                };
                let request = Command::request(&header);
                if !peer.notify(request) {
                    tracing::debug!(%client, %queue, "a client does not get the notice that another client has its lite topic");
                }
            }
        }
    }

    /// Returns false if there is no room for the group's offset.
    fn make_room(&self, group: &str, queue: &str, by: QuotaOwner) -> bool {
        let offsets = &self.tables.offsets;
        let room = offsets.make_room(group, queue, LITE_QUEUE_ID..=LITE_QUEUE_ID, || by);
        room.inspect_err(|full| offsets.note_dropped(group, queue, full)).is_ok()
    }

    /// Handles a new message in a lite topic.
    pub(crate) fn lite_arrived(&self, queue: &str, now: Millis) {
        if self.lite.in_use.load(Ordering::Relaxed) {
            self.with_lite(now, |clients, at| clients.dispatch(None, queue, None, at));
        }
    }

    /// Handles a lite topic that may have more messages for a group.
    pub(crate) fn lite_is_free(&self, queue: &str, group: &str, now: Millis) {
        self.with_lite(now, |clients, at| clients.dispatch(Some(group), queue, None, at));
    }

    pub(crate) fn run_lite(
        &self,
        accepting: Option<AcceptingSince>,
        now: Millis,
    ) -> Option<Millis> {
        let (free, release) = self.lite.orders.run_due(now);
        for GroupQueue { topic: queue, group, .. } in free {
            self.lite_is_free(&queue, &group, now);
        }
        let renewable_since = accepting.map_or(now, AcceptingSince::time);
        // Timed work returns its next time. A wake-up of its own thread would run it again at once.
        let (_, due) = self.change_clients(now, |clients, at| clients.run_due(renewable_since, at));
        earlier(release, due)
    }

    /// Deletes expired lite topics (Java: `LiteLifecycleManager`).
    pub(super) fn expire_due(
        &self,
        deleter: &ResourceDeleter<'_>,
        since: AcceptingSince,
        now: Millis,
    ) -> Option<Millis> {
        let settings = self.settings.load();
        let ttl_ms = settings.broker.min_lite_ttl;
        if !settings.store.enable_lmq || self.role.is_slave() {
            return None;
        }
        let interval_ms = settings.broker.lite_ttl_check_interval.max(1_000);
        let due = Millis(self.lite.expiry_due.load(Ordering::Relaxed));
        // Nobody could use a lite topic before the start, or during an outage.
        let usable_since = self.clock.started.max(since.time());
        for (at, interval_ms) in [(usable_since.plus(ttl_ms), ttl_ms), (due, interval_ms)] {
            if !is_due(at, interval_ms, now) {
                return Some(at);
            }
        }
        self.lite.orders.forget(now);
        self.tables.quota.keep_only(Table::LiteOrders, &self.lite.orders.entry_names());
        let mut expired = Vec::new();
        for parent in self.tables.topics.all().into_iter().filter(|topic| is_parent(topic)) {
            let minutes = i64::from(expiration(&parent));
            if minutes <= 0 {
                continue;
            }
            for queue in self.queues_of(&parent.config.topic_name) {
                let last = self.max_offset(&queue) - 1;
                let silent = |at: Millis| now.since(at) > ttl_ms.max(minutes * 60_000);
                if self.lite_store_time(&queue, last).is_some_and(silent)
                    && deleter.deletions.check_topic_stays(&queue).is_ok()
                {
                    expired.push((queue, last as u64 + 1));
                }
            }
        }
        for some in expired.chunks(EXPIRED_TOPICS_PER_RECORD_MAX) {
            let expired = some.iter().cloned().collect();
            let batch = DeletionBatch { expired, ..DeletionBatch::default() };
            if let Err(error) = deleter.delete(batch, None, now) {
                skua_coverage::warn!(%error, "expired lite topics are not deleted");
            }
        }
        self.expire_unused(ttl_ms, now);
        let next = now.plus(interval_ms);
        self.lite.expiry_due.store(next.0, Ordering::Relaxed);
        Some(next)
    }

    /// Removes the offsets of lite topics that have had no message and no subscriber for their
    /// lifetime. Otherwise these offsets would fill the table.
    fn expire_unused(&self, lives_min_ms: i64, now: Millis) {
        let topic_ttl_ms = |queue: &str| {
            let minutes = i64::from(expiration(&*self.tables.topics.get(parent_of(queue)?)?));
            (minutes > 0).then(|| lives_min_ms.max(minutes * 60_000))
        };
        let mut unused_since = lock(&self.lite.unused_since);
        let before = std::mem::take(&mut *unused_since);
        for (queue, _) in self.tables.offsets.committed_pairs() {
            let Some(topic_ttl_ms) = topic_ttl_ms(&queue) else { continue };
            let end = self.store.assigned_end_of_queue(&queue, QUEUE_ID);
            if !end.is_ok_and(|end| end.0 == 0) || self.lite.read(|it| it.is_subscribed(&queue)) {
                continue;
            }
            let since = before.get(&queue).copied().unwrap_or(now);
            if now.since(since) > topic_ttl_ms {
                self.tables.offsets.remove_topic(&queue);
                self.scheduler.wake_to_save_offsets(now);
            } else {
                unused_since.insert(queue, since);
            }
        }
    }

    /// When the message at `offset` was stored.
    pub(crate) fn lite_store_time(&self, queue: &str, offset: i64) -> Option<Millis> {
        let offset = u64::try_from(offset).ok()?;
        self.messages.store_time(queue, QUEUE_ID, offset).ok()?
    }

    /// Forgets the last pop of a lite topic by a group.
    pub(crate) fn clear_pop(&self, key: GroupQueue<&str>) {
        self.lite.orders.clear(key);
        self.tables.quota.release(Table::LiteOrders, &order::entry_name(key));
    }

    /// Forgets the offsets, pops and subscriptions of a deleted lite topic.
    pub(super) fn forget(&self, queue: &str, now: Millis) {
        for group in self.tables.offsets.groups_of(queue) {
            self.clear_pop(GroupQueue { topic: queue, group: &group, queue: LITE_QUEUE_ID });
        }
        self.tables.offsets.remove_topic(queue);
        self.with_lite(now, |clients, _| clients.forget(queue));
    }
}
