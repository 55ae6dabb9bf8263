//! The rules for ids, elections and sync-state sets, case by case.

use skua_controller::{
    BROKER_NAMES_MAX, BrokerSet, BrokerSetTable, Controller, ControllerError, ElectionTrigger,
    REPLICAS_MAX,
};
use skua_protocol::Millis;
use skua_protocol::body::SyncStateSet;
use skua_protocol::request::BrokerHeartbeat;
use skua_protocol::service::ConnectionId;

use crate::{CLUSTER, NAME, address, heartbeat};

#[derive(Default)]
struct Lab {
    controller: Controller,
    now: Millis,
}

fn code<T>(result: Result<T, ControllerError>) -> i32 {
    result.map_or_else(|refusal| refusal.code() as i32, |_| 0)
}

impl Lab {
    fn empty() -> Self {
        let mut lab = Self::default();
        lab.controller.lead(BrokerSetTable::new(), lab.now);
        lab
    }

    /// Broker 1 is master, 2 and 3 are in sync, and 4 lags.
    fn new() -> Self {
        let mut lab = Self::empty();
        for id in 1..=4 {
            assert_eq!(lab.apply(id, &address(id)), 0);
            lab.hear(heartbeat(id));
        }
        assert_eq!(
            (lab.elect(ElectionTrigger::AskedBy(1)), lab.alter(1, 1, &[1, 2, 3], 1)),
            (0, 0)
        );
        lab
    }

    fn set(&self) -> &BrokerSet {
        self.controller.get(NAME).expect("a known name")
    }

    fn master(&self) -> (Option<i64>, i32) {
        (self.set().master, self.set().master_epoch)
    }

    fn apply(&mut self, id: i64, check: &str) -> i32 {
        code(self.controller.apply_id(CLUSTER, NAME, id, check, self.now))
    }

    fn register(&mut self, id: i64) -> i32 {
        code(self.controller.register(CLUSTER, NAME, id, &address(id), self.now))
    }

    fn elect(&mut self, ballot: ElectionTrigger) -> i32 {
        code(self.controller.elect(NAME, ballot, self.now))
    }

    fn alter(&mut self, master: i64, epoch: i32, ids: &[i64], sync_state_set_epoch: i32) -> i32 {
        let set =
            SyncStateSet { sync_state_set: ids.iter().copied().collect(), sync_state_set_epoch };
        code(self.controller.alter(NAME, master, epoch, set, self.now))
    }

    fn clean(&mut self, ids: &[i64], also_living: bool) -> i32 {
        code(self.controller.clean(NAME, &ids.iter().copied().collect(), also_living, self.now))
    }

    fn hear(&mut self, beat: BrokerHeartbeat) -> i32 {
        let on = ConnectionId(beat.broker_id.expect("an id") as u64);
        code(self.controller.heartbeat(on, &beat, self.now))
    }

    fn kill(&mut self, ids: &[u64]) {
        ids.iter().for_each(|id| self.controller.closed(ConnectionId(*id), self.now));
    }

    fn pass(&mut self, seconds: u32, living: &[i64]) {
        for _ in 0..seconds {
            self.now = self.now.plus(1000);
            living.iter().for_each(|id| assert_eq!(self.hear(heartbeat(*id)), 0));
            self.controller.run_due(self.now);
        }
    }

    /// Lets the controller follow during `meanwhile`, and then lead.
    fn lead_after(&mut self, meanwhile: impl FnOnce(&mut Self)) {
        let table = self.controller.table().expect("it leads").clone();
        self.controller.follow();
        assert_eq!(self.register(1), 2007);
        meanwhile(self);
        self.controller.lead(table, self.now);
    }
}

#[test]
fn the_member_with_the_longest_log_is_elected_when_the_masters_connection_ends() {
    for (second, third, wanted) in
        [((1, 5, 9), (0, 900, 0), 2), ((1, 5, 0), (1, 3 << 30, 9), 3), ((1, 5, 9), (1, 5, 0), 3)]
    {
        let mut lab = Lab::new();
        for (id, (epoch, end, priority)) in [(2, second), (3, third), (4, (1, 9 << 30, 0))] {
            let (epoch, max_offset, election_priority) = (Some(epoch), Some(end), Some(priority));
            lab.hear(BrokerHeartbeat { epoch, max_offset, election_priority, ..heartbeat(id) });
        }
        lab.kill(&[1]);
        assert_eq!((lab.master(), &lab.set().in_sync), ((Some(wanted), 2), &[wanted].into()));
    }
}

