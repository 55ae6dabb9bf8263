//! The condition of each finding. A rule reports all that it sees; the catalogue decides which
//! finding hides which.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use skua_config::members::{self, RaftPeer};
use skua_config::{
    ConfigError, EnvVariableError, Environment, KeyEffect, Properties, ServerRole, Settings,
    addresses, table,
};
use skua_protocol::ResponseCode;
use skua_protocol::attributes::IDLE_TIME_ATTRIBUTE;
use skua_protocol::body::{
    HaRuntimeInfo, LastMinuteCounts, LossCause, LostBroker, PERM_READ, PERM_WRITE, RaftStatus,
    ReadAnswer, ReplicasInfo, RetentionReason, RetentionState, StuckCause,
};
use skua_protocol::names::{self, MASTER_ID};
use skua_protocol::refusals::{ClientOperation, Refusal, RefusalState};
use skua_protocol::tolerated::UsersInLog;

use super::Severity::{Critical, Note, Warning};
use super::catalogue::*;
use super::template::TemplateValue;
use super::{Finding, PRINTED_FINDINGS_MAX, RefusedWork, Thresholds};
use crate::language::Language;
use crate::manifest::spec::{ResourceSpec, TopicSpec};
use crate::survey::{
    BrokerEntry, BrokerKey, BrokerRegistry, BrokerSnapshot, BrokerState, ClockSkew,
    ClusterSnapshot, ConfigFile, Controllers, FailedQuery, GroupSnapshot, QueryKind, TopicSnapshot,
};

const HOUR_SECONDS: u64 = 3600;
const DAY_SECONDS: u64 = 24 * HOUR_SECONDS;
/// A larger difference between clocks is critical.
const CLOCK_SKEW_CRITICAL_MS: i64 = 60_000;
/// A certificate is reported this many days before its end, and is critical in the last ones.
const CERTIFICATE_EXPIRY_WARNING_DAYS: [i64; 2] = [30, 7];
/// A larger lag of a slave is reported.
const SLAVE_LAG_BYTES_MAX: i64 = 16 << 20;
/// More bytes that wait for dispatch are reported.
const DISPATCH_LAG_BYTES_MAX: i64 = 64 << 20;
/// A Raft member is reported if it is silent, or does not advance, for this time.
const RAFT_MEMBER_TIMEOUT_MS: u64 = 5000;
/// A part of the error with which a Raft member ignores a member of another installation.
const FOREIGN_PEER_ERROR: &str = "a member of another group uses this name";
/// A message may wait this long for a group without consumers, unless the group has an idle time.
const IDLE_MS_DEFAULT: i64 = 600_000;
/// An object store is reported if it fails for half of `tieredStoreCopyMillis`, within these limits.
const OBJECT_STORE_OUTAGE_MS_MIN: u64 = 5000;
const OBJECT_STORE_OUTAGE_MS_MAX: u64 = 30_000;
/// A flush is reported if it is this much later than its settings allow.
const FLUSH_LAG_MS_MAX: f64 = 30_000.0;
/// A timer is reported if it is this many seconds behind.
const TIMER_LAG_SECONDS_MAX: i64 = 60;
/// Fewer retries in a minute can come from one or two messages.
const RETRIES_PER_MINUTE_MIN: u64 = 10;
/// The newest errors of one broker's log that are reported.
const LOGGED_ERRORS_MAX: usize = 5;
/// The open files that `docs/run/sizing.md` asks for.
const OPEN_FILES_RECOMMENDED: f64 = 65_536.0;
/// With fewer open files, one large application can use them up.
const OPEN_FILES_MIN: f64 = 8_192.0;

pub(crate) fn apply(snapshot: &ClusterSnapshot, bounds: &Thresholds) -> Vec<Finding> {
    let namesrv = snapshot.namesrv.as_str().into();
    let mut rules = HealthRules { snapshot, bounds, namesrv, found: Vec::new() };
    // The survey of one topic or group knows too little about the servers to judge them.
    if !snapshot.name_servers.is_empty() {
        rules.name_servers();
        rules.duplicates();
        rules.clocks_and_certificates();
        let lost = snapshot.lost.iter().map(|lost| &*lost.broker_name);
        let names: BTreeSet<_> =
            snapshot.brokers.iter().map(|it| &*it.key.name).chain(lost).collect();
        names.into_iter().for_each(|name| rules.broker_name(name));
        snapshot.brokers.iter().for_each(|broker| rules.broker(broker));
        snapshot.controllers.iter().for_each(|group| rules.controllers(group));
    }
    for (broker, answer) in snapshot.answers() {
        if let Some(state) = answer.retention() {
            rules.disk(broker, answer, &state);
            rules.expiry(broker, answer, &state);
        }
    }
    snapshot.topics.iter().for_each(|(name, topic)| rules.topic(name, topic));
    // Nobody must be told to change or delete a group that the brokers use themselves.
    let groups = snapshot.groups.iter().filter(|(_, group)| !group.is_system);
    groups.for_each(|(name, group)| rules.group(name, group));
    rules.refusals();
    snapshot.files.iter().for_each(|file| rules.file(file));
    rules.gaps();
    rules.found
}

struct HealthRules<'a> {
    snapshot: &'a ClusterSnapshot,
    bounds: &'a Thresholds,
    namesrv: Arc<str>,
    found: Vec<Finding>,
}

impl<'a> HealthRules<'a> {
    fn add(&mut self, kind: &'static FindingKind, name: &str) -> &mut Finding {
        let at = self.found.len();
        self.found.push(Finding {
            kind,
            level: kind.levels[0],
            about: kind.about,
            name: name.to_owned(),
            member: None,
            addr: None,
            further_addrs: Vec::new(),
            namesrv: self.namesrv.clone(),
            values: Vec::new(),
            detail: None,
            refusal: None,
            accepted: None,
            related: Vec::new(),
        });
        &mut self.found[at]
    }

    /// Adds a finding about one broker process.
    fn add_at(&mut self, kind: &'static FindingKind, key: &BrokerKey, addr: &str) -> &mut Finding {
        let finding = self.add(kind, &key.name).addr(addr);
        (finding.about, finding.member) = (SubjectKind::Broker, Some(key.id));
        finding
    }

    fn add_for(&mut self, kind: &'static FindingKind, broker: &BrokerSnapshot) -> &mut Finding {
        self.add_at(kind, &broker.key, &broker.addr)
    }

    /// Adds a finding about a subject that is not of the kind's usual type.
    fn add_as(
        &mut self,
        kind: &'static FindingKind,
        about: SubjectKind,
        name: &str,
    ) -> &mut Finding {
        let finding = self.add(kind, name);
        finding.about = about;
        finding
    }

    fn registries(&self) -> Vec<(&'a str, &'a BrokerRegistry)> {
        let servers = self.snapshot.name_servers.iter();
        servers.filter_map(|it| Some((&*it.addr, it.registry.as_ref().ok()?))).collect()
    }

    fn name_servers(&mut self) {
        let (snapshot, registries) = (self.snapshot, self.registries());
        for server in &snapshot.name_servers {
            if let Err(cause) = &server.registry {
                let finding = self.add(&NAME_SERVER_DEAD, &server.addr).detail(Some(cause));
                finding.level_if(registries.is_empty(), Critical);
            }
        }
        let keys: BTreeSet<_> = registries.iter().flat_map(|(_, it)| it.brokers.keys()).collect();
        if keys.is_empty() && !registries.is_empty() {
            self.add(&NO_BROKER, &snapshot.namesrv);
        }
        for key in keys {
            let told: BTreeSet<_> = registries.iter().map(|(_, it)| it.brokers.get(key)).collect();
            if told.len() > 1 {
                let lacking = registries.iter().filter(|(_, it)| !it.brokers.contains_key(key));
                let addrs: Vec<_> = told.into_iter().flatten().collect();
                self.add_at(&ROUTES_DIFFER, key, addrs[0])
                    .with("lacking", TemplateValue::names(lacking.map(|(addr, _)| addr)))
                    .with("addresses", TemplateValue::names(&addrs).filter(|_| addrs.len() > 1));
            }
        }
        let snapshot = self.snapshot;
        let closed: BTreeSet<_> = registries.iter().flat_map(|(_, it)| &it.closed).collect();
        for name in closed.into_iter().filter(|name| !snapshot.is_drained(name)) {
            let servers = registries.iter().filter(|(_, it)| it.closed.contains(name));
            let is_last = self.are_all_masters_closed();
            let finding = self.add(&WRITES_WIPED, name).level_if(is_last, Critical);
            finding.with("servers", TemplateValue::names(servers.map(|(addr, _)| addr)));
        }
        // One name server that lists the lost brokers is enough.
        if registries.iter().all(|(_, it)| it.lost.is_none()) {
            registries.iter().for_each(|(addr, _)| _ = self.add(&FORGETS_BROKERS, addr));
        }
        for (addr, own) in &registries {
            let others = registries.iter().filter(|(other, _)| other != addr);
            let lacking: BTreeSet<_> =
                others.flat_map(|(_, other)| other.topics.difference(&own.topics)).collect();
            let mut lacking = Vec::from_iter(lacking);
            lacking.sort_by_key(|name| snapshot.topics.get(*name).is_some_and(|it| it.is_system));
            if let Some(topics) = TemplateValue::names(lacking) {
                self.add(&TOPICS_UNKNOWN, addr).with("topics", topics);
            }
        }
    }

