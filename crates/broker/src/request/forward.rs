//! Forwards requests that only the master can serve. The broker that forwards is not the master,
//! but clients with an old route take it for the master.
//!
//! Each change is served by one broker only. It is sent again only if it was not sent at all, or
//! if the receiver says that it has not served it.

use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::future::{Either, select};
use skua_acl::forwarded;
use skua_protocol::command::FLAG_ONE_WAY;
use skua_protocol::quota::{QuotaOwner, QuotaPermit};
use skua_protocol::service::{BoxFuture, FORWARD_OVERHEAD_BYTES, Peer, ServiceOutcome};
use skua_protocol::{Command, Millis, RequestCode};

use super::context::RequestContext;
use super::lock;
use crate::broker::Broker;
use crate::error::RequestError;
use crate::runtime::RpcError;
use crate::tables::{METADATA_POSITION_FIELD, REWIND_POSITION_FIELD};

/// A field of an answer: the broker is not the master and has done nothing.
pub const NOT_ACCEPTED_FIELD: &str = "notTaken";
/// A field of a refusal: the broker has started as a slave, so its master may serve the request.
pub const REFUSED_BY_SLAVE_FIELD: &str = "refusedBySlave";

/// How long the broker looks for a master. Clients wait for 3 seconds by default.
const MASTER_LOOKUP_TIMEOUT_MS: i64 = 2_500;
/// Pause before a broker is asked again that is not reachable, or not master yet.
const RETRY_DELAY_MS: i64 = 50;
/// Pause between two looks at the records that this follower has read.
const APPLY_POLL_INTERVAL_MS: i64 = 10;
/// Longest wait for the answer, in addition to the poll time of the request.
const RESPONSE_TIMEOUT_MS: i64 = 10_000;
/// Longest silence of a master after another broker has replaced it. It is short, because a lost
/// machine never answers, and the client needs time to repeat its request.
const FORMER_MASTER_TIMEOUT_MS: i64 = 250;
/// Leaves room for other requests in the connection to the master.
const FORWARDED_POLLS_MAX: u64 = skua_protocol::service::REQUESTS_IN_FLIGHT_MAX as u64 / 2;
/// Nothing can end a forwarded poll early, also if its client is gone. Clients ask for up to 30 s.
const FORWARDED_POLL_MS_MAX: i64 = 300_000;

/// Returns true if a slave of this broker, or a member of its Raft group, is connected from `host`.
pub fn has_replica_at(broker: &Broker, host: IpAddr) -> bool {
    broker.runtime.has_replica_at(host)
}

/// Removes the client's address from the remark, unless a replica has sent the request. Access control,
/// if it is on, has demanded a signature for the address already.
#[inline]
pub(super) fn check_remark(broker: &Broker, peer: &dyn Peer, request: &mut Command) {
    if forwarded::is_forwarded(request)
        && !broker.authorizer().is_enabled()
        && !has_replica_at(broker, peer.remote_addr().ip())
    {
        forwarded::settle(request, None);
    }
}

/// A call that goes on after its client is gone: a long poll, which nothing can end early, or a one-way
/// request, whose client does not wait for the connection. Such calls must not fill the user's connection
/// to the master. So they count for the user until the master has answered.
struct LastingCall {
    broker: Arc<Broker>,
    /// 0 unless it is a poll.
    wait_ms: i64,
    owner: QuotaOwner,
    bytes: u64,
    /// A one-way request counts only after its client is gone, because a refusal would drop it.
    permit: Option<QuotaPermit>,
    /// The call that the master has not answered yet.
    call: Option<BoxFuture<Result<Command, RpcError>>>,
}

impl LastingCall {
    /// Returns `None` if the call may end with its client.
    fn reserve(call: &RequestContext<'_>, request: &Command) -> Result<Option<Self>, RequestError> {
        let wait_ms = |name| request.fields.get(name).map_or(0, |ms| ms.parse().unwrap_or(0));
        let wait_ms = wait_ms("pollTime").max(wait_ms("suspendTimeoutMillis")).max(0);
        if wait_ms == 0 && !request.is_one_way() {
            return Ok(None);
        }
        if wait_ms > FORWARDED_POLL_MS_MAX {
            return Err(RequestError::ForwardedPollTooLong(FORWARDED_POLL_MS_MAX));
        }
        let fields: usize =
            request.fields.iter().map(|(name, value)| name.len() + value.len()).sum();
        let (broker, owner) = (call.broker.clone(), call.peer.holder());
        let bytes = (fields + request.body.len()) as u64;
        let mut lasting = Self { broker, wait_ms, owner, bytes, permit: None, call: None };
        if wait_ms > 0 {
            let refusal = || RequestError::TooManyForwardedPolls(lasting.owner.clone());
            lasting.permit = Some(lasting.take_permit().ok_or_else(refusal)?);
        }
        Ok(Some(lasting))
    }

