//! Operators' requests about reading, and requests that only matter for RocksDB (354, 355, 905 and
//! 2001 to 2004).

use skua_config::{ConfigRequester, Properties};
use skua_protocol::request::{
    CheckRocksDbCqWriteProgress, ExportRocksDbConfigToJson, NotifyMinBrokerIdChange,
    SetCommitLogReadMode,
};
use skua_protocol::sync::lock;
use skua_protocol::{Command, ResponseCode};

use super::context::{HandlerResult, RequestContext};
use crate::error::RequestError;

/// Sets how many bytes of cold data groups may read in a period. Java: values that are no numbers
/// are ignored.
pub(crate) fn set_cold_data(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let broker = call.broker;
    let thresholds = Properties::parse(&request.body, "the request");
    let mut cold = lock(&broker.cold_data);
    for entry in thresholds.iter() {
        let (group, text) = (entry.key.as_str(), entry.value.as_str());
        match text.trim().parse() {
            Ok(bytes) => {
                cold.set(group, bytes).map_err(|error| RequestError::Other(error.to_string()))?;
            }
            Err(_) => skua_coverage::warn!(group, text, "threshold for cold data is no number"),
        }
    }
    Ok(Command::success())
}

pub(crate) fn unset_cold_data(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let broker = call.broker;
    let group = String::from_utf8_lossy(&request.body);
    lock(&broker.cold_data).unset(&group);
    Ok(Command::success())
}

pub(crate) fn cold_data(call: &RequestContext<'_>, _: Command) -> HandlerResult {
    let broker = call.broker;
    let body = lock(&broker.cold_data).to_json(&broker.settings.cold_rules());
    Ok(Command::success().with_body(body))
}

/// Sets whether reads from the disk read ahead. The values are those of `madvise`: 0 is normal, 1
/// is random.
pub(crate) fn set_read_mode(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let RequestContext { broker, now, .. } = *call;
    if request.fields.is_empty() {
        let remark = "set commitlog readahead mode param error";
        return Err(RequestError::Other(remark.to_owned()));
    }
    let header: SetCommitLogReadMode = request.header()?;
    let mode = header.read_ahead_mode.as_deref().and_then(|mode| mode.parse::<i32>().ok());
    let enabled = match mode {
        Some(0) => "true",
        Some(1) => "false",
        Some(_) => {
            let remark = "set commitlog readahead mode param value error";
            return Ok(Command::error(ResponseCode::InvalidParameter, remark));
        }
        None => {
            return Err(RequestError::Other("set commitlog readahead mode failed".to_owned()));
        }
    };
    let change = format!("dataReadAheadEnable={enabled}");
    let changes = Properties::parse(change.as_bytes(), "the request");
    let save = |settings: &_| broker.runtime.save_settings(settings);
    broker.settings.update(&changes, ConfigRequester::Operator, &broker.store, save, now)?;
    let mode = mode.unwrap_or_default();
    Ok(Command::success()
        .with_remark(format!("set commitlog readahead mode success, mode: {mode}")))
}

/// Java answers that the check is running, and logs later that there is nothing to check.
pub(crate) fn check_rocksdb(_: &RequestContext<'_>, request: Command) -> HandlerResult {
    let _: CheckRocksDbCqWriteProgress = request.header()?;
    Ok(Command::success().with_body("{\"checkStatus\":2}"))
}

/// The tables are already JSON files.
pub(crate) fn export_rocksdb(_: &RequestContext<'_>, request: Command) -> HandlerResult {
    const CONFIG_TYPES: [&str; 3] = ["topics", "subscriptionGroups", "consumerOffsets"];
    let header: ExportRocksDbConfigToJson = request.header()?;
    let kinds = header.config_type.split(';').filter(|kind| !kind.is_empty());
    for kind in kinds {
        if !CONFIG_TYPES.iter().any(|known| known.eq_ignore_ascii_case(kind.trim())) {
            return Err(RequestError::Other(format!("Unknown config type: {kind}")));
        }
    }
    Ok(Command::success().with_remark("export done."))
}

/// Handles a name server's notice that another broker of the group has the lowest id. This changes
/// nothing, because a slave that may act for its master asks all name servers every second.
pub(crate) fn min_broker_id(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let broker = call.broker;
    let header: NotifyMinBrokerIdChange = request.header()?;
    tracing::info!(
        broker = broker.identity.name.as_str(),
        min_id = header.min_broker_id,
        min_addr = header.min_broker_addr.as_deref(),
        offline = header.offline_broker_addr.as_deref(),
        "the lowest broker id of the group has changed"
    );
    Ok(Command::success())
}

#[cfg(test)]
mod tests;
