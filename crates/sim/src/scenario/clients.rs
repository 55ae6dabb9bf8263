//! Clients that run in the background of a scenario.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::rc::Rc;

use skua_config::ServerRole;
use skua_protocol::body::{HeartbeatData, ProducerData};
use skua_protocol::record::FLAG_TRANSACTION_PREPARED;
use skua_protocol::request::{
    CheckTransactionState, EndTransaction, SendMessageResponse, TRANSACTION_COMMIT,
    TRANSACTION_UNKNOWN,
};
use skua_protocol::{Command, RequestCode, ResponseCode, json};

use super::requests::routes_in;
use super::{Scenario, Server, body_of, message, request};
use crate::world::channel::channel;

/// The time limit of the official clients for a send.
const TIMEOUT_MS: i64 = 3000;
/// The number of queues of a producer's topic. Each has a sender of its own.
const QUEUE_COUNT: i32 = 4;

/// Sends all the time, and repeats no send.
pub struct Producer {
    sim: Scenario,
    topic: String,
    master: Cell<SocketAddr>,
    /// The bodies by queue id and queue offset.
    acknowledged: RefCell<BTreeMap<(i32, i64), String>>,
    failures: RefCell<Vec<String>>,
    is_halted: Cell<bool>,
    senders: Cell<i32>,
}

impl Scenario {
    /// Creates a topic at a master, and starts a producer. It asks the name server for the master every
    /// `route_ms` milliseconds; the official clients do that every 30 s.
    #[track_caller]
    pub fn producer(&self, master: &Server, topic: &str, route_ms: i64) -> Rc<Producer> {
        self.slow_producer(master, topic, route_ms, 0)
    }

    /// Like [`producer`](Self::producer), with this many more milliseconds between the sends to a queue.
    #[track_caller]
    pub fn slow_producer(
        &self,
        master: &Server,
        topic: &str,
        route_ms: i64,
        pause_ms: i64,
    ) -> Rc<Producer> {
        master.create_topic(topic, QUEUE_COUNT);
        let producer = Rc::new(Producer {
            sim: self.clone(),
            topic: topic.to_owned(),
            master: Cell::new(master.addr()),
            acknowledged: RefCell::default(),
            failures: RefCell::default(),
            is_halted: Cell::new(false),
            senders: Cell::new(QUEUE_COUNT),
        });
        self.spawn(producer.clone().follow_master(self.first_name_server().addr(), route_ms));
        (0..QUEUE_COUNT).for_each(|queue| self.spawn(producer.clone().send_to(queue, pause_ms)));
        producer.wait_sent(20);
        producer
    }
}

impl Producer {
    async fn follow_master(self: Rc<Self>, name_server: SocketAddr, route_ms: i64) {
        while !self.is_halted.get() {
            self.sim.world().sleep(route_ms).await;
            let asked = request(RequestCode::GetBrokerClusterInfo, "");
            let answer = self.sim.call(name_server, asked, TIMEOUT_MS).await;
            let routes = answer.ok().and_then(|answer| routes_in(&answer)).unwrap_or_default();
            if let Some(master) = routes.get(&("broker-a".to_owned(), 0)) {
                self.master.set(*master);
            }
        }
    }

    async fn send_to(self: Rc<Self>, queue: i32, pause_ms: i64) {
        let (world, pool) = (self.sim.world(), self.sim.pool(drop));
        for nth in (0..).take_while(|_| !self.is_halted.get()) {
            let body = format!("{:x<300}", format!("{queue}-{nth}"));
            let sent = async {
                let connection = pool.connection(self.master.get(), TIMEOUT_MS).await?;
                let send = message(&self.topic, queue, body.clone(), "");
                pool.call_on(&connection, send, TIMEOUT_MS).await
            };
            match sent.await {
                Ok(answer) if answer.code == ResponseCode::Success as i32 => {
                    let header: SendMessageResponse = answer.header().expect("an offset");
                    let position = (queue, header.queue_offset);
                    let mut acknowledged = self.acknowledged.borrow_mut();
                    let later = acknowledged.range(position..(queue + 1, 0)).next();
                    assert!(later.is_none(), "{position:?} was given after {later:?}");
                    acknowledged.insert(position, body);
                }
                failed => {
                    let why = failed.map(|answer| (answer.code, answer.remark));
                    self.failures.borrow_mut().push(format!("{queue}-{nth}: {why:?}"));
                    pool.retire_all();
                }
            }
            world.sleep(pause_ms + world.between(0, 100)).await;
        }
        self.senders.set(self.senders.get() - 1);
    }