    fn take_permit(&self) -> Option<QuotaPermit> {
        // Half of the bytes that one connection may hold.
        let limit = self.broker.runtime.memory().long_requests() as u64 / 8;
        let bytes = self.bytes.max(limit / FORWARDED_POLLS_MAX);
        let polls = &self.broker.forwarded_polls;
        polls.has_room(limit, &self.owner, bytes).then(|| polls.take(self.owner.clone(), bytes))
    }

    /// Waits for `call`. It replaces the call to a former master.
    async fn answer(
        &mut self,
        call: BoxFuture<Result<Command, RpcError>>,
    ) -> Result<Command, RpcError> {
        let answer = self.call.insert(call).await;
        self.call = None;
        answer
    }
}

impl Drop for LastingCall {
    fn drop(&mut self) {
        let Some(call) = self.call.take() else { return };
        let Some(permit) = self.permit.take().or_else(|| self.take_permit()) else { return };
        self.broker.runtime.detach(Box::pin(async move {
            let _permit = permit;
            let _ = call.await;
        }));
    }
}

/// Whether a proxy takes this broker for the master, although it has started as a slave.
#[inline]
pub(super) fn is_misdirected(broker: &Broker, request: &Command) -> bool {
    forwarded::is_forwarded(request)
        && broker.role.is_slave()
        && !broker.role.forwards_to_master()
        && !broker.role.takes_over()
}

/// Lets the sender of a [misdirected](is_misdirected) request see who has refused it.
pub(super) fn mark_if_refused(mut answer: Command) -> Command {
    if super::refusals::is_refusal(&answer) {
        answer.fields.set(REFUSED_BY_SLAVE_FIELD, "true");
    }
    answer
}

/// Forwards a request to the master.
pub(super) fn serve(call: &RequestContext<'_>, request: Command) -> ServiceOutcome {
    // A RocketMQ master forwards nothing, so a takeover makes no circle.
    let takes_over = call.broker.role.takes_over();
    if forwarded::is_forwarded(&request) && !takes_over {
        let mut answer = RequestError::NoMaster.answer();
        answer.fields.push(NOT_ACCEPTED_FIELD, "true");
        return ServiceOutcome::Reply(answer);
    }
    let lasting = match LastingCall::reserve(call, &request) {
        Ok(lasting) => lasting,
        Err(refusal) => return ServiceOutcome::Reply(refusal.answer()),
    };
    call.peer.count_for_request(FORWARD_OVERHEAD_BYTES);
    let request = request.compacted();
    // A request without a client's address would get this broker's signature.
    let mut request = match forwarded::client(&request) {
        Some(_) => request,
        None => forwarded::mark(request, call.peer.remote_addr()),
    };
    // Only an answer shows that the master has served the request, and ends the call.
    let is_one_way = request.is_one_way();
    request.flag &= !FLAG_ONE_WAY;
    let (broker, code, now) = (call.broker.clone(), call.code, call.now);
    let is_lock = matches!(code, RequestCode::LockBatchMq | RequestCode::UnlockBatchMq);
    let (owner, lock) = (call.peer.holder(), (takes_over && is_lock).then(|| request.clone()));
    ServiceOutcome::Later(Box::pin(async move {
        let answer = call_master(&broker, &owner, request, lasting, is_one_way, now).await;
        let Some(mut answer) = answer else { return RequestError::NoMaster.answer() };
        if let Some(request) = &lock {
            lock::copy_from_master(&broker, &owner, request, &answer);
        }
        if let Some(at) = answer.fields.remove(REWIND_POSITION_FIELD) {
            broker.metadata_log().follow_up_to(at.parse().unwrap_or(0));
        }
        // A client may use a new user here at once, so this follower reads the change first.
        let at = answer.fields.remove(METADATA_POSITION_FIELD).and_then(|at| at.parse().ok());
        for _ in 0..MASTER_LOOKUP_TIMEOUT_MS / APPLY_POLL_INTERVAL_MS {
            if at <= Some(broker.tables.records_read()) || broker.is_master() {
                break;
            }
            broker.clock.sleep(APPLY_POLL_INTERVAL_MS).await;
        }
        answer
    }))
}

