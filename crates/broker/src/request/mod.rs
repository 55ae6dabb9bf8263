//! Finds the handler of each request. [`table`] lists every request that a broker serves.

mod ack;
mod agreed;
#[cfg(test)]
mod allocations;
mod assignment;
mod audit;
mod auth;
mod clean;
mod client;
mod config;
mod copied;
#[cfg(test)]
mod empty_store;
pub mod error;
mod forward;
mod group;
mod ha;
mod lite;
mod lock;
mod maintenance;
mod notification;
mod offset;
mod pop;
mod promise;
mod pull;
mod query;
mod recall;
mod reply;
mod runtime;
mod send;
mod send_back;
mod starts;
mod static_topic;
mod stats;
mod table;
mod timer;
mod to_client;
mod topic;
mod transaction;

use std::sync::Arc;

use skua_protocol::service::{Outcome, Peer};
use skua_protocol::{Command, Millis, RequestCode};

use crate::broker::Broker;
use error::RequestError;
use table::About::{ByTime, Committed, Last};
use table::{Agrees, Row, Runs, ServedBy, Share, row};

pub use forward::NOT_TAKEN;
pub(crate) use forward::sender;
pub(crate) use pull::ParkedPull;
pub(crate) use send::queue_id;
pub use table::is_consuming;

/// A handler's answer, or the reason why there is none.
pub type Answer = Result<Command, RequestError>;

/// The sender, the broker and the time, which each handler gets with the request.
pub(crate) struct Call<'a> {
    pub broker: &'a Arc<Broker>,
    pub peer: &'a Arc<dyn Peer>,
    pub code: RequestCode,
    pub now: Millis,
    /// A master that hands over its role waits for this request, so the request is served although
    /// the broker may not be master any more.
    pub is_in_flight: bool,
}

/// Serves one request as its row in [`table`] says.
pub(crate) fn serve(
    broker: &Arc<Broker>,
    peer: &Arc<dyn Peer>,
    request: Command,
    now: Millis,
) -> Outcome {
    let found = RequestCode::from_i32(request.code).and_then(|code| Some((code, row(code)?)));
    let Some((code, row)) = found else {
        return reply(Err(RequestError::NotSupported(request.code)));
    };
    if row.share != Share::Vital {
        let most = broker.settings().broker.max_requests_per_second_of_connection;
        if let Err(exceeded) = broker.limits.request(peer.id(), most, now) {
            return reply(Err(exceeded.into()));
        }
    }
    let call = &Call { broker, peer, code, now, is_in_flight: false };
    let in_group = broker.store.has_gate();
    // One-way commits promise nothing, so a follower accepts them and passes them to the leader
    // later.
    let is_leaders = in_group && row.agrees.is_of_tables() && !request.is_one_way();
    match row.agrees {
        _ if row.served_by == ServedBy::Master || is_leaders => {
            serve_as_master(call, &row, request)
        }
        // This broker has lost messages. Slaves must not copy its tables.
        Agrees::Progress | Agrees::CopiedTable if broker.role.is_incomplete() => {
            reply(Err(RequestError::NoMaster))
        }
        Agrees::Progress | Agrees::CopiedTable if in_group => agreed::serve(call, &row, request),
        Agrees::Progress | Agrees::CopiedTable => copied::serve(call, &row, request),
        _ => run(call, &row, request),
    }
}

/// Serves a request that only a master can serve. A master that hands over its role waits until the
/// request is done.
fn serve_as_master(call: &Call<'_>, row: &Row, request: Command) -> Outcome {
    let broker = call.broker;
    let in_group = broker.store.has_gate();
    let leads = || match in_group {
        true if row.agrees.is_of_tables() => broker.leads_tables(),
        true => !broker.has_lost_leadership(),
        false => true,
    };
    match broker.role.begin_request() {
        Some(in_flight) if request.is_one_way() || leads() => {
            let call = &Call { is_in_flight: true, ..*call };
            let outcome = match in_group {
                true => agreed::serve(call, row, request),
                false => run(call, row, request),
            };
            match outcome {
                Outcome::Blocking(work) => {
                    let kept = in_flight.keep(&broker.role);
                    Outcome::Blocking(Box::new(move || {
                        let _kept = kept;
                        work()
                    }))
                }
                outcome => outcome,
            }
        }
        _ if broker.forwards_to_master() => forward::serve(call, request),
        _ => run(call, row, request),
    }
}

/// Serves a request here or, if its topic is static, on the broker that has the queue.
fn run(call: &Call<'_>, row: &Row, request: Command) -> Outcome {
    match &row.queue {
        Some(queue) if !call.broker.static_topics.is_empty() => {
            static_topic::serve(call, row, queue, request)
        }
        _ => promise::serve(call, row, request),
    }
}

/// Runs the handler. Only [`promise::serve`] calls this function, because it delays the answer
/// until what the answer promises is true.
fn handle(call: &Call<'_>, row: &Row, request: Command) -> Outcome {
    let asked = row.queue.filter(|queue| matches!(queue.about, Committed | Last | ByTime));
    let asked = asked.and_then(|_| Broker::asked_offset(call, &request));
    let outcome = match row.runs {
        Runs::Here | Runs::Reads => (row.handler)(call, request),
        Runs::Blocking => {
            let (broker, peer) = (call.broker.clone(), call.peer.clone());
            let Call { code, now, is_in_flight, .. } = *call;
            let handler = row.handler;
            Outcome::Blocking(Box::new(move || {
                let call = &Call { broker: &broker, peer: &peer, code, now, is_in_flight };
                handler(call, request)
            }))
        }
    };
    match asked {
        Some(place) => Broker::remember_answer(call, place, outcome),
        None => outcome,
    }
}

fn reply(answer: Answer) -> Outcome {
    Outcome::Reply(answer.unwrap_or_else(|error| error.answer()))
}

/// Runs a handler that may wait for the disk.
fn blocking(handler: impl FnOnce() -> Answer + Send + 'static) -> Outcome {
    Outcome::Blocking(Box::new(move || reply(handler())))
}
