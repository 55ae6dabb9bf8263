use std::collections::BTreeMap;

use skua_protocol::body::{BrokerData, QueueData, RouteData, TopicConfig};
use skua_protocol::request::{
    CheckTransactionState, EndTransaction, TRANSACTION_COMMIT, TRANSACTION_ROLLBACK,
};
use skua_protocol::{PhysicalOffset, RequestCode};

use super::members::PeerReplicas;
use super::*;
use crate::request::pop_tests;
use crate::tables::quota::TableWriter;
use crate::test_broker::{TestBroker, ready};

const MODE: &str = "enableSlaveActingMaster=true\nenableRemoteEscape=true\n\
                    transactionCheckInterval=1000\ntransactionTimeOut=1000\n";
/// Every test broker takes this address for its own.
const OWN: &str = "127.0.0.1:12911";
const LEVEL: &str = "DELAY\u{1}2\u{2}";
const TIMER: &str = "TIMER_DELAY_SEC\u{1}5\u{2}";

/// A master, its slave, and a master of another name that has the topic `T` but not `Lonely`.
struct World {
    master: TestBroker,
    slave: TestBroker,
    other: TestBroker,
}

fn round(test: &TestBroker, listed: &[(i64, &str)]) -> bool {
    let listed: BTreeMap<_, _> =
        listed.iter().map(|(id, addr)| (*id, (*addr).to_owned())).collect();
    ready(PeerReplicas::new(test.broker.clone(), []).round(Some(&listed), test.now))
}

fn bodies(test: &TestBroker, topic: &str) -> String {
    test.dispatch();
    let stored = test.stored(topic, 0);
    let mut bodies: Vec<_> = stored.iter().map(|of| String::from_utf8_lossy(&of.body)).collect();
    bodies.sort();
    bodies.join(" ")
}

impl World {
    fn new(of_other: &str) -> Self {
        let master = pop_tests::with_topic(MODE);
        master.create_topic(TopicConfig::new("Lonely", 1, 6));
        let slave = TestBroker::with(&format!("{MODE}brokerRole=SLAVE\nbrokerId=1\n"));
        let other = pop_tests::with_topic(&format!("brokerName=broker-b\n{of_other}"));
        assert!(round(&master, &[]));
        let world = Self { master, slave, other };
        world.connect();
        world
    }

    fn connect(&self) {
        let broker = BrokerData {
            broker_addrs: [(0, "other".to_owned())].into(),
            broker_name: "broker-b".into(),
            cluster: "DefaultCluster".into(),
            ..BrokerData::default()
        };
        let queues = QueueData {
            broker_name: "broker-b".into(),
            perm: 6,
            read_queue_nums: 1.into(),
            write_queue_nums: 1.into(),
            topic_sys_flag: 0,
        };
        let route = RouteData {
            broker_datas: vec![broker],
            queue_datas: vec![queues],
            ..RouteData::default()
        };
        lock(&self.slave.asked.routes).insert("T".to_owned(), route);
        self.slave.reach("other", &self.other);
    }

    fn replicate(&self) {
        self.master.run_timer();
        self.slave.copy_log(&self.master);
        self.slave.reach("master", &self.master);
        self.slave.run_timer();
    }

    /// Lets the slave work without its master.
    fn act_after(&mut self, ms: i64) {
        self.slave.pass(ms);
        round(&self.slave, &[(1, OWN)]);
        let (acting, mut sent) = (self.slave.broker.acting_slave(), Vec::new());
        for _ in 0..4 {
            sent = ready(acting.escape(acting.act(sent, self.slave.now).expect("the disk works")));
        }
    }

    fn run_master(&mut self) {
        self.master.now = self.master.now.max(self.slave.now);
        for _ in 0..2 {
            self.master.run_after(1000);
            self.master.run_timer();
        }
    }

