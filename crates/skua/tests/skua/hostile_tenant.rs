//! A tenant with rights only on `eve-*` sends requests that are generated from the table of
//! requests and from the descriptors of the gRPC service. Afterwards the servers must be whole.
//! `fuzz/README.md` says how to search with it.

mod churn;
mod cluster;
mod generator;
mod grpc;
mod schema;
mod stranger;
mod swarm;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use skua_grpc::proto::{Code, Status};
use skua_interop::{Scene, Volume};
use skua_protocol::RequestCode;
use skua_protocol::permission::RequiredPermission;
use skua_protocol::request_code::{RequestEffect, ServerKind};
use skua_seeds::Random;

use cluster::{Client, Cluster, Topology};
use generator::{COUNTS, Case, Generator, LENGTHS, Mutation};
use grpc::GrpcClient;
use schema::{RequestKind, Schema};

const CASES_PER_FIELD: usize = 3;
/// A flood ends at the first of these limits. It is much smaller than the broker's memory.
const FLOOD_BYTES: usize = 6 << 20;
const FLOOD_REQUESTS: usize = 200;
const KEPT_BY_READS_MIB_MAX: u64 = 10;
/// A controller closes the connection of a longer request.
const CONTROLLER_REQUEST_BYTES_MAX: usize = 32 << 10;

/// The requests of a seed. Seeds 0 and 1 share the whole table. Most others take a small part,
/// because one request can undo the harm of another.
fn requests_of(seed: u64) -> Vec<RequestKind> {
    let takes_all = std::env::var_os("REQUEST").is_some();
    let parts = if seed % 32 < 2 { 2 } else { 12 };
    let mut kinds = Vec::from_iter(RequestKind::all());
    kinds.retain(|&kind| {
        is_chosen(kind) && (takes_all || random_for(!(seed / 2), kind).below(parts) == seed % 2)
    });
    kinds.sort_by_key(|&kind| random_for(seed, kind).number());
    kinds
}

/// The variable `REQUEST` limits a search to some requests.
fn is_chosen(kind: RequestKind) -> bool {
    let only = std::env::var("REQUEST").ok();
    only.is_none_or(|only| only.split(',').any(|name| name == kind.to_string()))
}

/// The requests that a tenant may send to a broker or a name server, in a fixed random order.
fn shuffled_tenant_requests() -> Vec<RequestKind> {
    let mut kinds = Vec::from_iter(RequestKind::all().filter(|kind| {
        kind.is_for_tenants() && kind.server() != ServerKind::Controller && is_chosen(*kind)
    }));
    kinds.sort_by_key(|&kind| random_for(0, kind).number());
    kinds
}

/// Each request has its own numbers, so that a new row in the table changes no other cases.
fn random_for(seed: u64, kind: RequestKind) -> Random {
    let number = match kind {
        RequestKind::Remoting(code) => code as u64,
        RequestKind::Grpc(method) => crc32fast::hash(method.name().as_bytes()).into(),
    };
    Random(Random(seed).number() ^ number)
}

/// The tenant's work with one row of the table.
struct Attack<'a> {
    cluster: &'a Cluster,
    client: Client,
    grpc: Option<GrpcClient>,
    generator: Generator,
    random: Random,
    /// Connections with long polls.
    waiting: Vec<Client>,
}

impl<'a> Attack<'a> {
    fn new(cluster: &'a Cluster, seed: u64, kind: RequestKind) -> Result<Self> {
        let (client, learned) = if kind.server() == ServerKind::NameServer {
            (Client::connect(&cluster.namesrv.addr, "eve")?, None)
        } else {
            let mut client = cluster.connect("eve")?;
            let names_resources =
                kind.is_for_tenants() && kind.right() != Some(RequiredPermission::Known);
            let learned = names_resources.then(|| cluster.prepare(&mut client, kind));
            (client, learned)
        };
        let generator = Generator::new(kind, learned.unwrap_or_default());
        let grpc = match kind {
            RequestKind::Grpc(method) => Some(cluster.connect_by_grpc(method)?),
            RequestKind::Remoting(_) => None,
        };
        Ok(Self {
            cluster,
            client,
            grpc,
            generator,
            random: random_for(seed, kind),
            waiting: Vec::new(),
        })
    }

