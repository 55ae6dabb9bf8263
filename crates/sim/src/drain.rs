//! Drains `broker-a` while faults happen, with the code of `skua cluster drain`.
//!
//! The operator interrupts, repeats and undoes the command. When it says that the broker can be switched
//! off, every acknowledged message must be consumed, and no further send may be acknowledged.

use std::cell::Cell;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use skua_checker::{Anomaly, Event, EventKind, MessageKind};
use skua_cluster::client::{CALL_TIMEOUT, ClientRuntime, ClusterClient};
use skua_cluster::drain::{BrokerDrain, DrainOptions, DrainStatus, IgnoredBacklog};
use skua_protocol::body::{KvTable, PERM_WRITE, RouteData, SummaryPage, TopicSummary};
use skua_protocol::names::{CHECK_MAX_TIME_TOPIC, SCHEDULE_TOPIC, TIMER_TOPIC};
use skua_protocol::request::GetRouteInfoByTopic;
use skua_protocol::{Command, Millis, RequestCode, ResponseCode, json};

use crate::client::{Client, TIMEOUT_MS, producer, witness};
use crate::cluster::Cluster;
use crate::faults::FaultInjector;
use crate::logs;
use crate::plan::{BrokerTopology, ConsumeMode, Fault, SimulationPlan};
use crate::planted::InjectedBug;
use crate::run::RunOutcome;
use crate::world::{OPERATOR_TASK_OWNER, START_TIME};

/// Milliseconds after the last fault within which the drain must end.
const DRAIN_TIMEOUT_MS: i64 = 600_000;
/// Milliseconds for which clients go on after the end of the drain.
const TRAFFIC_AFTER_DRAIN_MS: i64 = 10_000;

/// Like [`SimulationPlan::of_brokers`], with all kinds of messages that wait, and with consumers that fail.
pub fn plan_of(brokers: BrokerTopology, seed: u64) -> SimulationPlan {
    let mut plan = SimulationPlan::of_brokers(brokers, seed);
    plan.kinds = vec![
        MessageKind::Plain,
        MessageKind::Delayed(10_000),
        MessageKind::Timer(15_000),
        MessageKind::Transaction,
    ];
    plan.features.clear();
    plan.faults.retain(|fault| *fault != Fault::DrainUndone);
    plan.fault_ms_max = plan.fault_ms_max.min(25_000);
    plan.tables.clear();
    // Enough checks for a producer that is cut off for long, so that none of its commits is given up.
    plan.conf = "transactionCheckInterval=10000\ntransactionCheckMax=40\n".to_owned();
    for group in &mut plan.groups {
        // The other models do not tell their offsets, or cannot take these messages and failures.
        if !matches!(group.mode, ConsumeMode::Push | ConsumeMode::Pull) {
            group.mode = ConsumeMode::Pop;
        }
        group.fails_one_in = 3;
    }
    plan.faulty_ms *= 2;
    plan
}

/// The operator who runs the drain.
struct DrainOperator {
    cluster: ClusterClient,
    client: Rc<Client>,
    /// The groups that pull, and commit their offsets.
    pulling_groups: Vec<String>,
}

/// The machine of the operator. It loses an answer now and then.
struct LossyRuntime {
    client: Rc<Client>,
    loses_answers: Rc<Cell<bool>>,
}

impl ClientRuntime for LossyRuntime {
    fn call<'a>(
        &'a self,
        addr: &'a str,
        request: Command,
        timeout: Duration,
    ) -> Pin<Box<dyn Future<Output = Result<Command, String>> + 'a>> {
        Box::pin(async move {
            let Client { link, world, .. } = &*self.client;
            let to = addr.parse().expect("servers register their addresses");
            let answer = link.call_at(to, request.clone(), timeout.as_millis() as i64).await;
            let mut answer = answer.map_err(|why| format!("{addr}: {why}"))?;
            if self.loses_answers.get() && world.one_in(300) {
                return Err(format!("{addr}: the answer is lost"));
            }
            if let Some(InjectedBug::DrainOverlooks(topic)) = link.route.site.planted {
                hide(topic, &request, &mut answer);
            }
            Ok(answer)
        })
    }

    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + '_>> {
        // Longer pauses make a history cheaper.
        let world = &self.client.world;
        Box::pin(world.sleep(duration.as_millis() as i64 * world.pick(&[1, 3, 8])))
    }

    fn now(&self) -> Millis {
        self.client.world.now()
    }

    fn monotonic(&self) -> Millis {
        self.client.world.now()
    }
}

