//! The health and the metrics of a controller. Names and labels without `skua_` are RocketMQ's
//! (Java: `ControllerMetricsConstant`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use skua_controller::Change;
use skua_protocol::RequestCode;
use skua_protocol::sync::lock;
use skua_raft::Role;

use super::service::ControllerService;
use crate::http::{Distribution, Family, Watched, metric};
use crate::role::watch::{Ports, of_ports};

/// The upper bounds of the histograms, in microseconds.
const BOUNDS: [f64; 7] = [1e2, 1e3, 1e4, 1e5, 1e6, 3e6, f64::INFINITY];

/// The results and durations of one kind of work.
#[derive(Default)]
struct Calls {
    succeeded: u64,
    failed: u64,
    by_duration: [u64; BOUNDS.len()],
    micros: f64,
}

impl Calls {
    fn add(&mut self, is_success: bool, time: Duration) {
        *(if is_success { &mut self.succeeded } else { &mut self.failed }) += 1;
        let micros = time.as_micros() as f64;
        self.by_duration[BOUNDS.partition_point(|bound| *bound < micros)] += 1;
        self.micros += micros;
    }

    fn results(&self) -> [(&'static str, u64); 2] {
        [("success", self.succeeded), ("failed", self.failed)]
    }

    fn durations(&self) -> Distribution {
        Distribution {
            ranges: BOUNDS.into_iter().zip(self.by_duration).collect(),
            sum: self.micros,
        }
    }
}

#[derive(Default)]
pub struct Counters {
    requests: BTreeMap<&'static str, Calls>,
    appends: Calls,
    /// By broker name: the cluster, and the elections without and with a new master.
    elections: BTreeMap<String, (String, [u64; 2])>,
}

impl Counters {
    pub fn answered(&mut self, code: RequestCode, is_success: bool, time: Duration) {
        self.requests.entry(code.name()).or_default().add(is_success, time);
    }

    pub fn appended(&mut self, changes: &[Change], is_confirmed: bool, time: Duration) {
        self.appends.add(is_confirmed, time);
        for change in changes.iter().filter(|_| is_confirmed) {
            match &change.set {
                None => drop(self.elections.remove(&change.name)),
                Some(set) if change.is_election => {
                    let (cluster, counts) = self.elections.entry(change.name.clone()).or_default();
                    cluster.clone_from(&set.cluster);
                    counts[usize::from(set.master.is_some())] += 1;
                }
                Some(_) => {}
            }
        }
    }

    fn figures(&self, [address, group, id]: Labels<'_>) -> [Family; 5] {
        let mut requests = Family::of(metric::CONTROLLER_REQUESTS);
        let mut latency = Family::of(metric::CONTROLLER_REQUEST_LATENCY);
        for (name, calls) in &self.requests {
            let name =
                format!("controller_{}", name.trim_start_matches("CONTROLLER_")).to_lowercase();
            let kind = ("request_type", name.as_str());
            for (result, count) in calls.results() {
                requests.add([address, group, id, kind, ("request_handle_status", result)], count);
            }
            latency.add_distribution([address, group, id, kind], calls.durations());
        }
        let mut appends = Family::of(metric::CONTROLLER_APPENDS);
        let mut append_latency = Family::of(metric::CONTROLLER_APPEND_LATENCY);
        let kind = ("dledger_operation", "append");
        for (result, count) in self.appends.results() {
            appends.add([address, group, id, kind, ("dLedger_operation_status", result)], count);
        }
        append_latency.add_distribution([address, group, id, kind], self.appends.durations());
        let mut elections = Family::of(metric::CONTROLLER_ELECTIONS);
        for (name, (cluster, counts)) in &self.elections {
            let (cluster, name) = (("cluster", cluster.as_str()), ("broker_set", name.as_str()));
            for (result, count) in
                ["no_master_elected", "new_master_elected"].into_iter().zip(counts)
            {
                elections
                    .add([address, group, id, cluster, name, ("election_result", result)], *count);
            }
        }
        [requests, latency, appends, append_latency, elections]
    }
}

type Labels<'a> = [(&'static str, &'a str); 3];

pub struct WatchedController {
    pub service: Arc<ControllerService>,
    pub ports: Ports,
}

impl WatchedController {
    fn of_table(&self, [address, group, id]: Labels<'_>) -> [Family; 3] {
        let mut alive = Family::of(metric::CONTROLLER_BROKERS);
        let mut masters = Family::of(metric::CONTROLLER_HAS_MASTER);
        let mut in_sync = Family::of(metric::CONTROLLER_IN_SYNC);
        self.service.inspect(|controller, now| {
            for (name, set) in controller.table().into_iter().flatten() {
                let labels = [address, group, id, ("cluster", &set.cluster), ("broker_set", name)];
                let living = set.replicas.keys().filter(|id| controller.is_alive(name, **id, now));
                alive.add(labels, living.count());
                masters.add(labels, u32::from(set.master.is_some()));
                in_sync.add(labels, set.in_sync.len());
            }
        });
        [alive, masters, in_sync]
    }
}

impl Watched for WatchedController {
    /// A controller without a leader is ready, because the others must reach it to elect one, and
    /// because its name server must stay in service.
    fn why_not_ready(&self) -> Vec<String> {
        let diverged =
            "the other controllers have another log; start this one with an empty folder";
        let diverged = self.service.group.status().diverged.then(|| diverged.to_owned());
        self.service.failure().into_iter().chain(diverged).collect()
    }

    fn figures(&self) -> Vec<Family> {
        let (status, store) = (self.service.group.status(), &self.service.store);
        let own = status.peers.iter().find(|peer| peer.id == status.id);
        let (address, id) = (own.map_or("", |own| &own.address), status.id.to_string());
        let labels = [("address", address), ("group", &status.group), ("peer_id", &id)];
        let role: u32 = match status.role {
            Role::Candidate => 1,
            Role::Follower { .. } => 2,
            Role::Leader { .. } => 3,
        };
        let bytes = store.appended().0.saturating_sub(store.min_physical_offset().0);
        let mut all = vec![
            Family::of(metric::CONTROLLER_ROLE).with(labels, role),
            Family::of(metric::CONTROLLER_DISK_USAGE).with(labels, bytes),
            Family::of(metric::CONTROLLER_HAS_LEADER)
                .with(labels, u32::from(status.leader.is_some())),
        ];
        all.extend(self.of_table(labels));
        all.extend(lock(&self.service.counters).figures(labels));
        all.extend(of_ports(&self.ports));
        all
    }
}
