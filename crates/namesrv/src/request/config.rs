//! Reading and changing the configuration of a running name server (318, 319).

use skua_protocol::{Command, Millis};

use super::HandlerResult;
use crate::Namesrv;

/// Returns all keys of the name server and its network as properties text, in alphabetical order.
pub(crate) fn get(namesrv: &Namesrv) -> HandlerResult {
    Ok(Command::success().with_body(namesrv.settings().to_text()))
}

/// Changes known keys. If one of the keys must not be changed, changes none.
pub(crate) fn update(namesrv: &Namesrv, request: &Command, now: Millis) -> HandlerResult {
    namesrv.change_settings(&request.body, now)?;
    Ok(Command::success())
}
