//! Requests that need messages from the object store. No thread waits for it: the handler stops where it
//! lacks something, and runs again when that is in memory.

use std::pin::pin;

use futures_util::future::{Either, join_all, select};
use skua_protocol::blocking::block_in_place;
use skua_protocol::memory::RESPONSE_LEN_SOFT_MAX;
use skua_protocol::service::ServiceOutcome;
use skua_protocol::{Command, Millis};
use skua_tiered::{PendingRead, PinnedPages, TieredError};

use super::context::{HandlerOutcome, HandlerResult, RequestContext, reply};
use super::handler_spec::HandlerThread;
use crate::broker::Broker;
use crate::error::RequestError;

/// A request gives up after this time, even if each of its fetches succeeds.
const TOTAL_FETCH_TIMEOUT_MS: i64 = 20_000;
/// A poll waits this long for a fetch, even if it asks for no wait.
const POLL_MS_MIN: i64 = 1000;
/// The longest wait for [`OptionalFetches`] values, and the most that are fetched.
const OPTIONAL_FETCH_TIMEOUT_MS: i64 = 1500;
const OPTIONAL_FETCHES_MAX: usize = 64;

/// Runs a handler. One that may wait for the disk may also return [`RequestError::NotFetched`], so it must
/// do nothing before that which it may not do twice.
#[inline]
pub(super) fn serve(
    call: &RequestContext<'_>,
    request: Command,
    runs: HandlerThread,
    handler: fn(&RequestContext<'_>, Command) -> HandlerOutcome,
) -> ServiceOutcome {
    let kept =
        (runs == HandlerThread::Blocking && call.broker.tiered.is_some()).then(|| request.clone());
    match (handler(call, request), kept) {
        (Ok(outcome), _) => outcome,
        (Err(RequestError::NotFetched(pending)), Some(request)) => {
            again(call, request, pending, handler)
        }
        (Err(error), _) => reply(Err(error)),
    }
}

fn again(
    call: &RequestContext<'_>,
    request: Command,
    pending: PendingRead,
    handler: fn(&RequestContext<'_>, Command) -> HandlerOutcome,
) -> ServiceOutcome {
    let (broker, peer) = (call.broker.clone(), call.peer.clone());
    let RequestContext { code, is_in_flight, .. } = *call;
    ServiceOutcome::Later(Box::pin(async move {
        let attempt = || {
            let call = RequestContext {
                broker: &broker,
                peer: &peer,
                code,
                now: broker.clock.catch_up(),
                is_in_flight,
                retry: None,
            };
            match block_in_place(|| handler(&call, request.clone())) {
                Err(RequestError::NotFetched(pending)) => Err(pending),
                served => Ok(served),
            }
        };
        match until_fetched(&broker, pending, attempt).await.and_then(|served| served) {
            Ok(outcome) => answer_of(outcome).await,
            Err(error) => error.answer(),
        }
    }))
}

/// Waits for `pending`, and repeats `attempt` until it needs no further fetch.
pub(crate) async fn until_fetched<T>(
    broker: &Broker,
    mut pending: PendingRead,
    mut attempt: impl FnMut() -> Result<T, PendingRead>,
) -> Result<T, RequestError> {
    let now = || broker.clock.monotonic(broker.clock.catch_up());
    let ends = now().plus(TOTAL_FETCH_TIMEOUT_MS);
    loop {
        let _pins = pending.wait().await?;
        // An attempt may also read the local disk.
        pending = match block_in_place(&mut attempt) {
            Ok(result) => return Ok(result),
            Err(_) if now() >= ends => {
                skua_coverage::mark!("a request needs too many fetches");
                return Err(late(TOTAL_FETCH_TIMEOUT_MS));
            }
            Err(next) => next,
        };
    }
}

/// Waits for `pending` until the monotonic `deadline` of a long poll, but at least for a moment.
pub(super) async fn for_poll(
    broker: &Broker,
    pending: PendingRead,
    deadline: Option<Millis>,
) -> Result<PinnedPages, RequestError> {
    let now = broker.clock.monotonic(broker.clock.now());
    let ms = deadline.map_or(0, |deadline| deadline.since(now)).max(POLL_MS_MIN);
    match select(pin!(pending.wait()), broker.clock.sleep(ms)).await {
        Either::Left((fetched, _)) => Ok(fetched?),
        Either::Right(_) => Err(late(ms)),
    }
}

fn late(ms: i64) -> RequestError {
    TieredError::Failed(format!("give the messages within {ms} ms")).into()
}

/// The answer of a handler that ran in a future.
pub(super) async fn answer_of(mut outcome: ServiceOutcome) -> Command {
    loop {
        outcome = match outcome {
            ServiceOutcome::Reply(answer) => return answer,
            ServiceOutcome::Later(answer) => return answer.await,
            ServiceOutcome::Blocking(work) => block_in_place(work),
        };
    }
}

/// The fetches for values that an answer can do without, such as the times in a list of queues.
#[derive(Default)]
pub(super) struct OptionalFetches(Vec<PendingRead>);

impl OptionalFetches {
    pub(crate) fn take<T>(&mut self, result: Result<T, PendingRead>) -> Option<T> {
        let keep =
            |pending| self.0.extend((self.0.len() < OPTIONAL_FETCHES_MAX).then_some(pending));
        result.map_err(keep).ok()
    }
}

/// Runs a handler, and runs it once more if it lacks optional values. So tools also work while the
/// object store does not.
pub(super) fn with_optional(
    call: &RequestContext<'_>,
    request: Command,
    handler: fn(&RequestContext<'_>, &Command, &mut OptionalFetches) -> HandlerResult,
) -> HandlerOutcome {
    let mut optional = OptionalFetches::default();
    let answer = handler(call, &request, &mut optional)?;
    // A second run is outside of the threads for reports, so it must not need much memory.
    if optional.0.is_empty() || answer.body.len() > RESPONSE_LEN_SOFT_MAX {
        return Ok(ServiceOutcome::Reply(answer));
    }
    let (broker, peer) = (call.broker.clone(), call.peer.clone());
    let RequestContext { code, now, is_in_flight, .. } = *call;
    Ok(ServiceOutcome::Later(Box::pin(async move {
        let fetches = pin!(join_all(optional.0.into_iter().map(PendingRead::wait)));
        let _pins = select(fetches, broker.clock.sleep(OPTIONAL_FETCH_TIMEOUT_MS)).await;
        let call =
            RequestContext { broker: &broker, peer: &peer, code, now, is_in_flight, retry: None };
        let answer = block_in_place(|| handler(&call, &request, &mut OptionalFetches::default()));
        answer.unwrap_or_else(|error| error.answer())
    })))
}