/// Changes an answer so that the topic seems to be empty.
fn hide(topic: &str, request: &Command, answer: &mut Command) {
    let is_asked = request.fields.get("topic") == Some(topic);
    match RequestCode::from_i32(request.code) {
        Some(RequestCode::GetTopicStatsInfo) if is_asked => {
            *answer = Command::response(ResponseCode::TopicNotExist);
        }
        Some(RequestCode::GetMaxOffset) if is_asked => answer.fields.set("offset", "0"),
        Some(RequestCode::GetTopicSums) => {
            answer.body =
                json::to_vec(&SummaryPage::<TopicSummary> { next: None, rows: Vec::new() }).into();
        }
        Some(RequestCode::GetBrokerRuntimeInfo) => {
            let Ok(mut info) = json::from_slice::<KvTable>(&answer.body) else { return };
            if topic == SCHEDULE_TOPIC {
                info.table.retain(|key, _| !key.starts_with("scheduleMessageOffset"));
            } else if topic == TIMER_TOPIC {
                info.table.insert("timerCongestNum".to_owned(), "0".to_owned());
            }
            answer.body = json::to_vec(&info).into();
        }
        _ => {}
    }
}

/// Runs the command once. Returns `None` if it has failed.
async fn command(tool: &DrainOperator, options: &DrainOptions) -> Option<DrainStatus> {
    let history = &tool.client.history;
    // One second is too short for most clients, so that waiting alone hides no mistake. But only its
    // heartbeats show a group that has no offset.
    let has_committed = |name: &String| {
        let commits =
            |it: &Event| matches!(&it.what, EventKind::Commits { group, .. } if group == name);
        history.events().iter().any(commits)
    };
    let client_refresh_ms =
        if tool.pulling_groups.iter().all(has_committed) { 1000 } else { 35_000 };
    let options = DrainOptions { client_refresh_ms, ..options.clone() };
    let mut drain = BrokerDrain::new(&tool.cluster, &options);
    let mut last = String::new();
    let report = |status: &DrainStatus| {
        let waits = Vec::from_iter(status.waits.iter().map(|wait| &*wait.text)).join("; ");
        let text = format!("the drain is at {:?}: {waits}", status.stage);
        if text != last {
            history.note(EventKind::Note(text.clone()));
            last = text;
        }
    };
    let status = match drain.preview().await {
        Ok(status) if status.done => Ok(status),
        Ok(_) => drain.run(report).await,
        Err(failure) => Err(failure),
    };
    status.inspect_err(|why| history.note(EventKind::Note(format!("the drain fails: {why}")))).ok()
}

fn prepare(cluster: &Cluster, loses_answers: Rc<Cell<bool>>) -> (DrainOperator, DrainOptions) {
    let (world, plan) = (cluster.world(), &cluster.plan);
    let name_servers = cluster.servers.name_servers.iter().map(|it| it.addr().to_string());
    let pulling =
        plan.groups.iter().filter(|it| matches!(it.mode, ConsumeMode::Push | ConsumeMode::Pull));
    let client = Client::new(&cluster.route);
    let runtime = LossyRuntime { client: client.clone(), loses_answers };
    let tool = DrainOperator {
        cluster: ClusterClient::on(runtime, name_servers.collect(), CALL_TIMEOUT),
        client,
        pulling_groups: Vec::from_iter(pulling.map(|it| it.name.clone())),
    };
    // A producer that got no acknowledgement never decides its transaction.
    let topics = [witness::PROBE_TOPIC, producer::BULK_TOPIC, CHECK_MAX_TIME_TOPIC];
    let topics = topics.into_iter().map(|it| IgnoredBacklog::Topic(it.to_owned()));
    let never_commit = plan.groups.iter().filter(|it| it.mode == ConsumeMode::OwnOffsets);
    let options = DrainOptions {
        broker: "broker-a".to_owned(),
        leave: topics
            .chain(never_commit.map(|it| IgnoredBacklog::Group(it.name.clone())))
            .collect(),
        ordered: Vec::from_iter(world.one_in(3).then(|| plan.topics[0].0.clone())),
        ..DrainOptions::default()
    };
    (tool, options)
}

async fn undo(tool: &DrainOperator, options: &DrainOptions) {
    while command(tool, &DrainOptions { is_undo: true, ..options.clone() }).await.is_none() {
        tool.client.world.sleep(1000).await;
    }
    tool.client.history.note(EventKind::Note("the drain is undone".to_owned()));
}

/// Drains up to a random step, or until `interrupt`. Then repeats the undo until it succeeds.
pub(crate) async fn drain_and_undo(cluster: &Cluster, interrupt: impl Future<Output = ()>) {
    let (world, (tool, options)) = (cluster.world(), prepare(cluster, Rc::default()));
    cluster.servers.start_successor();
    cluster.numbers.is_paused.set(true);
    world.sleep(1000).await;
    tokio::select! {
        biased;
        _ = world.within(world.between(1, 90_000), command(&tool, &options)) => {}
        () = interrupt => {}
    }
    world.sleep(world.between(0, 5000)).await;
    undo(&tool, &options).await;
    cluster.numbers.is_paused.set(false);
}

