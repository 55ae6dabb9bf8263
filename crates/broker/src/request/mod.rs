//! Finds the handler of each request. [`table`] lists every request that a broker serves.

mod ack;
#[cfg(test)]
mod allocations;
mod assignment;
mod audit;
mod auth;
pub(crate) mod backpressure;
mod bounds;
mod clean;
mod client;
mod config;
mod context;
mod dead_letters;
mod deletion;
mod durability;
#[cfg(test)]
mod empty_light_queues;
#[cfg(test)]
mod empty_store;
mod failed_send;
pub(crate) mod fetching;
mod forward;
mod group;
mod ha;
mod handler_spec;
mod lite;
mod lock;
mod maintenance;
mod notification;
mod offset;
mod pop;
mod pull;
mod query;
mod recall;
mod refusals;
pub(crate) mod relay;
mod retries;
mod runtime;
#[cfg(test)]
mod scale;
mod send;
mod send_back;
mod start_offsets;
mod static_topic;
mod stats;
mod summaries;
mod table;
mod timer;
mod to_client;
mod topic;
mod transaction;
mod waiting;

use std::sync::{Arc, OnceLock};

use skua_acl::{ACCESS_KEY, forwarded};
use skua_protocol::permission::RequiredPermission;
use skua_protocol::quota::QuotaOwner;
use skua_protocol::request_code::{RequestEffect, ServerKind};
use skua_protocol::service::{BoxFuture, ConnectionId, Peer, Prefetch, Service, ServiceOutcome};
use skua_protocol::{Command, Millis, QueueId, RequestCode};

use crate::broker::Broker;
use crate::broker::denied::is_send;
use crate::broker::scheduled_tasks::note_outage;
use crate::error::{QueueUnavailable, RequestError};
use crate::role::{MasterRequest, Role};
use crate::tables::{METADATA_POSITION_FIELD, REWIND_POSITION_FIELD};
use context::{RequestContext, reply};
use handler_spec::{HandlerSpec, Promise, QueueOperation, RateLimitClass, ServedBy};
use refusals::RequestNames;

pub use forward::{NOT_ACCEPTED_FIELD, REFUSED_BY_SLAVE_FIELD, has_replica_at};
pub use ha::{EPOCH_FIELD, GROUP_ORIGIN_FIELD};
#[cfg(test)]
pub(crate) use pop::tests as pop_tests;
pub use table::{is_consuming, is_long_poll};

impl Service for Broker {
    /// Only these two operations load a queue on the connection's thread.
    fn prefetch(self: Arc<Self>, request: &Command) -> Option<Prefetch> {
        let fields = table::row(RequestCode::from_i32(request.code)?)?.queue?;
        if !matches!(fields.about, QueueOperation::Send | QueueOperation::Committed) {
            return None;
        }
        let queue = QueueId(request.fields.get(fields.queue)?.parse().ok()?);
        let topic = request.fields.get(fields.topic)?;
        if !self.store.is_queue_cold(topic, queue) || !self.is_master() {
            return None;
        }
        let (broker, topic) = (self, topic.to_owned());
        Some(Box::new(move || {
            // The files of a deleted topic may still exist. A failed load shows at the next use.
            if broker.tables.topics.contains(&topic) {
                broker.store.max_offset(&topic, queue);
            }
        }))
    }

    fn backpressure(&self, peer: &dyn Peer, request: &Command) -> Option<BoxFuture<()>> {
        let is_read = |code: RequestCode| code.effect() == RequestEffect::Reads;
        if !self.backpressure.is_active()
            || RequestCode::from_i32(request.code).is_some_and(is_read)
        {
            return None;
        }
        // The first signature of a connection is not checked yet. A false name only makes its sender wait.
        let named = request.fields.get(ACCESS_KEY).or(peer.certified_user());
        let owner = match (peer.holder(), named) {
            (QuotaOwner::Address(_), Some(user)) if self.authorizer.is_enabled() => {
                QuotaOwner::User(user.into())
            }
            (holder, _) => holder,
        };
        self.backpressure.wait(owner)
    }

    fn serve(
        self: Arc<Self>,
        peer: &Arc<dyn Peer>,
        mut request: Command,
        now: Millis,
    ) -> ServiceOutcome {
        self.clock.set(now);
        forward::check_remark(&self, &**peer, &mut request);
        let (names, is_send) = (RequestNames::of(&self, &request), is_send(&request));
        let is_misdirected = forward::is_misdirected(&self, &request);
        let mut outcome = names.watch(&self, &**peer, serve(&self, peer, request, now));
        if is_misdirected {
            outcome = outcome.map(forward::mark_if_refused);
        }
        if !is_send {
            return outcome;
        }
        let forwards =
            matches!(outcome, ServiceOutcome::Later(_)) && self.role.forwards_to_master();
        failed_send::counted(self, forwards, outcome)
    }

    fn round_ended(&self) {
        self.store.dispatch_inline();
    }

