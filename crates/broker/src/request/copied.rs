//! Tables that slaves copy. Offsets, delays and timers depend on messages, so a slave must not use
//! them before it has those messages. The answer therefore has the end of the log.

use std::sync::Arc;

use skua_protocol::Command;
use skua_protocol::service::Outcome;

use super::call::Call;
use super::row::Row;
use super::run;
use crate::broker::Broker;
use crate::broker::replication::LOG_END;

pub(super) fn serve(call: &Call<'_>, row: &Row, request: Command) -> Outcome {
    // Only Skua's slaves ask for the end of the log.
    let is_asked = request.fields.get(LOG_END).is_some();
    let outcome = run(call, row, request);
    if is_asked { with_log_end(call.broker.clone(), outcome) } else { outcome }
}

fn with_log_end(broker: Arc<Broker>, outcome: Outcome) -> Outcome {
    match outcome {
        Outcome::Reply(mut answer) => {
            // Read the end after the table, so that the table depends only on messages before it.
            answer.fields.push(LOG_END, broker.store.appended().0.to_string());
            Outcome::Reply(answer)
        }
        Outcome::Blocking(work) => {
            Outcome::Blocking(Box::new(move || with_log_end(broker, work())))
        }
        later @ Outcome::Later(_) => later,
    }
}