    /// Sends each request that a controller serves. No master may change by that.
    fn on_controller(cluster: &'a Cluster, seed: u64) -> Result<()> {
        let Some(controller) = &cluster.controller else { return Ok(()) };
        let before = controller.replicas("broker-a");
        let is_served = |code: &&RequestCode| skua_controller::request::handler(**code).is_some();
        for &code in RequestCode::ALL.iter().filter(is_served) {
            let kind = RequestKind::Remoting(code);
            let (mut attack, mut is_accepted) = (Self::new(cluster, seed, kind)?, false);
            // These requests have few fields.
            for _ in 0..10 * CASES_PER_FIELD * attack.generator.fields().len() {
                attack.client = Client::connect(&controller.addr(), "eve")?;
                let case = attack.generator.random_case(&mut attack.random);
                match attack.send(&case) {
                    Err(error)
                        if attack.client.sent > CONTROLLER_REQUEST_BYTES_MAX
                            && is_closed(&error) => {}
                    answer => {
                        let answer = answer.with_context(|| format!("{kind} at the controller"))?;
                        is_accepted |= answer.is_some();
                    }
                }
            }
            let is_open = kind.server() == ServerKind::Controller && kind.is_for_tenants();
            ensure!(is_accepted || !is_open, "the controller accepts no {kind}");
        }
        let after = controller.replicas("broker-a");
        ensure!(after == before, "the controller has {after} instead of {before}");
        Ok(())
    }

    /// Returns the length of the answer's body if the answer is a success.
    fn send(&mut self, case: &Case) -> Result<Option<usize>> {
        let kind = self.generator.kind;
        if ["Pop", "GrpcReceive"].iter().any(|start| kind.to_string().starts_with(start)) {
            self.client.refill();
        }
        let (is_success, body, details) = if let Some(code) = kind.code() {
            let request = self.generator.request(code, case);
            if case.contains_key("pollTime") || case.contains_key("suspendTimeoutMillis") {
                let mut client = self.cluster.connect("eve")?;
                client.write(request)?;
                self.waiting.push(client);
                return Ok(None);
            }
            let fields = request.fields.iter().map(|(name, value)| format!("{name}={value:.150}"));
            let body = request.body.slice(..request.body.len().min(500));
            let asked = format!("{case:?} {:?} {body:?}", Vec::from_iter(fields));
            let answer = self.client.call(request).with_context(|| asked.clone())?;
            let remark = format!("{:.150}", answer.remark.as_deref().unwrap_or_default());
            (answer.code == 0, answer.body, format!("{} {remark:?} for {asked}", answer.code))
        } else {
            let client = self.grpc.as_mut().expect("connected for each gRPC call");
            let body =
                client.call(&mut self.generator, case).with_context(|| format!("{case:?}"))?;
            let Status { code, message } = grpc::status(&body).unwrap_or_default();
            let remark = format!("{message:.150}");
            (code == Code::Ok as i32, body, format!("{code} {remark:?} for {case:?}"))
        };
        if std::env::var_os("TRACE").is_some() {
            eprintln!("{kind} {details}");
        }
        let leaks = String::from_utf8_lossy(&body).contains("content of bob-");
        ensure!(!leaks, "the answer has the other tenant's message: {details}");
        ensure!(!is_success || kind.is_for_tenants(), "accepted without the right");
        self.cluster.check_memory().context(details)?;
        Ok(is_success.then_some(body.len()))
    }

    fn sent_bytes(&self) -> usize {
        self.grpc.as_ref().map_or(self.client.sent, |client| client.sent)
    }

    /// Returns the number of accepted cases.
    fn send_extremes(&mut self) -> Result<usize> {
        let mut accepted = 0;
        // Nested types give a gRPC call very few or very many fields.
        let fields = self.generator.fields().len();
        let fields = if self.grpc.is_some() { fields.clamp(8, 50) } else { fields };
        for _ in 0..CASES_PER_FIELD * fields {
            let case = self.generator.random_case(&mut self.random);
            accepted += usize::from(self.send(&case)?.is_some());
        }
        Ok(accepted)
    }

    /// Makes random fields fresh, and then as long as the server accepts. Repeats the result.
    fn flood(&mut self, bytes: usize) -> Result<()> {
        let memory_before = self.cluster.memory_mib();
        let (is_read, mut steps) =
            (effect_of(self.generator.kind) == RequestEffect::Reads, Vec::new());
        for (name, schema) in self.generator.fields() {
            match schema {
                Schema::List(_) | Schema::Map(_) => steps.push((2, name, COUNTS[..3].to_vec())),
                Schema::Text => {
                    steps.extend([(0, name.clone(), vec![0]), (1, name, LENGTHS.to_vec())])
                }
                _ => steps.push((0, name, vec![0])),
            }
        }
        steps.retain(|(stage, ..)| !self.random.one_in(if *stage == 2 { 4 } else { 2 }));
        steps.sort();
        let (mut case, mut answer_len) = (Case::new(), 0);
        for (stage, name, lengths) in steps {
            for len in lengths {
                let mut larger = case.clone();
                let is_fresh = stage == 0 || case.contains_key(&name);
                larger.insert(name.clone(), Mutation { extreme: None, is_fresh, len: Some(len) });
                // A shorter answer means that the server has ignored a part of a change.
                if let Some(len) = self.send(&larger)?.filter(|len| is_read || *len >= answer_len) {
                    (case, answer_len) = (larger, len);
                    break;
                }
            }
        }
        let start = self.sent_bytes();
        for nth in 0..FLOOD_REQUESTS {
            let sent = self.sent_bytes() - start;
            // Most floods leave nothing in memory. Those of the usual length end early, to save time.
            let has_begun = sent > FLOOD_BYTES / 8 || nth > FLOOD_REQUESTS / 8;
            let is_harmless =
                has_begun && bytes <= FLOOD_BYTES && self.cluster.memory_mib() < memory_before + 4;
            if sent > bytes || is_harmless || self.send(&case)?.is_none() {
                break;
            }
        }
        let kept = self.cluster.memory_mib().saturating_sub(memory_before);
        ensure!(!is_read || kept < KEPT_BY_READS_MIB_MAX, "reads keep {kept} MiB: {case:?}");
        Ok(())
    }
}