    /// The master's timed work runs before and after its first round.
    fn master_returns(&mut self) {
        self.run_master();
        self.master.reach("slave", &self.slave);
        assert!(round(&self.master, &[(1, "slave")]));
        assert!(!self.slave.broker.is_acting(self.slave.now));
        self.run_master();
    }
}

#[test]
fn each_delayed_and_timer_message_is_delivered_once_by_the_slave_or_by_its_master() {
    let mut world = World::new("");
    world.master.send("T", 0, "DELAY\u{1}1\u{2}", "before");
    world.master.run_after(1000);
    for topic in ["Lonely", "T"] {
        world.master.send(topic, 0, LEVEL, "level");
        world.master.send(topic, 0, TIMER, "timer");
    }
    world.master.send("T", 0, "TIMER_DELAY_SEC\u{1}2500\u{2}", "rolls");
    world.master.send("T", 0, &format!("{TIMER}UNIQ_KEY\u{1}0A\u{2}"), "recalled");
    world.replicate();
    world.master.send("T", 0, &format!("{TIMER}TIMER_DEL_UNIQKEY\u{1}T+0A\u{2}"), "recall");
    world.master.send("T", 0, TIMER, "not-in-wheel");
    world.slave.copy_log(&world.master);
    world.master.send("T", 0, TIMER, "not-copied");

    world.act_after(5999);
    assert_eq!(bodies(&world.other, "T"), "");
    world.act_after(1);
    assert_eq!(bodies(&world.other, "T"), "level not-in-wheel timer");
    // Without this flush, the power cut may take the recall.
    world.slave.store.flush_now().expect("nothing fails on this disk");
    world.slave = world.slave.cut_power();
    world.connect();
    world.act_after(2_000_000);
    assert_eq!(bodies(&world.other, "T"), "level not-in-wheel timer");
    world.act_after(500_000);
    assert_eq!(bodies(&world.other, "T"), "level not-in-wheel rolls timer");

    world.master.broker.delay.save().expect("saved");
    world.master = world.master.crash();
    world.master_returns();
    assert_eq!(bodies(&world.master, "T"), "before not-copied");
    assert_eq!(bodies(&world.master, "Lonely"), "level timer");
}

#[test]
fn a_message_is_sent_until_a_master_has_it_and_a_frozen_master_does_not_repeat_it() {
    let mut world = World::new("");
    world.master.send("T", 0, LEVEL, "level");
    world.master.send("T", 0, TIMER, "timer");
    world.replicate();
    lock(&world.slave.asked.others).clear();
    (0..100).for_each(|_| world.act_after(1000));
    world.connect();
    world.act_after(1000);
    world.master_returns();
    assert_eq!([bodies(&world.other, "T"), bodies(&world.master, "T")], ["level timer", ""]);
}

#[test]
fn the_master_repeats_a_message_that_the_other_master_could_not_make_safe() {
    let mut world = World::new("");
    *lock(&world.other.replication.copy_error) = Some(crate::CopyError::NoSlave);
    world.master.send("T", 0, LEVEL, "level");
    world.replicate();
    (0..3).for_each(|_| world.act_after(5000));
    world.master_returns();
    assert_eq!([bodies(&world.other, "T"), bodies(&world.master, "T")], ["level", "level"]);
}

