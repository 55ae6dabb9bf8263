//! Service is back within 5 s after a connection or the network was silent.

use skua_sim::scenario::{Server, message, scenario};

use super::TOPIC;

#[test]
fn members_replace_connections_that_drop_their_bytes() {
    scenario(|sim| {
        let group = sim.raft_group(3, "flushDiskType=SYNC_FLUSH");
        group.leader().wait_send(TOPIC);
        let ended = || group.members.iter().map(|one| one.logged("no connection")).sum::<usize>();
        let before = ended();
        sim.sleep(20_000);
        assert_eq!(ended(), before, "idle connections stay");

        let began = sim.now();
        group.black_hole();
        let stores = |member: &Server| {
            member.call_within(100, message(TOPIC, 0, "body", "")).is_some_and(|it| it.code == 0)
        };
        sim.until("a send", || group.members.iter().any(stores));
        assert!(sim.now().since(began) <= 5000, "{} ms", sim.now().since(began));
        sim.wait_same_logs(&group.members);
    });
}

#[test]
fn a_broker_registers_soon_after_a_long_partition() {
    scenario(|sim| {
        let (broker, name_server) = (sim.broker(""), sim.first_name_server());
        for ms in [200_000, 207_300, 214_600, 221_900] {
            sim.cut(&broker, &name_server);
            sim.sleep(ms);
            assert_eq!(name_server.id_of(&broker), None);
            sim.heal_network();
            sim.within(5000, "the registration", || name_server.id_of(&broker).is_some());
        }
    });
}