    /// True if no master takes sends, because of its permission or of its routes.
    fn are_all_masters_closed(&self) -> bool {
        let registries = self.registries();
        self.snapshot.brokers.iter().filter(|broker| broker.is_master()).all(|master| {
            master.answer.as_ref().is_ok_and(|it| it.permission() & PERM_WRITE == 0)
                || registries.iter().all(|(_, it)| it.closed.contains(&master.key.name))
        })
    }

    /// Brokers that run with the same name and id.
    fn duplicates(&mut self) {
        // A name server tells brokers apart by name and id, whatever their cluster is.
        let mut claims = BTreeMap::<_, BTreeMap<_, &BrokerSnapshot>>::new();
        for broker in self.snapshot.brokers.iter().chain(&self.snapshot.displaced) {
            let key = &broker.key;
            if let Some(answer) = broker.answer.as_ref().ok().filter(|answer| answer.claims(key)) {
                // One process may answer at two addresses.
                let process = (answer.status.started_at, &answer.config);
                claims.entry((&key.name, key.id)).or_default().insert(process, broker);
            }
        }
        for processes in claims.into_values() {
            let all: Vec<_> = processes.into_values().collect();
            if let [first, _, ..] = all[..] {
                let addrs: BTreeSet<_> = all.iter().map(|broker| &broker.addr).collect();
                self.add_for(&BROKER_DUPLICATE, first)
                    .with("addresses", TemplateValue::names(addrs));
            }
        }
    }

    fn clocks_and_certificates(&mut self) {
        let registries = self.registries().into_iter();
        let mut servers: Vec<_> =
            registries.map(|(addr, it)| (Err(addr), it.clock, it.certificate_end)).collect();
        servers.extend(
            self.snapshot
                .answers()
                .map(|(broker, answer)| (Ok(broker), answer.clock, answer.status.certificate_end)),
        );
        let (now, limit) = (self.snapshot.time.0, self.bounds.clock_ms);
        let is_apart = |clock: &ClockSkew| clock.ahead_ms.saturating_abs() - clock.error_ms > limit;
        let tell = |finding: &mut Finding, clock: ClockSkew| {
            let seconds = TemplateValue::seconds((clock.ahead_ms.unsigned_abs() + 500) / 1000);
            finding.with(if clock.ahead_ms > 0 { "ahead" } else { "behind" }, seconds);
        };
        for &(server, clock, end) in &servers {
            let mut add = |kind, fill: &dyn Fn(&mut Finding)| match server {
                Ok(broker) => fill(self.add_for(kind, broker)),
                Err(addr) => fill(self.add_as(kind, SubjectKind::NameServer, addr)),
            };
            if let Some(clock) = clock.filter(is_apart) {
                let is_broken = clock.ahead_ms.saturating_abs() > CLOCK_SKEW_CRITICAL_MS;
                add(&CLOCK_APART, &|finding| tell(finding.level_if(is_broken, Critical), clock));
            }
            let [soon, urgent] =
                CERTIFICATE_EXPIRY_WARNING_DAYS.map(|days| now + days * DAY_SECONDS as i64 * 1000);
            if let Some(end) = end.filter(|end| *end < soon) {
                add(&CERTIFICATE, &|finding| {
                    finding
                        .with(if end < now { "ended" } else { "ends" }, TemplateValue::Time(end));
                    finding.level_if(end < urgent, Critical);
                });
            }
        }
        let clocks: Vec<ClockSkew> = servers.iter().filter_map(|(_, clock, _)| *clock).collect();
        if let [first, _, ..] = clocks[..]
            && clocks.iter().all(is_apart)
            && clocks.iter().all(|it| it.ahead_ms.abs_diff(first.ahead_ms) <= limit.unsigned_abs())
        {
            tell(self.add(&OWN_CLOCK, "localhost"), first);
        }
    }

    /// The brokers with one name, as a whole.
    fn broker_name(&mut self, name: &'a str) {
        let members: Vec<&BrokerSnapshot> = self.snapshot.members(name).collect();
        let answers: Vec<&BrokerState> = members.iter().flat_map(|it| &it.answer).collect();
        let has_master = members.iter().any(|member| member.is_master());
        if self.snapshot.is_drained(name) {
            self.add(&DRAIN, name);
        }
        if answers.iter().any(|answer| answer.elects()) {
            self.raft(name, &answers, has_master);
        } else if !has_master && !members.is_empty() {
            self.add(&NO_MASTER, name);
        }
        let lost: Vec<&LostBroker> =
            self.snapshot.lost.iter().filter(|lost| lost.broker_name == name).collect();
        let ago = |lost: &LostBroker| TemplateValue::Seconds(lost.millis / 1000);
        if has_master {
            for lost in lost.iter().filter(|lost| !lost.address.is_empty()) {
                let was_last_copy = members.len() == 1 && lost.cause != LossCause::Stopped;
                let finding = self.add(&MEMBER_GONE, name).level_if(was_last_copy, Critical);
                finding.addr(&lost.address).with("ago", ago(lost));
            }
        } else if let Some(last) = lost.iter().min_by_key(|lost| lost.millis) {
            let topics = lost.iter().map(|lost| lost.message_group_topics).max().unwrap_or(0);
            let finding = if topics > 0 {
                self.add(&BROKER_BLOCKS, name).with("topics", TemplateValue::count(topics))
            } else {
                let has_stopped = lost.iter().all(|lost| lost.cause == LossCause::Stopped);
                self.add(&BROKER_GONE, name).level_if(has_stopped, Warning).with("ago", ago(last))
            };
            let addrs = lost.iter().map(|lost| &lost.address).filter(|addr| !addr.is_empty());
            finding.with("addresses", TemplateValue::names(addrs));
            finding.with("empty", members.is_empty().then(|| TemplateValue::plain(name)));
        }
    }

    fn raft(&mut self, name: &str, answers: &[&BrokerState], has_master: bool) {
        let views = || answers.iter().filter_map(|answer| answer.raft.as_ref());
        // A member of another installation can have a higher term than the leader.
        let master = self.snapshot.members(name).find(|member| member.is_master());
        let leader = master.and_then(|master| master.answer.as_ref().ok()?.raft.as_ref());
        let newest = leader
            .filter(|view| view.role == "leader")
            .or_else(|| views().max_by_key(|view| (view.begun, view.term, view.role == "leader")));
        let listed = || answers.iter().filter_map(|answer| answer.setting("dLegerPeers"));
        let voters =
            match (newest, answers.iter().find_map(|it| it.metrics.get("skua_raft_voters"))) {
                (Some(view), _) => view.members.iter().filter(|member| member.votes).count(),
                // The user may lack the right to ask for the status.
                (None, Some(voters)) => *voters as usize,
                (None, None) => addresses::split(listed().next().unwrap_or_default()).count(),
            };
        if !has_master || (newest.is_some() && views().all(|view| view.leader.is_none())) {
            let finding = self.add(&NO_QUORUM, name).with("voters", TemplateValue::count(voters));
            finding.with("running", TemplateValue::count(answers.len()));
        }
        if voters < 3 || voters % 2 == 0 {
            let kind = if voters < 3 { &RAFT_TOO_FEW } else { &RAFT_EVEN };
            self.add(kind, name).with("voters", TemplateValue::count(voters));
        }
        let Some(view) = newest else { return };
        // An origin can still change until an entry is committed.
        let origin = |view: &RaftStatus| view.origin.clone().filter(|_| view.committed_entry > 0);
        let is_foreign =
            |it: &&RaftStatus| origin(it).zip(origin(view)).is_some_and(|(a, b)| a != b);
        let members = views().filter(|it| !is_foreign(it)).flat_map(|it| &it.members);
        let ignored = members
            .filter(|it| it.error.as_ref().is_some_and(|it| it.contains(FOREIGN_PEER_ERROR)));
        let foreign = views().filter(is_foreign).map(|it| &it.id).chain(ignored.map(|it| &it.id));
        if let Some(members) = TemplateValue::names(foreign.collect::<BTreeSet<_>>()) {
            self.add(&MEMBER_FOREIGN, name).with("members", members);
        }
        self.member_list(name, listed(), view);
        for member in view.members.iter().filter(|it| view.role == "leader" && !it.is_leader) {
            let finding = if member
                .silent_millis
                .or(member.heard_millis)
                .is_none_or(|ms| ms > RAFT_MEMBER_TIMEOUT_MS)
            {
                self.add(&MEMBER_SILENT, name)
            } else if let Some(ms) = member.stalled_millis.filter(|ms| *ms > RAFT_MEMBER_TIMEOUT_MS)
            {
                let finding =
                    self.add(&MEMBER_STALLED, name).with("time", TemplateValue::seconds(ms / 1000));
                finding
                    .with("bytes", member.lag_bytes.map(|bytes| TemplateValue::Bytes(bytes as i64)))
            } else {
                continue;
            };
            finding.with("member", TemplateValue::plain(&member.id)).detail(member.error.as_ref());
            finding.with("address", TemplateValue::plain(&member.address));
        }
    }

