//! One table of cases for all implementations of the broker's trait `Replication`.

use std::cell::Cell;
use std::rc::Rc;

use skua_protocol::ResponseCode::{self, FlushSlaveTimeout, Success, SystemError};
use skua_protocol::{Command, RequestCode as Code};
use skua_sim::scenario::{Scenario, Server, message, request, scenario};

use super::{TOPIC, has_pop_mode, pop_mode, promote_by_hand};

const BODY: &str = "the message of the case";

/// A master with its replicas, and the steps that differ between the electors.
struct Replicas {
    master: Server,
    others: Vec<Server>,
    /// The answer if the copies are late.
    late: ResponseCode,
    /// Asks the master to hand its role to the first of the others.
    handover: Command,
    /// Makes another broker master while the master is cut off, and does not tell the master.
    depose: Box<dyn Fn()>,
}

fn switch(id: i64, to: &Server) -> Command {
    request(Code::HandOver, &format!("brokerId={id} slaveAddress={}", to.addr()))
}

fn fixed(sim: &Scenario) -> Replicas {
    let [master, slave] = sim.pair("SYNC_MASTER", "");
    let (others, handover) = (vec![slave.clone()], switch(1, &slave));
    let (sim, old) = (sim.clone(), master.clone());
    let depose = Box::new(move || {
        sim.cut(&old, &sim.first_name_server());
        promote_by_hand(&slave);
    });
    Replicas { master, others, late: FlushSlaveTimeout, handover, depose }
}

fn controller(sim: &Scenario) -> Replicas {
    let cluster = sim.controlled(2, "");
    let (master, others) = (cluster.brokers[0].clone(), cluster.brokers[1..].to_vec());
    let (sim, handover) = (sim.clone(), switch(2, &others[0]));
    let depose = Box::new(move || {
        sim.cut(&cluster.brokers[0], &cluster.controller);
        cluster.elect(2);
    });
    Replicas { master, others, late: FlushSlaveTimeout, handover, depose }
}

fn raft(sim: &Scenario) -> Replicas {
    let group = sim.raft_group(3, "");
    let master = group.leader();
    let others = group.others(&master).to_vec();
    let id = group.members.iter().position(|it| *it == others[0]).expect("a member");
    let handover = request(Code::RaftControl, &format!("action=transfer id={id}"));
    Replicas { master, others, late: SystemError, handover, depose: Box::new(|| ()) }
}

impl Replicas {
    fn cut_off_master(&self, sim: &Scenario) {
        self.others.iter().for_each(|other| sim.cut(&self.master, other));
    }

    fn successor(&self, sim: &Scenario) -> &Server {
        sim.wait_for("a successor", || self.others.iter().find(|it| it.inside().broker.is_master()))
    }

    /// Sends a request to the master. The cell gets the response code.
    fn begin(&self, sim: &Scenario, request: Command) -> Rc<Cell<Option<i32>>> {
        let code = Rc::new(Cell::new(None));
        let (own, to, result) = (sim.clone(), self.master.addr(), code.clone());
        sim.spawn(async move {
            result.set(own.call(to, request, 20_000).await.ok().map(|answer| answer.code));
        });
        code
    }

    /// Sends a message and a change of a table, and runs `meanwhile`. Returns both response codes.
    fn write(&self, sim: &Scenario, meanwhile: impl FnOnce()) -> [i32; 2] {
        let codes = [message(TOPIC, 0, BODY, ""), pop_mode()].map(|it| self.begin(sim, it));
        meanwhile();
        codes.map(|code| sim.wait_for("an answer", || code.get()))
    }

    /// Keeps the other replicas from copying for a time that causes no election.
    fn delay_copies(&self, sim: &Scenario, meanwhile: impl FnOnce()) {
        let end = self.master.inside().store.appended();
        let steps = || {
            sim.until("the records", || self.master.inside().store.appended() > end);
            sim.sleep(50);
            meanwhile();
        };
        self.others[0].freeze(300, || match self.others.get(1) {
            Some(other) => other.freeze(250, steps),
            None => steps(),
        });
    }
}

fn has_message(broker: &Server) -> bool {
    broker.bodies(TOPIC).iter().any(|body| body == BODY)
}

fn with_each_elector(case: fn(&Scenario, &Replicas)) {
    for (name, start) in
        [("fixed", fixed as fn(&Scenario) -> Replicas), ("controller", controller), ("raft", raft)]
    {
        println!("elector: {name}");
        scenario(|sim| {
            let replicas = start(sim);
            replicas.master.wait_send(TOPIC);
            sim.wait_same_logs(replicas.others.iter().chain([&replicas.master]));
            case(sim, &replicas);
        });
    }
}

#[test]
fn a_deposed_master_acknowledges_nothing() {
    with_each_elector(|sim, replicas| {
        replicas.cut_off_master(sim);
        let during = replicas.write(sim, &replicas.depose);
        let successor = replicas.successor(sim);
        let after = replicas.write(sim, || ());
        assert!(![during, after].concat().contains(&(Success as i32)), "{during:?} {after:?}");
        assert!(!has_pop_mode(successor));
    });
}

#[test]
fn a_late_copy_delays_the_answer_and_the_delivery() {
    with_each_elector(|sim, replicas| {
        let is_hidden = || assert!(!has_message(&replicas.master));
        assert_eq!(
            replicas.write(sim, || replicas.delay_copies(sim, is_hidden)),
            [Success as i32; 2]
        );
        sim.until("the delivery", || has_message(&replicas.master));
    });
}

#[test]
fn a_copy_that_is_too_late_fails_the_request() {
    with_each_elector(|sim, replicas| {
        replicas.cut_off_master(sim);
        assert_eq!(replicas.write(sim, || ()), [replicas.late as i32; 2]);
    });
}

#[test]
fn full_disks_refuse_messages_and_serve_consumers() {
    with_each_elector(|sim, Replicas { master, others, .. }| {
        master.create_group("readers");
        master.commit("readers", TOPIC, 1);
        let all = || others.iter().chain([master]);
        all().for_each(Server::fill_disk);
        for len in [5000, 1] {
            sim.until("a full log", || master.code(message(TOPIC, 0, vec![1; len], "")) != Success);
        }
        sim.until("the group's offset", || master.committed("readers", TOPIC) == Some(1));
        assert!(!master.consume(TOPIC, 0).is_empty());
        all().for_each(Server::free_disk);
        master.wait_send(TOPIC);
    });
}

#[test]
fn a_handover_during_the_wait_fails_no_request() {
    with_each_elector(|sim, replicas| {
        let hand_over = || drop(replicas.begin(sim, replicas.handover.clone()));
        assert_eq!(
            replicas.write(sim, || replicas.delay_copies(sim, hand_over)),
            [Success as i32; 2]
        );
        let successor = replicas.successor(sim);
        assert!(has_message(successor) && has_pop_mode(successor));
    });
}
