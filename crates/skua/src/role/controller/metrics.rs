//! The health and the metrics of a controller. Names and labels without `skua_` are RocketMQ's
//! (Java: `ControllerMetricsConstant`).

use std::sync::Arc;

use skua_node::{ControllerMetrics, ControllerService, OperationMetrics};
use skua_protocol::names;
use skua_protocol::sync::lock;
use skua_raft::RaftRole;
use skua_remoting::tls::ServerTls;

use crate::http::{Distribution, MetricFamily, MetricsSource, metric};
use crate::role::metrics::{MetricsByPort, of_certificate, of_ports};

pub(crate) struct ControllerMetricsSource {
    pub service: Arc<ControllerService>,
    pub ports: MetricsByPort,
    pub tls: Arc<ServerTls>,
}

impl ControllerMetricsSource {
    fn of_table(&self, [address, group, id]: Labels<'_>) -> [MetricFamily; 3] {
        let mut alive = MetricFamily::of(metric::CONTROLLER_BROKERS);
        let mut masters = MetricFamily::of(metric::CONTROLLER_HAS_MASTER);
        let mut in_sync = MetricFamily::of(metric::CONTROLLER_IN_SYNC);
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

impl MetricsSource for ControllerMetricsSource {
    /// A controller stays ready when it loses its leader, because its name server must stay in service.
    fn why_not_ready(&self) -> Vec<String> {
        let diverged =
            "the other controllers have another log; start this one with an empty folder";
        let status = self.service.group.status();
        let reasons =
            [(status.diverged, diverged), (!status.has_caught_up, names::CATCHING_UP_REASON)];
        let reasons = reasons.into_iter().filter(|(holds, _)| *holds).map(|(_, it)| it.to_owned());
        self.service.failure().into_iter().chain(reasons).collect()
    }

    fn metrics(&self) -> Vec<MetricFamily> {
        let (status, store) = (self.service.group.status(), &self.service.store);
        let own = status.peers.iter().find(|peer| peer.id == status.id);
        let (address, id) = (own.map_or("", |own| &own.address), status.id.to_string());
        let labels = [("address", address), ("group", &status.group), ("peer_id", &id)];
        let role: u32 = match status.role {
            RaftRole::Candidate => 1,
            RaftRole::Follower { .. } => 2,
            RaftRole::Leader { .. } => 3,
        };
        let bytes = store.appended().0.saturating_sub(store.min_physical_offset().0);
        let mut all = vec![
            MetricFamily::of(metric::CONTROLLER_ROLE).with(labels, role),
            MetricFamily::of(metric::CONTROLLER_DISK_USAGE).with(labels, bytes),
            MetricFamily::of(metric::CONTROLLER_HAS_LEADER)
                .with(labels, u32::from(status.leader.is_some())),
        ];
        all.extend(self.of_table(labels));
        all.extend(of_certificate("controller", &self.tls));
        all.extend(of_counters(&lock(&self.service.counters), labels));
        all.extend(of_ports(&self.ports));
        all
    }
}

fn of_counters(
    counters: &ControllerMetrics,
    [address, group, id]: Labels<'_>,
) -> [MetricFamily; 5] {
    let mut requests = MetricFamily::of(metric::CONTROLLER_REQUESTS);
    let mut latency = MetricFamily::of(metric::CONTROLLER_REQUEST_LATENCY);
    for (name, calls) in &counters.requests {
        let name = format!("controller_{}", name.trim_start_matches("CONTROLLER_")).to_lowercase();
        let kind = ("request_type", name.as_str());
        for (result, count) in calls.results() {
            requests.add([address, group, id, kind, ("request_handle_status", result)], count);
        }
        latency.add_distribution([address, group, id, kind], durations(calls));
    }
    let mut appends = MetricFamily::of(metric::CONTROLLER_APPENDS);
    let mut append_latency = MetricFamily::of(metric::CONTROLLER_APPEND_LATENCY);
    let kind = ("dledger_operation", "append");
    for (result, count) in counters.appends.results() {
        appends.add([address, group, id, kind, ("dLedger_operation_status", result)], count);
    }
    append_latency.add_distribution([address, group, id, kind], durations(&counters.appends));
    let mut elections = MetricFamily::of(metric::CONTROLLER_ELECTIONS);
    for (name, (cluster, counts)) in &counters.elections {
        let (cluster, name) = (("cluster", cluster.as_str()), ("broker_set", name.as_str()));
        for (result, count) in ["no_master_elected", "new_master_elected"].into_iter().zip(counts) {
            elections.add([address, group, id, cluster, name, ("election_result", result)], *count);
        }
    }
    [requests, latency, appends, append_latency, elections]
}

type Labels<'a> = [(&'static str, &'a str); 3];

fn durations(calls: &OperationMetrics) -> Distribution {
    Distribution { ranges: calls.durations().into(), sum: calls.micros }
}
