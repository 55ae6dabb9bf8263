//! A healthy cluster, and for each finding the change that causes it.

use std::collections::BTreeSet;

use skua_protocol::Millis;
use skua_protocol::body::{
    AbandonedTransactions, BrokerStatus, DeadLetters, ExpiredUnread, FilterMiss, GroupSummary,
    HaConnectionInfo, HaRuntimeInfo, LastMinuteCounts, LossCause, LostBroker, NextUnreadExpiry,
    RaftMember, RaftStatus, ReplicasInfo, RetentionReason, RetentionState, StrandedMessages,
    StuckCause, StuckQueue, SubscriptionSet, TieredState, TopicFilter, TopicProgress, TopicSummary,
};
use skua_protocol::names;
use skua_protocol::refusals::{Refusal, RefusalState};

use super::*;
use crate::survey::{
    BrokerEntry, BrokerKey, BrokerQueryError, BrokerRegistry, BrokerSnapshot, BrokerState,
    ClockSkew, ConfigFile, Controllers, EntriesByBroker, FailedQuery, NameServer, QueryKind,
    SourceBroker,
};

const NOW: i64 = 1_800_000_000_000;

fn key(name: &str, id: i64) -> BrokerKey {
    BrokerKey { cluster: "C".into(), name: name.into(), id }
}

