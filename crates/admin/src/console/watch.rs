//! Measures a cluster again and again, so that lists are ready and charts have a past.
//!
//! One watch has the account of this process and runs from the start. A visitor sees it only with
//! the right to read the state of the whole cluster. Every other visitor gets a watch that has the
//! visitor's own account, so the brokers decide what it sees.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use skua_cluster::client::{self, ClusterClient};
use skua_cluster::failure::AdminError;
use skua_cluster::findings::catalogue::SubjectKind;
use skua_cluster::findings::{Finding, Severity};
use skua_cluster::survey::{SnapshotCollector, SnapshotScope, http_addr};
use skua_protocol::sync::lock;
use skua_remoting::ClientOptions;

use super::health::ClusterHealth;
use super::metrics::ClusterMetrics;
use super::{Account, Console, RPC_TIMEOUT, accepted};

/// Time between two measurements while somebody looks, and while nobody does.
const ACTIVE_POLL_INTERVAL: Duration = Duration::from_secs(5);
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(60);
/// A pause is at least this many times as long as the measurement, to spare large clusters.
const POLL_BACKOFF_FACTOR: u32 = 2;
/// For a scraper of metrics the pause is longer, because a scraper never goes away.
const SCRAPE_BACKOFF_FACTOR: u32 = 9;
/// Maximum number of subjects with one code in a [`HealthReport`], so that one kind cannot push out the others.
const FINDINGS_PER_CODE_MAX: usize = 50;
/// A visitor's watch ends this long after the last visit.
const MONITOR_IDLE_TIMEOUT: Duration = Duration::from_secs(3600);
const USER_MONITORS_MAX: usize = 8;
/// Longest wait of a page for the first measurement.
const FIRST_SAMPLE_TIMEOUT: Duration = Duration::from_secs(20);
const TICK_INTERVAL: Duration = Duration::from_millis(200);

/// The newest measurements.
#[derive(Default)]
pub(super) struct LatestMeasurements {
    pub health: ClusterHealth,
    pub metrics: ClusterMetrics,
    /// A name server has answered, and the brokers have not refused the account.
    is_success: bool,
    /// Each broker shows the names of its topics and groups to everybody, at its HTTP port.
    has_public_names: bool,
}