/// Returns `None` if there is no master.
async fn call_master(
    broker: &Arc<Broker>,
    owner: &QuotaOwner,
    request: Command,
    mut lasting: Option<LastingCall>,
    is_one_way: bool,
    now: Millis,
) -> Option<Command> {
    let wait_ms = lasting.as_ref().map_or(0, |call| call.wait_ms);
    let (is_poll, timeout_ms) = (wait_ms > 0, RESPONSE_TIMEOUT_MS + wait_ms);
    // Older clients take any error for "this group has no offset", and start at the end of the queue.
    // They ask again only after a time-out, so this request waits longer than they do.
    let asks_offset = request.code == RequestCode::QueryConsumerOffset as i32;
    // A takeover ends with a master, so a client with a long time limit gains by waiting.
    let waits_long = asks_offset || broker.role.takes_over();
    let lookup_timeout_ms = if waits_long { RESPONSE_TIMEOUT_MS } else { MASTER_LOOKUP_TIMEOUT_MS };
    let give_up = broker.clock.monotonic(now).plus(lookup_timeout_ms);
    loop {
        let changed = broker.role_changed();
        // A takeover waits for forwarded requests, but not for long polls. RocketMQ leaves some
        // one-way requests without an answer in any case.
        let takes_over = broker.role.takes_over();
        let in_flight =
            (takes_over && !is_poll && !is_one_way).then(|| broker.role.count_request());
        let pause_ms = match broker.master_address() {
            Some(master) => {
                let call =
                    broker.runtime.forward(&master, owner, request.clone(), timeout_ms as u64);
                let call = pin!(async {
                    match &mut lasting {
                        Some(lasting) => lasting.answer(call).await,
                        None => call.await,
                    }
                });
                let is_replaced = || broker.master_address().is_some_and(|it| it != master);
                let replaced = async {
                    broker.wait_for(|_| is_replaced()).await;
                    // A takeover has waited for the answers already.
                    if !takes_over {
                        former_master_is_silent(broker).await;
                    }
                };
                let answer = match select(call, pin!(replaced)).await {
                    Either::Left((answer, _)) => answer,
                    // New messages come to the new master, so the poll begins again there.
                    Either::Right(_) if is_poll => continue,
                    Either::Right(_) => Err(RpcError::NoAnswer("it has been replaced".into())),
                };
                if answer.is_ok() && is_replaced() {
                    broker.former_master_answers.fetch_add(1, Relaxed);
                }
                match answer {
                    Ok(answer) if answer.fields.get(NOT_ACCEPTED_FIELD).is_none() => {
                        return Some(answer);
                    }
                    Ok(_) | Err(RpcError::NotSent(_)) => RETRY_DELAY_MS,
                    Err(RpcError::NoAnswer(_)) if asks_offset => RETRY_DELAY_MS,
                    Err(RpcError::NoAnswer(cause)) => {
                        return Some(RequestError::MasterUnreachable { master, cause }.answer());
                    }
                }
            }
            None => MASTER_LOOKUP_TIMEOUT_MS,
        };
        drop(in_flight);
        let left_ms = give_up.since(broker.clock.monotonic(broker.clock.now()));
        if left_ms <= 0 {
            skua_coverage::mark!("a request is not forwarded, because no master is found");
            return None;
        }
        broker.clock.sleep(pause_ms.min(left_ms)).limit(pin!(changed)).await;
    }
}

/// A former master that still answers is working through its queue, and will return each request.
async fn former_master_is_silent(broker: &Broker) {
    loop {
        let before = broker.former_master_answers.load(Relaxed);
        broker.clock.sleep(FORMER_MASTER_TIMEOUT_MS).await;
        if broker.former_master_answers.load(Relaxed) == before {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use skua_protocol::ResponseCode;
    use skua_protocol::request::PopMessage;

    use super::*;
    use crate::request::pop_tests;
    use crate::test_group::TestGroup;
    use crate::test_peer::TestPeer;

    #[test]
    fn a_slave_tells_a_proxy_that_it_is_no_master() {
        let slave = crate::test_broker::TestBroker::with("brokerRole=SLAVE\nbrokerId=1");
        let send = Command::request(&slave.message("T", 0, "")).with_body("x");
        for request in [send, Command::request(&pop_tests::request(1))] {
            let proxied = forwarded::mark(request.clone(), ([10, 0, 0, 1], 1).into());
            let is_marked = |it| slave.call(it).fields.get(REFUSED_BY_SLAVE_FIELD).is_some();
            assert_eq!([request, proxied].map(is_marked), [false, true]);
        }
    }

    #[test]
    fn the_polls_of_one_user_leave_room_on_the_connection_to_the_master() {
        let mut group = TestGroup::new(3, "");
        group.hear(1);
        let pop = Command::request(&PopMessage { poll_time: 15_000, ..pop_tests::request(1) });
        let [eve, ann] = [(8, "eve"), (9, "ann")].map(|(id, user)| {
            let peer = TestPeer::new(id);
            peer.signed_by(user);
            peer
        });
        let start = |peer| group.at(1).start(peer, pop.clone());
        let waiting = Vec::from_iter((0..FORWARDED_POLLS_MAX).map_while(|_| start(&eve).err()));
        let refusal = start(&eve).ok().expect("an answer at once");
        assert_eq!(refusal.code, ResponseCode::SystemBusy as i32, "{refusal:?}");
        assert!(waiting.len() > 7_000 && start(&ann).is_err(), "others can still wait");
        drop(waiting);
        assert!(start(&eve).is_err(), "polls that have ended do not count");
    }
}