    fn closed(&self, peer: ConnectionId, now: Millis) {
        self.waiting.closed(peer);
        // Java: when a connection ends, all its groups are notified, whatever their own setting.
        self.consumers.closed(peer, self.settings.notifies_clients(), now);
        self.clients().send_notices(now);
        self.producers.closed(peer);
    }
}

/// Refuses a request. A client that takes this broker for a name server learns the right address.
fn not_served(broker: &Broker, code: i32) -> Command {
    let (refusal, settings) = (RequestError::NotSupported(code), broker.settings());
    let name_servers = &settings.broker.namesrv_addr;
    let meant = RequestCode::from_i32(code).map(RequestCode::server);
    if meant != Some(ServerKind::NameServer) || name_servers.is_empty() {
        return refusal.answer();
    }
    refusal
        .answer()
        .with_remark(format!("{refusal}. This broker's name server is at {name_servers}"))
}

/// Serves one request as its row in [`table`] says.
fn serve(
    broker: &Arc<Broker>,
    peer: &Arc<dyn Peer>,
    request: Command,
    now: Millis,
) -> ServiceOutcome {
    let found =
        RequestCode::from_i32(request.code).and_then(|code| Some((code, table::row(code)?)));
    let Some((code, row)) = found else {
        return ServiceOutcome::Reply(not_served(broker, request.code));
    };
    let reads = row
        .queue
        .is_some_and(|it| !matches!(it.about, QueueOperation::Send | QueueOperation::Commit));
    if reads && !broker.leads() && !broker.replica_reads.admit() {
        return ServiceOutcome::Later(Box::pin(serve_when_admitted(
            broker.clone(),
            peer.clone(),
            request,
        )));
    }
    // A replica that forwards a request learns of a new master without a route.
    let is_of_client = row.share == RateLimitClass::Consumes || code == RequestCode::HeartBeat;
    if (is_of_client || is_send(&request)) && !forwarded::is_forwarded(&request) {
        peer.count_in(&broker.role.clients);
    }
    if row.share != RateLimitClass::Exempt {
        let most = broker.settings().broker.max_requests_per_second_of_connection;
        if let Err(exceeded) =
            broker.limits.request(peer.id(), forwarded::client(&request), most, now)
        {
            return reply(Err(exceeded.into()));
        }
    }
    // The fence: a master that may have lost its role acknowledges no change.
    let is_fenced = row.is_fenced(&request);
    if is_fenced && row.share == RateLimitClass::Exempt {
        note_outage(broker, now);
    }
    if is_fenced
        && let Err(refusal) = broker.check_lease()
        && broker.is_master()
    {
        return ServiceOutcome::Reply(refusal.answer());
    }
    let call = &RequestContext { broker, peer, code, now, is_in_flight: false, retry: None };
    if row.is_admin_change() && matches!(broker.role(), Role::Slave(_)) {
        let is_own = has_own_copy(broker, code) && !forwarded::is_forwarded(&request);
        return if is_own { run(call, &row, request) } else { forward::serve(call, request) };
    }
    if asks_deleted_queue(broker, &row, &request)
        || code == RequestCode::QueryConsumerOffset
            && broker.slave().lacks_offsets()
            && !broker.is_acting(now)
    {
        return forward::serve(call, request);
    }
    // One-way commits promise nothing, so a slave accepts them and passes them to the master later.
    let is_masters = row.served_by == ServedBy::Master
        || is_fenced && broker.replica_set.has_elections
        || row.agrees.is_of_tables() && !request.is_one_way();
    match row.agrees {
        _ if is_masters => serve_as_master(call, &row, request),
        // This broker has lost messages. Slaves must not copy its tables.
        Promise::CopiedTable if broker.role.is_incomplete() => reply(Err(RequestError::NoMaster)),
        _ if asks_old_queue(broker, &row) => forward::serve(call, request),
        _ => run(call, &row, request),
    }
}

/// Serves a read when this replica has asked which topics its master has deleted.
async fn serve_when_admitted(
    broker: Arc<Broker>,
    peer: Arc<dyn Peer>,
    request: Command,
) -> Command {
    const POLL_INTERVAL_MS: i64 = 5;
    const TIMEOUT_MS: i64 = 10_000;
    for _ in 0..TIMEOUT_MS / POLL_INTERVAL_MS {
        broker.clock.sleep(POLL_INTERVAL_MS).await;
        if broker.replica_reads.admit() {
            return fetching::answer_of(serve(&broker, &peer, request, broker.clock.now())).await;
        }
    }
    RequestError::from(QueueUnavailable::Stale).answer()
}

/// Whether this slave makes a change itself, because it will not get it from its master's log.
fn has_own_copy(broker: &Broker, code: RequestCode) -> bool {
    let is_users = matches!(code.right(), RequiredPermission::Users(_));
    let is_java = if broker.replica_set.has_elections {
        is_users && broker.slave().follows_java()
    } else if is_users {
        // Nothing copies the users of a RocketMQ master, so a forwarded change would never come back.
        broker.tables.may_follow_java()
    } else {
        broker.slave().follows_java() && !broker.role.takes_over()
    };
    is_java || is_users && !broker.tables.users.are_shared()
}

