//! Reads and changes the configuration of the running broker (25 and 26).

use skua_config::{ConfigRequester, Properties};
use skua_protocol::request::GetBrokerConfigResponse;
use skua_protocol::{Command, json};

use super::context::{HandlerResult, RequestContext};
use crate::client::sender;
use crate::error::SettingsError;

/// Changes keys that may change while the broker runs. If one is refused, none changes.
pub(crate) fn update(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let RequestContext { broker, now, .. } = *call;
    let changes = Properties::parse(&request.body, "the request");
    let settings = broker.settings();
    let by = if broker.authorizer.is_super(&request) {
        ConfigRequester::SuperUser
    } else {
        ConfigRequester::Operator
    };
    let save = |settings: &_| broker.runtime.save_settings(settings);
    let updated = broker.settings.update(&changes, by, &broker.store, save, now);
    if let Err(SettingsError::Config(refusal)) = &updated
        && refusal.is_forbidden()
    {
        broker.audit_refusal(&request, sender(&**call.peer, &request), &refusal.to_string());
    }
    updated?;
    for warning in changes.iter().filter_map(|entry| settings.warning_of_update(&entry.key)) {
        skua_coverage::warn!("{warning}");
    }
    let registered_keys = ["brokerPermission", "externalAddr", "externalMasterAddr"];
    if registered_keys.iter().any(|key| changes.get(key).is_some()) {
        broker.tables.topics.note_new_permission(false, now);
    }
    Ok(Command::success())
}

/// All keys with their values, sorted.
pub(crate) fn get(call: &RequestContext<'_>, _: Command) -> HandlerResult {
    let broker = call.broker;
    let text = broker.settings().to_text();
    let version = json::to_string(&broker.settings.version()).into();
    let header = GetBrokerConfigResponse { version: Some(version) };
    Ok(Command::success().with_header(&header).with_body(text))
}

#[cfg(test)]
mod tests {
    use skua_protocol::request::UpdateBrokerConfig;
    use skua_protocol::{ResponseCode, request::GetBrokerConfig};

    use crate::test_broker::{DISK_FULL, TestBroker};
    use skua_protocol::sync::lock;

    fn value(broker: &TestBroker, key: &str) -> String {
        let answer = broker.request(&GetBrokerConfig {});
        let text = String::from_utf8_lossy(&answer.body).into_owned();
        let line = text.lines().find(|line| line.starts_with(&format!("{key}=")));
        line.and_then(|line| line.split_once('=')).map_or(String::new(), |(_, value)| value.into())
    }

    #[test]
    fn a_changed_key_is_saved_before_it_counts() {
        let broker = TestBroker::new();
        let change = |text: &str| broker.with_body(&UpdateBrokerConfig {}, text.to_owned());
        assert_eq!(change("traceOn=false").code, ResponseCode::Success as i32);
        assert_eq!(*lock(&broker.asked.saved), [("traceOn".to_owned(), "false".to_owned())]);
        assert_eq!(value(&broker, "traceOn"), "false");

        let refused = change(&format!("regionId={DISK_FULL}"));
        assert_eq!(refused.code, ResponseCode::SystemError as i32);
        assert!(refused.remark.expect("a cause").contains("configuration file"));
        assert_eq!(value(&broker, "regionId"), "DefaultRegion");
    }

    #[test]
    fn a_master_that_cannot_undo_a_handover_in_its_file_keeps_its_role() {
        use skua_config::{BrokerRole, ConfigRequester, Properties};
        let test = TestBroker::new();
        let broker = &test.broker;
        broker.note_role(BrokerRole::Slave, 1).expect("the disk has space");
        let full = Properties::parse(format!("regionId={DISK_FULL}").as_bytes(), "the test");
        let settings = broker.settings().updated(&full, ConfigRequester::Operator);
        broker.settings.set(settings.expect("a valid key"));
        assert!(broker.note_role(BrokerRole::SyncMaster, 0).is_err());
        assert!(broker.note_role(BrokerRole::Slave, 1).is_err());
        assert_eq!(broker.settings().store.broker_role, BrokerRole::SyncMaster);
    }
}