fn effect_of(kind: RequestKind) -> RequestEffect {
    kind.code().map_or(RequestEffect::Changes, RequestCode::effect)
}

fn is_closed(error: &anyhow::Error) -> bool {
    use std::io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    let kind = error.downcast_ref::<std::io::Error>().map(std::io::Error::kind);
    matches!(kind, Some(BrokenPipe | ConnectionReset | UnexpectedEof))
}

/// Reads count too, because they fill caches.
fn can_flood(kind: RequestKind) -> bool {
    kind.server() == ServerKind::Broker && kind.is_for_tenants()
}

/// Returns the requests that were accepted with extreme values.
fn attack_and_check(
    cluster: &mut Cluster,
    scene: &Scene,
    seed: u64,
    kinds: &[RequestKind],
) -> Result<Vec<RequestKind>> {
    Attack::on_controller(cluster, seed)?;
    let mut accepted = Vec::new();
    for &kind in kinds {
        let count = Attack::new(cluster, seed, kind)?.send_extremes();
        if count.with_context(|| format!("request {kind}"))? > 0 {
            accepted.push(kind);
        }
    }

    // Only one flood of reads and one of changes, so that later errors have a clear cause.
    let flooded = [RequestEffect::Reads, RequestEffect::Changes].map(|effect| {
        kinds.iter().copied().find(|kind| can_flood(*kind) && effect_of(*kind) == effect)
    });
    let is_single = kinds.len() == 1;
    let mut rest = || {
        for kind in flooded.into_iter().flatten() {
            // A longer flood repeats a fault even if the search has only just reached it.
            Attack::new(cluster, !seed, kind)?
                .flood(FLOOD_BYTES * if is_single { 3 } else { 1 })?;
            eprintln!("seed {seed}: {} MiB after a flood of {kind}", cluster.memory_mib());
        }
        cluster.check_idle_log()?;
        cluster.check_idle_threads()?;
        cluster.check_restart(scene, Random(seed).one_in(2))
    };
    let names = Vec::from_iter(flooded.iter().flatten().map(RequestKind::to_string));
    rest().with_context(|| format!("in or after the floods of {names:?}"))?;
    Ok(accepted)
}

fn run(seed: u64, kinds: &[RequestKind]) -> Result<Vec<RequestKind>> {
    // A long search is faster with the release build.
    if let Ok(binary) = std::env::var("SKUA_SEARCH_BIN") {
        skua_interop::use_binary(&binary);
    }
    let scene = crate::common::scene();
    let topology = match seed % 7 {
        1 => Topology::RaftGroup,
        2 => Topology::Controlled,
        _ => Topology::Single,
    };
    let mut cluster = Cluster::start(&scene, topology)?;
    let result = attack_and_check(&mut cluster, &scene, seed, kinds);
    match (result, cluster.check_no_panic()) {
        (Err(error), Err(panic)) => Err(error.context(panic)),
        (result, no_panic) => no_panic.and(result),
    }
}

#[test]
fn the_servers_are_whole_after_generated_requests() {
    let runs = skua_seeds::each(3, |seed| {
        let kinds = requests_of(seed);
        let accepted = run(seed, &kinds).unwrap_or_else(|error| panic!("seed {seed}: {error:#}"));
        (kinds, accepted)
    });
    let (sent, accepted): (Vec<_>, Vec<_>) = runs.into_iter().unzip();
    let [sent, accepted] = [sent, accepted].map(|kinds| {
        let kinds = kinds.into_iter().flatten().filter(|kind| kind.is_for_tenants());
        BTreeSet::from_iter(
            kinds.filter(|kind| kind.server() == ServerKind::Broker).map(|kind| kind.to_string()),
        )
    });
    let refused = Vec::from_iter(sent.difference(&accepted));
    eprintln!("{} of {} requests were never accepted: {refused:?}", refused.len(), sent.len());
    assert!(refused.len() <= sent.len().div_ceil(3), "too few requests reach their handlers");
    let [sent, refused] = [Vec::from_iter(&sent), refused]
        .map(|names| names.iter().filter(|name| name.starts_with("Grpc")).count());
    assert!(refused <= sent.div_ceil(3), "too few gRPC calls reach their handlers");
}

