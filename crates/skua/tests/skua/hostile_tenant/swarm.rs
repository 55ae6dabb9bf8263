//! Sends one costly request over many connections at once. These connections may hang up early, or never
//! read. Meanwhile the servers must stay within their memory, and serve the other tenant.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::{Bytes, BytesMut};
use skua_acl::Credentials;
use skua_protocol::{Command, frame};
use skua_seeds::Random;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio::time::{sleep, timeout};

use super::Attack;
use super::cluster::{Cluster, MEMORY_LIMIT_MIB, Topology};
use super::generator::Case;
use super::grpc::raw_connection;
use super::schema::RequestKind;

const SWARMS_PER_SEED: u64 = 4;
const SWARM_TIME: Duration = Duration::from_secs(4);
/// Far above the usual time, also on a loaded machine.
const WAIT_MAX: Duration = Duration::from_secs(15);
/// For an optimised server. A wait of half the swarm's time would grow with more connections or more time.
const OPTIMISED_WAIT_MAX: Duration = Duration::from_secs(2);
/// Mutations that are tried in the search for a costly request.
const MUTATIONS: usize = 40;
/// The bytes that one connection sends, unless one request is longer. It is HTTP/2's window for a call.
const PAYLOAD_LEN_SOFT_MAX: usize = 1 << 20;
/// The connections take turns with so many different payloads.
const PAYLOADS: usize = 8;

#[derive(Debug)]
struct Swarm {
    target: String,
    connections: usize,
    requests_per_connection: usize,
    /// A connection ends this long after its last request, and a new one follows.
    lifetime: Duration,
    reads: bool,
    /// The requests are one-way, or the gRPC calls are reset.
    wants_no_answer: bool,
    password: &'static str,
    /// Each request comes with frames that the server ignores.
    is_padded: bool,
}

impl Swarm {
    fn random(cluster: &Cluster, kind: RequestKind, random: &mut Random) -> Self {
        let target = cluster.random_target(kind, random);
        let (connections, requests_per_connection) =
            *random.pick(&[(4, 2000), (64, 16), (64, 2000), (400, 1), (400, 16), (400, 2000)]);
        Self {
            target,
            connections,
            requests_per_connection,
            lifetime: Duration::from_millis(*random.pick(&[0, 5, 200, 60_000])),
            reads: random.one_in(2),
            wants_no_answer: random.one_in(2),
            password: if random.one_in(6) { "guessed" } else { "eve-pw" },
            is_padded: random.one_in(3),
        }
    }

    fn payload(&self, attack: &mut Attack<'_>, case: &Case) -> Bytes {
        let (generator, mut out) = (&mut attack.generator, BytesMut::new());
        if let RequestKind::Grpc(_) = generator.kind {
            out.extend(raw_connection());
        }
        for nth in 0..self.requests_per_connection {
            if out.len() > PAYLOAD_LEN_SOFT_MAX {
                break;
            }
            if let Some(code) = generator.kind.code() {
                let mut request = generator.request(code, case);
                Credentials::new("eve", self.password).sign(&mut request);
                let request = if self.wants_no_answer { request.one_way() } else { request };
                frame::encode(&request, &mut out);
                let late_answer = Command::success().with_body(vec![0; 3900]);
                (0..15 * usize::from(self.is_padded))
                    .for_each(|_| frame::encode(&late_answer, &mut out));
            } else if let Some(client) = &mut attack.grpc {
                client.password = self.password;
                out.extend(client.raw_call(generator, case, nth, self.wants_no_answer));
            }
        }
        out.freeze()
    }

    fn send(&self, payloads: &[Bytes]) -> Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let target = self.target.parse()?;
        for first in 0..self.connections {
            let (payloads, lifetime, reads) = (payloads.to_vec(), self.lifetime, self.reads);
            runtime.spawn(async move {
                for payload in payloads.iter().cycle().skip(first) {
                    // The server may close any of these connections.
                    if connection(target, payload, lifetime, reads).await.is_err() {
                        sleep(Duration::from_millis(10)).await;
                    }
                }
            });
        }
        runtime.block_on(async { sleep(SWARM_TIME).await });
        Ok(())
    }

    /// Returns the peak of the memory in MiB, and the longest wait of the others.
    fn watch(&self, cluster: &Cluster, payloads: &[Bytes]) -> Result<(u64, Duration)> {
        let has_ended = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let sender = scope.spawn(|| self.send(payloads));
            let peak = scope.spawn(|| {
                let mut peak = 0;
                while !has_ended.load(Relaxed) {
                    peak = peak.max(cluster.memory_mib());
                    std::thread::sleep(Duration::from_millis(5));
                }
                peak
            });
            let others = || {
                let mut longest = Duration::ZERO;
                loop {
                    // The last round meets the work that the closed connections have left.
                    let is_last = sender.is_finished();
                    longest = longest.max(cluster.longest_wait_of_others(&self.target)?);
                    if is_last {
                        return anyhow::Ok(longest);
                    }
                }
            };
            let longest = others();
            has_ended.store(true, Relaxed);
            sender.join().expect("no panic")?;
            Ok((peak.join().expect("no panic"), longest?))
        })
    }
}