#[test]
fn decisions_about_transactions_at_the_slave_hold_at_the_master() {
    let mut world = World::new("");
    for (topic, id) in [("T", "0A"), ("T", "0B"), ("Lonely", "0C"), ("T", "0D")] {
        let half = format!("TRAN_MSG\u{1}true\u{2}PGROUP\u{1}PG\u{2}UNIQ_KEY\u{1}{id}\u{2}");
        world.master.send(topic, 0, &half, id);
    }
    world.replicate();
    let questions = |test: &TestBroker| -> BTreeMap<String, CheckTransactionState> {
        let asked = test.peer.take_notified().into_iter();
        let asked = asked.filter(|asked| asked.code == RequestCode::CheckTransactionState as i32);
        let asked = asked.map(|asked| asked.header::<CheckTransactionState>().expect("a question"));
        asked.map(|asked| (asked.msg_id.as_deref().expect("an id").to_owned(), asked)).collect()
    };
    world.slave.beat(&world.slave.peer, "g", Vec::new());
    world.act_after(500);
    assert!(questions(&world.slave).is_empty(), "too young");
    world.act_after(20_000);
    let asked = questions(&world.slave);
    let end = |test: &TestBroker, id: &str, commit_or_rollback| {
        let header = EndTransaction {
            producer_group: "PG".into(),
            tran_state_table_offset: asked[id].tran_state_table_offset,
            commit_log_offset: asked[id].commit_log_offset,
            commit_or_rollback,
            ..EndTransaction::default()
        };
        test.request(&header).code
    };
    assert_eq!(end(&world.slave, "0B", TRANSACTION_ROLLBACK), 0);
    for id in ["0A", "0A", "0B", "0C"] {
        assert_eq!(end(&world.slave, id, TRANSACTION_COMMIT), 0);
    }
    world.slave = world.slave.cut_power();
    world.connect();
    world.act_after(1000);
    assert_eq!(bodies(&world.other, "T"), "0A");

    world.master = world.master.crash();
    world.master.beat(&world.master.peer, "g", Vec::new());
    assert_ne!(end(&world.master, "0A", TRANSACTION_COMMIT), 0, "it has not asked its slave");
    world.master.reach("slave", &world.slave);
    round(&world.master, &[(1, "slave")]);
    assert_eq!(end(&world.master, "0A", TRANSACTION_COMMIT), 0);
    world.master_returns();
    assert_ne!(end(&world.slave, "0D", TRANSACTION_COMMIT), 0, "it has stopped acting");
    assert_eq!(questions(&world.master).into_keys().collect::<Vec<_>>(), ["0D"]);
    assert_eq!([bodies(&world.master, "T"), bodies(&world.master, "Lonely")], ["", "0C"]);
}

#[test]
fn popped_messages_are_acknowledged_at_the_slave_or_come_again_at_another_master() {
    let mut world = World::new("autoCreateSubscriptionGroup=false\n");
    let group = skua_protocol::body::SubscriptionGroupConfig::new("g");
    world
        .other
        .broker
        .tables
        .groups
        .update(vec![group], &TableWriter::BROKER, world.other.now)
        .expect("saved");
    for body in ["at-master", "at-slave", "again"] {
        world.master.send("T", 0, "", body);
    }
    let popped = pop_tests::popped(&world.master.request(&pop_tests::request(3)));
    world.master.request(&pop_tests::ack(&popped[0]));
    world.replicate();
    world.act_after(1000);
    assert_eq!(world.slave.request(&pop_tests::ack(&popped[1])).code, 0);
    world.act_after(10_000);
    world.other.dispatch();
    let again = pop_tests::popped(&world.other.request(&pop_tests::request(3)));
    let [again] = &again[..] else { panic!("{again:?}") };
    assert_eq!((&*again.body, again.message.reconsume_times), ("again", 1));
    world.master_returns();
    assert_eq!(bodies(&world.master, "%RETRY%g_T"), "");
    assert_eq!(world.master.broker.pop.pending(), 0);
}

#[test]
fn only_the_lowest_id_acts_and_a_master_waits_for_messages_on_their_way() {
    let mut world = World::new("");
    world.master.send("T", 0, LEVEL, "level");
    world.replicate();
    round(&world.slave, &[(0, "master"), (1, OWN)]);
    assert!(!world.slave.broker.is_acting(world.slave.now));
    world.act_after(0);
    world.slave.pass(20_000);
    let on_its_way =
        world.slave.broker.acting_slave().act(Vec::new(), world.slave.now).expect("the disk works");
    world.master.pass(20_000);
    world.master.reach("slave", &world.slave);
    assert!(!round(&world.master, &[(1, "slave")]));
    world.run_master();
    ready(world.slave.broker.acting_slave().escape(on_its_way));
    world.master_returns();
    assert_eq!([bodies(&world.other, "T"), bodies(&world.master, "T")], ["level", ""]);
}