    /// Compares the values of `dLegerPeers` with the real members.
    fn member_list<'b>(
        &mut self,
        name: &str,
        lists: impl Iterator<Item = &'b str>,
        view: &RaftStatus,
    ) {
        let real = view.members.iter().filter_map(|member| {
            Some(RaftPeer {
                number: members::number(&member.id).ok()?,
                address: member.address.clone(),
            })
        });
        let (real, mut told): (Vec<_>, _) = (real.collect(), BTreeSet::new());
        let lacks = |all: &[RaftPeer], one: &RaftPeer| all.iter().all(|it| it.number != one.number);
        for listed in lists.filter_map(|list| members::parse(list).ok()) {
            let problems =
                members::differences(&listed, &real, "").into_iter().map(|it| it.problem);
            let problems = problems.collect::<Vec<_>>().join("; ");
            if problems.is_empty() || !told.insert(problems.clone()) {
                continue;
            }
            let finding = self.add(&RAFT_LIST_DIFFERS, name).detail(Some(problems));
            let id = |member: &RaftPeer| TemplateValue::Plain(format!("n{}", member.number));
            match listed.iter().find(|member| lacks(&real, member)) {
                Some(new) => finding
                    .with("added", id(new))
                    .with("address", TemplateValue::plain(&new.address)),
                None => finding.with("removed", real.iter().find(|it| lacks(&listed, it)).map(id)),
            };
        }
    }

    fn broker(&mut self, broker: &BrokerSnapshot) {
        let is_asked_from_afar = self.snapshot.name_servers.iter().any(|it| !is_loopback(&it.addr));
        let balancer_of =
            |broker: &BrokerSnapshot| broker.answer.as_ref().ok()?.balancer().map(str::to_owned);
        let balancer = balancer_of(broker);
        // Each machine of clients has its own balancer.
        let is_balancer = balancer.as_ref() == Some(&broker.addr);
        if is_asked_from_afar && is_loopback(&broker.addr) && !is_balancer {
            self.add_for(&ADDRESS_LOOPBACK, broker);
        }
        let master = self.snapshot.members(&broker.key.name).find(|it| it.is_master());
        if let Some((own, of_master)) = balancer.zip(master.and_then(balancer_of))
            && own != of_master
        {
            self.add_for(&BALANCER_DIFFERS, broker)
                .with("own", TemplateValue::plain(format!("externalMasterAddr={own}")))
                .with("master", TemplateValue::plain(format!("externalMasterAddr={of_master}")));
        }
        let answer = match &broker.answer {
            Ok(answer) => answer,
            Err(none) => {
                let kind = if none.is_denied { &NO_ACCESS } else { &BROKER_UNREACHABLE };
                // Without the address, the refusals of all brokers are equal.
                let cause = none.cause.strip_prefix(&format!("{} refuses: ", broker.addr));
                self.add_for(kind, broker).detail(Some(cause.unwrap_or(&none.cause)));
                return;
            }
        };
        let status = &answer.status;
        if !status.not_ready.is_empty() {
            let causes = status.not_ready.iter().map(|it| cause_in(it, &NOT_READY_CAUSES));
            let causes: Vec<_> = causes.flatten().collect();
            self.add_for(&NOT_READY, broker)
                .with("causes", (!causes.is_empty()).then_some(TemplateValue::Words(causes)))
                .detail(Some(status.not_ready.join("; ")));
        }
        let [reads, writes] = [PERM_READ, PERM_WRITE].map(|bit| answer.permission() & bit != 0);
        if (!reads || !writes) && !self.snapshot.is_drained(&broker.key.name) {
            let stops_all = !reads || self.are_all_masters_closed();
            self.add_for(&PERMISSION, broker)
                .level_if(broker.is_master() && stops_all, Critical)
                .level_if(!broker.is_master() && reads, Note)
                .with("value", TemplateValue::plain(answer.permission()));
        }
        self.losses(broker, answer);
        self.object_store(broker, answer);
        if let Some(places @ 1..) = status.log_damaged {
            self.add_for(&LOG_DAMAGED, broker).with("places", TemplateValue::count(places));
        }
        if let Some(bytes @ 1..) = status.log_healed_bytes {
            self.add_for(&LOG_HEALED, broker).with("bytes", TemplateValue::Bytes(bytes as i64));
        }
        if let Some(bytes) = status.dispatch_lag_bytes.filter(|it| *it > DISPATCH_LAG_BYTES_MAX) {
            self.add_for(&DISPATCH_BEHIND, broker).with("bytes", TemplateValue::Bytes(bytes));
        }
        if let Some(used) = status.offset_table_percent.filter(|used| *used >= 80) {
            self.add_for(&OFFSETS_FULL, broker).with("used", TemplateValue::Count(used as i64));
        }
        if let topics @ 1.. = status.undeleted_topics {
            self.add_for(&TOPICS_UNDELETED, broker).with("count", TemplateValue::count(topics));
        }
        match &status.users_in_log {
            Some(UsersInLog::Missing) => _ = self.add_for(&USERS_NOT_IN_LOG, broker),
            Some(UsersInLog::ByPasswords) if broker.is_master() => {
                _ = self.add_for(&USERS_BY_PASSWORDS, broker)
            }
            Some(UsersInLog::Unreadable(_)) => _ = self.add_for(&USERS_UNREADABLE, broker),
            _ => {}
        }
        if status.access_report_only {
            self.add_for(&ACCESS_REPORT_ONLY, broker);
        }
        if let Some(failed) = &status.failed_deletions {
            self.add_for(&DELETIONS_FAIL, broker)
                .with("count", TemplateValue::count(failed.count))
                .with("first", TemplateValue::plain(&failed.first))
                .with("error", TemplateValue::plain(&failed.error));
        }
        if let Some(used) = status.tables_percent.filter(|used| *used >= 80) {
            self.add_for(&TABLES_FULL, broker).with("used", TemplateValue::Count(used as i64));
        }
        if let users @ 1.. = status.rules_not_enforced {
            self.add_for(&RULES_NOT_ENFORCED, broker).with("users", TemplateValue::count(users));
        }
        if answer.has_controller() && answer.is_set("allAckInSyncStateSet", "false") {
            self.add_for(&EARLY_ACK, broker);
        }
        if !answer.is_skua() {
            self.add_for(&FEWER_FACTS, broker);
        }
        if broker.is_master() {
            self.master(broker, answer);
        } else if !answer.elects() {
            self.slave(broker, answer);
        }
        self.descriptors(broker, answer);
        self.access(broker, answer);
        self.settings(broker, answer);
        self.logged_errors(broker, answer);
    }

    /// One finding for the refusals of all servers that have the same subject, user and code.
    fn refusals(&mut self) {
        let snapshot = self.snapshot;
        let of_brokers = snapshot.answers().flat_map(|(broker, answer)| {
            let server = (SubjectKind::Broker, &*broker.key.name);
            answer.refusals.iter().flatten().map(move |it| (server, Some(&broker.key.cluster), it))
        });
        // A proxy also notes the refusals that it only passes on.
        fn words(it: &Refusal) -> (Option<&String>, &str) {
            (it.group.as_ref().or(it.topic.as_ref()), &it.remark)
        }
        let all = || snapshot.answers().flat_map(|(_, answer)| answer.refusals.iter().flatten());
        let own = BTreeSet::from_iter(all().filter(|it| it.proxy.is_none()).map(words));
        let of_brokers = of_brokers.filter(|(.., it)| {
            it.proxy.is_none() || words(it).0.is_none() || !own.contains(&words(it))
        });
        let of_name_servers = self.registries().into_iter().flat_map(|(addr, registry)| {
            registry.refusals.iter().map(move |it| ((SubjectKind::NameServer, addr), None, it))
        });
        let mut series = BTreeMap::<_, Vec<_>>::new();
        for (server, cluster, it) in of_brokers.chain(of_name_servers) {
            // The doctor's own questions are refused, too, if its account has few rights.
            let is_shown = match (it.state, it.operation) {
                (RefusalState::Lasting, _) => true,
                (_, ClientOperation::Other) => false,
                // `why` shows this as a jump of the offset.
                (RefusalState::Past, _) if it.code == ResponseCode::PullOffsetMoved.name() => false,
                // The first pull of a consumer is often faster than its heartbeat.
                _ if it.code == ResponseCode::SubscriptionNotLatest.name()
                    && it.duration_millis < 1000 =>
                {
                    false
                }
                (state, _) => state == RefusalState::Repeated || self.bounds.past_refusals,
            };
            let subject = match (&it.group, &it.topic) {
                (Some(group), _) => (SubjectKind::Group, &**group),
                (_, Some(topic)) => (SubjectKind::Topic, &**topic),
                _ => server,
            };
            let lacks_route = cluster.is_none() && it.operation == ClientOperation::Route;
            // If a broker has the topic, this name server lacks that broker, and another rule says so.
            if is_shown && !(lacks_route && snapshot.topics.contains_key(subject.1)) {
                let key = (subject, lacks_route, &it.user, &it.code);
                series.entry(key).or_default().push(((server.1, cluster), it));
            }
        }
        let creates_topics = snapshot.answers().any(|(_, it)| it.is_on("autoCreateTopicEnable"));
        // Each search reads all topics, and strangers choose the names.
        let mut searches = 0..PRINTED_FINDINGS_MAX;
        for (((about, name), lacks_route, user, code), mut all) in series {
            all.sort_by_key(|(_, it)| (it.state, std::cmp::Reverse(it.duration_millis)));
            let (((_, cluster), worst), each) = (all[0], || all.iter().map(|(_, it)| *it));
            let operations = BTreeSet::from_iter(each().map(|it| it.operation));
            let is_harmful = |it: &Refusal| {
                // Clients send traces by themselves, and work without them.
                it.state == RefusalState::Lasting
                    && it.operation != ClientOperation::Other
                    && it.topic.as_deref() != Some(names::TRACE_TOPIC)
                    // A consumer may start before the first message creates its topic.
                    && !(lacks_route && creates_topics)
            };
            let is = |other: ResponseCode| code == other.name();
            let new_group = Some(name).filter(|it| {
                about == SubjectKind::Group
                    && is(ResponseCode::SubscriptionGroupNotExist)
                    && names::check_group(it).is_ok()
            });
            let new_topic = worst.topic.as_ref().filter(|it| {
                is(ResponseCode::TopicNotExist)
                    && TopicSpec::check_name(it).is_ok()
                    && !snapshot.topics.contains_key(*it)
            });
            let is_searched = lacks_route && searches.next().is_some();
            let similar = is_searched.then(|| similar(name, &snapshot.topics)).flatten();
            let servers = all.iter().filter(|_| !lacks_route).map(|((server, _), it)| {
                it.proxy.as_ref().map_or_else(|| (*server).to_owned(), |at| format!("proxy {at}"))
            });
            let servers = TemplateValue::names(BTreeSet::from_iter(servers));
            let is_unavailable = [
                ResponseCode::ServiceNotAvailable,
                ResponseCode::SlaveNotAvailable,
                ResponseCode::SystemBusy,
            ]
            .into_iter()
            .any(is);
            let group = snapshot.groups.get(name).filter(|_| about == SubjectKind::Group);
            let is_cause = each().any(|it| is_cause(it, group));
            let seconds = |ms: i64| TemplateValue::Seconds(ms / 1000);
            let finding =
                self.add_as(if lacks_route { &TOPIC_UNKNOWN } else { &REFUSED }, about, name);
            finding
                .level_if(!each().any(is_harmful), Note)
                .with("operations", TemplateValue::Words(operations.iter().map(requests).collect()))
                .with(
                    "count",
                    TemplateValue::count(each().map(|it| u128::from(it.count)).sum::<u128>()),
                )
                .with("time", Some(worst.duration_millis).filter(|ms| *ms >= 1000).map(seconds))
                .with("ago", each().map(|it| it.last_millis).min().map(seconds))
                .with("user", user.as_ref().map(TemplateValue::plain))
                .with(
                    "heartbeats",
                    (operations.contains(&ClientOperation::Heartbeat)
                        && about == SubjectKind::Broker)
                        .then_some(TemplateValue::Count(1)),
                )
                .with("servers", servers.clone().filter(|_| is_unavailable))
                .with("brokers", servers)
                .with(
                    "clients",
                    TemplateValue::names(BTreeSet::from_iter(each().filter_map(|it| it.client))),
                )
                .with("cluster", cluster.map(TemplateValue::plain))
                .with("similar", similar.map(TemplateValue::plain))
                .with("new_group", new_group.map(TemplateValue::plain))
                .with("new_topic", new_topic.map(TemplateValue::plain))
                .detail(
                    (!lacks_route)
                        .then(|| format!("{code} {}", worst.remark).trim_end().to_owned()),
                );
            if about == SubjectKind::Group {
                let topics = BTreeSet::from_iter(each().filter_map(|it| it.topic.as_ref()));
                finding.with("topics", TemplateValue::names(topics));
            }
            finding.refusal = Some(RefusedWork { operations, is_cause });
        }
    }

    fn object_store(&mut self, broker: &BrokerSnapshot, answer: &BrokerState) {
        let master = self.snapshot.members(&broker.key.name).find(|it| it.is_master());
        let of_master = master.and_then(|it| it.answer.as_ref().ok()?.object_store());
        if let (Some(own), Some(of_master)) = (answer.object_store(), of_master)
            && own != of_master
        {
            self.add_for(&OBJECT_STORE_DIFFERS, broker)
                .with("own", TemplateValue::plain(format!("tieredStoreUrl={own}")))
                .with("master", TemplateValue::plain(format!("tieredStoreUrl={of_master}")));
        }
        let Some(state) = &answer.status.tiered else { return };
        let is_disk_filling = answer.retention().is_some_and(|it| waits_for_copy(&it));
        let tolerated =
            (state.copy_millis / 2).clamp(OBJECT_STORE_OUTAGE_MS_MIN, OBJECT_STORE_OUTAGE_MS_MAX);
        if state.error.is_some() && state.failing_millis >= tolerated {
            self.add_for(&OBJECT_STORE_FAILS, broker)
                .level_if(is_disk_filling, Critical)
                .with("time", TemplateValue::seconds(state.failing_millis / 1000))
                .detail(state.error.as_ref());
        }
        if let Some(ms) = state.behind_millis.filter(|ms| *ms > state.copy_millis) {
            self.add_for(&OBJECT_STORE_BEHIND, broker)
                .level_if(is_disk_filling, Critical)
                .with("time", TemplateValue::seconds(ms.div_ceil(1000)))
                .with("limit", TemplateValue::seconds(state.copy_millis / 1000))
                .with("bytes", state.behind_bytes.map(|bytes| TemplateValue::Bytes(bytes as i64)));
        }
        if let Some(objects) = TemplateValue::names(&state.damaged) {
            let detail = objects.text(Language::English);
            self.add_for(&OBJECT_STORE_DAMAGED, broker).detail(Some(detail));
        }
        if let Some(other) = &state.other_writer {
            self.add_for(&OBJECT_STORE_SHARED, broker).with("other", TemplateValue::plain(other));
        }
        if let Some(shorter) = state.shorter_retention {
            self.add_for(&OBJECT_STORE_EXPIRING, broker)
                .with("at", TemplateValue::Time(shorter.at))
                .with("keep", TemplateValue::Seconds(shorter.keep_millis / 1000))
                .with("bytes", TemplateValue::Bytes(shorter.bytes as i64));
        }
    }

    /// The deleted messages that no group of the snapshot shows.
    fn losses(&mut self, broker: &BrokerSnapshot, answer: &BrokerState) {
        let Some(state) = answer.retention() else { return };
        let at = TemplateValue::Time(self.newest_loss(&broker.addr));
        if state.deleted_waiting > 0 {
            self.add_for(&WAITING_DELETED, broker)
                .level_if(!broker.is_master(), Warning)
                .with("messages", TemplateValue::count(state.deleted_waiting))
                .with(
                    "slave",
                    (!broker.is_master()).then(|| TemplateValue::plain(&broker.key.name)),
                )
                .with("at", at.clone());
        }
        // Only the member with the lowest id is asked for the groups.
        let is_asked = self.snapshot.members(&broker.key.name).all(|it| it.key.id >= broker.key.id);
        let unread = state.expired_unread.saturating_sub(state.deleted_waiting);
        if unread > 0 && !is_asked {
            let finding = self.add_for(&DELETED_AS_MASTER, broker);
            finding.with("messages", TemplateValue::count(unread)).with("at", at);
        }
    }

    /// The time that acknowledges all losses of a broker. All its findings print the same time, because
    /// an earlier one would undo a later one.
    fn newest_loss(&self, addr: &str) -> i64 {
        let answers = self.snapshot.answers().filter(|(broker, _)| broker.addr == addr);
        let times = answers.flat_map(|(_, answer)| {
            [
                answer.retention().map(|state| state.expired_unread_at),
                answer.status.abandoned_transactions.as_ref().map(|given_up| given_up.at),
                answer.setting(names::LOSSES_ACKNOWLEDGED_KEY).and_then(|at| at.parse().ok()),
            ]
        });
        times.flatten().max().unwrap_or(0)
    }

    fn master(&mut self, broker: &BrokerSnapshot, answer: &BrokerState) {
        if let Some(given_up) = &answer.status.abandoned_transactions {
            // Each member has these messages, and would report them again as the next master.
            let others = self.snapshot.answers().filter(|(other, answer)| {
                other.key.name == broker.key.name
                    && other.addr != broker.addr
                    && answer.setting(names::LOSSES_ACKNOWLEDGED_KEY).is_some()
            });
            let others: Vec<_> = others.map(|(other, _)| other.addr.clone()).collect();
            let all = others.iter().chain([&broker.addr]);
            let at = all.map(|addr| self.newest_loss(addr)).fold(given_up.at, i64::max);
            self.add_for(&GIVEN_UP, broker)
                .with("messages", TemplateValue::count(given_up.messages))
                .with("producers", TemplateValue::names(&given_up.producer_groups))
                .with("topics", TemplateValue::names(&given_up.topics))
                .with("at", TemplateValue::Time(at))
                .further_addrs = others;
        }
        for open in answer.status.open_transactions.iter().filter(|it| it.checks > 0) {
            // A local transaction may be slow, and a producer that restarts may miss one round.
            self.add(&UNDECIDED, &open.topic)
                .level_if(open.has_producer || open.checks == 1, Note)
                .with("broker", TemplateValue::plain(&broker.key.name))
                .with("messages", TemplateValue::count(open.messages))
                .with("checks", TemplateValue::count(open.checks))
                .with(
                    if open.has_producer { "connected" } else { "absent" },
                    TemplateValue::plain(&open.producer_group),
                );
        }
        if let Some(seconds) =
            answer.status.timer_lag_seconds.filter(|it| *it > TIMER_LAG_SECONDS_MAX)
        {
            self.add_for(&TIMERS_LATE, broker).with("time", TemplateValue::Seconds(seconds));
        }
        let for_slave = Some(answer.status.held_for_slave).filter(|count| *count > 0);
        for (held, kind) in [(for_slave, &HELD_FOR_SLAVE), (answer.status.held_for_pause, &PAUSED)]
        {
            if let Some(messages) = held {
                self.add_for(kind, broker).with("messages", TemplateValue::Count(messages as i64));
            }
        }
        let pauses = ["flushIntervalCommitLog", "flushCommitLogThoroughInterval"];
        let allowed: f64 =
            pauses.iter().filter_map(|key| answer.setting(key)?.parse::<f64>().ok()).sum();
        if let Some(ms) =
            answer.status.unflushed_ms.filter(|ms| *ms as f64 > allowed + FLUSH_LAG_MS_MAX)
        {
            self.add_for(&FLUSH_LATE, broker).with("time", TemplateValue::Seconds(ms / 1000));
        }
        self.missing_topics(broker, answer);
        let Some(ha) = answer.ha.as_ref().filter(|ha| ha.master) else { return };
        let limit = answer.setting("haMaxGapNotInSync").and_then(|gap| gap.parse().ok());
        let limit: i64 = limit.unwrap_or(256 << 20);
        for slave in
            ha.ha_connection_info.iter().filter(|it| it.diff > SLAVE_LAG_BYTES_MAX.min(limit))
        {
            self.add_for(&REPLICATION_LAG, broker)
                .level_if(slave.diff > limit, Critical)
                .with("slave", TemplateValue::plain(&slave.addr))
                .with("bytes", TemplateValue::Bytes(slave.diff))
                .with("limit", (slave.diff > limit).then_some(TemplateValue::Bytes(limit)));
        }
        if answer.elects() || answer.has_controller() {
            return;
        }
        let promised = usize::from(answer.is_set("brokerRole", "SYNC_MASTER"));
        let needed = answer.status.slaves_needed;
        let found = ha.ha_connection_info.iter().filter(|slave| slave.in_sync).count();
        if found < needed.max(promised) {
            let finding = self.add_for(&MASTER_WITHOUT_SLAVE, broker);
            finding
                .with("needed", TemplateValue::count(needed.max(promised)))
                .with("found", TemplateValue::count(found));
        }
        // RocketMQ's slaves do not say that they do not follow, so their master's count decides.
        let slaves = || self.snapshot.members(&broker.key.name).filter(|it| !it.is_master());
        let is_reported =
            |slave: &BrokerSnapshot| slave.answer.as_ref().is_ok_and(|it| !follows(it));
        if slaves().count() > ha.ha_connection_info.len() && !slaves().any(is_reported) {
            self.add(&SLAVE_NOT_FOLLOWING, &broker.key.name);
        }
    }

    fn slave(&mut self, broker: &BrokerSnapshot, answer: &BrokerState) {
        if !follows(answer) {
            let port =
                answer.ha.as_ref().and_then(|ha| ha.ha_client_runtime_info.master_addr.as_ref());
            let pairs = |of: &BrokerState, keys: &[&str]| {
                let value = |key| of.setting(key).filter(|it| !it.is_empty());
                TemplateValue::names(
                    keys.iter().filter_map(|it| Some(format!("{it}={}", value(it)?))),
                )
            };
            let master = self.snapshot.members(&broker.key.name).find(|it| it.is_master());
            let master = master.and_then(|it| it.answer.as_ref().ok());
            let finding = self.add_for(&SLAVE_NOT_FOLLOWING, broker);
            finding.with("setting", pairs(answer, &["haMasterAddress"]));
            finding.with(
                "keys",
                master.and_then(|it| pairs(it, &["brokerIP1", "brokerIP2", "haListenPort"])),
            );
            finding.with("port", port.filter(|port| !port.is_empty()).map(TemplateValue::plain));
            let told = answer.status.not_following.as_ref();
            let cause =
                told.map_or(Some(NO_MASTER_KNOWN_TEXT), |it| cause_in(it, &NOT_FOLLOWING_CAUSES));
            finding
                .with("cause", cause.map(|words| TemplateValue::Words(vec![words])))
                .detail(told);
        }
    }

    /// Topics that other masters of the cluster have.
    fn missing_topics(&mut self, broker: &BrokerSnapshot, answer: &BrokerState) {
        let (snapshot, key) = (self.snapshot, &broker.key);
        if snapshot.gaps.iter().any(|gap| gap.check == QueryKind::Topics && gap.source.key == *key)
        {
            return;
        }
        let lacks = |(name, topic): &(&String, &TopicSnapshot)| {
            let keys = || topic.parts.iter().map(|part| &part.source.key);
            !topic.is_system
                && keys().all(|other| other.name != key.name)
                && keys().any(|other| other.cluster == key.cluster && other.id == MASTER_ID)
                && topic.parts.iter().all(|it| {
                    it.summary
                        .brokers
                        .as_ref()
                        .is_none_or(|it| it.split(';').any(|it| it == key.name))
                })
                && answer.setting("msgTraceTopicName") != Some(name.as_str())
        };
        let lacking: Vec<_> = snapshot.topics.iter().filter(lacks).collect();
        let Some(topics) = TemplateValue::names(lacking.iter().map(|(name, _)| name)) else {
            return;
        };
        // More queues would let new messages of an ordered topic overtake older ones.
        let first = lacking.iter().find(|(_, topic)| topic.kind() != "FIFO");
        let finding = self.add_for(&TOPIC_MISSING, broker).level_if(first.is_none(), Note);
        finding.with("topics", topics).with("cluster", TemplateValue::plain(&key.cluster));
        if let Some((name, topic)) = first {
            let kind = Some(topic.kind().to_lowercase()).filter(|kind| kind != "unspecified");
            finding
                .with(
                    if kind.is_some() { "typed_topic" } else { "topic" },
                    TemplateValue::plain(name),
                )
                .with("queues", TemplateValue::count(topic.parts[0].summary.read_queues.max(1)))
                .with("type", kind.map(TemplateValue::Plain));
        }
    }

    fn disk(&mut self, broker: &BrokerSnapshot, answer: &BrokerState, state: &RetentionState) {
        let Some(used) = state.used_percent else { return };
        // With an object store, early deletion loses nothing, but a file without a copy always stays.
        let (is_tiered, lacks_copy) = (answer.status.tiered.is_some(), waits_for_copy(state));
        let forecast = match state.early_above_percent.filter(|_| !lacks_copy) {
            Some(_) if is_tiered => None,
            Some(_) => state.early_in_seconds.map(|seconds| (&DISK_FILLS, seconds)),
            None => state.refused_in_seconds.map(|seconds| (&DISK_WILL_REFUSE, seconds)),
        };
        let forecast = forecast.filter(|(_, seconds)| {
            *seconds < DAY_SECONDS && (lacks_copy || !expires_in_time(answer, state, *seconds))
        });
        let is_high = used >= state.expired_above_percent;
        let kinds = if state.refuses_sends {
            [Some(&DISK_REFUSES), None]
        } else if is_tiered {
            [forecast.map(|(kind, _)| kind), is_high.then_some(&DISK_HIGH_TIERED)]
        } else if state.deletes_early {
            [Some(&DISK_DELETES), None]
        } else {
            [forecast.map(|(kind, _)| kind), is_high.then_some(&DISK_HIGH)]
        };
        for kind in kinds.into_iter().flatten() {
            // The survey of one topic or group cannot compare the topics.
            let is_whole = !self.snapshot.name_servers.is_empty();
            let topics = self.snapshot.topics.values().filter(|_| is_whole);
            let parts = topics.flat_map(|topic| topic.parts.iter().map(|it| (it, topic.is_system)));
            let own = parts.filter(|(it, _)| it.source.key.name == broker.key.name);
            let own: Vec<_> = own.filter(|(it, _)| it.summary.per_second > 0.0).collect();
            let busiest = own.iter().max_by(|(a, _), (b, _)| {
                let by_bytes = a.summary.bytes_per_second.total_cmp(&b.summary.bytes_per_second);
                by_bytes.then(a.summary.per_second.total_cmp(&b.summary.per_second))
            });
            // A limit helps only if the topic causes most of the growth. RocketMQ has no such limit.
            let growth: f64 = own.iter().map(|(it, _)| it.summary.bytes_per_second).sum();
            let may_limit = busiest.is_some_and(|(it, is_system)| {
                it.is_full && !is_system && it.summary.bytes_per_second > growth / 2.0
            });
            let busiest = busiest.map(|(it, _)| &it.summary);
            let loses = [DISK_FILLS.name, DISK_DELETES.name].contains(&kind.name);
            let loss = state.first_loss.as_ref().filter(|loss| loses && loss.is_early);
            let loss = loss.filter(|loss| self.is_behind(&loss.group));
            let may_force = state.kept_for.is_some() && !lacks_copy;
            let finding = self.add_for(kind, broker);
            finding
                .with("used", TemplateValue::count(used))
                .with("early", state.early_above_percent.map(TemplateValue::count))
                .with("refused", TemplateValue::count(state.refused_above_percent))
                .with("kept", state.kept_for.map(|it| TemplateValue::Words(vec![kept_for(it)])))
                .with("address", may_force.then(|| TemplateValue::plain(&broker.addr)))
                .with("broker", lacks_copy.then(|| TemplateValue::plain(&broker.key.name)))
                .with("group", loss.map(|loss| TemplateValue::plain(&loss.group)))
                .with("unread", loss.map(|loss| TemplateValue::plain(&loss.topic)))
                .with("loss", loss.map(|loss| TemplateValue::seconds(loss.in_seconds)))
                .with("topic", busiest.map(|summary| TemplateValue::plain(&summary.topic)));
            let speed =
                busiest.map(|summary| summary.bytes_per_second as i64).filter(|speed| *speed > 0);
            finding.with("speed", speed.map(TemplateValue::Bytes));
            if let Some((_, seconds)) = forecast.filter(|(own, _)| own.name == kind.name) {
                let mut share = seconds as f64 / (2 * DAY_SECONDS) as f64;
                // Soon after a load begins, the forecast's average is still below the topic's rate.
                if let (Some(speed), average @ 1..) = (speed, state.bytes_per_second) {
                    share *= (average as f64 / speed as f64).min(1.0);
                }
                let limited = busiest.filter(|_| may_limit);
                let rate = limited.map(|summary| {
                    TemplateValue::Count(((summary.per_second * share) as i64).max(1))
                });
                finding.with("time", TemplateValue::seconds(seconds)).with("rate", rate);
                finding.level_if(seconds < HOUR_SECONDS, Critical);
            }
        }
    }

    /// False for a group that keeps up, because it reads its messages long before they are deleted.
    fn is_behind(&self, group: &str) -> bool {
        self.snapshot.groups.get(group).filter(|group| !group.is_system).is_some_and(|group| {
            let (lag, rate) = (group.lag().unwrap_or(0), group.per_second().unwrap_or(0.0));
            lag > self.bounds.lag_messages
                || (lag > 0 && rate == 0.0)
                || group.stuck().next().is_some()
        })
    }

    /// Unread messages that expire soon because of their age.
    fn expiry(&mut self, broker: &BrokerSnapshot, answer: &BrokerState, state: &RetentionState) {
        let Some(loss) = state.first_loss.clone() else { return };
        let hours = answer.setting("fileReservedTime").and_then(|hours| hours.parse::<i32>().ok());
        // Such a message is at least 18 hours old, so the group does not keep up in this topic.
        let is_old = hours.is_some_and(|hours| hours >= 24);
        if !loss.is_early
            && loss.in_seconds < 6 * HOUR_SECONDS
            && (is_old || self.is_behind(&loss.group))
        {
            self.add(&UNREAD_EXPIRES, &loss.group)
                .addr(&broker.addr)
                .level_if(loss.in_seconds < HOUR_SECONDS, Critical)
                .with("topic", TemplateValue::Plain(loss.topic))
                .with("time", TemplateValue::seconds(loss.in_seconds))
                .with("broker", TemplateValue::plain(&broker.key.name))
                .with("hours", hours.map(|hours| TemplateValue::Count(i64::from(hours) + 24)));
        }
    }

    fn descriptors(&mut self, broker: &BrokerSnapshot, answer: &BrokerState) {
        let metric = |name: &str| answer.metrics.get(name).copied();
        let Some((open, limit)) = metric("process_open_fds").zip(metric("process_max_fds")) else {
            return;
        };
        let is_used_up = open > limit * 0.8;
        if is_used_up || limit < OPEN_FILES_RECOMMENDED {
            let wanted =
                if limit < OPEN_FILES_RECOMMENDED { OPEN_FILES_RECOMMENDED } else { 2.0 * limit };
            self.add_for(&DESCRIPTORS, broker)
                .level_if(limit < OPEN_FILES_MIN, Warning)
                .level_if(is_used_up, Critical)
                .with("limit", TemplateValue::Count(limit as i64))
                .with("open", is_used_up.then_some(TemplateValue::Count(open as i64)))
                .with("wanted", TemplateValue::plain(wanted));
        }
    }

    /// Users and rules that only other brokers of the cluster have.
    fn access(&mut self, broker: &BrokerSnapshot, answer: &BrokerState) {
        let Some(own) = &answer.access else { return };
        let mut missing = BTreeMap::new();
        for (other, answer) in
            self.snapshot.answers().filter(|(it, _)| it.key.cluster == broker.key.cluster)
        {
            let theirs = answer.access.iter().flat_map(|theirs| theirs.difference(own));
            missing.extend(theirs.map(|one| (one, &other.addr)));
        }
        if let Some(from) = missing.values().next() {
            let finding =
                self.add_for(&ACCESS_DIFFERS, broker).with("from", TemplateValue::plain(from));
            finding.with("missing", TemplateValue::names(missing.keys()));
        }
    }

    fn logged_errors(&mut self, broker: &BrokerSnapshot, answer: &BrokerState) {
        for error in answer.logged_errors.iter().take(LOGGED_ERRORS_MAX) {
            self.add_for(&ERROR_LOGGED, broker)
                .with("count", TemplateValue::count(error.count))
                .with("ago", TemplateValue::Seconds(error.ago_millis / 1000))
                .detail(Some(&error.text));
        }
    }

    /// Keys that have no effect. Only for Skua, because Java's broker uses all its keys.
    fn settings(&mut self, broker: &BrokerSnapshot, answer: &BrokerState) {
        if !answer.is_skua() {
            return;
        }
        let env = Environment::default();
        let rows = || table::classes().into_iter().flat_map(|(_, keys)| keys);
        for (name, value) in &answer.config {
            let same = || rows().filter(|row| row.name == name);
            if same().next().is_none() {
                let detail = format!("{name}: a broker has no such key");
                self.add_for(&CONFIG_KEY, broker).detail(Some(detail));
            } else if same().all(|row| matches!(row.effect, KeyEffect::Inert(_)))
                && let Some(KeyEffect::Inert(reason)) = same().next().map(|row| row.effect)
                && same().all(|row| {
                    // Skip defaults that depend on the machine, because the broker runs on another one.
                    let default = row.default(&env);
                    default
                        .is_some_and(|default| default == row.default_text() && default != *value)
                })
            {
                self.add_for(&CONFIG_INERT, broker)
                    .detail(Some(format!("{name}={value}: {reason}")));
            }
        }
    }

    /// Checks a file as a broker does at its start.
    fn file(&mut self, file: &ConfigFile) {
        let mut add = |kind, detail: String| {
            self.add_as(kind, SubjectKind::File, &file.path).detail(Some(detail));
        };
        let properties = match &file.content {
            Ok(content) => Properties::parse(content, &file.path),
            Err(cause) => return add(&CONFIG_UNREADABLE, cause.clone()),
        };
        let lookup = Arc::new(|name: &str| std::env::var(name).ok());
        let env = Environment { lookup, ..Environment::default() };
        match Settings::load(ServerRole::Broker, &properties, &[], &env) {
            Ok((_, warnings)) => {
                for warning in warnings {
                    let kind =
                        if warning.needless_key().is_some() { &CONFIG_INERT } else { &CONFIG_KEY };
                    add(kind, warning.to_string());
                }
            }
            // The broker may have variables that the doctor does not have.
            Err(cause @ ConfigError::Variable { variable: EnvVariableError::Unset(_), .. }) => {
                add(&CONFIG_VARIABLE, cause.to_string());
            }
            Err(cause) => add(&CONFIG_REFUSED, cause.to_string()),
        }
    }

    fn controllers(&mut self, group: &Controllers) {
        for (addr, cause) in &group.silent {
            self.add(&CONTROLLER_UNREACHABLE, addr).detail(Some(cause));
        }
        for (applies, kind) in [
            (group.sets.is_none(), &CONTROLLER_NO_LEADER),
            ((1..3).contains(&group.members), &CONTROLLER_PEERS),
            (group.is_open, &CONTROLLER_OPEN),
            (group.allows_unclean, &UNCLEAN_ELECTION),
        ] {
            if applies {
                self.add(kind, &group.listed).with("members", TemplateValue::count(group.members));
            }
        }
        let Some(sets) = &group.sets else { return };
        let (leader, none) =
            (group.leader.as_ref().map(TemplateValue::plain), ReplicasInfo::default());
        for name in &group.broker_names {
            let set = sets.get(name).unwrap_or(&none);
            if set.master_broker_id.is_none() {
                let addrs =
                    TemplateValue::names(set.in_sync_replicas.iter().map(|it| &it.broker_address));
                self.add(&NO_ELECTABLE, name)
                    .with("addresses", addrs)
                    .with("controller", leader.clone());
                continue;
            }
            if set.in_sync_replicas.len() == 1 {
                self.add(&MASTER_ALONE, name).with("controller", leader.clone());
            }
            let cluster =
                self.snapshot.members(name).next().map(|it| TemplateValue::plain(&it.key.cluster));
            for replica in &set.not_in_sync_replicas {
                let id = TemplateValue::plain(replica.broker_id);
                self.add(&REPLICA_NOT_IN_SYNC, name)
                    .with("dead", (replica.alive == Some(false)).then(|| id.clone()))
                    .with("id", id)
                    .with("address", TemplateValue::plain(&replica.broker_address))
                    .with("cluster", cluster.clone())
                    .with("controller", leader.clone());
            }
        }
    }

    fn topic(&mut self, name: &str, topic: &TopicSnapshot) {
        // A drain keeps the successor of an ordered topic unreadable, and the cure would break the order.
        let is_handed_over =
            || topic.parts.iter().any(|it| self.snapshot.is_drained(&it.source.key.name));
        let parts =
            topic.parts.iter().filter(|it| it.summary.perm != PERM_WRITE || !is_handed_over());
        let all: Vec<_> =
            parts.filter_map(|it| Some((&it.source.key.name, it.summary.stranded?))).collect();
        let Some(needed) = all.iter().map(|(_, it)| it.read_queues_needed).max() else { return };
        // The command sets one number on all brokers, and none of them must lose a queue.
        let queues = || topic.parts.iter().map(|part| part.summary.read_queues);
        let queues = queues().any(|it| it < needed).then(|| queues().fold(needed, i32::max));
        let is_closed = all.iter().any(|(_, it)| it.is_unreadable);
        // Producers must not get queues or rights that they do not have now.
        let summary = || topic.parts.iter().map(|part| &part.summary);
        let writable = summary().map(|it| it.write_queues).fold(1, i32::max);
        let access =
            if summary().any(|it| it.perm & PERM_WRITE != 0) { "read-write" } else { "read" };
        self.add(&STRANDED, name)
            .with("writable", TemplateValue::count(writable.min(queues.unwrap_or(writable))))
            .with(
                "messages",
                TemplateValue::count(
                    all.iter().map(|(_, it)| u128::from(it.messages)).sum::<u128>(),
                ),
            )
            .with("brokers", TemplateValue::names(all.iter().map(|(broker, _)| broker)))
            .with("queues", queues.map(TemplateValue::count))
            .with("access", is_closed.then(|| TemplateValue::plain(access)));
    }

    fn group(&mut self, name: &str, group: &GroupSnapshot) {
        for part in &group.parts {
            for loss in &part.summary.expired_unread {
                let at = self.newest_loss(&part.source.addr).max(loss.at);
                self.add(&UNREAD_DELETED, name)
                    .addr(&part.source.addr)
                    .with("messages", TemplateValue::count(loss.messages))
                    .with("topic", TemplateValue::plain(&loss.topic))
                    .with("broker", TemplateValue::plain(&part.source.key.name))
                    .with("time", TemplateValue::Time(loss.at))
                    .with("at", TemplateValue::Time(at));
            }
        }
        self.stuck_queues(name, group);
        self.members(name, group);
        let unordered: BTreeSet<_> =
            group.summary().flat_map(|summary| &summary.unordered_topics).collect();
        if let Some(topics) = TemplateValue::names(unordered) {
            let pops = group.summary().any(|summary| summary.pops);
            self.add(if pops { &GROUP_NOT_ORDERED } else { &CLIENTS_NOT_ORDERED }, name)
                .with("topics", topics);
        }
        self.deliveries(name, group);
        let letters = group.summary().filter_map(|summary| summary.dead_letters);
        if let new @ 1.. = letters.map(|letters| letters.new).fold(0, i64::saturating_add) {
            let kind = if group.reads_retries() { &DEAD_LETTERS } else { &ORDERED_DEAD_LETTERS };
            self.add(kind, name).with("new", TemplateValue::Count(new));
        }
        let (consumers, limit) = (group.clients().map(|all| all.len()), self.bounds.lag_messages);
        let is_paused =
            group.summary().any(|it| it.config.as_ref().is_some_and(|it| !it.consume_enable));
        let Some(lag) = group.lag().filter(|lag| *lag > 0) else {
            // A group that has never read has no offsets, and so it has no lag.
            if is_paused && consumers > Some(0) {
                self.add(&GROUP_PAUSED, name);
            }
            return;
        };
        let idle_ms = group.config().attribute_ms(IDLE_TIME_ATTRIBUTE);
        let waiting_ms = group.summary().filter_map(|summary| summary.waiting_millis).max();
        let may_wait = waiting_ms.is_some_and(|ms| ms < idle_ms.unwrap_or(IDLE_MS_DEFAULT));
        let (kind, level) = match consumers {
            _ if is_paused => (&GROUP_PAUSED, Warning),
            Some(0) if group.has_consumers() && lag <= limit => return,
            Some(0) if group.has_consumers() => (&GROUP_LAGS, Warning),
            Some(0) if may_wait && idle_ms.is_some() => return,
            Some(0) if may_wait && lag <= limit => (&GROUP_WITHOUT_CONSUMER, Note),
            Some(0) => (&GROUP_WITHOUT_CONSUMER, Warning),
            // A batch job begins each run with a large lag.
            _ if lag > limit && idle_ms.is_none() => (&GROUP_LAGS, Warning),
            _ => return,
        };
        let behind =
            group.summary().flat_map(|summary| &summary.topics).filter(|topic| topic.lag > 0);
        self.add(kind, name)
            .level_if(true, level)
            .with("lag", TemplateValue::Count(lag))
            .with("limit", TemplateValue::Count(limit))
            .with("consumers", consumers.filter(|it| *it > 0).map(TemplateValue::count))
            .with("time", waiting_ms.map(|ms| TemplateValue::Seconds(ms / 1000)))
            .with("idle", idle_ms.map(|ms| TemplateValue::Seconds(ms / 1000)))
            .with(
                "topics",
                TemplateValue::names(behind.map(|it| &it.topic).collect::<BTreeSet<_>>()),
            );
    }

    /// One finding for each topic and cause, about the queue that has stood still for the longest time.
    fn stuck_queues(&mut self, name: &str, group: &GroupSnapshot) {
        let mut by_cause = BTreeMap::<_, Vec<_>>::new();
        for BrokerEntry { source, summary, .. } in &group.parts {
            let all = summary.stuck.iter().map(|it| (false, it));
            for (is_slow, it) in all.chain(summary.slow.iter().map(|it| (true, it))) {
                by_cause.entry((&it.topic, it.cause)).or_default().push((
                    is_slow,
                    &source.key.name,
                    it,
                ));
            }
        }
        for ((topic, cause), all) in by_cause {
            let first =
                all.iter().min_by_key(|(is_slow, _, it)| (*is_slow, std::cmp::Reverse(it.millis)));
            let Some(&(is_slow, broker, queue)) = first else { continue };
            let is_connected = |id: &String| {
                group.clients().is_none_or(|all| all.iter().any(|it| it.client_id == *id))
            };
            let kind = match cause {
                _ if !queue.client.as_ref().is_none_or(is_connected) => &QUEUE_LOCKED,
                StuckCause::NotRead => &QUEUE_NOT_READ,
                StuckCause::NotFinished => &QUEUE_STUCK,
                StuckCause::NotCommitted => &QUEUE_NOT_COMMITTED,
                StuckCause::Unknown => &QUEUE_WAITS,
            };
            let is_chosen = cause == StuckCause::NotRead
                && group.summary().any(|it| it.chooses_queues)
                && queue.last_read.is_none();
            let mut refusals =
                self.snapshot.answers().flat_map(|(_, it)| it.refusals.iter().flatten());
            // The message is to blame only if the consumer goes on elsewhere, and may commit.
            let may_skip = !is_slow
                && group.blocked().count() == 1
                && !refusals
                    .any(|it| it.group.as_deref() == Some(name) && is_cause(it, Some(group)));
            let (read, plain) = (queue.last_read.as_ref(), |it: &String| TemplateValue::plain(it));
            let reader = read.and_then(|it| it.client.as_ref());
            // Any consumer may have popped last.
            let holder =
                queue.client.as_ref().or(reader.filter(|_| !group.summary().any(|it| it.pops)));
            let waiting = all.iter().map(|(.., it)| it.waiting).fold(0, i64::saturating_add);
            self.add(kind, name)
                .level_if(is_slow || is_chosen, Note)
                .with("topic", plain(topic))
                .with("broker", plain(broker))
                .with("servers", TemplateValue::names([broker]))
                .with("queue", TemplateValue::plain(queue.queue_id))
                .with("queues", TemplateValue::count(all.len()))
                .with("offset", TemplateValue::plain(queue.offset))
                .with("skipped", may_skip.then(|| TemplateValue::plain(queue.offset)))
                .with("waiting", TemplateValue::Count(waiting))
                .with("time", TemplateValue::Seconds(queue.millis / 1000))
                .with("ago", read.map(|it| TemplateValue::Seconds(it.millis / 1000)))
                .with("answer", read.map(|it| TemplateValue::Words(vec![answer_text(it.answer)])))
                .with("reader", reader.map(plain))
                .with("holder", holder.map(plain))
                .with("client", queue.client.as_ref().map(plain));
        }
    }

    /// Members that disagree, side by side. During a deployment that is a note.
    fn members(&mut self, name: &str, group: &GroupSnapshot) {
        let is_changing = group.summary().any(|summary| summary.is_changing);
        let shared = BTreeSet::from_iter(group.summary().flat_map(|it| &it.shared_client_ids));
        let twins = (!shared.is_empty()).then(|| group.clients()).flatten().into_iter().flatten();
        let twins = twins.filter(|it| shared.contains(&it.client_id));
        if let Some(twins) =
            TemplateValue::names(twins.map(|it| format!("{} ({})", it.client_id, it.client_addr)))
        {
            self.add(&CLIENT_ID_SHARED, name).with("clients", twins);
        }
        let mut topics = BTreeSet::new();
        for BrokerEntry { source, summary, .. } in &group.parts {
            for shared in summary.shared_queues.iter().filter(|it| topics.insert(&it.topic)) {
                self.add(&QUEUE_SHARED, name)
                    .level_if(summary.chooses_queues, Note)
                    .with("topic", TemplateValue::plain(&shared.topic))
                    .with("queue", TemplateValue::plain(shared.queue_id))
                    .with("broker", TemplateValue::plain(&source.key.name))
                    .with("clients", TemplateValue::names(&shared.clients));
            }
        }
        if group.summary().any(|summary| summary.mixed) {
            self.add(&GROUP_MIXED, name).level_if(is_changing, Note);
        }
        if let sets @ [_, ..] = group.subscriptions() {
            let declared = sets.iter().map(|set| {
                let filters =
                    set.filters.iter().map(|it| format!("{}: {}", it.topic, it.expression));
                let all = Vec::from_iter(
                    set.message_model.iter().map(ToString::to_string).chain(filters),
                );
                let client = set.clients.first().map_or("", String::as_str);
                format!("{client} ({})", names::shown(&all.join("; ")))
            });
            let topics: BTreeSet<_> =
                sets.iter().flat_map(|it| &it.filters).map(|it| &it.topic).collect();
            self.add(&SUBSCRIPTIONS_DIFFER, name)
                .level_if(is_changing, Note)
                .with("filters", TemplateValue::names(declared))
                .with("topics", TemplateValue::names(topics));
        }
    }

    /// The faults of a connected group that its lag does not show.
    fn deliveries(&mut self, name: &str, group: &GroupSnapshot) {
        let pops = group.summary().any(|summary| summary.pops);
        for miss in group.filter_misses() {
            let finding = match miss.similar {
                Some((wanted, found)) => self
                    .add(&TAG_DIFFERS, name)
                    .with("wanted", TemplateValue::Plain(wanted))
                    .with("found", TemplateValue::Plain(found)),
                None => self
                    .add(&FILTER_TAKES_NONE, name)
                    .with("tag", miss.newest_tag.map(TemplateValue::Plain)),
            };
            finding
                .with("topic", TemplateValue::Plain(miss.topic))
                .with("filter", TemplateValue::Plain(miss.expression))
                .with("messages", TemplateValue::count(miss.messages));
        }
        if let Some(all) = self.snapshot.unread.get(name) {
            let messages = all.iter().map(|it| it.messages).fold(0, i64::saturating_add);
            let finding = if pops {
                self.add(&BROKER_WITHOUT_GRPC, name)
            } else {
                let is_chosen = all.iter().all(|it| it.is_chosen);
                self.add(&BROKER_WITHOUT_CONSUMER, name).level_if(is_chosen, Note)
            };
            finding
                .with("messages", TemplateValue::Count(messages))
                .with(
                    "brokers",
                    TemplateValue::names(all.iter().map(|it| &it.broker).collect::<BTreeSet<_>>()),
                )
                .with(
                    "topics",
                    TemplateValue::names(all.iter().map(|it| &it.topic).collect::<BTreeSet<_>>()),
                );
        }
        let recent =
            group.summary().fold(LastMinuteCounts::default(), |sum, it| sum.plus(it.recent));
        let is_connected = group.summary().any(|summary| summary.connected_millis.is_some());
        if is_connected
            && recent.retries >= RETRIES_PER_MINUTE_MIN
            && recent.retries > recent.deliveries / 2
        {
            self.add(&MANY_RETRIES, name)
                .with("retries", TemplateValue::count(recent.retries))
                .with("deliveries", TemplateValue::count(recent.deliveries))
                .with("acks", (pops || recent.acks > 0).then(|| TemplateValue::count(recent.acks)));
        }
    }

    fn gaps(&mut self) {
        let mut by_broker = BTreeMap::<_, Vec<&FailedQuery>>::new();
        for gap in &self.snapshot.gaps {
            by_broker.entry((&gap.source.key, &gap.source.addr)).or_default().push(gap);
        }
        for ((key, addr), mut gaps) in by_broker {
            gaps.sort_by_key(|gap| gap.check);
            // Only a super user may see users, and the HTTP port is often closed on purpose.
            let is_minor =
                gaps.iter().all(|gap| matches!(gap.check, QueryKind::Users | QueryKind::Http));
            self.add_at(&UNCHECKED, key, addr)
                .level_if(is_minor, Note)
                .with(
                    "checks",
                    TemplateValue::Words(gaps.iter().map(|gap| words(gap.check)).collect()),
                )
                .detail(Some(&gaps[0].cause));
        }
    }
}

