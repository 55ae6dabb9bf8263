//! The requests of idle replicas at a name server.

use skua_protocol::RequestCode as Code;
use skua_sim::scenario::{Scenario, Server, request, scenario};

use super::TOPIC;

/// The default of `registerNameServerPeriod`.
const PERIOD_MS: i64 = 30_000;
const PERIODS: usize = 4;

/// Lets the replicas become idle after some messages and a deletion.
fn work_and_rest(sim: &Scenario, master: &Server) {
    master.wait_send(TOPIC);
    master.must(request(Code::DeleteTopicInBroker, &format!("topic={TOPIC}")));
    sim.sleep(2 * PERIOD_MS);
}

#[track_caller]
fn assert_only_registrations(
    sim: &Scenario,
    master: &Server,
    replicas: usize,
    heartbeats: &[Code],
) {
    work_and_rest(sim, master);
    let mut counts = sim.count_requests(&sim.first_name_server(), PERIODS as i64 * PERIOD_MS);
    counts.retain(|(code, _)| heartbeats.iter().all(|it| *it as i32 != *code));
    let codes = Vec::from_iter(counts.iter().map(|(code, _)| *code));
    assert_eq!(codes, [Code::RegisterBroker as i32, Code::QueryDataVersion as i32], "{counts:?}");
    assert!(counts.iter().all(|(_, count)| *count <= replicas * (PERIODS + 1)), "{counts:?}");
}

#[test]
fn idle_replicas_send_only_registrations_and_heartbeats() {
    scenario(|sim| assert_only_registrations(sim, &sim.broker(""), 1, &[]));
    for role in ["ASYNC_MASTER", "SYNC_MASTER"] {
        scenario(|sim| assert_only_registrations(sim, &sim.pair(role, "")[0], 2, &[]));
    }
    scenario(|sim| assert_only_registrations(sim, &sim.raft_group(3, "").leader(), 3, &[]));
    scenario(|sim| assert_only_registrations(sim, &sim.controlled(2, "").wait_in_sync(2), 2, &[]));
    scenario(|sim| {
        let [master, _] = sim.pair("ASYNC_MASTER", "enableSlaveActingMaster=true");
        assert_only_registrations(sim, &master, 2, &[Code::BrokerHeartbeat]);
    });
}

#[test]
fn a_name_server_that_has_lost_its_entries_gets_them_again() {
    scenario(|sim| {
        let [master, _] = sim.pair("ASYNC_MASTER", "");
        work_and_rest(sim, &master);
        let name_server = sim.first_name_server();
        let entries = ["hadSlaves", "deletedTopics"]
            .map(|kind| format!("namespace=skua key={kind}/DefaultCluster/broker-a"));
        for entry in &entries {
            name_server.must(request(Code::DeleteKvConfig, entry));
        }
        name_server.kill();
        name_server.launch();
        sim.within(PERIOD_MS + 5000, "the entries", || {
            entries.iter().all(|it| name_server.try_call(request(Code::GetKvConfig, it)).is_some())
        });
    });
}