async fn connection(
    target: SocketAddr,
    payload: &[u8],
    lifetime: Duration,
    reads: bool,
) -> std::io::Result<()> {
    let socket = TcpSocket::new_v4()?;
    // The limits for strangers count by address.
    socket.bind(([127, 0, 0, 2], 0).into())?;
    socket.set_recv_buffer_size(16 << 10)?;
    let mut stream = socket.connect(target).await?;
    let (mut input, mut output) = stream.split();
    let read = async {
        let mut buffer = vec![0; 16 << 10];
        while reads && input.read(&mut buffer).await? > 0 {}
        if reads { Ok(()) } else { std::future::pending().await }
    };
    let write = async {
        output.write_all(payload).await?;
        timeout(lifetime, std::future::pending()).await.unwrap_or(Ok(()))
    };
    tokio::select! {
        ended = read => ended,
        ended = write => ended,
    }
}

impl Attack<'_> {
    /// Keeps the mutations that make the answer longer or slower, or the request longer.
    fn costly_case(&mut self) -> Result<Case> {
        let measure = self.random.below(3) as usize;
        let (mut best, mut most) = (Case::new(), 0);
        for _ in 0..MUTATIONS {
            let mut case = best.clone();
            case.extend(self.generator.random_case(&mut self.random));
            let start = Instant::now();
            let Some(answer_len) = self.send(&case)? else { continue };
            let micros = start.elapsed().as_micros() as usize;
            let cost = [answer_len, micros, self.generator.len][measure];
            if cost > most {
                (best, most) = (case, cost);
            }
        }
        Ok(best)
    }
}

fn swarm_and_check(cluster: &Cluster, seed: u64, kind: RequestKind) -> Result<()> {
    let mut attack = Attack::new(cluster, seed, kind)?;
    let _members =
        cluster.enlarge_eves_state().inspect_err(|error| eprintln!("eve stays small: {error}"));
    let case = attack.costly_case()?;
    if !attack.random.one_in(3) {
        attack.generator.make_polls_wait();
    }
    let swarm = Swarm::random(cluster, kind, &mut attack.random);
    let payloads = Vec::from_iter((0..PAYLOADS).map(|_| swarm.payload(&mut attack, &case)));
    let details = || format!("{swarm:?} {case:?}");
    let (peak, wait) = swarm.watch(cluster, &payloads).with_context(details)?;
    eprintln!("{kind}: {peak} MiB, others waited {wait:.1?} for {swarm:?}");
    ensure!(peak <= MEMORY_LIMIT_MIB, "over the memory limit with {peak} MiB: {}", details());
    let is_optimised = !cfg!(debug_assertions) || std::env::var_os("SKUA_SEARCH_BIN").is_some();
    let wait_max = if is_optimised { OPTIMISED_WAIT_MAX } else { WAIT_MAX };
    ensure!(wait <= wait_max, "the others wait for {wait:?}: {}", details());
    Ok(())
}

#[test]
#[ignore = "a seed takes half a minute; `./test slow` runs it"]
fn others_are_served_while_many_connections_send_one_request() {
    if let Ok(binary) = std::env::var("SKUA_SEARCH_BIN") {
        skua_interop::use_binary(&binary);
    }
    let kinds = super::shuffled_tenant_requests();
    // Seeds that follow each other go through the whole table.
    skua_seeds::each(kinds.len() as u64 / SWARMS_PER_SEED + 1, |seed| {
        let scene = crate::common::scene();
        let topology = if Random(seed).one_in(4) { Topology::RaftGroup } else { Topology::Single };
        let mut cluster = Cluster::start(&scene, topology).expect("a cluster");
        cluster.start_proxy(&scene).expect("a proxy");
        let result = (0..SWARMS_PER_SEED).try_for_each(|nth| {
            let number = seed * SWARMS_PER_SEED + nth;
            let kind = kinds[number as usize % kinds.len()];
            swarm_and_check(&cluster, number, kind).with_context(|| format!("request {kind}"))
        });
        let result = cluster.check_no_panic().and(result);
        result.unwrap_or_else(|error| panic!("seed {seed}: {error:#}"));
    });
}