const NO_MASTER_KNOWN_TEXT: LocalizedText = ["it knows no master", "它不知道主节点的地址"];

/// Parts of a slave's own words, as `docs/help/slave-does-not-follow.md` lists them.
const NOT_FOLLOWING_CAUSES: [(&str, LocalizedText); 12] = [
    ("belongs to replica set", ["the master is of another replica set", "主节点属于其他副本组"]),
    ("the store of this master is empty", ["the master's store is empty", "主节点的存储为空"]),
    ("diverged", ["the two logs differ", "双方的 CommitLog 不一致"]),
    ("before the first offset", ["it was away for too long", "它离线的时间过长"]),
    ("two slaves have", ["two slaves have one id", "两个从节点的 ID 相同"]),
    ("another broker name or cluster", ["the names differ", "Broker 名称或集群名称不一致"]),
    ("mappedFileSizeCommitLog", ["the file sizes differ", "CommitLog 文件大小的配置不一致"]),
    ("cannot find the address of", ["the master's name is not in DNS", "无法解析主节点的域名"]),
    ("cannot connect", ["it cannot connect", "无法连接主节点"]),
    ("nothing was heard", ["the master is silent", "主节点没有响应"]),
    ("has not answered yet", ["the master is silent", "主节点没有响应"]),
    ("is not known yet", NO_MASTER_KNOWN_TEXT),
];