/// Repeats the command until it is done. While faults happen, the operator interrupts and undoes it.
async fn operate(cluster: &Cluster, has_faults: Rc<Cell<bool>>) {
    let (world, plan) = (cluster.world(), &cluster.plan);
    let (tool, options) = prepare(cluster, has_faults.clone());
    world.sleep(world.between(0, plan.faulty_ms / 4)).await;
    loop {
        let ms = if has_faults.get() { world.between(1, plan.faulty_ms) } else { DRAIN_TIMEOUT_MS };
        let limit_ms = (has_faults.get() && world.one_in(4)).then_some(ms / 2);
        let limited = DrainOptions { limit_ms, ..options.clone() };
        if world.within(ms, command(&tool, &limited)).await.flatten().is_some() {
            return;
        }
        cluster.note(EventKind::Note("the drain has stopped".to_owned()));
        world.sleep(world.between(0, 1000)).await;
        if has_faults.get() && world.one_in(6) {
            undo(&tool, &options).await;
        }
    }
}

/// Stops the producers when a route tells them to leave.
async fn follow_routes(cluster: Rc<Cluster>) {
    let (world, client) = (cluster.world(), Client::new(&cluster.route));
    let header =
        GetRouteInfoByTopic { topic: cluster.plan.topics[0].0.as_str().into(), ..<_>::default() };
    loop {
        world.sleep(world.between(100, 3000)).await;
        let name_server = world.pick(&cluster.servers.name_servers).addr();
        let answer = client.link.call_at(name_server, Command::request(&header), TIMEOUT_MS).await;
        let route = answer.ok().and_then(|it| json::from_slice::<RouteData>(&it.body).ok());
        let mut queues = route.into_iter().flat_map(|route| route.queue_datas);
        if queues.any(|it| it.broker_name == "broker-a" && it.perm & PERM_WRITE == 0) {
            return cluster.sending_ends.set(true);
        }
    }
}

/// Runs a plan until the drain has ended.
pub fn run(plan: &SimulationPlan) -> RunOutcome {
    let cluster = Cluster::new(plan);
    let (world, history) = (cluster.world(), cluster.history().clone());
    let _logs = logs::record_in(&history);
    let injector = FaultInjector::start(&cluster);
    cluster.servers.start_successor();
    world.spawn(OPERATOR_TASK_OWNER, cluster.clone().begin());
    world.run_until(START_TIME.plus(20_000), || cluster.is_ready.get());
    world.spawn(OPERATOR_TASK_OWNER, follow_routes(cluster.clone()));

    // This producer ignores routes, as one with a fixed queue does.
    let habits =
        producer::ProducerOptions { pause_ms: 90_000, ..producer::ProducerOptions::of(plan) };
    let (client, never) = (Client::new(&cluster.route), Rc::default());
    producer::start(&client, &habits, &cluster.numbers, &never);

    let (has_faults, is_done) = (Rc::new(Cell::new(true)), Rc::new(Cell::new(false)));
    let (own, own_has_faults, own_is_done) = (cluster.clone(), has_faults.clone(), is_done.clone());
    world.spawn(OPERATOR_TASK_OWNER, async move {
        operate(&own, own_has_faults).await;
        own.note(EventKind::Note("broker-a can be switched off".to_owned()));
        own_is_done.set(true);
    });
    world.run_until(world.now().plus(DRAIN_TIMEOUT_MS), || is_done.get() || injector.is_done());
    has_faults.set(false);
    let limit = world.now().plus(DRAIN_TIMEOUT_MS);
    while !is_done.get() && world.now() < limit {
        cluster.heal();
        world.run_until(world.now().plus(5000), || is_done.get());
    }

    // Consumers get nothing more, so a message that waits now or comes later stays missing.
    cluster.members.borrow().iter().for_each(|member| member.stop(false));
    let late = producer::ProducerOptions { pause_ms: 1000, ..habits };
    if is_done.get() {
        producer::start(&Client::new(&cluster.route), &late, &cluster.numbers, &never);
        world.run_until(world.now().plus(TRAFFIC_AFTER_DRAIN_MS), || false);
    }
    let mut violations = Vec::new();
    // A message that was stored while the clock was ahead can wait for an hour.
    let may_hang = [Fault::ClockJumps, Fault::FileDamage].iter().any(|it| plan.faults.contains(it));
    if is_done.get() {
        violations = skua_checker::unconsumed(&history.events(), &cluster.config);
    } else if !may_hang {
        violations.push(Anomaly::FailedCommand.at(history.now(), "the drain does not end"));
    }
    cluster.end();
    RunOutcome { history, violations }
}
