//! The state of a broker, and the work that it does without a request.

mod counting;
mod options;
mod registering;
mod service;
mod timed;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU16, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use arc_swap::{ArcSwap, Guard};
use bytestring::ByteString;
use skua_acl::{Book, BookError, Door};
use skua_config::{Editor, Properties, Settings};
use skua_ha::Replicas;
use skua_protocol::body::{DataVersion, PERM_WRITE, SubscriptionData};
use skua_protocol::message_id::{MessageId, UniqueIdSource};
use skua_protocol::service::BoxFuture;
use skua_protocol::{Command, Millis, QueueId};
use skua_store::{Store, is_lmq};

use crate::address_warnings::AddressWarnings;
use crate::after_loss::{self, OldOffsets};
use crate::audit_log::AuditLog;
use crate::client::{Consumers, Producers, PulledSubscriptions};
use crate::cold_data::{self, ColdData};
use crate::consumer_offsets::{self, ConsumerOffsets};
use crate::delay::{self, DelayLevels, SaveRules};
use crate::deleted_topics::{self, DeletedTopics};
use crate::files::{ConfigFile, Files};
use crate::filters::Filters;
use crate::group_table::{AutoCreateGroups, GroupTable};
use crate::limits::Limits;
use crate::lite::Lite;
use crate::long_poll::{LongPolls, PARKED_MAX};
use crate::names::{self, SystemTopics};
use crate::pop::{PopState, modes, order};
use crate::queue_locks::QueueLocks;
use crate::registration::Identity;
use crate::replication::SlaveState;
use crate::request::ParkedPull;
use crate::retention::retention_rules;
use crate::role::{Role, RoleState, role_at_start};
use crate::sql92::bloom::Bloom;
use crate::sql92::consumer_filters;
use crate::static_topics::{self, StaticTopics};
use crate::stats::Counters;
use crate::swap_map::lock;
use crate::tables::{self, Tables};
use crate::topic_table::{SystemTopicOptions, TopicTable};
use crate::transaction::Transactions;
use crate::users::{self, ChangeError, Users};
use crate::waiting::{Deadlines, Sleep};

pub(crate) use counting::Traffic;
pub(crate) use options::UpdateError;
pub use options::{BrokerOptions, CallFailed, OpenError, Outside};

const TOPICS_FILE: &str = "topics.json";
const GROUPS_FILE: &str = "subscriptionGroup.json";

/// Requests may name queue ids up to this, because a topic may have had more queues than it has
/// now.
const QUEUES_ASKED_MAX: i32 = 1024;

pub struct Broker {
    settings: ArcSwap<Settings>,
    settings_version: Mutex<DataVersion>,
    identity: Identity,
    ip: String,
    store_host: SocketAddr,
    region: ByteString,
    unique_ids: UniqueIdSource,
    unique_counter: AtomicU16,
    queue_counter: AtomicU32,
    started: Millis,
    /// The latest time that the broker was given.
    told: AtomicI64,
    /// When the timed work runs next, as far as the caller knows.
    next_due: AtomicI64,
    /// When consumer offsets are written next; `i64::MAX` if nothing is to be written.
    offsets_due: AtomicI64,
    /// The next sample of the counters; [`counting::NO_TICK`] if none is due.
    next_tick: AtomicU64,
    last_counted: AtomicI64,
    stopping: AtomicBool,
    /// Held while timed work runs.
    pub(crate) running: Mutex<()>,
    outside: Arc<dyn Outside>,
    deadlines: Arc<Deadlines>,
    offsets_file: ConfigFile,
    /// A copy of `offsets_file` for brokers with light queues, so that `enableLmq` may be switched
    /// on and off.
    light_offsets_file: Option<ConfigFile>,