const NOT_READY_CAUSES: [(&str, LocalizedText); 3] = [
    ("no controller answers", ["no controller answers", "没有 Controller 响应"]),
    (
        "replication stands still",
        ["its log differs from the master's", "它的 CommitLog 与主节点不一致"],
    ),
    ("messages are refused", ["its disk is full", "磁盘已满"]),
];

/// The cause in a server's English words, in both languages.
fn cause_in(told: &str, causes: &[(&str, LocalizedText)]) -> Option<LocalizedText> {
    causes.iter().find(|(part, _)| told.contains(part)).map(|(_, words)| *words)
}

/// Whether a refusal goes on, and may hit the consumers of `group`.
fn is_cause(refusal: &Refusal, group: Option<&GroupSnapshot>) -> bool {
    let all = group
        .into_iter()
        .flat_map(|it| &it.parts)
        .flat_map(|it| it.summary.clients.iter().flatten());
    let mut hosts =
        all.map(|it| it.client_addr.parse::<SocketAddr>().ok().map(|it| it.ip())).peekable();
    refusal.state != RefusalState::Past
        && (hosts.peek().is_none() || hosts.any(|it| it.is_none() || it == refusal.client))
}

/// The known name that `name` is likely a misspelling of.
pub(super) fn similar<'a, T>(name: &str, known: &'a BTreeMap<String, T>) -> Option<&'a str> {
    let known = known.keys().map(String::as_str);
    let in_namespace = |long: &str, short: &str| {
        long.strip_suffix(short).is_some_and(|it| it.ends_with('%') && !it.starts_with('%'))
    };
    let other_namespace = known.clone().find(|it| in_namespace(it, name) || in_namespace(name, it));
    other_namespace.or_else(|| {
        skua_config::nearest(name, known.filter(|it| it.len().abs_diff(name.len()) <= 4))
    })
}