#[test]
fn floods_of_locks_and_of_lite_subscriptions_stay_within_the_memory_limit() {
    for (seed, name) in [(48, "LockBatchMq"), (14, "LiteSubscriptionCtl")] {
        let kind = RequestKind::all().find(|kind| kind.to_string() == name);
        run(seed, &[kind.expect("the name of a request")])
            .unwrap_or_else(|error| panic!("{error:#}"));
    }
}

/// The harm of all requests adds up here, because the broker is never restarted.
#[test]
#[ignore = "takes MINUTES, by default 20, and mounts a small disk; `./test slow` runs it"]
fn others_are_served_while_a_tenant_attacks_a_small_broker_for_long() {
    if let Ok(binary) = std::env::var("SKUA_SEARCH_BIN") {
        skua_interop::use_binary(&binary);
    }
    let scene = crate::common::scene();
    let _disk = Volume::mount(&scene.folder("n0/store"), 512 << 20);
    let mut cluster = Cluster::start(&scene, Topology::Single).expect("a broker");
    let end =
        Instant::now() + Duration::from_secs(60 * skua_seeds::number("MINUTES").unwrap_or(20));
    let first = skua_seeds::number("FROM").unwrap_or(0);
    std::thread::scope(|scope| {
        let others = scope.spawn(|| {
            let rounds = (0..).take_while(|_| Instant::now() < end);
            rounds.map(|nth| cluster.work_as_others(nth)).collect::<Result<Vec<()>>>()
        });
        let attacks =
            (first..).flat_map(|seed| requests_of(seed).into_iter().map(move |it| (seed, it)));
        let mut count = 0;
        for (seed, kind) in attacks.take_while(|_| Instant::now() < end && !others.is_finished()) {
            let attack = || {
                let mut attack = Attack::new(&cluster, seed, kind)?;
                attack.send_extremes()?;
                if can_flood(kind) { attack.flood(FLOOD_BYTES) } else { Ok(()) }
            };
            attack().unwrap_or_else(|error| panic!("seed {seed}, request {kind}: {error:#}"));
            count += 1;
            if count % 500 == 0 {
                cluster.delete_eves_definitions().expect("the administrator cleans up");
            }
        }
        let rounds = others.join().expect("no panic").unwrap_or_else(|error| panic!("{error:#}"));
        let (rounds, memory) = (rounds.len(), cluster.memory_mib());
        eprintln!("{count} attacks, {rounds} rounds of the others, {memory} MiB at the end");
    });
    cluster.check_no_panic().expect("no panic");
    cluster.forget_bobs_view();
    cluster.check_restart(&scene, true).expect("the broker starts again");
}

#[test]
fn a_tenant_fills_neither_the_memory_nor_the_log_with_all_tables_together() {
    let scene = crate::common::scene();
    let cluster = Cluster::start(&scene, Topology::Single).expect("a broker");
    cluster.fill_tables().expect("the tenant is served");
    assert!(cluster.memory_mib() <= 35, "{} MiB", cluster.memory_mib());
    cluster.check_service().expect("the other tenant gets new entries");
    cluster.work_as_others(0).expect("the others are served");

    let log = cluster.brokers[0].process.output();
    assert!(log.contains("tables and caches use more than half of the memory"));
    let lines = |text| log.matches(text).count();
    assert_eq!(lines("INFO topic created or changed"), 1000);
    assert!(lines("INFO changed by request") > 1000, "the audit log is incomplete");
}

#[test]
fn the_work_for_a_request_stays_within_the_memory_limit() {
    let scene = crate::common::scene();
    let cluster = Cluster::start(&scene, Topology::Single).expect("a broker");
    cluster.send_expanding_requests().unwrap_or_else(|error| panic!("{error:#}"));
}

#[test]
fn a_tenant_does_not_block_the_forwarded_sends_of_another() {
    let scene = crate::common::scene();
    let cluster = Cluster::start(&scene, Topology::RaftGroupWithSmallLeader).expect("a group");
    cluster.send_beside_forwarded_pops().unwrap_or_else(|error| panic!("{error:#}"));
    cluster.send_one_way_through_follower().unwrap_or_else(|error| panic!("{error:#}"));
}
