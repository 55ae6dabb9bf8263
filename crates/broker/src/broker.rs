//! A broker joins the parts of this crate. The files in `broker/` have the work that needs several
//! parts. Each kind of work has an owner, which borrows only the parts that it uses. [`owners`]
//! lists them.

pub(crate) mod acting;
mod clients;
pub(crate) mod controlled;
mod delay;
pub(crate) mod deletion;
pub(crate) mod denied;
pub(crate) mod expiry;
mod lite_topics;
mod loss;
pub(crate) mod messages;
pub(crate) mod metadata_log;
pub(crate) mod metrics;
mod options;
mod owners;
mod queues;
pub(crate) mod registering;
pub(crate) mod replication;
mod restored;
mod revive;
mod role_change;
pub(crate) mod scheduled_tasks;
pub(crate) mod scheduler;
pub(crate) mod slave;
mod statistics;
pub(crate) mod stuck;
pub(crate) mod transactions;

use std::sync::atomic::AtomicU64;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::sync::{Arc, Mutex};

use arc_swap::{ArcSwap, Guard};
use skua_acl::{AclTable, Authorizer, ClusterKeys};
use skua_config::Settings;
use skua_protocol::Millis;
use skua_protocol::message_id::UniqueIdSource;
use skua_protocol::names::{self, SystemTopics};
use skua_protocol::quota::FairQuota;
use skua_protocol::refusals::RefusalLog;
use skua_store::Store;
use skua_tiered::TieredStore;

use crate::address_warnings::AddressWarnings;
use crate::audit_log::AuditLog;
use crate::client::{ConsumerRegistry, ProducerRegistry, PulledSubscriptions};
use crate::clock::BrokerClock;
use crate::cold_data::ColdDataFlowControl;
use crate::delay::{self as delay_levels, DelayLevels};
use crate::escaped::EscapedMessages;
use crate::expired_unread::{self, ExpiredUnreadTable};
use crate::filter_registry::FilterRegistry;
use crate::held::NextHeldReport;
use crate::identity::BrokerIdentity;
use crate::limits::RateLimits;
use crate::lite::LiteTopicState;
use crate::outage::OutageState;
use crate::pop::PopState;
use crate::proxy_reports::ProxyReports;
use crate::registration::RegisterBodyCache;
use crate::replica_deletions::ReplicaReads;
use crate::replica_set::ReplicaSetOptions;
use crate::replication::Replication;
use crate::request::backpressure::Backpressure;
use crate::role::{RoleState, role_at_start};
use crate::runtime::BrokerRuntime;
use crate::settings::LiveSettings;
use crate::sql92::bloom::BloomFilter;
use crate::sql92::consumer_filters::{self, ConsumerFilters};
use crate::stats::BrokerCounters;
use crate::suspended::SuspendedRequests;
use crate::tables::MetadataTables;
use crate::users::cipher::UserCipher;
use crate::users::{self, UserChangeError, UserTable, UsersError};
use queues::RoundRobin;
use slave::SlaveState;
use transactions::Transactions;

pub use options::BrokerOptions;
pub(crate) use options::OpenError;

pub struct Broker {
    pub(crate) identity: BrokerIdentity,
    pub(crate) tables: MetadataTables,
    pub(crate) waiting: SuspendedRequests,
    pub(crate) clock: BrokerClock,

    pub(crate) settings: LiveSettings,
    pub(crate) round_robin: RoundRobin,
    stopping: AtomicBool,
    pub(crate) runtime: Arc<dyn BrokerRuntime>,

    pub(crate) store: Arc<Store>,
    pub(crate) tiered: Option<Arc<TieredStore>>,
    pub(crate) role: Arc<RoleState>,
    pub(crate) replica_set: ReplicaSetOptions,
    pub(crate) replication: Arc<dyn Replication>,
    pub(crate) slave_state: SlaveState,
    pub(crate) outage: OutageState,
    acting: acting::ActingMasterState,
    pub(crate) escaped: Arc<EscapedMessages>,
    pub(crate) system_topics: SystemTopics,
    pub(crate) deletions: deletion::PendingDeletions,
    pub(crate) replica_reads: ReplicaReads,
    pub(crate) filters: Arc<FilterRegistry>,
    pub(crate) cold_data: Mutex<ColdDataFlowControl>,
    pub(crate) limits: RateLimits,
    pub(crate) consumers: ConsumerRegistry,
    pub(crate) stuck_queues: stuck::StuckQueues,
    pub(crate) refusals: RefusalLog,
    pub(crate) proxy_reports: ProxyReports,
    pub(crate) held_report: NextHeldReport,
    pub(crate) pulled_subscriptions: PulledSubscriptions,
    pub(crate) producers: ProducerRegistry,
    pub(crate) delay: DelayLevels,
    pub(crate) pop: PopState,
    pub(crate) lite: LiteTopicState,
    pub(crate) transactions: Transactions,
    pub(crate) expired_unread: ExpiredUnreadTable,
    oldest_unread: expiry::OldestUnreadCache,
    pub(crate) counters: BrokerCounters,
    pub(crate) audit_log: AuditLog,
    /// Access control. The caller asks it before each request. Handlers ask it about records that
    /// they find.
    pub(crate) authorizer: Arc<Authorizer>,
    pub(crate) address_warnings: AddressWarnings,
    /// The bytes of the long polls that wait at the master for clients of this broker.
    pub(crate) forwarded_polls: FairQuota,
    pub(crate) backpressure: Backpressure,
    /// Counts the answers to forwarded requests that came after their master was replaced.
    pub(crate) former_master_answers: AtomicU64,
    /// The bytes of the requests that collect answers from all members of a group.
    pub(crate) collected_answers: FairQuota,
    /// The bytes of the SQL filters that unanswered pulls and pops have brought.
    pub(crate) request_filters: FairQuota,
    whole_registration: RegisterBodyCache,
}