/// The last survey of this process, for its metrics.
pub struct HealthReport {
    /// Milliseconds since 1970; `None` before the first survey.
    pub time: Option<i64>,
    pub is_success: bool,
    /// The number of findings with each level.
    pub counts: [(&'static str, usize); 3],
    /// The level, the code and the subject of the findings, the worst first.
    pub findings: Vec<(&'static str, &'static str, String)>,
}

#[derive(Default)]
struct MonitorState {
    seen: Option<Arc<LatestMeasurements>>,
    visited: Option<Instant>,
    scraped: Option<Instant>,
    /// When an action of the console changed the cluster.
    changed: Option<Instant>,
    /// The brokers refuse the account.
    refused: bool,
    /// A broker has accepted it at some time.
    was_accepted: bool,
    ended: bool,
}

/// The thread of a watch ends when the watch is dropped.
type ClusterMonitor = Arc<Mutex<MonitorState>>;

pub struct ClusterMonitors {
    name_servers: Vec<String>,
    /// The watch of this process, and whether it has an account.
    own: Option<(ClusterMonitor, bool)>,
    visitors: Mutex<Vec<(Option<Account>, ClusterMonitor)>>,
}

impl ClusterMonitors {
    /// Watches that begin with the first visitor.
    pub fn new(name_servers: Vec<String>) -> Self {
        Self { name_servers, own: None, visitors: Mutex::default() }
    }

    /// Begins to measure at once, with the account in `options`.
    pub fn started(name_servers: Vec<String>, options: &ClientOptions) -> Result<Self, AdminError> {
        let watches = Self::new(name_servers);
        let own = watches.start(options, true)?;
        let has_account =
            options.hook.is_some() || options.tls.as_ref().is_some_and(|tls| tls.has_certificate());
        Ok(Self { own: Some((own, has_account)), ..watches })
    }

    pub(super) fn cluster(&self, options: &ClientOptions) -> ClusterClient {
        ClusterClient::with(options.clone(), self.name_servers.clone(), RPC_TIMEOUT)
    }

    /// The result of this process's own watch, for readers without an account. Keeps the watch fresh
    /// for the next call. `None` if the watch has no account and the brokers need one.
    pub fn report(&self) -> Option<HealthReport> {
        let (own, has_account) = self.own.as_ref()?;
        let seen = {
            let mut state = lock(own);
            state.scraped = Some(Instant::now());
            (*has_account || !state.refused).then(|| state.seen.clone())?
        };
        // An account must not reveal more names than the metrics of the brokers have.
        let has_public_names = seen.as_ref().is_some_and(|seen| seen.has_public_names);
        let subject = |finding: &Finding| {
            let is_public = matches!(
                finding.about,
                SubjectKind::Broker | SubjectKind::Group | SubjectKind::Topic
            );
            if !has_account || (is_public && has_public_names) {
                finding.of()
            } else {
                format!("({:?})", finding.about).to_lowercase()
            }
        };
        let all = || seen.iter().flat_map(|seen| &seen.health.findings).map(|(finding, _)| finding);
        let mut subjects = BTreeMap::<_, BTreeSet<String>>::new();
        let findings = all().filter(|it| {
            let own = subjects.entry((it.level, it.code())).or_default();
            own.len() < FINDINGS_PER_CODE_MAX && own.insert(subject(it))
        });
        Some(HealthReport {
            time: seen.as_ref().map(|seen| seen.health.time),
            is_success: seen.as_ref().is_some_and(|seen| seen.is_success),
            counts: Severity::ALL
                .map(|level| (level.name(), all().filter(|it| it.level == level).count())),
            findings: findings.map(|it| (it.level.name(), it.code(), subject(it))).collect(),
        })
    }

    /// Lets all watches measure again soon.
    pub(super) fn hurry(&self) {
        let visitors = lock(&self.visitors);
        for watch in visitors.iter().map(|of| &of.1).chain(self.own.iter().map(|own| &own.0)) {
            lock(watch).changed = Some(Instant::now());
        }
    }

    pub(super) async fn seen_by(
        &self,
        by: &Console,
        cluster: &ClusterClient,
    ) -> Result<Arc<LatestMeasurements>, AdminError> {
        let watch = match &self.own {
            Some((own, false)) if by.account.is_none() => own.clone(),
            Some((own, _)) if may_share(own, cluster).await => own.clone(),
            _ => self.of_visitor(by)?,
        };
        let started = Instant::now();
        lock(&watch).visited = Some(started);
        while started.elapsed() < FIRST_SAMPLE_TIMEOUT {
            if let MonitorState { seen: Some(seen), was_accepted, .. } = &*lock(&watch)
                && *was_accepted
            {
                return Ok(seen.clone());
            }
            tokio::time::sleep(TICK_INTERVAL / 4).await;
        }
        Err(AdminError::other("the first measurement of the cluster is not finished yet"))
    }

    fn of_visitor(&self, by: &Console) -> Result<ClusterMonitor, AdminError> {
        let mut visitors = lock(&self.visitors);
        visitors.retain(|(_, watch)| !lock(watch).ended);
        // The list is in the order of the last visits.
        let watch = match visitors.iter().position(|(account, _)| *account == by.account) {
            Some(at) => visitors.remove(at).1,
            None => self.start(&by.options, false)?,
        };
        // A user has only one watch, although several texts can be its password.
        let user = by.account.as_ref().map(|account| &account.user);
        visitors.retain(|(other, _)| other.as_ref().map(|account| &account.user) != user);
        visitors.insert(0, (by.account.clone(), watch.clone()));
        visitors.truncate(USER_MONITORS_MAX);
        Ok(watch)
    }

    fn start(&self, options: &ClientOptions, lasting: bool) -> Result<ClusterMonitor, AdminError> {
        let watch = ClusterMonitor::default();
        let pace = MonitorLoop { watch: Arc::downgrade(&watch), lasting };
        let (options, name_servers) = (options.clone(), self.name_servers.clone());
        let work = move || {
            let cluster = ClusterClient::with(options, name_servers, RPC_TIMEOUT);
            crate::block_on(async {
                pace.run(&cluster).await;
                Ok::<_, AdminError>(())
            })
        };
        match std::thread::Builder::new().name("console-watch".into()).spawn(work) {
            Ok(_) => Ok(watch),
            Err(cause) => Err(AdminError::other(format!("cannot watch the cluster: {cause}"))),
        }
    }
}

/// Whether every broker that answers the watch gives the visitor `Get` on its cluster.
async fn may_share(own: &ClusterMonitor, visitor: &ClusterClient) -> bool {
    let seen = match &*lock(own) {
        MonitorState { seen: Some(seen), refused, was_accepted, .. }
            if !refused && *was_accepted =>
        {
            seen.clone()
        }
        _ => return false,
    };
    let nodes = seen.health.nodes.iter().filter(|node| node.silent.is_none());
    let answers = client::all(nodes.map(|node| visitor.may_read_cluster(&node.addr))).await;
    !answers.is_empty() && !answers.contains(&false)
}

/// The loop of a watch. Each method returns `None` when the watch has ended.
struct MonitorLoop {
    watch: Weak<Mutex<MonitorState>>,
    lasting: bool,
}

impl MonitorLoop {
    fn with<T>(&self, work: impl FnOnce(&mut MonitorState) -> T) -> Option<T> {
        let watch = self.watch.upgrade()?;
        let mut state = lock(&watch);
        let left = state.visited.is_some_and(|at| at.elapsed() > MONITOR_IDLE_TIMEOUT);
        if !self.lasting && (left || state.refused) {
            *state = MonitorState { ended: true, ..MonitorState::default() };
        }
        (!state.ended).then(|| work(&mut state))
    }

    /// Waits for the next measurement after the one that began at `begun`.
    async fn rest(&self, started: Instant) -> Option<()> {
        let often = ACTIVE_POLL_INTERVAL.max(started.elapsed() * (1 + POLL_BACKOFF_FACTOR));
        let scraped = often
            .max((started.elapsed() * (1 + SCRAPE_BACKOFF_FACTOR)).min(IDLE_POLL_INTERVAL / 2));
        let is_due = |state: &mut MonitorState| {
            let watched = state.visited.is_some_and(|at| at.elapsed() < ACTIVE_POLL_INTERVAL * 3);
            let pause = match state.scraped {
                _ if watched => often,
                // Brokers log each refusal.
                _ if state.refused => IDLE_POLL_INTERVAL * 10,
                Some(at) if at.elapsed() < IDLE_POLL_INTERVAL * 2 => scraped,
                _ => often.max(IDLE_POLL_INTERVAL),
            };
            started.elapsed() >= pause
                || (watched && state.changed > Some(started) && !state.refused)
        };
        loop {
            tokio::time::sleep(TICK_INTERVAL).await;
            if self.with(is_due)? {
                return Some(());
            }
        }
    }

    async fn run(&self, cluster: &ClusterClient) -> Option<()> {
        let (mut survey, mut last) =
            (SnapshotCollector::default(), Arc::<LatestMeasurements>::default());
        loop {
            let started = Instant::now();
            let answer = accepted(cluster).await;
            let refused = answer.as_ref().is_err_and(AdminError::is_denied);
            self.with(|state| state.refused = refused)?;
            let snapshot = survey.take(cluster, SnapshotScope::Cluster).await.unwrap_or_default();
            let health = ClusterHealth::after(&last.health, &snapshot);
            let findings = health.findings.iter().map(|(finding, _)| finding);
            let metrics = ClusterMetrics::after(&last.metrics, &snapshot, findings);
            let is_success =
                !refused && !snapshot.name_servers.is_empty() && snapshot.failure().is_none();
            let ports =
                snapshot.answers().map(|(it, answer)| http_addr(&it.addr, answer).is_some());
            let has_public_names = ports.min().unwrap_or(last.has_public_names);
            drop(snapshot);
            let seen =
                Arc::new(LatestMeasurements { health, metrics, is_success, has_public_names });
            let was_accepted = self.with(|state| {
                state.seen = Some(seen.clone());
                state.was_accepted |= answer.is_ok();
                state.was_accepted
            })?;
            if was_accepted {
                last = seen;
            }
            if was_accepted || refused {
                self.rest(started).await?
            } else {
                // The cluster may be starting.
                tokio::time::sleep(TICK_INTERVAL * 5).await
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use skua_cluster::survey::{ClusterSnapshot, NameServer};

    #[test]
    fn metrics_have_no_name_that_only_an_account_may_see() {
        let name_servers = vec![NameServer { addr: "secret:1".into(), registry: Err("no".into()) }];
        let snapshot = ClusterSnapshot { name_servers, ..ClusterSnapshot::default() };
        let subjects = |has_account, refused| {
            let health = ClusterHealth::after(&ClusterHealth::default(), &snapshot);
            let seen = Some(Arc::new(LatestMeasurements {
                health,
                has_public_names: true,
                ..LatestMeasurements::default()
            }));
            let own =
                Arc::new(Mutex::new(MonitorState { seen, refused, ..MonitorState::default() }));
            let watches = ClusterMonitors {
                own: Some((own, has_account)),
                ..ClusterMonitors::new(Vec::new())
            };
            watches.report().map(|mut report| report.findings.remove(0).2)
        };
        assert_eq!(subjects(false, false).as_deref(), Some("secret:1"));
        assert_eq!(subjects(true, false).as_deref(), Some("(nameserver)"));
        assert_eq!(subjects(false, true), None);
    }
}
