//! The role of a broker in its group: master, slave, or neither. The role may change while the
//! broker runs. Work that only a master or only a slave does asks here.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use skua_config::FORMAT_VERSION_MAX;
use skua_config::{BrokerRole, Settings};
use skua_protocol::names::MASTER_ID;
use skua_protocol::sync::lock;
use skua_store::DiskError;
use tokio::sync::Notify;

use crate::files::SaveError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Takes messages.
    Master,
    /// Copies the master's log. Has this broker id.
    Slave(i64),
    /// Accepts no messages and copies no master. Has this broker id.
    Neither(i64),
}

impl Role {
    /// The broker id for the name servers.
    pub fn id(self) -> i64 {
        match self {
            Self::Master => MASTER_ID,
            Self::Slave(id) | Self::Neither(id) => id,
        }
    }
}

/// The addresses of a master, as far as they are known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MasterAddresses {
    /// The master's replication address.
    pub ha: Option<String>,
    /// The master's address for requests.
    pub address: Option<String>,
}

/// The phase in which a slave takes over from a RocketMQ master. It registers with the master's id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TakeoverPhase {
    /// Clients move to this slave, which forwards their changes to the master.
    Forwarding,
    /// Changes wait here, and the master's tables are copied for the last time.
    Holding,
    /// The takeover has failed, so the master's next registration replaces that of this slave.
    Reverting,
}

/// Who is master, as this broker knows it. Each change publishes a new value, so that no reader
/// sees the role of one moment with the epoch or the master of another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leadership {
    pub role: Role,
    /// The last Raft term in which this broker led, or the newest epoch that the controller has
    /// named to it. 0 if an operator decides.
    pub epoch: i64,
    /// The master that a slave follows and forwards to.
    pub master: MasterAddresses,
    /// Set while this slave takes over from a RocketMQ master.
    pub takeover: Option<TakeoverPhase>,
    /// This broker is the master of `epoch`, or is handing that role over.
    pub(crate) holds_epoch: bool,
    /// This master started without a part of its store, and has not got that part back yet.
    is_incomplete: bool,
    /// Requests that only a master can serve are forwarded to the master.
    pub(crate) forwards_to_master: bool,
}

impl Leadership {
    /// The epoch in which this broker is master, or is handing that role over.
    pub fn led_epoch(&self) -> Option<i64> {
        self.holds_epoch.then_some(self.epoch)
    }

    /// # Panics
    /// If `epoch` is earlier than the present one. Electors never name such an epoch.
    pub(crate) fn advance_epoch(&mut self, epoch: i64) {
        assert!(epoch >= self.epoch, "epoch {epoch} follows epoch {}", self.epoch);
        self.epoch = epoch;
    }
}

/// What a new master knows about the end of its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogCompleteness {
    /// It has every record that consumers have seen, so their offsets stay valid.
    Clean,
    /// Consumers may have seen records that it lacks.
    MayLackRecords,
}

