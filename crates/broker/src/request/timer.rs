//! The timer, for slaves and operators (60, 61 and 5001).

use skua_protocol::request::SwitchTimerEngine;
use skua_protocol::{Command, json};

use super::context::{HandlerResult, RequestContext};
use crate::error::RequestError;

pub(crate) fn check_point(call: &RequestContext<'_>, _: Command) -> HandlerResult {
    let now = call.now;
    let store = &call.broker.store;
    let Some(checkpoint) = store.timer_checkpoint(now)? else {
        return Err(RequestError::Other("The checkpoint is null".to_owned()));
    };
    Ok(Command::success().with_body(checkpoint.encode().to_vec()))
}

pub(crate) fn metrics(call: &RequestContext<'_>, _: Command) -> HandlerResult {
    let store = &call.broker.store;
    let Some(metrics) = store.timer_metrics() else {
        return Err(RequestError::Other("The timer message store is null".to_owned()));
    };
    Ok(Command::success().with_body(json::to_vec(&metrics)))
}

/// The engine in RocksDB is refused, like on a Java broker that was started without it.
pub(crate) fn switch_engine(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    if !call.broker.settings().store.timer_wheel_enable {
        return Err(RequestError::TimerEngine("broker timerWheelEnable is false"));
    }
    let header: SwitchTimerEngine = request.header()?;
    match header.engine_type.as_deref() {
        Some("F") => Ok(Command::success().with_remark("switch timer engine success")),
        Some("R") => Err(RequestError::TimerEngine(
            "timerRocksDBEnable must be configured true when broker start",
        )),
        None if request.fields.is_empty() => {
            Err(RequestError::TimerEngine("param error, extFields is null"))
        }
        _ => Err(RequestError::TimerEngine("param error")),
    }
}