    pub(crate) store: Arc<Store>,
    pub(crate) role: Arc<RoleState>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) slave_state: SlaveState,
    pub(crate) topics: TopicTable,
    pub(crate) system_topics: SystemTopics,
    pub(crate) groups: GroupTable,
    pub(crate) offsets: ConsumerOffsets,
    pub(crate) old_offsets: OldOffsets,
    pub(crate) deleted_topics: DeletedTopics,
    pub(crate) tables: Tables,
    pub(crate) filters: Arc<Filters>,
    pub(crate) cold_data: Mutex<ColdData>,
    pub(crate) limits: Limits,
    pub(crate) static_topics: StaticTopics,
    pub(crate) consumers: Consumers,
    pub(crate) pulled_subscriptions: PulledSubscriptions,
    pub(crate) producers: Producers,
    pub(crate) locks: QueueLocks,
    pub(crate) long_polls: LongPolls<ParkedPull>,
    pub(crate) delay: DelayLevels,
    pub(crate) pop: PopState,
    pub(crate) lite: Lite,
    pub(crate) transactions: Transactions,
    pub(crate) counters: Counters,
    pub(crate) users: Users,
    pub(crate) audit_log: AuditLog,
    /// Access control. The caller asks it before each request. Handlers ask it about records that
    /// they find.
    pub(crate) door: Arc<Door>,
    pub(crate) address_warnings: AddressWarnings,
}