fn requests(operation: &ClientOperation) -> LocalizedText {
    match operation {
        ClientOperation::Connect => ["connections", "连接"],
        ClientOperation::Route => ["questions for the route", "路由查询"],
        ClientOperation::Heartbeat => ["heartbeats", "心跳"],
        ClientOperation::Send => ["sends", "发送"],
        ClientOperation::Consume => ["requests of consumers", "消费请求"],
        ClientOperation::Register => ["registrations of brokers", "Broker 注册"],
        ClientOperation::Other => ["requests of tools", "工具的请求"],
    }
}

fn answer_text(answer: ReadAnswer) -> LocalizedText {
    match answer {
        ReadAnswer::Messages => ["earlier messages", "更早的消息"],
        ReadAnswer::AskAgain => ["the answer to ask again", "请重试"],
        ReadAnswer::OffsetMoved => ["another offset", "另一个位点"],
        ReadAnswer::NoMessage => ["no message", "没有消息"],
    }
}

/// True if the log stops growing within `seconds`, because its old files expire as fast as new ones come.
fn expires_in_time(answer: &BrokerState, state: &RetentionState, seconds: u64) -> bool {
    let fits = || {
        let reserved =
            answer.setting("fileReservedTime")?.parse::<f64>().ok()? * HOUR_SECONDS as f64;
        let log = answer.status.log_end? as f64 - answer.status.log_start? as f64;
        let oldest = answer.status.first_stored_at.filter(|at| *at > 0)? as f64;
        let age = (answer.asked_at.0 as f64 - oldest) / 1000.0;
        // The log must be old enough, and it must have room for a whole retention at this rate.
        Some(age.min(log / state.bytes_per_second.max(1) as f64) + seconds as f64 >= reserved)
    };
    fits().unwrap_or(false)
}