impl Broker {
    /// Reads the tables of `config/`, and creates the broker. Only [`lead`](Self::lead) makes it
    /// a master.
    pub fn new(options: BrokerOptions, now: Millis) -> Result<Arc<Self>, OpenError> {
        let BrokerOptions {
            settings,
            store,
            tiered,
            runtime,
            address,
            broker_addr,
            replica_set,
            takes_files,
            cluster_keys,
            replication,
            ha_address,
            process_id,
            salt,
        } = options;
        let budget = runtime.memory();
        let broken = crate::files::CorruptConfigFiles::default();
        let file = |name| {
            let is_logged = options::REPLICATED_TABLE_FILES.contains(&name) && !takes_files;
            options::config_file(&store, name).tolerating(is_logged.then_some(&broken))
        };
        let (broker, stored) = (&settings.broker, &settings.store);

        let trace_topic = broker.trace_topic_enable.then_some(broker.msg_trace_topic_name.as_str());
        let users = UserTable::open(
            file(users::USERS_FILE).private(),
            &settings.auth,
            UserCipher::new(&settings, &cluster_keys),
        )?;
        users.add_configured().map_err(UsersError::from)?;
        let log_end = store.appended();
        let tables =
            MetadataTables::open(&settings, budget, trace_topic, users, file, log_end, now)?;
        if takes_files {
            tables.load_large_files()?;
            tables.take_files(&store);
        }
        let role = role_at_start(&settings, replica_set.has_elections);
        tables.offsets.keep_local_commits();

        let bloom = BloomFilter::new(
            broker.max_error_rate_of_bloom_filter,
            broker.expect_consumer_num_use_filter,
        )?;
        let filters = Arc::new(FilterRegistry::open(
            ConsumerFilters::new(bloom, budget),
            file(consumer_filters::CONSUMER_FILTER_FILE),
            now,
        )?);

        let delays = delay_levels::parse_levels(&stored.message_delay_level)?;
        // Each id up to the highest one costs memory, and a damaged record can have any id.
        const EARLIER_QUEUES_MAX: u32 = 1024;
        let queues_of = |topic: &str| {
            let last = store.queue_ids(topic).into_iter().rfind(|id| id.0 < EARLIER_QUEUES_MAX);
            last.map_or(0, |last| last.0 + 1)
        };
        let queues = queues_of(names::SCHEDULE_TOPIC) as usize;
        let delay_file = file(delay_levels::DELAY_OFFSET_FILE);
        let delay = DelayLevels::open(&delays, queues, delay_file, &settings, now)?;
        let expired_unread = ExpiredUnreadTable::open(file(expired_unread::EXPIRED_UNREAD_FILE));

        store.set_read_ahead(stored.data_read_ahead_enable);
        let revive_topic = names::revive_topic(&broker.broker_cluster_name);
        // Check points may wait in queues of an earlier, greater `reviveQueueNum`.
        let revive_queues = u32::try_from(broker.revive_queue_num).unwrap_or(1);
        let revive_queues = revive_queues.max(queues_of(&revive_topic));
        let pop = PopState::new(revive_topic, revive_queues, budget);

        let users = &tables.users;
        let authorizer = users::authorizer_rules(&settings, address)?;
        let authorizer = Arc::new(Authorizer::new(authorizer, users.acl_table().clone()));
        let identity = BrokerIdentity {
            name: broker.broker_name.clone(),
            cluster_name: broker.broker_cluster_name.clone(),
            ip: broker.broker_ip1.clone(),
            address: broker_addr,
            store_host: address,
            ha_server_addr: ha_address,
            region: broker.region_id.clone(),
            unique_ids: UniqueIdSource { ip: address.ip(), process_id, salt },
            unique_counter: AtomicU16::new(0),
        };
        let expire_after_ms = broker.channel_expired_timeout;
        let is_complete = !broker.enable_slave_acting_master || broker.skip_pre_online;
        let escaped = Arc::new(EscapedMessages::open(store.config_files(), is_complete, now));
        let asked = escaped.clone();
        let clock = Arc::downgrade(&runtime);
        store.set_clock(Box::new(move || clock.upgrade().map_or(Millis(i64::MAX), |it| it.now())));
        let clock = Arc::downgrade(&runtime);
        store.decide_due(Box::new(move |record, now| {
            asked.due_action(record, clock.upgrade().map_or(now, |clock| clock.monotonic(now)))
        }));
        let broker = Self {
            system_topics: SystemTopics::new(
                &broker.broker_cluster_name,
                &broker.broker_name,
                trace_topic,
            ),
            identity,
            waiting: SuspendedRequests::new(),
            clock: BrokerClock::new(runtime.clone(), now),
            round_robin: RoundRobin::default(),
            stopping: AtomicBool::new(false),
            runtime,
            audit_log: AuditLog::new(store.config_files()),
            store,
            tiered,
            role: Arc::new(RoleState::new(role)),
            replica_set,
            replication,
            slave_state: SlaveState::new(&settings),
            outage: OutageState::default(),
            acting: acting::ActingMasterState::default(),
            escaped,
            deletions: deletion::PendingDeletions::default(),
            tables,
            filters,
            replica_reads: ReplicaReads::default(),
            cold_data: Mutex::default(),
            limits: RateLimits::default(),
            consumers: ConsumerRegistry::new(expire_after_ms, budget),
            stuck_queues: stuck::StuckQueues::default(),
            refusals: RefusalLog::default(),
            proxy_reports: ProxyReports::default(),
            held_report: NextHeldReport::default(),
            pulled_subscriptions: PulledSubscriptions::new(budget),
            producers: ProducerRegistry::new(expire_after_ms, budget),
            delay,
            pop,
            lite: LiteTopicState::new(now),
            transactions: Transactions::default(),
            expired_unread,
            oldest_unread: expiry::OldestUnreadCache::default(),
            counters: BrokerCounters::new(budget, now),
            authorizer,
            address_warnings: AddressWarnings::default(),
            forwarded_polls: FairQuota::default(),
            backpressure: Backpressure::default(),
            former_master_answers: AtomicU64::new(0),
            collected_answers: FairQuota::default(),
            request_filters: FairQuota::default(),
            whole_registration: RegisterBodyCache::default(),
            settings: LiveSettings::new(settings, now),
        };
        let is_from_log = broker.metadata_log().open_tables()?;
        broker.tables.pause.forget_elapsed();
        let emptied =
            broken.settle(is_from_log, |name| options::config_file(&broker.store, name))?;
        let topics = &broker.tables.topics;
        if emptied.contains(&crate::tables::TOPICS_FILE)
            && topics.all().iter().any(|topic| topic.config.has_batch_queues())
        {
            topics.save()?;
            return Err(OpenError::BatchTopicsRestored);
        }
        broker.tables.users.add_configured().map_err(UsersError::from)?;
        broker.queues().tell_store_topic_kinds();
        if broker.settings().broker.enable_calc_filter_bit_map {
            let filters = broker.filters.clone();
            let bits = move |topic: &str, properties: skua_protocol::properties::Properties<'_>| {
                filters.bit_map(topic, properties)
            };
            broker.store.calculate_bit_maps(Box::new(bits));
        }
        broker.pops().begin_recovery(false);
        Ok(Arc::new(broker))
    }

    /// The users and their rules, as they are now.
    pub fn acl_table(&self) -> &Arc<ArcSwap<AclTable>> {
        self.tables.users.acl_table()
    }

    /// Decides who may send which request.
    pub fn authorizer(&self) -> &Arc<Authorizer> {
        &self.authorizer
    }

    /// Adds the accounts of ACL 1.0 that are no users yet. Returns their number.
    pub fn migrate_users(
        &self,
        lists: &skua_acl::plain::PlainAcl,
    ) -> Result<usize, UserChangeError> {
        self.tables.users.migrate(lists)
    }

    /// Takes the new content of `clusterKeyFile`. May wait for the disk.
    pub fn set_cluster_keys(&self, keys: &ClusterKeys) {
        self.metadata_log().set_user_cipher(UserCipher::new(&self.settings(), keys));
    }

    /// The settings as they are now, for a short look.
    #[inline]
    pub fn settings(&self) -> Guard<Arc<Settings>> {
        self.settings.load()
    }

    /// The address in the records that this broker stores.
    pub fn store_host(&self) -> std::net::SocketAddr {
        self.identity.store_host
    }

    /// The address for slaves: `brokerIP2:haListenPort`.
    pub fn ha_address(&self) -> String {
        self.identity.ha_server_addr.clone()
    }

    /// Whether the broker is stopping. Nothing may wait any more.
    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests;