#[test]
fn a_master_goes_on_without_a_silent_slave_but_not_if_it_is_cut_off() {
    let master = TestBroker::with(MODE);
    let mut members = PeerReplicas::new(master.broker.clone(), []);
    let listed = BTreeMap::from([(1, "silent".to_owned())]);
    for (second, is_listed, delivers) in [
        (0, true, false),
        (10, true, true),
        (19, true, true),
        (28, false, true),
        (29, false, false),
        (99, false, false),
    ] {
        let now = master.now.plus(second * 1000);
        ready(members.round(is_listed.then_some(&listed), now));
        assert_eq!(master.broker.escaped.is_complete(now), delivers, "second {second}");
    }
}

#[test]
fn the_list_forgets_messages_that_have_left_the_log() {
    let test = TestBroker::new();
    let key =
        |offset| EscapeKey::popped(GroupQueue { topic: "T", group: "g", queue: 0 }, offset, 0);
    for end in [100, 200] {
        test.broker.escaped.add(key(end), PhysicalOffset(end as u64));
        test.broker.acting_slave().save_escaped().expect("saved");
    }
    test.broker.escaped.save(PhysicalOffset(100)).expect("saved");
    let test = test.cut_power();
    assert_eq!([100, 200].map(|end| test.broker.escaped.has(|| key(end))), [false, true]);
}

#[test]
fn keys_are_those_of_earlier_versions() {
    let test = TestBroker::new();
    test.broker.escaped.add_lines(b"1 e1f4ff9fe30c7cd6e892caafef88c1cd");
    assert!(
        test.broker
            .escaped
            .has(|| EscapeKey::ended(crate::transaction::half_queue::HalfMessageHash(1)))
    );
}

#[test]
fn a_returning_master_waits_for_a_slave_that_no_name_server_lists() {
    let mut world = World::new("");
    world.master.send("T", 0, LEVEL, "level");
    world.replicate();
    world.act_after(20_000);
    let mut members = PeerReplicas::new(world.master.broker.clone(), ["slave"]);
    world.master.reach("slave", &world.other);
    for is_there in [false, true] {
        assert_eq!(ready(members.round(Some(&BTreeMap::new()), world.slave.now)), is_there);
        world.run_master();
        world.master.reach("slave", &world.slave);
    }
    assert_eq!([bodies(&world.other, "T"), bodies(&world.master, "T")], ["level", ""]);
}

#[test]
fn a_slave_acts_while_it_is_connected_to_a_frozen_master() {
    let World { mut slave, .. } = World::new("");
    let view = crate::SlaveLinkStatus { connected: true, heard: slave.now, ..Default::default() };
    slave.broker.set_slave_view(view);
    for acts in [false, true] {
        slave.run_after(5000);
        round(&slave, &[(1, OWN)]);
        assert_eq!(slave.broker.is_acting(slave.now), acts);
    }
}

#[test]
fn only_brokers_may_say_that_a_retry_is_no_dead_letter() {
    let account =
        r#"innerClientAuthenticationCredentials={"accessKey":"inner","secretKey":"secret"}"#;
    let test = TestBroker::with(&format!("authenticationEnabled=true\n{account}"));
    let mut header = test.message("%RETRY%g", 0, "");
    header.reconsume_times = Some(99);
    for user in ["inner", "mallory"] {
        let mut send = skua_protocol::Command::request(&header).with_body(user);
        send.fields.push(ESCAPED_FIELD, "true");
        send.fields.push(skua_acl::ACCESS_KEY, user);
        test.call(send);
    }
    assert_eq!([bodies(&test, "%RETRY%g"), bodies(&test, "%DLQ%g")], ["inner", "mallory"]);
}