/// True if the oldest file is due for deletion, but the object store has no copy of it.
fn waits_for_copy(state: &RetentionState) -> bool {
    state.kept_for == Some(RetentionReason::TieredStore)
}

/// False if a slave says that it does not follow, or knows no master.
fn follows(answer: &BrokerState) -> bool {
    let knows_none = |ha: &HaRuntimeInfo| {
        !ha.master && ha.ha_client_runtime_info.master_addr.as_deref().is_none_or(str::is_empty)
    };
    answer.status.not_following.is_none() && !answer.ha.as_ref().is_some_and(knows_none)
}

fn words(check: QueryKind) -> LocalizedText {
    match check {
        QueryKind::Groups => ["the progress of all groups", "全部消费组的进度"],
        QueryKind::Topics => ["the state of all topics", "全部主题的状态"],
        QueryKind::Settings => ["its settings", "它的配置"],
        QueryKind::Replication => ["the state of its replication", "复制状态"],
        QueryKind::Members => ["the members of its Raft group", "其 Raft 组的成员"],
        QueryKind::Refusals => ["the requests that it refuses", "被它拒绝的请求"],
        QueryKind::Users => ["its users and rules", "它的用户和规则"],
        QueryKind::Http => ["the pages of its HTTP port", "其 HTTP 端口的页面"],
    }
}

fn kept_for(reason: RetentionReason) -> LocalizedText {
    let chinese = match reason {
        RetentionReason::Timers => "定时消息",
        RetentionReason::DelayedMessages => "延时消息或重试消息",
        RetentionReason::PoppedMessages => "尚未确认的消息",
        RetentionReason::OpenTransactions => "未完成的事务",
        RetentionReason::TieredStore => "尚未复制到对象存储的消息",
        _ => "仍在等待的消息",
    };
    [reason.text(), chinese]
}

fn is_loopback(addr: &str) -> bool {
    match addr.parse::<SocketAddr>() {
        Ok(addr) => addr.ip().is_loopback(),
        Err(_) => addr.rsplit_once(':').is_some_and(|(host, _)| {
            host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
        }),
    }
}