#[test]
fn a_new_leader_listens_for_a_whole_timeout_before_it_replaces_a_silent_master() {
    let mut lab = Lab::new();
    lab.lead_after(|lab| lab.pass(60, &[]));
    lab.pass(9, &[2]);
    assert_eq!((lab.elect(ElectionTrigger::AskedBy(2)), lab.master()), (0, (Some(1), 1)));
    lab.pass(1, &[2]);
    assert_eq!(lab.master(), (Some(2), 2));
}

#[test]
fn a_master_that_died_with_the_old_leader_is_replaced_at_once() {
    let mut lab = Lab::new();
    lab.lead_after(|lab| lab.kill(&[1]));
    lab.controller.run_due(lab.now);
    assert_eq!(lab.master(), (Some(2), 2));
}

#[test]
fn a_controller_that_stood_still_replaces_nobody() {
    let mut lab = Lab::new();
    lab.now = lab.now.plus(60_000);
    lab.pass(1, &[2]);
    assert_eq!(lab.master(), (Some(1), 1));
}

#[test]
fn a_replica_that_lags_is_elected_only_if_that_is_allowed() {
    let mut lab = Lab::new();
    lab.kill(&[3, 2, 1]);
    lab.pass(30, &[4]);
    assert_eq!(
        [lab.elect(ElectionTrigger::AskedBy(4)), lab.elect(ElectionTrigger::Designated(4))],
        [2012; 2]
    );
    assert_eq!(lab.master(), (None, 2));
    lab.pass(1, &[3, 4]);
    assert_eq!(lab.master(), (Some(3), 3));
    lab.controller.allows_unclean = true;
    lab.kill(&[3]);
    assert_eq!(lab.master(), (Some(4), 4));
}

#[test]
fn brokers_that_have_restarted_unnoticed_give_way_to_those_that_have_kept_their_logs() {
    let mut lab = Lab::new();
    lab.register(2);
    lab.hear(BrokerHeartbeat { max_offset: Some(7), ..heartbeat(2) });
    lab.register(1);
    assert_eq!(lab.master(), (Some(3), 2));
    lab.register(3);
    assert_eq!((lab.elect(ElectionTrigger::AskedBy(3)), lab.master()), (0, (Some(3), 4)));
}

#[test]
fn wrong_changes_of_the_set_get_javas_codes() {
    let mut lab = Lab::new();
    lab.kill(&[4]);
    assert_eq!(lab.alter(2, 0, &[1, 2, 3], 0), 2013);
    assert_eq!(lab.alter(2, 0, &[9], 0), 2002);
    assert_eq!(lab.alter(1, 0, &[9], 0), 2000);
    assert_eq!(lab.alter(1, 1, &[9], 0), 2001);
    assert_eq!(lab.alter(1, 1, &[9], 2), 2003);
    assert_eq!(lab.alter(1, 1, &[4], 2), 2006);
    assert_eq!(lab.alter(1, 1, &[2], 2), 2013);
    assert_eq!(lab.alter(1, 1, &[1], 2), 0);
}

#[test]
fn an_id_is_never_given_twice() {
    assert_eq!(Lab::empty().apply(2, "a:1;5"), 2014);
    let mut lab = Lab::new();
    assert_eq!([lab.apply(4, &address(4)), lab.apply(4, "a:1;5")], [0, 2014]);
    assert_eq!(
        [lab.clean(&[4], false), lab.clean(&[], false), lab.clean(&[4], true)],
        [2009, 2009, 0]
    );
    assert_eq!([lab.apply(4, "a:1;5"), lab.register(4), lab.apply(9, "a:1;5")], [2014, 2010, 0]);
    assert_eq!(lab.controller.next_id(NAME).ok(), Some(10));
    assert_eq!(code(lab.controller.apply_id("Other", NAME, 10, "a:1;5", lab.now)), 2005);
}

#[test]
fn an_operator_chooses_the_master_when_all_members_are_cleaned() {
    let mut lab = Lab::new();
    lab.kill(&[3, 2, 1]);
    assert_eq!([lab.clean(&[1, 2, 3], false), lab.elect(ElectionTrigger::AskedBy(4))], [0, 2012]);
    assert_eq!((lab.elect(ElectionTrigger::Designated(4)), lab.master()), (0, (Some(4), 3)));
    assert_eq!([lab.clean(&[], true), code(lab.controller.get(NAME))], [0, 2008]);
}

