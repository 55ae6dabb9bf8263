//! Measures a cluster again and again, so that lists are ready and charts have a past.
//!
//! One watch has the account of this process and runs from the start. A visitor sees it only with
//! the right to read the state of the whole cluster. Every other visitor gets a watch that has the
//! visitor's own account, so the brokers decide what it sees.

use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use skua_protocol::request::GetProducerConnectionList;
use skua_protocol::sync::lock;
use skua_remoting::ClientOptions;

use super::health::Health;
use super::metrics::{Meter, Metrics};
use super::{Account, Console, TIMEOUT, accepted, is_denied};
use crate::client::{self, Cluster};
use crate::failure::Failure;

/// Time between two measurements while somebody looks, and while nobody does.
const OFTEN: Duration = Duration::from_secs(5);
const SELDOM: Duration = Duration::from_secs(60);
/// A pause is at least so many times as long as the measurement, to spare large clusters.
const REST: u32 = 2;
/// A visitor's watch ends this long after the last visit.
const KEPT: Duration = Duration::from_secs(3600);
const VISITORS_MAX: usize = 8;
/// Longest wait of a page for the first measurement.
const FIRST: Duration = Duration::from_secs(20);
const TICK: Duration = Duration::from_millis(200);

/// The newest measurements.
pub(super) struct Seen {
    pub health: Arc<Health>,
    pub metrics: Arc<Metrics>,
}

#[derive(Default)]
struct State {
    health: Option<Arc<Health>>,
    metrics: Option<Arc<Metrics>>,
    visited: Option<Instant>,
    /// When an action of the console changed the cluster.
    changed: Option<Instant>,
    /// The brokers refuse the account.
    refused: bool,
    /// A broker has accepted it at some time.
    was_accepted: bool,
    ended: bool,
}

/// The thread of a watch ends when the watch is dropped.
type Watch = Arc<Mutex<State>>;

pub struct Watches {
    name_servers: Vec<String>,
    /// The watch of this process, and whether it has an account.
    own: Option<(Watch, bool)>,
    visitors: Mutex<Vec<(Option<Account>, Watch)>>,
}

impl Watches {
    /// Watches that begin with the first visitor.
    pub fn new(name_servers: Vec<String>) -> Self {
        Self { name_servers, own: None, visitors: Mutex::default() }
    }

    /// Begins to measure at once, with the account in `options`.
    pub fn started(name_servers: Vec<String>, options: &ClientOptions) -> Result<Self, Failure> {
        let watches = Self::new(name_servers);
        let own = watches.start(options, true)?;
        Ok(Self { own: Some((own, options.hook.is_some())), ..watches })
    }

    pub(super) fn cluster(&self, options: &ClientOptions) -> Cluster {
        Cluster::with(options.clone(), self.name_servers.clone(), TIMEOUT)
    }

    /// Lets all watches measure again soon.
    pub(super) fn hurry(&self) {
        let visitors = lock(&self.visitors);
        for watch in visitors.iter().map(|of| &of.1).chain(self.own.iter().map(|own| &own.0)) {
            lock(watch).changed = Some(Instant::now());
        }
    }

    pub(super) async fn seen_by(&self, by: &Console, cluster: &Cluster) -> Result<Seen, Failure> {
        let watch = match &self.own {
            Some((own, false)) if by.account.is_none() => own.clone(),
            Some((own, _)) if may_share(own, cluster).await => own.clone(),
            _ => self.of_visitor(by)?,
        };
        let begun = Instant::now();
        lock(&watch).visited = Some(begun);
        while begun.elapsed() < FIRST {
            if let State { health: Some(health), metrics: Some(metrics), .. } = &*lock(&watch) {
                return Ok(Seen { health: health.clone(), metrics: metrics.clone() });
            }
            tokio::time::sleep(TICK / 4).await;
        }
        Err(Failure::other("the first measurement of the cluster is not finished yet"))
    }

    fn of_visitor(&self, by: &Console) -> Result<Watch, Failure> {
        let mut visitors = lock(&self.visitors);
        visitors.retain(|(_, watch)| !lock(watch).ended);
        // The list is in the order of the last visits.
        let watch = match visitors.iter().position(|(account, _)| *account == by.account) {
            Some(at) => visitors.remove(at).1,
            None => self.start(&by.options, false)?,
        };
        visitors.insert(0, (by.account.clone(), watch.clone()));
        visitors.truncate(VISITORS_MAX);
        Ok(watch)
    }

