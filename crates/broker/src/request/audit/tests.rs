use skua_protocol::RequestCode as Code;
use skua_protocol::permission::{Action, BodyResources, RequiredPermission};
use skua_protocol::request_code::RequestEffect;

use super::super::handler_spec::HandlerThread;
use super::super::table::row;
use super::*;
use crate::audit_log::{AUDIT_LOG_FILE, FILE_LEN_MAX};
use crate::test_broker::TestBroker;

/// Sends a request. `fields` is `name=value name=value`.
fn ask(test: &TestBroker, code: Code, fields: &str, body: &str) -> bool {
    let fields = fields.split(' ').filter_map(|field| field.split_once('='));
    test.raw(code as i32, fields.collect(), body.to_owned()).code == 0
}

fn topic(test: &TestBroker, name: &str, queues: i32) -> bool {
    let fields = format!(
        "topic={name} defaultTopic=TBW102 readQueueNums={queues} writeQueueNums=4 perm=6 \
         topicFilterType=SINGLE_TAG order=false AccessKey=unchecked"
    );
    ask(test, Code::UpdateAndCreateTopic, &fields, "")
}

fn changes(test: &TestBroker) -> Vec<AuditEntry> {
    json::from_trusted(&test.request(&GetChanges { count: i32::MAX, refused: None }).body)
        .expect("a list")
}

fn last(test: &TestBroker) -> String {
    let AuditEntry { action, target, old, new, .. } = changes(test).remove(0);
    format!("{action} {target}: {old} -> {new}")
}

#[test]
fn every_administrative_request_has_a_subject() {
    // These come from other servers, change nothing in Skua, or only deliver messages.
    let exceptions = [
        Code::NotifyMinBrokerIdChange,
        Code::GetEscaped,
        Code::RelayToProducer,
        Code::ReportProxy,
        Code::ExchangeBrokerHaInfo,
        Code::NotifyBrokerRoleChanged,
        Code::SwitchTimerEngine,
        Code::ResumeCheckHalfMessage,
        Code::TriggerLiteDispatch,
    ];
    for &code in Code::ALL {
        let Some(row) = row(code) else { continue };
        let administers = match code.right() {
            RequiredPermission::Cluster(actions)
            | RequiredPermission::Users(actions)
            | RequiredPermission::On(actions, _) => {
                matches!(actions, [Action::Create | Action::Update | Action::Delete])
            }
            RequiredPermission::Body(
                BodyResources::Topics
                | BodyResources::OneGroup
                | BodyResources::Groups
                | BodyResources::RequestMode,
            ) => true,
            RequiredPermission::Body(
                BodyResources::DeletedTopics | BodyResources::DeletedGroups,
            ) => true,
            _ => false,
        };
        let needs =
            administers && code.effect() == RequestEffect::Changes && !exceptions.contains(&code);
        assert_eq!(row.audit.is_some(), needs, "{code}");
        if row.audit.is_some_and(|subject| {
            !matches!(subject, AuditTargetKind::Role(_) | AuditTargetKind::Members)
        }) {
            assert_eq!(row.runs, HandlerThread::Blocking, "{code} writes the log");
        }
    }
}

#[test]
fn only_real_changes_are_recorded_and_they_survive_a_power_cut() {
    let test = TestBroker::new();
    assert!(topic(&test, "orders", 4) && topic(&test, "orders", 4) && !topic(&test, "orders", -1));
    assert!(topic(&test, "orders", 8));
    test.send("orders", 0, "", "one");
    let test = test.cut_power();
    assert_eq!(last(&test), "change topic orders: readQueueNums=4 -> readQueueNums=8");
    assert!(ask(&test, Code::DeleteTopicInBroker, "topic=orders", ""));
    let all = changes(&test);
    let actions: Vec<&str> = all.iter().map(|change| &*change.action).collect();
    assert_eq!(actions, ["delete topic", "change topic", "create topic"]);
    assert_eq!(all[2].user, "", "nobody has checked the name in the request");
}

#[test]
fn entries_have_old_and_new_values_but_no_passwords() {
    let test = TestBroker::new();
    topic(&test, "t", 1);
    test.send("t", 0, "", "one");
    let entry = |code, fields, body| {
        assert!(ask(&test, code, fields, body), "{code}");
        last(&test)
    };
    let groups = r#"{"groupConfigList":[{"groupName":"g"},{"groupName":"h"}]}"#;
    let created = entry(Code::UpdateAndCreateSubscriptionGroupList, "", groups);
    assert!(created.starts_with("create group h"), "{created}");
    entry(Code::AuthCreateUser, "username=ann", r#"{"password":"hush-1"}"#);
    for (code, fields, body, expected) in [
        (
            Code::UpdateAndCreateSubscriptionGroup,
            "",
            r#"{"groupName":"g","retryMaxTimes":3}"#,
            "change group g: retryMaxTimes=16 -> retryMaxTimes=3",
        ),
        (
            Code::InvokeBrokerToResetOffset,
            "group=g topic=t timestamp=-1 isForce=true",
            "",
            "reset offsets g@t:  -> queue 0=1",
        ),
        (Code::CloneGroupOffset, "srcGroup=g destGroup=h", "", "offsets h@t:  -> queue 0=1"),
        (
            Code::UpdateAndGetGroupForbidden,
            "group=g topic=t readable=false",
            "",
            "g@t: readable=true -> readable=false",
        ),
        (
            Code::AuthUpdateUser,
            "username=ann",
            r#"{"password":"hush-2"}"#,
            "change user ann: password=(hidden) -> password=(hidden)",
        ),
        (
            Code::AuthCreateAcl,
            "subject=User:ann",
            r#"{"policies":[{"entries":[{"actions":["Pub"],"decision":"Allow","resource":"Topic:t"}]}]}"#,
            "create rules User:ann:  -> Topic:t=Allow Pub",
        ),
        (Code::UpdateBrokerConfig, "", "traceOn=false", ": traceOn=true -> traceOn=false"),
        (Code::UpdateColdDataFlowCtrConfig, "", "a\x1b\u{202e}=1", r" -> a\u{1b}\u{202e}=1"),
    ] {
        let entry = entry(code, fields, body);
        assert!(entry.ends_with(expected), "{entry}");
    }
    assert!(!json::to_string(&changes(&test)).contains("hush"));
}

#[test]
fn the_log_is_limited_and_goes_on_after_half_a_line() {
    let test = TestBroker::new();
    let (log, files) = (&test.broker.audit_log, test.broker.store.config_files());
    for time in 0..2500 {
        log.add(AuditEntry { time, new: "x".repeat(3000), ..AuditEntry::default() }, time == 0);
    }
    log.save();
    files.append_lines(AUDIT_LOG_FILE, b"{\"time\":", FILE_LEN_MAX).expect("written");
    topic(&test, "t", 1);
    let mut all = changes(&test);
    assert_eq!(all.pop().map(|oldest| oldest.time), Some(0), "a change of the cluster stays");
    assert_eq!((&*all[0].target, all[1].time), ("t", 2499));
    assert!(all[1..].windows(2).all(|two| two[0].time == two[1].time + 1));
    let len = files.read_lines(AUDIT_LOG_FILE).expect("read").len() as u64;
    assert!((FILE_LEN_MAX..2 * FILE_LEN_MAX).contains(&len), "{len}");
}

#[test]
fn a_long_change_does_not_delay_the_change_of_another_target() {
    let test = TestBroker::new();
    let _busy = test.broker.audit_log.lock_targets(&Vec::from_iter(0..1000));
    assert!(topic(&test, "t", 1));
}