#[test]
fn brokers_of_other_controllers_keep_their_ids_and_wait_for_an_operator() {
    let mut lab = Lab::empty();
    lab.hear(BrokerHeartbeat { epoch: Some(7), ..heartbeat(3) });
    assert_eq!(
        [lab.apply(1, "new:1;5"), lab.register(2), lab.apply(4, "new:1;5")],
        [2014, 0, 2014]
    );
    lab.pass(1, &[2]);
    assert_eq!(
        [lab.elect(ElectionTrigger::AskedBy(2)), lab.elect(ElectionTrigger::Designated(3))],
        [2012, 0]
    );
    assert_eq!(lab.master(), (Some(3), 108));
}

#[test]
fn tables_are_bounded_and_known_brokers_are_always_heard() {
    let mut lab = Lab::new();
    let added = (5..200).filter(|id| lab.apply(*id, "a:1;5") == 0).count();
    assert_eq!(added + 4, REPLICAS_MAX);
    lab.pass(11, &[]);
    let (mut applied, mut heard) = (1, 0);
    for name in (0..BROKER_NAMES_MAX + 9).map(|nth| nth.to_string()) {
        applied += usize::from(lab.controller.apply_id(CLUSTER, &name, 1, "a:1", lab.now).is_ok());
        heard += usize::from(
            lab.hear(BrokerHeartbeat { broker_name: name.into(), ..heartbeat(9) }) == 0,
        );
    }
    assert_eq!((applied, heard, lab.hear(heartbeat(1))), (BROKER_NAMES_MAX, BROKER_NAMES_MAX, 0));
}

#[test]
fn a_copy_of_a_store_gets_its_id_only_when_the_original_is_lost() {
    let mut lab = Lab::new();
    let copy = BrokerHeartbeat { broker_addr: "copy:1".into(), ..heartbeat(1) };
    let register =
        |lab: &mut Lab| code(lab.controller.register(CLUSTER, NAME, 1, "copy:1", lab.now));
    assert_eq!([register(&mut lab), lab.hear(copy.clone())], [2014; 2]);
    assert_eq!(lab.master(), (Some(1), 1));
    lab.kill(&[1]);
    assert_eq!([register(&mut lab), lab.hear(copy), lab.hear(heartbeat(1))], [0, 0, 2014]);
}

#[test]
fn a_table_from_a_backup_elects_nobody() {
    let mut lab = Lab::new();
    for (id, master) in [(4, (Some(1), 1)), (2, (None, 0))] {
        lab.hear(BrokerHeartbeat { epoch: Some(7), ..heartbeat(id) });
        lab.pass(1, &[1]);
        assert_eq!(lab.master(), master);
    }
    assert_eq!(
        [lab.elect(ElectionTrigger::AskedBy(1)), lab.elect(ElectionTrigger::Designated(2))],
        [2012, 0]
    );
    assert_eq!(lab.master(), (Some(2), 108));
}

#[test]
fn a_member_that_has_fallen_silent_is_the_last_choice() {
    let mut lab = Lab::new();
    lab.pass(3, &[1, 3]);
    lab.kill(&[1]);
    assert_eq!(lab.master(), (Some(3), 2));
}

#[test]
fn a_broker_of_another_replica_set_is_never_elected() {
    let mut lab = Lab::new();
    let of = |set: &str, id| BrokerHeartbeat { replica_set_id: Some(set.into()), ..heartbeat(id) };
    assert_eq!([lab.hear(of("b", 2)), lab.hear(of("a", 1))], [0, 0]);
    lab.controller.run_due(lab.now);
    assert_eq!(lab.set().replica_set_id, "a".parse().ok(), "only the master's id is recorded");
    assert_eq!([lab.hear(of("b", 2)), lab.elect(ElectionTrigger::Designated(2))], [2005, 2012]);
    // A follower has no table, so it hears everybody.
    lab.lead_after(|lab| assert_eq!(lab.hear(of("b", 2)), 0));
    assert_eq!(
        [lab.elect(ElectionTrigger::Designated(2)), lab.elect(ElectionTrigger::Designated(3))],
        [2012, 0]
    );
}