impl Broker {
    /// Reads the tables of `config/`, and creates the broker.
    pub fn new(options: BrokerOptions, now: Millis) -> Result<Arc<Self>, OpenError> {
        let BrokerOptions {
            settings,
            store,
            outside,
            address,
            broker_addr,
            replicas,
            ha_address,
            process_id,
            salt,
        } = options;
        let files: Arc<dyn Files> = Arc::new(options::StoreFiles(store.config_files()));
        let file = |name| ConfigFile::new(files.clone(), name);
        let (broker, stored) = (&settings.broker, &settings.store);

        let trace_topic = broker.trace_topic_enable.then_some(broker.msg_trace_topic_name.as_str());
        let system = SystemTopicOptions {
            cluster: &broker.broker_cluster_name,
            broker_name: &broker.broker_name,
            auto_create_topics: broker.auto_create_topic_enable,
            default_queues: broker.default_topic_queue_nums,
            cluster_topic: broker.cluster_topic_enable,
            broker_topic: broker.broker_topic_enable,
            trace_topic,
            revive_queues: broker.revive_queue_num,
            timer_wheel: stored.timer_wheel_enable,
            light_queues: stored.enable_lmq,
        };
        let topics = TopicTable::open(file(TOPICS_FILE), &system, now)?;
        let groups = GroupTable::open(file(GROUPS_FILE), now)?;

        let version_step = |step: i64| u64::try_from(step).unwrap_or(1);
        let step = version_step(broker.consumer_offset_update_version_step);
        let offsets = ConsumerOffsets::new(step, now);
        let offsets_file = file(consumer_offsets::FILE);
        let light_offsets_file = stored.enable_lmq.then(|| file(consumer_offsets::LIGHT_FILE));
        let has_loaded = match &light_offsets_file {
            Some(light) => {
                offsets.has_light_queues();
                groups.has_light_queues();
                offsets.load(light)?
            }
            None => false,
        };
        if !has_loaded {
            offsets.load(&offsets_file)?;
        }
        let role = role_at_start(&settings, store.is_copy());
        if role != Role::Master {
            offsets.keep_local_commits();
        }
        if store.has_gate() {
            offsets.mark_loaded_local();
        }

        let bloom = Bloom::new(
            broker.max_error_rate_of_bloom_filter,
            broker.expect_consumer_num_use_filter,
        )?;
        let filters = Arc::new(Filters::open(bloom, file(consumer_filters::FILE), now)?);

        let delays = delay::parse_levels(&stored.message_delay_level)?;
        let rules = SaveRules {
            interval_ms: stored.flush_delay_offset_interval,
            version_step: version_step(broker.delay_offset_update_version_step),
        };
        let delay = DelayLevels::open(&delays, file(delay::FILE), rules, now)?;

        let static_topics =
            StaticTopics::open(&broker.broker_name, file(static_topics::FILE), now)?;
        store.set_read_ahead(stored.data_read_ahead_enable);
        let pop = PopState::open(
            names::revive_topic(&broker.broker_cluster_name),
            u32::try_from(broker.revive_queue_num).unwrap_or(1),
            file(order::FILE),
            file(modes::FILE),
        )?;

        let (tables, holders) = Tables::open(file(tables::FILE))?;
        let locks = QueueLocks::default();
        if store.has_gate() {
            locks.copy_from_master(&holders);
        }
        let users = Users::open(file(users::FILE).private(), &settings.auth)?;
        let door = users::door_rules(&settings, &users.book().load(), address)?;
        let door = Arc::new(Door::new(door, users.book().clone()));
        let identity = Identity {
            broker_name: broker.broker_name.clone(),
            broker_addr,
            cluster_name: broker.broker_cluster_name.clone(),
            ha_server_addr: ha_address,
        };
        let expire_after_ms = broker.channel_expired_timeout;
        let old_offsets = OldOffsets::open(file(after_loss::FILE))?;
        let deleted_topics = DeletedTopics::open(file(deleted_topics::FILE), store.appended())?;
        let transactions = Transactions::new();
        let broker = Self {
            system_topics: SystemTopics::new(
                &broker.broker_cluster_name,
                &broker.broker_name,
                trace_topic,
            ),
            ip: broker.broker_ip1.clone(),
            region: broker.region_id.as_str().into(),
            identity,
            store_host: address,
            unique_ids: UniqueIdSource { ip: address.ip(), process_id, salt },
            unique_counter: AtomicU16::new(0),
            queue_counter: AtomicU32::new(0),
            started: now,
            told: AtomicI64::new(now.0),
            next_due: AtomicI64::new(i64::MAX),
            offsets_due: AtomicI64::new(i64::MAX),
            next_tick: AtomicU64::new(counting::NO_TICK),
            last_counted: AtomicI64::new(now.0),
            stopping: AtomicBool::new(false),
            running: Mutex::default(),
            outside,
            deadlines: Arc::default(),
            offsets_file,
            light_offsets_file,
            audit_log: AuditLog::new(store.config_files()),
            store,
            role: Arc::new(RoleState::new(role)),
            replicas,
            slave_state: SlaveState::default(),
            topics,
            groups,
            offsets,
            old_offsets,
            deleted_topics,
            tables,
            filters,
            cold_data: Mutex::default(),
            limits: Limits::default(),
            static_topics,
            consumers: Consumers::new(expire_after_ms),
            pulled_subscriptions: PulledSubscriptions::default(),
            producers: Producers::new(expire_after_ms),
            locks,
            long_polls: LongPolls::new(PARKED_MAX),
            delay,
            pop,
            lite: Lite::new(now),
            transactions,
            counters: Counters::default(),
            users,
            door,
            address_warnings: AddressWarnings::default(),
            settings_version: Mutex::new(DataVersion::new(now)),
            settings: ArcSwap::from(settings),
        };
        broker.tell_store_topic_kinds();
        if broker.settings().broker.enable_calc_filter_bit_map {
            let filters = broker.filters.clone();
            let bits = move |topic: &str, properties: skua_protocol::properties::Properties<'_>| {
                filters.bit_map(topic, properties)
            };
            broker.store.calculate_bit_maps(Box::new(bits));
        }
        let was_killed = broker.store.recovered().was_killed;
        broker.recover_pops(was_killed, now);
        if broker.is_master() {
            broker.correct_offsets(now)?;
            match was_killed {
                true => broker.old_offsets.begin(broker.store.appended(), now),
                false => broker.old_offsets.go_on(now),
            }
        }
        Ok(Arc::new(broker))
    }

    /// The users and their rules, as they are now.
    pub fn book(&self) -> &Arc<ArcSwap<Book>> {
        self.users.book()
    }

    /// Decides who may send which request.
    pub fn door(&self) -> &Arc<Door> {
        &self.door
    }

    /// Changes users and rules without a request.
    pub fn change_book(
        &self,
        change: impl FnOnce(&Book) -> Result<Book, BookError>,
    ) -> Result<(), ChangeError> {
        self.users.change(change)
    }

    pub(crate) fn settings(&self) -> Guard<Arc<Settings>> {
        self.settings.load()
    }

    pub(crate) fn settings_version(&self) -> DataVersion {
        *lock(&self.settings_version)
    }

    /// Sets new values of configuration keys. If one is wrong, none changes.
    pub(crate) fn update_settings(
        &self,
        changes: &Properties,
        by: Editor,
        now: Millis,
    ) -> Result<(), UpdateError> {
        let mut version = lock(&self.settings_version);
        let settings = self.settings.load().updated(changes, by)?;
        self.outside.save_settings(&settings)?;
        self.store.set_retention(retention_rules(&settings.store));
        self.store.set_read_ahead(settings.store.data_read_ahead_enable);
        self.settings.store(Arc::new(settings));
        version.bump(now);
        Ok(())
    }

    pub(crate) fn set_settings(&self, settings: Settings) {
        self.settings.store(Arc::new(settings));
    }

    pub(crate) fn name(&self) -> &str {
        &self.identity.broker_name
    }

    /// `brokerIP1`, the broker's name in remarks.
    pub(crate) fn ip(&self) -> String {
        self.ip.clone()
    }

    /// The address for clients: `ip:port`.
    pub(crate) fn address(&self) -> String {
        self.identity.broker_addr.clone()
    }

    /// The address for slaves.
    /// The address for slaves: `brokerIP2:haListenPort`.
    pub fn ha_address(&self) -> String {
        self.identity.ha_server_addr.clone()
    }

    pub(crate) fn outside(&self) -> &dyn Outside {
        &*self.outside
    }

    /// The advertised address. Message ids contain it.
    pub(crate) fn store_host(&self) -> SocketAddr {
        self.store_host
    }

    pub(crate) fn region(&self) -> &str {
        &self.region
    }

    pub(crate) fn started(&self) -> Millis {
        self.started
    }

    pub(crate) fn may_write(&self) -> bool {
        self.settings().broker.broker_permission & PERM_WRITE != 0
    }

    pub(crate) fn auto_create_groups(&self) -> AutoCreateGroups {
        let settings = self.settings();
        AutoCreateGroups {
            users: settings.broker.auto_create_subscription_group,
            systems: settings.broker.enable_create_sys_group,
        }
    }

    /// Calls another broker of the cluster. Waits at most `forwardTimeout`.
    pub(crate) fn call_broker(
        &self,
        name: &str,
        request: Command,
    ) -> BoxFuture<Result<Command, String>> {
        let timeout_ms = self.settings().broker.forward_timeout;
        let timeout_ms = u64::try_from(timeout_ms).unwrap_or(0);
        self.outside.call_broker(name, request, timeout_ms)
    }

    pub(crate) fn cold_rules(&self) -> cold_data::Rules {
        let settings = self.settings();
        cold_data::Rules {
            enabled: settings.store.cold_data_flow_control_enable,
            group_bytes: settings.broker.cg_cold_read_threshold,
            all_bytes: settings.broker.global_cold_read_threshold,
            adaptive: settings.broker.cold_ctr_strategy_enable,
            by_control_loop: settings.broker.use_pid_cold_ctr_strategy,
        }
    }

    /// Whether clients are notified when the members of their group change.
    pub(crate) fn notifies_clients(&self) -> bool {
        self.settings().broker.notify_consumer_ids_changed_enable
    }

    pub(crate) fn notifies_group(&self, group: &str) -> bool {
        let wants = self.groups.get(group);
        self.notifies_clients()
            && wants.is_none_or(|config| config.notify_consumer_ids_changed_enable)
    }

    /// The queue if it may have messages. Requests may name any topic and queue. Queues that cannot
    /// exist must not use memory in the store.
    pub(crate) fn queue(&self, topic: &str, queue: i32) -> Option<QueueId> {
        let found = self.topics.get(topic)?;
        if is_lmq(topic) && self.store.max_offset(topic, QueueId(0)).is_none() {
            return None;
        }
        let config = &found.config;
        let most =
            config.write_queue_nums.get().max(config.read_queue_nums.get()).max(QUEUES_ASKED_MAX);
        u32::try_from(queue).ok().filter(|_| queue < most).map(QueueId)
    }

    /// Chooses one of a topic's queues in turn, for a message whose sender names none.
    pub(crate) fn any_queue(&self, queues: i32) -> i32 {
        match u32::try_from(queues) {
            Ok(queues @ 1..) => {
                (self.queue_counter.fetch_add(1, Ordering::Relaxed) % queues) as i32
            }
            _ => 0,
        }
    }

    /// An id for a message whose sender gave none. Like Java, this counts from the start of the
    /// month, so that mqadmin can tell the day. The month is that of UTC.
    pub(crate) fn unique_id(&self, now: Millis) -> MessageId {
        let counter = self.unique_counter.fetch_add(1, Ordering::Relaxed);
        self.unique_ids.id(since_month_start(now), counter)
    }

    /// The latest time that a request, an arrival or the timed work gave.
    pub(crate) fn latest_time(&self) -> Millis {
        Millis(self.told.load(Ordering::Relaxed))
    }

    fn note_time(&self, now: Millis) {
        self.told.store(now.0, Ordering::Relaxed);
    }

    /// Tells the store which topics have batch queues, and which are compacted. The store must know
    /// this before it gets their first message.
    pub(crate) fn tell_store_topic_kinds(&self) {
        let compacts = self.settings().store.enable_compaction;
        let mut compacted = Vec::new();
        self.topics.for_each(|topic| {
            if topic.config.has_batch_queues() {
                self.store.set_batch_topic(&topic.config.topic_name);
            }
            if compacts && topic.config.is_compacted() {
                compacted.push(topic.config.topic_name.clone());
            }
        });
        self.store.set_compacted_topics(compacted);
    }

    /// Whether the broker is stopping. Nothing may wait any more.
    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    /// Runs the timed work at `at` or earlier.
    pub(crate) fn wake_at(&self, at: Millis) {
        if self.next_due.fetch_min(at.0, Ordering::SeqCst) > at.0 {
            self.outside.wake(at);
        }
    }

    pub(crate) fn wake_for_clients(&self, now: Millis) {
        self.wake_at(now.plus(crate::client::SCAN_EVERY_MS));
    }

    /// Offsets have changed. They are written within `flushConsumerOffsetInterval`.
    pub(crate) fn wake_to_save_offsets(&self, now: Millis) {
        self.wake_to_log_tables(now);
        if self.offsets_due.load(Ordering::Relaxed) == i64::MAX {
            self.wake_at(self.save_offsets_after(now));
        }
    }

    /// Writes the offsets after `flushConsumerOffsetInterval`. Returns the time.
    pub(crate) fn save_offsets_after(&self, now: Millis) -> Millis {
        let interval = i64::from(self.settings().broker.flush_consumer_offset_interval);
        let at = now.plus(interval);
        self.offsets_due.fetch_min(at.0, Ordering::Relaxed);
        at
    }

    /// The subscription of a group to a topic, from its heartbeats, else from its pulls and pops.
    pub(crate) fn subscription_data(
        &self,
        group: &str,
        topic: &str,
        now: Millis,
    ) -> Option<SubscriptionData> {
        if let Some(subscription) = self.consumers.subscription(group, topic) {
            return Some(subscription.data.clone());
        }
        let expire_after_ms = self.settings().broker.subscription_expired_timeout;
        self.pulled_subscriptions.find(group, topic, expire_after_ms, now)
    }

    /// Notes the subscription in a pull or pop: the type of the expression, and the expression.
    pub(crate) fn note_subscription(
        &self,
        group_and_topic: (&str, &str),
        wants: (&str, &str),
        now: Millis,
    ) {
        let expire_after_ms = self.settings().broker.subscription_expired_timeout;
        self.pulled_subscriptions.note(group_and_topic, wants, expire_after_ms, now);
    }

    /// `at` as `yyyy-MM-dd#HH:mm:ss:SSS` in the machine's time zone.
    pub(crate) fn local_text(&self, at: Millis) -> String {
        self.outside.local_text(at)
    }

    /// A future that ends at `at`.
    pub(crate) fn sleep_until(&self, at: Millis) -> Sleep {
        let sleep = self.deadlines.sleep_until(at);
        self.wake_at(at);
        sleep
    }
}

/// Milliseconds since the start of the month, in UTC.
fn since_month_start(now: Millis) -> u32 {
    const DAY_MS: i64 = 24 * 60 * 60 * 1000;
    let days = now.0.div_euclid(DAY_MS);
    // The day of the month from a day number, after Howard Hinnant, "chrono-compatible low-level
    // date algorithms". The years of that algorithm begin in March.
    let era_day = (days + 719_468).rem_euclid(146_097);
    let era_year = (era_day - era_day / 1460 + era_day / 36_524 - era_day / 146_096) / 365;
    let year_day = era_day - (365 * era_year + era_year / 4 - era_year / 100);
    let march_month = (5 * year_day + 2) / 153;
    let day = year_day - (153 * march_month + 2) / 5;
    // A month has at most 31 days, and their milliseconds fit.
    (day * DAY_MS + now.0.rem_euclid(DAY_MS)) as u32
}

#[cfg(test)]
mod tests;