    fn start(&self, options: &ClientOptions, lasting: bool) -> Result<Watch, Failure> {
        let watch = Watch::default();
        let pace = Pace { watch: Arc::downgrade(&watch), lasting };
        let cluster = self.cluster(options);
        let work = move || {
            crate::block_on(async {
                tokio::join!(pace.examine(&cluster), pace.count(&cluster));
                Ok::<_, Failure>(())
            })
        };
        match std::thread::Builder::new().name("console-watch".into()).spawn(work) {
            Ok(_) => Ok(watch),
            Err(cause) => Err(Failure::other(format!("cannot watch the cluster: {cause}"))),
        }
    }
}

/// Whether every broker that answers the watch gives the visitor `Get` on its cluster. The request
/// is the cheapest one that needs this right.
async fn may_share(own: &Watch, visitor: &Cluster) -> bool {
    let health = match &*lock(own) {
        State { health: Some(health), refused: false, .. } => health.clone(),
        _ => return false,
    };
    let header = GetProducerConnectionList { producer_group: "CLIENT_INNER_PRODUCER".into() };
    let nodes = health.nodes.iter().filter(|node| node.silent.is_none());
    let answers = client::all(nodes.map(|node| visitor.broker(&node.addr, &header))).await;
    let allows = |answer: &Result<_, Failure>| match answer {
        Ok(_) => true,
        // A denial names the user, and that name may contain the name of the group.
        Err(failure) if is_denied(failure) => false,
        Err(Failure::Refused { remark, .. }) => remark.contains(&*header.producer_group),
        Err(_) => false,
    };
    !answers.is_empty() && answers.iter().all(allows)
}

/// The two loops of a watch. Each returns `None` when the watch has ended.
struct Pace {
    watch: Weak<Mutex<State>>,
    lasting: bool,
}

impl Pace {
    fn with<T>(&self, work: impl FnOnce(&mut State) -> T) -> Option<T> {
        let watch = self.watch.upgrade()?;
        let mut state = lock(&watch);
        let left = state.visited.is_some_and(|at| at.elapsed() > KEPT);
        if !self.lasting && (left || state.refused) {
            *state = State { ended: true, ..State::default() };
        }
        (!state.ended).then(|| work(&mut state))
    }

    /// Waits for the next measurement after the one that began at `begun`.
    async fn rest(&self, begun: Instant) -> Option<()> {
        let often = OFTEN.max(begun.elapsed() * (1 + REST));
        let is_due = |state: &mut State| {
            let watched = state.visited.is_some_and(|at| at.elapsed() < OFTEN * 3);
            let urgent = state.changed > Some(begun) || state.metrics.is_none();
            // Brokers log each refusal.
            let seldom = if state.refused { SELDOM * 10 } else { SELDOM };
            let pause = if watched { often } else { often.max(seldom) };
            begun.elapsed() >= pause || (watched && urgent && !state.refused)
        };
        loop {
            tokio::time::sleep(TICK).await;
            if self.with(is_due)? {
                return Some(());
            }
        }
    }

    async fn examine(&self, cluster: &Cluster) -> Option<()> {
        let mut last = None::<Arc<Health>>;
        loop {
            let begun = Instant::now();
            let answer = accepted(cluster).await;
            let refused = answer.as_ref().is_err_and(is_denied);
            self.with(|state| {
                state.refused = refused;
                state.was_accepted |= answer.is_ok();
            })?;
            if answer.is_ok() || (last.is_some() && !refused) {
                last = Some(Arc::new(Health::after(&last.unwrap_or_default(), cluster).await));
                self.with(|state| state.health.clone_from(&last))?;
            }
            if last.is_none() && !refused {
                // The cluster may be starting.
                tokio::time::sleep(TICK * 5).await
            } else {
                self.rest(begun).await?
            }
        }
    }

    async fn count(&self, cluster: &Cluster) -> Option<()> {
        let mut meter = Meter::default();
        loop {
            while self.with(|state| !state.was_accepted || state.refused)? {
                tokio::time::sleep(TICK / 4).await;
            }
            let begun = Instant::now();
            if let Ok(metrics) = meter.measure(cluster).await {
                self.with(|state| state.metrics = Some(metrics))?;
            }
            self.rest(begun).await?;
        }
    }
}