fn pairs(list: &[(&str, &str)]) -> std::collections::BTreeMap<String, String> {
    list.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn answer(id: i64) -> BrokerState {
    let runtime = pairs(&[
        ("skuaVersion", "1"),
        ("commitLogDiskRatio", "0.40"),
        ("commitLogMaxOffset", "1000000"),
        ("commitLogDirCapacity", "Total : 100.0 GiB, Free : 60.0 GiB."),
        ("dispatchBehindBytes", "0"),
    ]);
    BrokerState {
        asked_at: Millis(NOW),
        config: pairs(&[
            ("httpPort", "0"),
            ("brokerRole", if id == 0 { "SYNC_MASTER" } else { "SLAVE" }),
            ("brokerPermission", "6"),
        ]),
        ha: Some(match id {
            0 => HaRuntimeInfo {
                master: true,
                in_sync_slave_nums: 1,
                ha_connection_info: vec![HaConnectionInfo {
                    addr: "10.0.0.2:4000".into(),
                    in_sync: true,
                    ..HaConnectionInfo::default()
                }],
                ..HaRuntimeInfo::default()
            },
            _ => {
                let mut ha = HaRuntimeInfo::default();
                ha.ha_client_runtime_info.master_addr = Some("10.0.0.1:10912".into());
                ha
            }
        }),
        metrics: [("process_open_fds".into(), 100.0), ("process_max_fds".into(), 65_536.0)].into(),
        clock: Some(ClockSkew { ahead_ms: 0, error_ms: 0 }),
        ..BrokerState::of(runtime)
    }
}

fn source() -> Arc<SourceBroker> {
    Arc::new(SourceBroker { key: key("a", 0), addr: "10.0.0.1:10911".into() })
}

fn parts<Summary, Detail>(summary: Summary) -> EntriesByBroker<Summary, Detail> {
    let part = BrokerEntry {
        source: source(),
        summary,
        at: Some(Millis(NOW)),
        is_full: true,
        detail: None,
    };
    EntriesByBroker { is_system: false, parts: vec![part] }
}

fn silent() -> Result<BrokerState, BrokerQueryError> {
    Err(BrokerQueryError { cause: "no answer".into(), is_denied: false })
}

/// Two name servers, a master and its slave, without a problem.
fn healthy() -> ClusterSnapshot {
    let members = [(key("a", 0), "10.0.0.1:10911"), (key("a", 1), "10.0.0.2:10911")];
    let seen = BrokerRegistry {
        brokers: members.iter().map(|(key, addr)| (key.clone(), (*addr).to_owned())).collect(),
        topics: ["Orders".to_owned()].into(),
        lost: Some(Vec::new()),
        ..BrokerRegistry::default()
    };
    let server = |addr: &str| NameServer { addr: addr.into(), registry: Ok(seen.clone()) };
    let brokers = members
        .iter()
        .map(|(key, addr)| BrokerSnapshot {
            key: key.clone(),
            addr: (*addr).to_owned(),
            answer: Ok(answer(key.id)),
        })
        .collect();
    ClusterSnapshot {
        name_servers: vec![server("10.0.0.8:9876"), server("10.0.0.9:9876")],
        brokers,
        time: Millis(NOW),
        namesrv: "n1:1;n2:2".into(),
        topics: [(
            "Orders".into(),
            parts(TopicSummary { topic: "Orders".into(), ..<_>::default() }),
        )]
        .into(),
        groups: [("G".into(), parts(GroupSummary::default()))].into(),
        ..ClusterSnapshot::default()
    }
}

/// The findings of a snapshot. Checks that all their texts have their values.
fn found(snapshot: &ClusterSnapshot) -> Vec<Finding> {
    let findings = examine(snapshot, &Thresholds::default());
    for finding in findings.iter().flat_map(Finding::all) {
        assert!(finding.json().is_object() && finding.risk().contains(&finding.of()));
        assert_eq!(finding.look().is_none(), finding.kind.look.is_empty(), "{finding}");
        let is_optional = finding.kind.cure.is_empty() || finding.kind.cure.starts_with('[');
        assert!(is_optional || finding.cure().is_some(), "{finding}");
    }
    findings
}

fn told(snapshot: &ClusterSnapshot) -> Vec<(Severity, &'static str)> {
    found(snapshot).iter().map(|finding| (finding.level, finding.code())).collect()
}

/// The only finding of a snapshot.
fn one(snapshot: &ClusterSnapshot) -> Finding {
    let mut all = found(snapshot);
    assert_eq!(all.len(), 1, "{}", text(&all, Language::English));
    all.remove(0)
}

fn at(snapshot: &mut ClusterSnapshot, nth: usize) -> &mut BrokerState {
    snapshot.brokers[nth].answer.as_mut().expect("healthy")
}

/// A cluster in which the group `G` has the given `lag` and number of `consumers`.
fn with_group(
    lag: i64,
    consumers: usize,
    change: impl FnOnce(&mut GroupSummary),
) -> ClusterSnapshot {
    let clients = Some(vec![Default::default(); consumers]);
    let topics = vec![TopicProgress { topic: "Orders".into(), lag, committed: 0 }];
    let mut summary =
        GroupSummary { group: "G".into(), clients, topics, ..GroupSummary::default() };
    change(&mut summary);
    ClusterSnapshot { groups: [("G".into(), parts(summary))].into(), ..healthy() }
}

/// The findings after a change of the master's answers.
fn told_of(change: impl FnOnce(&mut BrokerState)) -> Vec<(Severity, &'static str)> {
    let mut snapshot = healthy();
    change(snapshot.brokers[0].answer.as_mut().expect("healthy"));
    told(&snapshot)
}

fn set(answer: &mut BrokerState, key: &str, value: &str) {
    answer.config.insert(key.into(), value.into());
}

fn run(answer: &mut BrokerState, key: &str, value: &str) {
    answer.runtime.insert(key.into(), value.into());
    answer.status = BrokerStatus::from_table(&answer.runtime);
}

fn leave_out(answer: &mut BrokerState, key: &str) {
    answer.runtime.remove(key);
    answer.status = BrokerStatus::from_table(&answer.runtime);
}

#[test]
fn of_a_healthy_cluster_nothing_is_told() {
    assert_eq!(told(&healthy()), []);
}

#[test]
fn a_dead_name_server_is_a_warning_and_all_of_them_critical() {
    let mut snapshot = healthy();
    snapshot.name_servers[0].registry = Err("refused".into());
    assert_eq!(told(&snapshot), [(Severity::Warning, "name-server-dead")]);
    snapshot.name_servers[1].registry = Err("refused".into());
    let all = told(&snapshot);
    assert_eq!(all, [(Severity::Critical, "name-server-dead"); 2]);
}

#[test]
fn name_servers_without_any_broker_are_told() {
    let mut snapshot = healthy();
    snapshot.brokers.clear();
    for server in &mut snapshot.name_servers {
        server.registry =
            Ok(BrokerRegistry { lost: Some(Vec::new()), ..BrokerRegistry::default() });
    }
    assert_eq!(told(&snapshot), [(Severity::Critical, "no-broker")]);
}

#[test]
fn name_servers_that_disagree_are_told_what_about() {
    let mut snapshot = healthy();
    let seen = snapshot.name_servers[1].registry.as_mut().expect("healthy");
    seen.brokers.remove(&key("a", 1));
    assert_eq!(told(&snapshot), [(Severity::Warning, "name-servers-disagree")]);
    assert!(one(&snapshot).what().ends_with("It is unknown at 10.0.0.9:9876."));

    snapshot.name_servers[1].registry.as_mut().expect("healthy").brokers.clear();
    assert_eq!(told(&snapshot), [(Severity::Warning, "name-servers-disagree")], "it has restarted");

    let mut snapshot = healthy();
    snapshot.name_servers[1].registry.as_mut().expect("healthy").topics.clear();
    assert_eq!(told(&snapshot), [(Severity::Warning, "name-servers-disagree")]);

    let mut snapshot = healthy();
    let seen = snapshot.name_servers[1].registry.as_mut().expect("healthy");
    seen.brokers.insert(key("a", 0), "172.17.0.1:10911".into());
    assert_eq!(told(&snapshot), [(Severity::Warning, "name-servers-disagree")]);
}

#[test]
fn an_address_that_clients_cannot_reach_is_told() {
    let mut snapshot = healthy();
    snapshot.brokers[1].answer = silent();
    assert_eq!(told(&snapshot), [(Severity::Critical, "broker-unreachable")]);
    snapshot.brokers[1].answer = Err(BrokerQueryError { cause: "who?".into(), is_denied: true });
    assert_eq!(told(&snapshot), [(Severity::Critical, "no-access")]);

    let mut snapshot = healthy();
    snapshot.brokers[1].addr = "127.0.0.1:10911".into();
    assert_eq!(told(&snapshot), [(Severity::Critical, "address-loopback")]);
    // A loopback address is correct if the name server has one too.
    for server in &mut snapshot.name_servers {
        server.addr = "localhost:9876".into();
    }
    assert_eq!(told(&snapshot), []);
}

#[test]
fn all_members_need_the_same_balancer_which_may_be_local() {
    let mut snapshot = healthy();
    set(at(&mut snapshot, 0), "externalMasterAddr", "127.0.0.1:20911");
    set(at(&mut snapshot, 1), "externalMasterAddr", "");
    let finding = one(&snapshot);
    assert_eq!((finding.code(), &*finding.of()), ("balancer-differs", "a:1"));
    set(at(&mut snapshot, 1), "externalMasterAddr", "127.0.0.1:20911");
    // The second port of a name server gives this address.
    snapshot.brokers[0].addr = "127.0.0.1:20911".into();
    assert_eq!(told(&snapshot), []);
}

#[test]
fn slaves_without_a_master_are_told_once() {
    let mut snapshot = healthy();
    snapshot.brokers.remove(0);
    assert_eq!(told(&snapshot), [(Severity::Critical, "no-master")]);
}

#[test]
fn a_broker_that_is_not_ready_tells_why() {
    let found =
        told_of(|answer| run(answer, "notReadyCauses", r#"["messages are refused: full"]"#));
    assert_eq!(found, [(Severity::Critical, "not-ready")]);
}

#[test]
fn a_closed_broker_is_critical_if_no_other_one_does_its_work() {
    for value in ["2", "4"] {
        assert_eq!(
            told_of(|a| set(a, "brokerPermission", value)),
            [(Severity::Critical, "permission")]
        );
    }
    assert_eq!(told_of(|a| set(a, "brokerPermission", "7")), []);
    let mut snapshot = healthy();
    for level in [Severity::Warning, Severity::Critical] {
        let mut open = snapshot.name_servers.iter_mut().flat_map(|it| &mut it.registry);
        open.find(|it| it.closed.is_empty()).expect("a name server").closed.push("a".into());
        assert_eq!(told(&snapshot), [(level, "permission")]);
    }
    let mut snapshot = healthy();
    set(at(&mut snapshot, 1), "brokerPermission", "4");
    assert_eq!(told(&snapshot), [(Severity::Note, "permission")], "a slave takes no sends anyway");
}

#[test]
fn a_drained_broker_is_a_note() {
    let mut snapshot = healthy();
    let marker = format!("{}1", names::DRAIN_GROUP_PREFIX);
    snapshot
        .groups
        .insert(marker, EntriesByBroker { is_system: true, ..parts(GroupSummary::default()) });
    set(at(&mut snapshot, 0), "brokerPermission", "0");
    snapshot.name_servers[0].registry.as_mut().expect("healthy").closed.push("a".into());
    assert_eq!(told(&snapshot), [(Severity::Note, "drain")]);
}

#[test]
fn late_work_is_told() {
    let with = |key, value| told_of(|answer| run(answer, key, value));
    assert_eq!(with("undeleted_topics", "1"), [(Severity::Warning, "deletion-fails")]);
    let failed = r#"{"count":1,"error":"Permission denied","first":"orders"}"#;
    assert_eq!(with("failed_deletions", failed), [(Severity::Warning, "deletion-stuck")]);
    assert_eq!(with("users_in_log", "missing"), [(Severity::Note, "no-cluster-key")]);
    assert_eq!(with("users_in_log", "byPasswords"), [(Severity::Note, "users-by-passwords")]);
    let unreadable = r#"{"unreadable":[2]}"#;
    assert_eq!(with("users_in_log", unreadable), [(Severity::Warning, "users-unreadable")]);
    assert_eq!(with("access_report_only", "true"), [(Severity::Warning, "access-report-only")]);
    assert_eq!(with("tables_percent", "87"), [(Severity::Warning, "tables-full")]);
    assert_eq!(with("timerReadBehind", "300"), [(Severity::Warning, "timers-late")]);
    assert_eq!(with("messagesHeldForSlave", "3"), [(Severity::Warning, "messages-held")]);
    assert_eq!(with("messagesHeldForPause", "0"), [(Severity::Note, "consumers-paused")]);
    assert_eq!(with("unflushedMillis", "9000"), []);
    assert_eq!(with("unflushedMillis", "90000"), [(Severity::Warning, "flush-late")]);
}

#[test]
fn clocks_apart_are_told() {
    let with = |ahead_ms| told_of(|a| a.clock = Some(ClockSkew { ahead_ms, error_ms: 0 }));
    assert_eq!(with(2_000), []);
    assert_eq!(with(5_000), [(Severity::Warning, "clock-apart")]);
    assert_eq!(with(-5_000), [(Severity::Warning, "clock-apart")]);
    assert_eq!(with(-120_000), [(Severity::Critical, "clock-apart")]);
    assert_eq!(told_of(|a| a.clock = Some(ClockSkew { ahead_ms: 4000, error_ms: 2000 })), []);
    let mut snapshot = healthy();
    for nth in 0..2 {
        at(&mut snapshot, nth).clock = Some(ClockSkew { ahead_ms: 300_000, error_ms: 0 });
    }
    assert!(one(&snapshot).what().contains("5 min ahead of this machine"));
}

#[test]
fn a_master_that_promises_two_copies_and_has_one_is_told() {
    let alone = |answer: &mut BrokerState| {
        answer.ha = Some(HaRuntimeInfo { master: true, ..HaRuntimeInfo::default() });
    };
    assert_eq!(told_of(alone), [(Severity::Critical, "slave-not-following")]);
    let knowingly = told_of(|answer| {
        alone(answer);
        set(answer, "brokerRole", "ASYNC_MASTER");
    });
    assert_eq!(knowingly, [(Severity::Warning, "slave-not-following")]);
}

#[test]
fn replication_lag_is_told_by_its_size() {
    let with = |bytes: i64| {
        told_of(|answer| {
            answer.ha.as_mut().expect("a master").ha_connection_info[0].diff = bytes;
        })
    };
    assert_eq!(with(1 << 20), []);
    assert_eq!(with(32 << 20), [(Severity::Warning, "replication-lag")]);
    assert_eq!(with(300 << 20), [(Severity::Critical, "replication-lag")]);
}

#[test]
fn a_slave_that_follows_nobody_is_told() {
    let mut snapshot = healthy();
    let slave = snapshot.brokers[1].answer.as_mut().expect("healthy");
    slave.ha.as_mut().expect("a slave").ha_client_runtime_info.master_addr = None;
    assert_eq!(told(&snapshot), [(Severity::Warning, "slave-not-following")]);
}

#[test]
fn raft_groups_of_two_are_told() {
    let with = |peers: &str| {
        told_of(|answer| {
            set(answer, "enableDLegerCommitLog", "true");
            set(answer, "dLegerPeers", peers);
        })
    };
    assert!(with("n0-h:1;n1-h:2").contains(&(Severity::Critical, "raft-peers")));
    assert!(with("n0-h:1;n1-h:2;n2-h:3;n3-h:4").contains(&(Severity::Note, "raft-peers")));
    assert!(!with("n0-h:1;n1-h:2;n2-h:3").iter().any(|(_, code)| *code == "raft-peers"));
}

#[test]
fn two_brokers_are_duplicates_only_if_both_claim_the_id() {
    let process = |id: i64, port: &str| {
        let mut answer = answer(id);
        set(&mut answer, "brokerName", "a");
        set(&mut answer, "brokerId", &id.to_string());
        set(&mut answer, "listenPort", port);
        answer
    };
    let with_displaced = |id: i64, answer: Result<BrokerState, BrokerQueryError>| {
        let mut snapshot = healthy();
        for broker in &mut snapshot.brokers {
            broker.answer = Ok(process(broker.key.id, "10911"));
        }
        snapshot.displaced.push(BrokerSnapshot {
            key: key("a", id),
            addr: "10.0.0.3:1".into(),
            answer,
        });
        told(&snapshot)
    };
    for id in [0, 1] {
        let duplicate = (Severity::Critical, "broker-duplicate");
        assert_eq!(with_displaced(id, Ok(process(id, "1"))), [duplicate]);
        assert_eq!(with_displaced(id, Ok(process(id, "10911"))), [], "the same process");
        assert_eq!(with_displaced(id, Ok(process(1 - id, "1"))), [], "its role has changed");
        assert_eq!(with_displaced(id, silent()), []);
    }
}

#[test]
fn a_group_is_judged_by_its_real_members() {
    let group = |listed: &str, heard_ms: &[u64]| {
        let members = heard_ms.iter().enumerate().map(|(nth, ms)| RaftMember {
            id: format!("n{nth}"),
            address: format!("h:{}", nth + 1),
            votes: true,
            heard_millis: Some(*ms),
            ..RaftMember::default()
        });
        let status = RaftStatus {
            role: "leader".into(),
            leader: Some("n0".into()),
            members: members.collect(),
            ..RaftStatus::default()
        };
        let mut snapshot = healthy();
        for answer in snapshot.brokers.iter_mut().flat_map(|broker| &mut broker.answer) {
            set(answer, "enableDLegerCommitLog", "true");
            set(answer, "dLegerPeers", listed);
            answer.raft = Some(status.clone());
        }
        snapshot
    };
    let three = "n0-h:1;n1-h:2;n2-h:3";
    let differs = (Severity::Warning, "raft-list-differs");
    assert_eq!(told(&group(three, &[0; 3])), []);
    assert_eq!(told(&group(three, &[0; 2])), [(Severity::Critical, "raft-peers"), differs]);
    assert_eq!(told(&group("n0-h:1;n1-h:2", &[0; 3])), [differs]);
    assert_eq!(told(&group("n0-h:1;n1-h:2;n2-new:3", &[0; 3])), [differs]);
    assert_eq!(told(&group(three, &[0, 0, 9000])), [(Severity::Warning, "raft-member-silent")]);

    let mut leaderless = group(three, &[0; 3]);
    leaderless.brokers.remove(0);
    let finding = one(&leaderless);
    assert!(finding.code() == "no-master" && finding.what().contains("no quorum"), "{finding}");

    let mut away = group(three, &[0, 0, 9000]);
    away.lost.push(lost(2, 0));
    assert_eq!(told(&away), [(Severity::Warning, "raft-member-silent")]);

    let mut foreign = group(three, &[0, 9000, 0]);
    for (nth, origin) in ["0a", "0b"].into_iter().enumerate() {
        let view = at(&mut foreign, nth).raft.as_mut().expect("a status");
        (view.origin, view.committed_entry, view.term) = (Some(origin.into()), 1, nth as u64);
        (view.id, view.role) = (format!("n{nth}"), ["leader", "candidate"][nth].into());
    }
    let finding = one(&foreign);
    assert!(finding.code() == "raft-foreign-member" && finding.what().contains("n1"), "{finding}");
    assert_eq!(finding.related[0].code(), "raft-member-silent");

    let mut stalled = group(three, &[0; 3]);
    for nth in 0..2 {
        at(&mut stalled, nth).raft.as_mut().expect("a status").members[2].stalled_millis =
            Some(9000);
    }
    assert_eq!(told(&stalled), [(Severity::Warning, "raft-member-stalled")]);
}

#[test]
fn a_full_disk_and_one_that_fills_are_told_with_the_time() {
    let ratio = |text: &str| told_of(|a| run(a, "commitLogDiskRatio", text));
    assert_eq!(ratio("0.80"), [(Severity::Warning, "disk-full")]);
    assert_eq!(ratio("0.93"), [(Severity::Critical, "disk-full")]);
    // 45 GiB are left until files are deleted early.
    let growth = |bytes: u32| told_of(|answer| answer.growth = Some(bytes.into()));
    assert_eq!(growth(100 << 10), []);
    assert_eq!(growth(1 << 20), [(Severity::Warning, "disk-fills")]);
    assert_eq!(growth(100 << 20), [(Severity::Critical, "disk-fills")]);
}

fn retention(snapshot: &mut ClusterSnapshot, change: impl FnOnce(&mut RetentionState)) {
    let mut state = RetentionState {
        used_percent: Some(76),
        expired_above_percent: 75,
        early_above_percent: Some(85),
        refused_above_percent: 90,
        ..RetentionState::default()
    };
    change(&mut state);
    run(at(snapshot, 0), "retentionState", &skua_protocol::json::to_string(&state));
}

#[test]
fn a_filling_disk_names_the_first_loss_and_the_topic_that_fills_it() {
    let mut snapshot = with_group(5, 1, |_| {});
    retention(&mut snapshot, |_| {});
    assert!(one(&snapshot).what().contains("Only expired files are deleted now. Above 85 %"));

    let summary = &mut snapshot.topics.get_mut("Orders").expect("a topic").parts[0].summary;
    (summary.per_second, summary.bytes_per_second) = (5760.0, 2e6);
    let loss = NextUnreadExpiry {
        group: "G".into(),
        topic: "Orders".into(),
        in_seconds: 300,
        is_early: true,
    };
    retention(&mut snapshot, |it| {
        (it.early_in_seconds, it.first_loss) = (Some(300), Some(loss.clone()))
    });
    let finding = one(&snapshot);
    let wanted =
        "G will lose unread messages of Orders in about 5 min. The topic Orders receives the most";
    assert!(finding.level == Severity::Critical && finding.what().contains(wanted), "{finding}");
    assert_eq!(
        finding.cure().expect("a cure"),
        "skua topic alter Orders --max-rate 10 -n 'n1:1;n2:2'"
    );

    assert!(finding.concerns(SubjectKind::Group, "G"));
    let of_one_group = ClusterSnapshot { name_servers: Vec::new(), ..snapshot.clone() };
    assert!(one(&of_one_group).concerns(SubjectKind::Group, "G"));

    let storm = TopicSummary {
        topic: "%RETRY%G".into(),
        per_second: 1.0,
        bytes_per_second: 9e6,
        ..<_>::default()
    };
    snapshot.topics.insert("%RETRY%G".into(), EntriesByBroker { is_system: true, ..parts(storm) });
    let state = at(&mut snapshot, 0).runtime["retentionState"].clone();
    run(at(&mut snapshot, 1), "retentionState", &state);
    let finding = one(&snapshot);
    assert!(finding.what().contains("%RETRY%G receives") && finding.cure().is_none(), "{finding}");
    leave_out(at(&mut snapshot, 1), "retentionState");

    retention(&mut snapshot, |it| it.deletes_early = true);
    assert_eq!(told(&snapshot), [(Severity::Critical, "disk-full")]);
    retention(&mut snapshot, |it| it.refuses_sends = true);
    run(at(&mut snapshot, 0), "notReadyCauses", r#"["messages are refused"]"#);
    assert_eq!(told(&snapshot), [(Severity::Critical, "disk-full")]);

    assert_eq!(one(&snapshot).cure(), None);
    retention(&mut snapshot, |it| {
        (it.refuses_sends, it.kept_for) = (true, Some(RetentionReason::Timers))
    });
    let text = one(&snapshot).to_string();
    assert!(text.contains("run    only if") && text.contains("protectWaitingMessages -v false"));

    // The group reads other topics, so only the age of the message shows that it is behind.
    let mut busy = with_group(5, 1, |it| it.per_second = 100.0);
    let by_age = Some(NextUnreadExpiry { is_early: false, ..loss.clone() });
    retention(&mut busy, |it| (it.used_percent, it.first_loss) = (Some(10), by_age));
    set(at(&mut busy, 0), "fileReservedTime", "72");
    assert_eq!(told(&busy), [(Severity::Critical, "unread-expires")]);

    let mut snapshot = with_group(5, 0, |_| {});
    let loss = Some(NextUnreadExpiry { is_early: false, ..loss });
    retention(&mut snapshot, |it| (it.used_percent, it.first_loss) = (Some(10), loss));
    assert_eq!(told(&snapshot), [(Severity::Critical, "unread-expires")]);
}

#[test]
fn a_disk_does_not_fill_if_its_files_expire_as_fast_as_they_come() {
    let with_age = |hours: i64| {
        let mut snapshot = healthy();
        retention(&mut snapshot, |it| {
            (it.used_percent, it.bytes_per_second, it.early_in_seconds) =
                (Some(66), 4, Some(70_000));
        });
        let answer = at(&mut snapshot, 0);
        set(answer, "fileReservedTime", "72");
        run(answer, "commitLogMinOffset", "0");
        run(answer, "earliestMessageTimeStamp", &(NOW - hours * 3_600_000).to_string());
        told(&snapshot)
    };
    assert_eq!((with_age(72), with_age(5)), (vec![], vec![(Severity::Warning, "disk-fills")]));
}

/// A cluster whose master has an object store in this state.
fn with_object_store(change: impl FnOnce(&mut TieredState)) -> ClusterSnapshot {
    let mut state = TieredState { copy_millis: 60_000, ..TieredState::default() };
    change(&mut state);
    let mut snapshot = healthy();
    run(at(&mut snapshot, 0), "tieredState", &skua_protocol::json::to_string(&state));
    snapshot
}

#[test]
fn an_object_store_that_fails_for_long_is_one_finding() {
    let failing_for = |ms: u64| {
        with_object_store(|it| {
            it.error = Some("no route".into());
            (it.failing_millis, it.behind_millis) = (ms, Some(ms));
        })
    };
    assert_eq!(told(&failing_for(2000)), []);
    let mut snapshot = failing_for(90_000);
    let state = at(&mut snapshot, 0).runtime["tieredState"].clone();
    run(at(&mut snapshot, 1), "tieredState", &state);
    assert_eq!(told(&snapshot), [(Severity::Warning, "object-store-fails")]);
    let finding = one(&snapshot);
    assert!(finding.of() == "a:0" && finding.what().ends_with("(no route)"), "{finding}");

    retention(&mut snapshot, |it| {
        (it.used_percent, it.kept_for) = (Some(10), Some(RetentionReason::TieredStore));
    });
    assert_eq!(told(&snapshot), [(Severity::Critical, "object-store-fails")]);
}

#[test]
fn a_late_copy_damaged_objects_and_another_writer_are_reported() {
    let behind = |ms: u64| told(&with_object_store(|it| it.behind_millis = Some(ms)));
    assert_eq!(behind(60_000), []);
    assert_eq!(behind(60_001), [(Severity::Warning, "object-store-behind")]);
    let damaged = with_object_store(|it| it.damaged.push("log/1 is missing".into()));
    assert_eq!(told(&damaged), [(Severity::Critical, "object-store-damaged")]);
    assert!(one(&damaged).what().contains("log/1 is missing"));
    let shared = with_object_store(|it| it.other_writer = Some("10.0.0.7:10911".into()));
    assert_eq!(told(&shared), [(Severity::Warning, "object-store-other-writer")]);
    assert!(one(&shared).what().contains("10.0.0.7:10911"));
    let expiring = with_object_store(|it| it.shorter_retention = Some(Default::default()));
    assert_eq!(told(&expiring), [(Severity::Warning, "object-store-expiring")]);
}

#[test]
fn a_replica_needs_the_object_store_of_its_master() {
    let with_urls = |urls: [&str; 2]| {
        let mut snapshot = healthy();
        (0..2).for_each(|nth| set(at(&mut snapshot, nth), "tieredStoreUrl", urls[nth]));
        snapshot
    };
    assert_eq!(told(&with_urls(["s3://b/p", "s3://b/p/?endpoint=http://near"])), []);
    for urls in [["s3://b/p", "s3://b"], ["s3://b", ""], ["", "s3://b"]] {
        let finding = one(&with_urls(urls));
        assert_eq!((finding.code(), &*finding.of()), ("object-store-differs", "a:1"), "{urls:?}");
    }
}

#[test]
fn with_an_object_store_a_full_disk_loses_nothing_but_can_refuse_sends() {
    let mut snapshot = with_object_store(|_| {});
    retention(&mut snapshot, |it| (it.used_percent, it.early_in_seconds) = (Some(50), Some(300)));
    assert_eq!(told(&snapshot), []);
    retention(&mut snapshot, |it| (it.deletes_early, it.refused_in_seconds) = (true, Some(300)));
    assert_eq!(told(&snapshot), [(Severity::Warning, "disk-full")]);

    let kept_for = Some(RetentionReason::TieredStore);
    retention(&mut snapshot, |it| (it.kept_for, it.refused_in_seconds) = (kept_for, Some(300)));
    assert_eq!(one(&snapshot).kind.name, catalogue::DISK_WILL_REFUSE.name);
    retention(&mut snapshot, |it| (it.kept_for, it.refuses_sends) = (kept_for, true));
    let finding = one(&snapshot);
    assert!(finding.cure().is_none() && finding.to_string().contains("frees nothing"), "{finding}");
}

#[test]
fn one_acknowledgement_covers_all_losses_and_all_members() {
    let loss = ExpiredUnread { at: 50, messages: 1, topic: "clicks".into() };
    let mut snapshot = with_group(0, 1, |it| it.expired_unread = vec![loss]);
    let given_up =
        AbandonedTransactions { at: 100, messages: 2, ..AbandonedTransactions::default() };
    run(at(&mut snapshot, 0), "transactionsGivenUp", &skua_protocol::json::to_string(&given_up));
    set(at(&mut snapshot, 1), names::LOSSES_ACKNOWLEDGED_KEY, "0");
    let cures: Vec<_> = found(&snapshot).iter().filter_map(Finding::cure).collect();
    assert_eq!(Vec::from_iter(cures.iter().map(|it| it.matches("-v 100").count())), [2, 1]);
    assert!(cures[0].contains("-b 10.0.0.2:10911"), "{cures:?}");

    let mut snapshot = healthy();
    let state = RetentionState { expired_unread: 5, deleted_waiting: 2, ..<_>::default() };
    run(at(&mut snapshot, 1), "retentionState", &skua_protocol::json::to_string(&state));
    let expected = [(Severity::Critical, "unread-deleted"), (Severity::Warning, "waiting-deleted")];
    assert_eq!(told(&snapshot), expected);
}

#[test]
fn many_findings_of_one_code_do_not_push_out_the_others() {
    let many = one(&with_group(5, 0, |_| {}));
    let mut is_shown = first_of_each_code();
    assert_eq!((0..100).filter(|_| is_shown(&many)).count(), PRINTED_FINDINGS_MAX);
    assert!(is_shown(&one(&with_group(50_000, 1, |_| {}))));
}

#[test]
fn a_log_that_is_not_dispatched_is_told() {
    let behind = told_of(|a| run(a, "dispatchBehindBytes", "100000000"));
    assert_eq!(behind, [(Severity::Warning, "dispatch-behind")]);
}

#[test]
fn a_table_of_offsets_that_is_nearly_full_is_told() {
    assert_eq!(told_of(|a| run(a, "consumerOffsetTablePercent", "79")), []);
    let full = told_of(|a| run(a, "consumerOffsetTablePercent", "87"));
    assert_eq!(full, [(Severity::Warning, "offsets-full")]);
}

#[test]
fn file_descriptors_are_told_when_few_or_used_up() {
    let with = |open: f64, max: f64| {
        told_of(|answer| {
            answer.metrics.insert("process_open_fds".into(), open);
            answer.metrics.insert("process_max_fds".into(), max);
        })
    };
    assert_eq!(with(100.0, 20_000.0), [(Severity::Note, "descriptors")]);
    assert_eq!(with(100.0, 1024.0), [(Severity::Warning, "descriptors")]);
    assert_eq!(with(900.0, 1024.0), [(Severity::Critical, "descriptors")]);
}

#[test]
fn a_topic_that_a_broker_lacks_is_told() {
    let mut snapshot = healthy();
    let mut other = snapshot.brokers[0].clone();
    other.key = key("b", 0);
    other.addr = "10.0.0.3:10911".into();
    set(other.answer.as_mut().expect("healthy"), "brokerRole", "ASYNC_MASTER");
    snapshot.brokers.push(other);
    assert_eq!(told(&snapshot), [(Severity::Warning, "topic-missing")]);
    assert!(one(&snapshot).what().contains("Orders"));
    let with = |change: fn(&mut TopicSummary)| {
        let mut snapshot = snapshot.clone();
        change(&mut snapshot.topics.get_mut("Orders").expect("there").parts[0].summary);
        Vec::from_iter(found(&snapshot).iter().map(|it| (it.level, it.cure().is_some())))
    };
    assert_eq!(with(|it| it.brokers = Some("a".into())), []);
    assert_eq!(with(|it| it.brokers = Some("a;b".into())), [(Severity::Warning, true)]);
    assert_eq!(with(|it| it.order = true), [(Severity::Note, false)], "the cure breaks the order");
    let source = Arc::new(SourceBroker { key: key("b", 0), addr: "10.0.0.3:10911".into() });
    snapshot.gaps.push(FailedQuery {
        is_unread: false,
        source,
        check: QueryKind::Topics,
        cause: "no".into(),
        is_silent: true,
    });
    assert_eq!(told(&snapshot), [(Severity::Warning, "unchecked")]);
    snapshot.brokers[2].answer = silent();
    assert_eq!(told(&snapshot), [(Severity::Critical, "broker-unreachable")]);
}

#[test]
fn groups_that_lag_or_have_no_consumer_are_told() {
    let with = |lag, consumers| told(&with_group(lag, consumers, |_| {}));
    assert_eq!(with(5, 1), []);
    assert_eq!(with(5, 0), [(Severity::Warning, "group-without-consumer")]);
    assert_eq!(with(50_000, 1), [(Severity::Warning, "group-lags")]);
    assert_eq!(with(0, 0), []);
    let mut own = with_group(5, 0, |_| {});
    own.groups.get_mut("G").expect("a group").is_system = true;
    assert_eq!(told(&own), [], "nobody must delete a group of the brokers");
}

#[test]
fn ordinary_use_gives_no_warning() {
    let level = |lag, consumers, change: &dyn Fn(&mut GroupSummary)| {
        told(&with_group(lag, consumers, change)).first().map(|(level, _)| *level)
    };
    let nightly = |it: &mut GroupSummary, hours: i64| {
        let idle = (skua_protocol::attributes::IDLE_TIME_ATTRIBUTE.into(), "90000".into());
        it.config.get_or_insert_default().attributes = [idle].into();
        it.waiting_millis = Some(hours * 3_600_000);
    };
    assert_eq!(level(1, 0, &|it| it.waiting_millis = Some(5000)), Some(Severity::Note));
    assert_eq!(level(1, 0, &|it| it.waiting_millis = Some(700_000)), Some(Severity::Warning));
    assert_eq!(level(50_000, 0, &|it| nightly(it, 24)), None);
    assert_eq!(level(50_000, 0, &|it| nightly(it, 26)), Some(Severity::Warning));
    assert_eq!(level(5, 0, &|it| it.asked_millis = Some(9000)), None, "behind RocketMQ's proxy");
    let deployed = |it: &mut GroupSummary| {
        (it.subscriptions, it.is_changing) = (vec![SubscriptionSet::default(); 2], true);
    };
    assert_eq!(level(0, 2, &deployed), Some(Severity::Note));
    assert_eq!(level(1, 1, &|it| it.slow = vec![unfinished()]), Some(Severity::Note));
}

fn unfinished() -> StuckQueue {
    StuckQueue { cause: StuckCause::NotFinished, topic: "Orders".into(), ..<_>::default() }
}

fn refusal(operation: ClientOperation, code: &str) -> Refusal {
    let (user, state) = (Some("ledger".into()), RefusalState::Lasting);
    Refusal { operation, code: code.into(), remark: "no".into(), user, state, ..<_>::default() }
}

#[test]
fn a_skip_is_offered_only_for_one_message_that_a_consumer_does_not_finish() {
    let with = |causes: &[StuckCause], refusals| {
        let stuck = causes.iter().map(|&cause| StuckQueue { cause, ..unfinished() }).collect();
        let mut snapshot = with_group(9, 1, |it| it.stuck = stuck);
        at(&mut snapshot, 0).refusals = Some(refusals);
        Vec::from_iter(found(&snapshot).iter().map(|it| (it.code(), it.cure().is_some())))
    };
    use StuckCause::*;
    assert_eq!(with(&[NotFinished], vec![]), [("queue-stuck", true)]);
    assert_eq!(with(&[NotFinished; 2], vec![]), [("queue-stuck", false)]);
    assert_eq!(with(&[NotRead], vec![]), [("queue-not-read", false)]);
    assert_eq!(with(&[NotCommitted], vec![]), [("queue-not-committed", false)]);
    assert_eq!(with(&[Unknown], vec![]), [("queue-waits", false)]);
    let refused =
        || vec![Refusal { group: Some("G".into()), ..refusal(ClientOperation::Consume, "X") }];
    assert_eq!(with(&[NotRead], refused()), [("requests-refused", false)]);
    assert!(with(&[NotFinished], refused()).contains(&("queue-stuck", false)));

    let locked = StuckQueue { client: Some("has left".into()), ..unfinished() };
    let findings = found(&with_group(9, 1, |it| it.stuck = vec![locked.clone()]));
    assert_eq!((findings[0].code(), findings[0].cure()), ("queue-locked", None));

    let mut snapshot = with_group(9, 1, |it| it.stuck = vec![unfinished()]);
    let group = &mut snapshot.groups.get_mut("G").expect("there").parts[0].summary;
    group.clients.iter_mut().flatten().for_each(|it| it.client_addr = "10.0.0.5:1".into());
    let stranger = Refusal { client: Some([10, 6, 6, 6].into()), ..refused().remove(0) };
    at(&mut snapshot, 0).refusals = Some(vec![stranger]);
    assert!(found(&snapshot)[0].cure().is_some(), "anybody can name a group in a refused request");
}

#[test]
fn any_lasting_refusal_is_one_finding_in_the_words_of_the_broker() {
    use ClientOperation::*;
    let with = |refusals| {
        let mut snapshot = healthy();
        at(&mut snapshot, 0).refusals = Some(refusals);
        snapshot
    };
    let of_group =
        |name: &str, code| Refusal { group: Some(name.into()), ..refusal(Consume, code) };
    let of_topic = Refusal { topic: Some("Orders".into()), ..refusal(Send, "NEW_CODE") };
    let finding =
        one(&with(vec![of_group("G", "NEW_CODE"), of_topic, refusal(Heartbeat, "NEW_CODE")]));
    assert_eq!((finding.level, finding.related.len()), (Severity::Warning, 2));
    assert!(finding.what().ends_with("signed as ledger. (NEW_CODE no)"), "{finding}");
    assert!(
        finding.concerns(SubjectKind::Topic, "Orders") && finding.concerns(SubjectKind::Group, "G")
    );
    let of_proxy = Refusal { proxy: Some("10.0.0.9:8081".into()), ..of_group("G", "GRPC_CODE") };
    assert!(one(&with(vec![of_proxy.clone()])).what().contains("proxy 10.0.0.9:8081"));
    let passed_on = one(&with(vec![of_proxy, of_group("G", "NEW_CODE")]));
    assert!(passed_on.related.is_empty() && passed_on.what().contains("NEW_CODE"));
    let cure = |name| one(&with(vec![of_group(name, "SUBSCRIPTION_GROUP_NOT_EXIST")])).cure();
    assert!(cure("G").is_some_and(|it| it.starts_with("skua group create G --if-not-exists")));
    assert_eq!(cure("$(reboot)"), None);
    let in_state =
        |state, operation| told(&with(vec![Refusal { state, ..refusal(operation, "X") }]));
    let note = [(Severity::Note, "requests-refused")];
    assert_eq!(
        [in_state(RefusalState::Repeated, Send), in_state(RefusalState::Lasting, Other)],
        [note; 2]
    );
    assert_eq!(
        [in_state(RefusalState::Past, Send), in_state(RefusalState::Repeated, Other)],
        [[]; 2]
    );

    let mut snapshot = healthy();
    let misspelt = Refusal {
        topic: Some("Order".into()),
        client: Some([10, 0, 0, 5].into()),
        ..refusal(Route, "TOPIC_NOT_EXIST")
    };
    snapshot.name_servers[0].registry.as_mut().expect("healthy").refusals.push(misspelt);
    let finding = one(&snapshot);
    assert!(
        finding.what().ends_with("A similar name is Orders.") && finding.cure().is_some(),
        "{finding}"
    );
}

#[test]
fn an_accepted_finding_is_a_note_until_its_end_but_hides_no_loss() {
    let paused = |it: &mut GroupSummary| it.config.get_or_insert_default().consume_enable = false;
    let mut snapshot = with_group(5, 1, paused);
    let mut told_until = |until, stuck| {
        snapshot.accepted = accepted::Acceptances::one("group-paused", "G", until);
        snapshot.groups.get_mut("G").expect("there").parts[0].summary.stuck = stuck;
        told(&snapshot)
    };
    let note = (Severity::Note, "group-paused");
    assert_eq!(told_until(NOW, vec![]), [(Severity::Warning, "group-paused")]);
    assert_eq!(
        told_until(NOW + 1, vec![unfinished()]),
        [(Severity::Critical, "queue-stuck"), note]
    );
    assert_eq!(told_until(NOW + 1, vec![]), [note]);
    let chinese = text(&found(&snapshot), Language::Chinese);
    assert!(chinese.contains("已接受") && chinese.contains("docs/zh/help/"), "{chinese}");
}

#[test]
fn each_fault_of_a_group_is_one_finding() {
    let code = |lag, change: fn(&mut GroupSummary)| one(&with_group(lag, 2, change)).code();
    assert_eq!(code(50_000, |it| it.mixed = true), "group-mixed");
    assert_eq!(code(0, |it| it.unordered_topics.push("Orders".into())), "group-not-ordered");
    assert_eq!(
        code(0, |it| (it.pops, it.unordered_topics) = (true, vec!["T".into()])),
        "group-not-ordered"
    );
    assert_eq!(
        code(0, |it| it.dead_letters = Some(DeadLetters { new: 1, ..<_>::default() })),
        "dead-letters"
    );
    let ordered = |it: &mut GroupSummary| {
        it.dead_letters = Some(DeadLetters { new: 1, ..<_>::default() });
        (it.pops, it.config.get_or_insert_default().consume_message_orderly) = (true, true);
    };
    let cure = one(&with_group(0, 2, ordered)).cure().expect("a command");
    assert!(cure.contains("--to topic"), "such a group reads no retries: {cure}");
    let paused = |it: &mut GroupSummary| it.config.get_or_insert_default().consume_enable = false;
    assert_eq!(code(50_000, paused), "group-paused");
    assert_eq!(code(0, paused), "group-paused");
    let differs = |stuck_in: &str| {
        let filters = vec![TopicFilter { topic: "Orders".into(), ..<_>::default() }];
        let sets = vec![SubscriptionSet { filters, ..<_>::default() }; 2];
        let stuck = vec![StuckQueue { topic: stuck_in.into(), ..unfinished() }];
        let found = told(&with_group(50_000, 2, |it| (it.subscriptions, it.stuck) = (sets, stuck)));
        Vec::from_iter(found.into_iter().map(|(_, code)| code))
    };
    assert_eq!(differs("Orders"), ["subscriptions-differ"]);
    assert_eq!(differs("Other"), ["queue-stuck", "subscriptions-differ"]);
    let handled = DeadLetters { kept: 214, resent: 214, ..DeadLetters::default() };
    assert_eq!(told(&with_group(0, 1, |it| it.dead_letters = Some(handled))), []);
}

#[test]
fn a_filter_without_messages_is_a_note_and_a_similar_tag_a_warning() {
    let with = |similar| {
        let (topic, expression, newest_tag) = ("Orders".into(), "Paid".into(), Some("new".into()));
        let miss = FilterMiss { topic, expression, messages: 120, newest_tag, similar };
        one(&with_group(0, 1, |it| it.filter_misses.push(miss)))
    };
    let rare = with(None);
    assert!(rare.level == Severity::Note && rare.what().contains("0 of 120"), "{rare}");
    let wrong = with(Some(("Paid".into(), "paid".into())));
    assert!(wrong.level == Severity::Warning && wrong.risk().contains("'paid'"), "{wrong}");
}

#[test]
fn retries_are_told_if_they_are_many_and_most_deliveries() {
    let with = |deliveries, retries, new| {
        told(&with_group(0, 1, |it| {
            (it.recent, it.connected_millis) =
                (LastMinuteCounts { acks: 0, deliveries, retries }, Some(1));
            it.dead_letters = Some(DeadLetters { new, ..<_>::default() });
        }))
    };
    assert_eq!(with(36, 28, 0), [(Severity::Warning, "many-retries")]);
    assert_eq!(with(36, 28, 1), [(Severity::Warning, "dead-letters")]);
    assert_eq!([with(5, 4, 0), with(1000, 28, 0)], [[], []]);
}

#[test]
fn a_broker_at_which_nobody_reads_is_told_and_counts_as_lag() {
    let with = |kept, at_a: fn(&mut GroupSummary), at_b: Option<GroupSummary>| {
        let mut snapshot = with_group(0, 1, |it| {
            it.connected_millis = Some(60_000);
            at_a(it);
        });
        let source = Arc::new(SourceBroker { key: key("b", 0), addr: "b:1".into() });
        let summary = TopicSummary { topic: "Orders".into(), kept, perm: 6, ..<_>::default() };
        let part = BrokerEntry { source: source.clone(), ..parts(summary).parts.remove(0) };
        snapshot.topics.get_mut("Orders").expect("there").parts.push(part);
        let part = at_b.map(|summary| BrokerEntry { source, ..parts(summary).parts.remove(0) });
        snapshot.groups.get_mut("G").expect("there").parts.extend(part);
        crate::survey::unread::fill(&mut snapshot);
        (snapshot.groups["G"].lag().expect("known"), told(&snapshot))
    };
    let found = |level| vec![(level, "broker-without-consumer")];
    assert_eq!(with(50_000, |it| it.pops = true, None), (50_000, found(Severity::Warning)));
    assert_eq!(with(9, |it| it.chooses_queues = true, None), (0, found(Severity::Note)));
    assert_eq!(with(9, |it| it.connected_millis = Some(5000), None), (0, vec![]));
    assert_eq!(with(0, |_| {}, None), (0, vec![]));
    let old = |clients| {
        let topics = vec![TopicProgress { topic: "Orders".into(), lag: 4, committed: 5 }];
        Some(GroupSummary {
            clients: Some(vec![<_>::default(); clients]),
            topics,
            ..<_>::default()
        })
    };
    assert_eq!(with(9, |_| {}, old(0)), (4, found(Severity::Warning)));
    assert_eq!(with(9, |_| {}, old(1)), (4, vec![]));
}

#[test]
fn the_chinese_text_names_why_a_slave_does_not_follow() {
    let mut snapshot = healthy();
    run(at(&mut snapshot, 1), "notFollowingCause", "cannot connect to 10.0.0.1:10912");
    let why = one(&snapshot).json()["text"]["zh"]["why"].to_string();
    assert!(why.contains("无法连接主节点"), "{why}");
}

#[test]
fn a_stuck_queue_names_its_message_and_hides_the_lag() {
    let queue = StuckQueue { topic: "Orders".into(), queue_id: 1, offset: 1020, ..unfinished() };
    let mut snapshot = with_group(50_000, 1, |it| it.stuck = vec![queue]);
    let finding = one(&snapshot);
    let place = "--broker a --queue 1 --offset 1020 -n 'n1:1;n2:2'";
    assert_eq!(finding.look(), Some(format!("skua message find Orders {place}")));
    assert_eq!(finding.cure(), Some(format!("skua group skip G --topic Orders {place}")));
    assert!(
        finding.concerns(SubjectKind::Topic, "Orders") && finding.concerns(SubjectKind::Group, "G")
    );
    assert!(!finding.concerns(SubjectKind::Topic, "G"));
    snapshot.groups = snapshot.groups.into_values().map(|group| ("-g".into(), group)).collect();
    assert_eq!(
        one(&snapshot).cure(),
        Some(format!("skua group skip --topic Orders {place} -- -g"))
    );
    snapshot.groups.get_mut("-g").expect("a group").parts[0].summary.stuck[0].topic = "-t".into();
    assert_eq!(one(&snapshot).cure(), Some(format!("skua group skip --topic=-t {place} -- -g")));
}

#[test]
fn losses_are_named_with_their_numbers() {
    let loss = ExpiredUnread { at: 7, messages: 6130, topic: "clicks".into() };
    let finding = one(&with_group(14_241, 0, |it| it.expired_unread = vec![loss]));
    assert_eq!(finding.risk(), "G lost 6,130 unread messages of clicks");
    let cure = finding.cure().expect("a cure");
    assert!(
        cure.ends_with(&format!("-b 10.0.0.1:10911 -k {} -v 7", names::LOSSES_ACKNOWLEDGED_KEY))
    );

    let given_up = skua_protocol::json::to_string(&AbandonedTransactions {
        messages: 2,
        ..AbandonedTransactions::default()
    });
    let found = told_of(|answer| run(answer, "transactionsGivenUp", &given_up));
    assert_eq!(found, [(Severity::Critical, "transactions-given-up")]);

    let mut snapshot = healthy();
    let stranded = StrandedMessages { messages: 3, read_queues_needed: 8, is_unreadable: false };
    let summary = &mut snapshot.topics.get_mut("Orders").expect("a topic").parts[0].summary;
    (summary.stranded, summary.write_queues) =
        (Some(StrandedMessages { is_unreadable: true, ..stranded }), 4);
    assert_eq!(
        one(&snapshot).cure().expect("a cure"),
        "skua topic alter Orders --queues 8 --write-queues 4 --access read -n 'n1:1;n2:2'"
    );
}

#[test]
fn a_blocked_replication_port_is_one_finding_with_the_cause_of_the_slave() {
    let mut snapshot = healthy();
    at(&mut snapshot, 0).ha = Some(HaRuntimeInfo { master: true, ..HaRuntimeInfo::default() });
    run(at(&mut snapshot, 1), "notFollowingCause", "cannot connect");
    let finding = one(&snapshot);
    assert_eq!((finding.level, &*finding.of()), (Severity::Critical, "a:1"));
    let text = finding.to_string();
    assert!(text.contains("(cannot connect)") && !text.contains("Start a slave"), "{text}");
}

fn lost(broker_id: i64, message_group_topics: usize) -> LostBroker {
    let (address, broker_name) = (format!("gone:{broker_id}"), "a".into());
    let cause = LossCause::Disconnected;
    LostBroker { address, broker_name, broker_id, message_group_topics, cause, ..<_>::default() }
}

#[test]
fn a_broker_that_is_gone_is_one_finding() {
    let mut snapshot = healthy();
    snapshot.brokers.pop();
    at(&mut snapshot, 0).ha = Some(HaRuntimeInfo { master: true, ..HaRuntimeInfo::default() });
    assert_eq!(told(&snapshot), [(Severity::Critical, "master-without-slave")]);
    snapshot.lost.push(lost(1, 0));
    assert_eq!(told(&snapshot), [(Severity::Critical, "broker-gone")]);
    snapshot.brokers.clear();
    snapshot.name_servers.iter_mut().for_each(|server| {
        server.registry = Ok(BrokerRegistry { lost: Some(Vec::new()), ..BrokerRegistry::default() })
    });
    snapshot.lost.push(lost(0, 0));
    assert!(one(&snapshot).what().contains("at gone:1, gone:0"));
    snapshot.lost[1].message_group_topics = 2;
    assert!(one(&snapshot).what().contains("Message groups of 2 topics"));
}

#[test]
fn the_same_fault_of_all_brokers_is_one_finding() {
    let with = |key, value: i64| {
        let mut snapshot = healthy();
        (0..2).for_each(|nth| run(at(&mut snapshot, nth), key, &value.to_string()));
        told(&snapshot)
    };
    assert_eq!(with("rulesNotEnforced", 1), [(Severity::Warning, "rules-not-enforced")]);
    let ends_in = |days: i64| with("certificateEndMillis", NOW + days * 86_400_000);
    assert_eq!(ends_in(31), []);
    assert_eq!(ends_in(20), [(Severity::Warning, "certificate-expires")]);
    assert_eq!(ends_in(-1), [(Severity::Critical, "certificate-expires")]);
}

#[test]
fn the_unknown_is_never_called_good() {
    let mut snapshot = healthy();
    assert_eq!(verdict(&found(&snapshot), Language::English), "no problems, no notes");
    snapshot.gaps.push(FailedQuery {
        is_unread: false,
        source: source(),
        check: QueryKind::Users,
        cause: "no".into(),
        is_silent: false,
    });
    assert_eq!(
        verdict(&found(&snapshot), Language::English),
        "not everything could be checked, 1 note"
    );
    let java = told_of(|answer| leave_out(answer, "skuaVersion"));
    assert_eq!(java, [(Severity::Note, "unchecked")]);
    let mut snapshot = healthy();
    snapshot.name_servers.iter_mut().flat_map(|it| &mut it.registry).for_each(|it| it.lost = None);
    assert_eq!(told(&snapshot), [(Severity::Note, "unchecked")]);
}

#[test]
fn both_languages_have_every_text_with_the_same_values() {
    let values = |text: &'static str| {
        BTreeSet::from_iter(
            text.split('{').skip(1).filter_map(|rest| rest.split(['|', '}']).next()),
        )
    };
    for kind in catalogue::ALL {
        for [english, chinese] in [kind.label, kind.risk, kind.why, kind.advice] {
            assert!(
                english.is_ascii() && !english.is_empty() && !chinese.is_ascii(),
                "{}",
                kind.name
            );
            assert_eq!(values(english), values(chinese), "{}", kind.name);
        }
        assert!(kind.help.ends_with(".md") || kind.help.contains(".md#"), "{}", kind.name);
        for command in [kind.look, kind.cure] {
            assert_eq!(
                command.matches("skua ").count(),
                command.matches("{n}").count(),
                "{command}"
            );
        }
    }
}

#[test]
fn keys_that_do_nothing_or_are_misspelt_are_told() {
    let misspelt = told_of(|answer| set(answer, "flushDiskTyp", "SYNC_FLUSH"));
    assert_eq!(misspelt, [(Severity::Warning, "config-key")]);
    let inert = told_of(|answer| set(answer, "serverWorkerThreads", "96"));
    assert_eq!(inert, [(Severity::Note, "config-inert")]);
    // Java's broker uses keys that Skua ignores.
    let java = told_of(|answer| {
        leave_out(answer, "skuaVersion");
        set(answer, "serverWorkerThreads", "96");
    });
    assert_eq!(java, [(Severity::Note, "unchecked")]);
}

#[test]
fn a_file_is_judged_as_at_a_start() {
    let with = |text: &str| {
        let mut snapshot = healthy();
        snapshot.files =
            vec![ConfigFile { path: "broker.conf".into(), content: Ok(text.as_bytes().to_vec()) }];
        told(&snapshot)
    };
    assert_eq!(with("brokerName=a\n"), []);
    assert_eq!(with("brokerNam=a\n"), [(Severity::Warning, "config-key")]);
    assert_eq!(with("brokerName=${NOT_SET}\n"), [(Severity::Warning, "config-key")]);
    assert_eq!(with("brokerRole=KING\n"), [(Severity::Critical, "config-refused")]);
    let mut snapshot = healthy();
    snapshot.files = vec![ConfigFile { path: "x".into(), content: Err("not there".into()) }];
    assert_eq!(told(&snapshot), [(Severity::Warning, "config-unreadable")]);
}

#[test]
fn users_and_rules_that_a_broker_lacks_are_told() {
    let mut snapshot = healthy();
    let mut give = |at: usize, access: &[&str]| {
        let answer = snapshot.brokers[at].answer.as_mut().expect("healthy");
        answer.access = Some(access.iter().map(ToString::to_string).collect());
        told(&snapshot)
    };
    let all = ["User:ann", "User:ann Allow Pub Topic:T"];
    // The other broker has no access control.
    assert_eq!(give(0, &all), []);
    assert_eq!(give(1, &all[..1]), [(Severity::Warning, "access-differs")]);
    assert_eq!(give(1, &all), []);
    assert_eq!(give(0, &all[1..]), [(Severity::Warning, "access-differs")]);
    let finding = one(&snapshot);
    assert!(finding.of() == "a:0" && finding.what().ends_with(": User:ann."), "{finding}");
    assert!(
        finding.cure().is_some_and(|cure| cure.contains("-f 10.0.0.2:10911 -t 10.0.0.1:10911"))
    );
}

#[test]
fn controllers_and_replicas_that_cannot_replace_a_master_are_reported() {
    let codes = |change: fn(&mut Controllers, &mut ReplicasInfo)| {
        let in_sync_replicas = vec![Default::default(); 2];
        let mut set =
            ReplicasInfo { master_broker_id: Some(1), in_sync_replicas, ..Default::default() };
        let (broker_names, sets) = (["a".to_owned()].into(), Some([].into()));
        let mut group = Controllers {
            members: 3,
            leader: Some("c:1".into()),
            broker_names,
            sets,
            ..Default::default()
        };
        change(&mut group, &mut set);
        group.sets = group.sets.map(|_| [("a".to_owned(), set)].into());
        let found = told(&ClusterSnapshot { controllers: vec![group], ..healthy() });
        found.into_iter().map(|(_, code)| code).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(codes(|_, _| {}), "");
    assert_eq!(codes(|group, _| group.sets = None), "controller-no-leader");
    assert_eq!(codes(|group, _| group.is_open = true), "controller-open");
    assert_eq!(codes(|group, _| group.members = 1), "controller-peers");
    assert_eq!(codes(|group, _| group.allows_unclean = true), "election-can-lose");
    assert_eq!(
        codes(|group, _| group.silent.push(("c:1".into(), "no".into()))),
        "controller-unreachable"
    );
    assert_eq!(codes(|_, set| set.master_broker_id = None), "no-electable-replica");
    assert_eq!(
        codes(|_, set| set.not_in_sync_replicas.extend(set.in_sync_replicas.pop())),
        "replica-not-in-sync"
    );
}