/// Whether a replica is asked for an offset of a topic whose deletion it lacks.
#[inline]
fn asks_deleted_queue(broker: &Broker, row: &HandlerSpec, request: &Command) -> bool {
    let reads = row.queue.filter(|it| {
        !matches!(it.about, QueueOperation::Send | QueueOperation::Pull | QueueOperation::Commit)
    });
    let topic = reads.and_then(|queue| request.fields.get(queue.topic));
    topic.is_some_and(|topic| broker.lacks_deletion_of(topic))
}

/// Whether a follower is asked for an offset of a queue that may belong to a deleted topic.
fn asks_old_queue(broker: &Broker, row: &HandlerSpec) -> bool {
    row.queue.is_some_and(|queue| {
        matches!(queue.about, QueueOperation::First | QueueOperation::Last | QueueOperation::ByTime)
            && broker.role.forwards_to_master()
            && broker.slave().has_old_queues()
    })
}

/// The facts of a request that decide whether this broker may serve it as master.
#[derive(Clone, Copy)]
struct LeadershipNeed {
    is_one_way: bool,
    is_of_tables: bool,
}

impl LeadershipNeed {
    fn begin_request(self, broker: &Broker) -> Option<MasterRequest<'_>> {
        let in_flight = broker.role.begin_request()?;
        let leads = || {
            let metadata_log = broker.metadata_log();
            if self.is_of_tables {
                metadata_log.leads_tables()
            } else {
                !metadata_log.has_lost_leadership()
            }
        };
        (self.is_one_way || leads()).then_some(in_flight)
    }
}

/// Serves a request that only a master can serve. A master that hands over its role waits while a thread
/// works on the request. A job that starts after the handover serves its request again.
fn serve_as_master(
    call: &RequestContext<'_>,
    row: &HandlerSpec,
    request: Command,
) -> ServiceOutcome {
    let broker = call.broker;
    let needs = LeadershipNeed {
        is_one_way: request.is_one_way(),
        is_of_tables: row.agrees.is_of_tables(),
    };
    match needs.begin_request(broker) {
        Some(_in_flight) => {
            // Sends are frequent and rarely need a job, so their handler makes the copy. But that
            // handler does not see the original of a request for a static topic.
            let is_copied_later = is_send(&request) && broker.tables.static_topics.is_empty();
            let retry = if is_copied_later { OnceLock::new() } else { request.clone().into() };
            let call = &RequestContext { is_in_flight: true, retry: Some(&retry), ..*call };
            let is_forwarded = row.agrees.is_of_tables() && forwarded::is_forwarded(&request);
            let mut outcome = run(call, row, request);
            if is_forwarded {
                outcome = with_position(broker.clone(), row, outcome);
            }
            let ServiceOutcome::Blocking(work) = outcome else { return outcome };
            // A client decides how long its job waits for a thread, so a handover must not wait for that.
            let (broker, peer) = (broker.clone(), call.peer.clone());
            ServiceOutcome::Blocking(Box::new(move || {
                if let Some(_in_flight) = needs.begin_request(&broker) {
                    return work();
                }
                drop(work);
                match retry.into_inner() {
                    Some(request) => serve(&broker, &peer, request, broker.clock.catch_up()),
                    None => reply(Err(RequestError::NoMaster)),
                }
            }))
        }
        _ if broker.role.forwards_to_master()
            && !(row.is_for_acting_slave() && !is_send(&request) && broker.is_acting(call.now)) =>
        {
            forward::serve(call, request)
        }
        _ => run(call, row, request),
    }
}

/// Tells the replica that has forwarded a request how many records it needs for this answer.
fn with_position(
    broker: Arc<Broker>,
    row: &HandlerSpec,
    outcome: ServiceOutcome,
) -> ServiceOutcome {
    let is_change = row.is_admin_change();
    if !is_change && !matches!(row.agrees, Promise::TableEntries) {
        return outcome;
    }
    outcome.map(move |mut answer| {
        let log = broker.tables.log.lock();
        let (field, at) = if is_change {
            (METADATA_POSITION_FIELD, log.next())
        } else {
            (REWIND_POSITION_FIELD, log.set_back_at())
        };
        answer.fields.push(field, at.to_string());
        answer
    })
}

/// Serves a request here or, if its topic is static, on the broker that has the queue.
fn run(call: &RequestContext<'_>, row: &HandlerSpec, request: Command) -> ServiceOutcome {
    match &row.queue {
        Some(queue) if !call.broker.tables.static_topics.is_empty() => {
            static_topic::serve(call, row, queue, request)
        }
        _ => durability::serve(call, row, request),
    }
}