    /// Waits for `more` acknowledgements.
    #[track_caller]
    pub fn wait_sent(&self, more: usize) {
        let wanted = self.acknowledged.borrow().len() + more;
        self.sim.until("more acknowledged sends", || self.acknowledged.borrow().len() >= wanted);
    }

    /// The sends that have failed, with the reasons.
    pub fn failures(&self) -> Vec<String> {
        self.failures.borrow().clone()
    }

    pub(crate) fn halt(&self) {
        self.is_halted.set(true);
        self.sim.until("the last answers", || self.senders.get() == 0);
    }

    /// Halts. Checks that the broker has every acknowledged message at its offset, that the queues have
    /// no gaps, and that no message is stored twice.
    #[track_caller]
    pub fn check(&self, broker: &Server) {
        self.halt();
        let acknowledged = self.acknowledged.borrow();
        for queue in 0..QUEUE_COUNT {
            let own: Vec<_> = acknowledged.range((queue, 0)..(queue + 1, 0)).collect();
            let end = own.last().map_or(0, |((_, offset), _)| offset + 1);
            let stored = self.sim.wait_for("all acknowledged messages", || {
                let stored = broker.consume(&self.topic, queue);
                (stored.len() as i64 >= end).then_some(stored)
            });
            let bodies: Vec<_> = stored.iter().map(body_of).collect();
            for ((_, offset), body) in own {
                assert_eq!(bodies[*offset as usize], *body, "queue {queue}, offset {offset}");
            }
            let different: BTreeSet<_> = bodies.iter().collect();
            assert_eq!(different.len(), bodies.len(), "a message is stored twice");
        }
    }
}

/// A producer of transactions. It answers the questions of all brokers, at first with "unknown".
pub struct TransactionProducer {
    commits: Cell<bool>,
    halves: Cell<u32>,
}

const TRANSACTION_PRODUCER_GROUP: &str = "transactors";

impl Scenario {
    pub fn transactor(&self) -> Rc<TransactionProducer> {
        self.transactor_at(&self.servers(ServerRole::Broker))
    }

    /// The producer connects only to these brokers. Its client id is `transactor`.
    pub fn transactor_at(&self, brokers: &[Server]) -> Rc<TransactionProducer> {
        let transactor =
            Rc::new(TransactionProducer { commits: Cell::new(false), halves: Cell::new(0) });
        for broker in brokers {
            self.spawn(transactor.clone().answer(self.clone(), broker.addr()));
        }
        transactor
    }
}

impl TransactionProducer {
    /// Sends a half message to queue 0, and does not end its transaction.
    #[track_caller]
    pub fn prepare(&self, master: &Server, topic: &str, body: &str) {
        let id = self.halves.replace(self.halves.get() + 1);
        let properties =
            format!("TRAN_MSG=true PGROUP={TRANSACTION_PRODUCER_GROUP} UNIQ_KEY={id:032X}");
        let mut half = message(topic, 0, body.to_owned(), &properties);
        // `f` is the short name of `sysFlag`.
        half.fields.set("f", FLAG_TRANSACTION_PREPARED.to_string());
        master.must(half);
    }

    /// From now on, the answer is "commit".
    pub fn commit_all(&self) {
        self.commits.set(true);
    }

    async fn answer(self: Rc<Self>, sim: Scenario, broker: SocketAddr) {
        let (sender, questions) = channel();
        let pool = sim.pool(move |question| sender.send(question));
        let heartbeat = HeartbeatData {
            client_id: "transactor".to_owned(),
            producer_data_set: vec![ProducerData {
                group_name: TRANSACTION_PRODUCER_GROUP.to_owned(),
            }],
            ..HeartbeatData::default()
        };
        let heartbeat = request(RequestCode::HeartBeat, "").with_body(json::to_vec(&heartbeat));
        loop {
            let question = sim.world().within(1000, questions.next()).await.flatten();
            let Ok(connection) = pool.connection_now(broker) else { continue };
            let Some(Ok(asked)) = question.map(|it: Command| it.header::<CheckTransactionState>())
            else {
                connection.tell(heartbeat.clone());
                continue;
            };
            let decision =
                if self.commits.get() { TRANSACTION_COMMIT } else { TRANSACTION_UNKNOWN };
            connection.tell(Command::request(&EndTransaction {
                topic: asked.topic,
                producer_group: TRANSACTION_PRODUCER_GROUP.into(),
                tran_state_table_offset: asked.tran_state_table_offset,
                commit_log_offset: asked.commit_log_offset,
                commit_or_rollback: decision,
                from_transaction_check: Some(true),
                msg_id: asked.msg_id,
                transaction_id: asked.transaction_id,
            }));
        }
    }
}