/// Why a broker did not become master.
#[derive(Debug, thiserror::Error)]
pub enum PromotionError {
    #[error("records of table changes cannot be read; check the disk, or let another broker lead")]
    Tables,
    #[error(
        "the commit log has table changes in format {0}, but this release of Skua reads only formats \
         up to {FORMAT_VERSION_MAX}; start the release that wrote them, or a later one"
    )]
    Format(u32),
    #[error(
        "the queues of the deleted topic {0} cannot be removed; check the disk, or let another broker lead"
    )]
    DeletedTopic(String),
    #[error("the log has {appended} bytes, but only {dispatched} of them are dispatched to queues")]
    Behind { appended: u64, dispatched: u64 },
    #[error(transparent)]
    Save(#[from] SaveError),
    #[error(transparent)]
    Queues(#[from] DiskError),
}

pub(crate) struct RoleState {
    current: ArcSwap<Leadership>,
    /// Each connection of a producer or consumer has a clone.
    pub clients: Arc<()>,
    /// Held while `current` is replaced.
    publishing: Mutex<()>,
    /// Wakes all waiters after each change of `current`.
    pub changed: Notify,
    /// Held while the role changes.
    pub changing: Mutex<()>,
    /// Counts the requests that are being served as master. Threads use different counters, so that
    /// they do not slow each other down.
    in_flight: [RequestCount; SHARD_COUNT],
}

const SHARD_COUNT: usize = 16;

/// A counter with its own cache line.
#[derive(Default)]
#[repr(align(128))]
struct RequestCount(AtomicUsize);

thread_local! {
    static THREAD_SHARD: usize = NEXT_SHARD.fetch_add(1, Ordering::Relaxed) % SHARD_COUNT;
}
static NEXT_SHARD: AtomicUsize = AtomicUsize::new(0);

impl RoleState {
    pub(crate) fn new(role: Role) -> Self {
        let leadership = Leadership {
            role,
            epoch: 0,
            master: MasterAddresses::default(),
            takeover: None,
            holds_epoch: false,
            is_incomplete: role == Role::Neither(MASTER_ID),
            forwards_to_master: false,
        };
        Self {
            current: ArcSwap::from_pointee(leadership),
            clients: Arc::default(),
            publishing: Mutex::default(),
            changed: Notify::new(),
            changing: Mutex::default(),
            in_flight: Default::default(),
        }
    }

    /// Counts a request that only a master can serve, until the guard is dropped. `None` if this
    /// broker is not master. A master that hands over its role waits for these requests.
    pub(crate) fn begin_request(&self) -> Option<MasterRequest<'_>> {
        let request = self.count_request();
        (self.get() == Role::Master).then_some(request)
    }

    /// Counts a request in any role. Call this before reading the role, because a change of the role
    /// sets the role first and reads the counters afterwards.
    pub(crate) fn count_request(&self) -> MasterRequest<'_> {
        let shard = THREAD_SHARD.with(|shard| *shard);
        self.in_flight[shard].0.fetch_add(1, Ordering::SeqCst);
        MasterRequest { state: self, shard }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.in_flight.iter().all(|count| count.0.load(Ordering::SeqCst) == 0)
    }

    pub(crate) fn leadership(&self) -> Arc<Leadership> {
        self.current.load_full()
    }

    pub(crate) fn get(&self) -> Role {
        self.current.load().role
    }

    /// Whether this broker accepts messages.
    pub(crate) fn is_master(&self) -> bool {
        self.get() == Role::Master
    }

    /// Whether this broker accepts no messages.
    pub(crate) fn is_slave(&self) -> bool {
        !self.is_master()
    }

    /// Whether this broker's tables may lack entries that its slaves have, so that slaves must not
    /// copy them.
    pub(crate) fn is_incomplete(&self) -> bool {
        self.current.load().is_incomplete
    }

    /// Whether this broker forwards requests that only a master can serve.
    pub(crate) fn forwards_to_master(&self) -> bool {
        self.current.load().forwards_to_master
    }

    /// Whether clients take this slave for its RocketMQ master.
    pub(crate) fn takes_over(&self) -> bool {
        self.current.load().takeover.is_some()
    }

    /// Publishes the role together with the other changes that `change` makes.
    pub(crate) fn set(&self, role: Role, change: impl FnOnce(&mut Leadership)) {
        self.publish(|next| {
            (next.role, next.is_incomplete) = (role, false);
            // A slave is `Neither` just before its promotion, and must stay in the routes then.
            next.takeover = next.takeover.filter(|_| matches!(role, Role::Neither(_)));
            change(next);
        });
    }

    /// Publishes a changed value, and wakes the tasks that wait for it.
    pub(crate) fn publish(&self, change: impl FnOnce(&mut Leadership)) {
        let publishing = lock(&self.publishing);
        let before = self.leadership();
        let mut next = Leadership::clone(&before);
        change(&mut next);
        if next == *before {
            return;
        }
        assert!(next.holds_epoch || next.role != Role::Master, "a master has no epoch");
        self.current.store(Arc::new(next));
        drop(publishing);
        self.changed.notify_waiters();
    }
}

/// A request that is being served as master. See [`RoleState::begin_request`].
pub(crate) struct MasterRequest<'a> {
    state: &'a RoleState,
    shard: usize,
}

impl Drop for MasterRequest<'_> {
    fn drop(&mut self) {
        let before = self.state.in_flight[self.shard].0.fetch_sub(1, Ordering::SeqCst);
        assert!(before > 0, "a request of the master ends that was not counted");
    }
}

/// The role of a broker that has just opened. It is never that of a master.
pub(crate) fn role_at_start(settings: &Settings, has_elections: bool) -> Role {
    match settings.store.broker_role {
        _ if has_elections => Role::Neither(settings.broker.broker_id),
        BrokerRole::Slave => Role::Slave(settings.broker.broker_id),
        BrokerRole::AsyncMaster | BrokerRole::SyncMaster => Role::Neither(MASTER_ID),
    }
}

#[cfg(test)]
mod tests;
