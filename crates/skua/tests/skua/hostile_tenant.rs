//! A tenant with rights only on `eve-*` sends requests that are generated from the table of
//! requests. Afterwards the servers must be whole. `fuzz/README.md` says how to search with it.

mod cluster;
mod generator;
mod schema;

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use skua_protocol::permission::RequiredPermission;
use skua_protocol::request_code::{RequestEffect, ServerKind};
use skua_protocol::{Command, RequestCode};
use skua_seeds::Random;

use cluster::{Client, Cluster};
use generator::{COUNTS, Case, Generator, LENGTHS, Mutation};
use schema::Schema;

const CASES_PER_FIELD: usize = 3;
/// A flood ends at the first of these limits. It is much smaller than the broker's memory.
const FLOOD_BYTES: usize = 6 << 20;
const FLOOD_REQUESTS: usize = 200;

/// A fault that is not mended yet. A search lets it pass, and its seed must still show it.
struct KnownFault {
    name: &'static str,
    seed: u64,
    request: RequestCode,
    error: &'static str,
}

const KNOWN_FAULTS: &[KnownFault] = &[
    KnownFault {
        name: "queue locks do not count for the memory limit",
        seed: 48,
        request: RequestCode::LockBatchMq,
        error: "over the memory limit",
    },
    KnownFault {
        name: "lite subscriptions do not count for the memory limit",
        seed: 14,
        request: RequestCode::LiteSubscriptionCtl,
        error: "over the memory limit",
    },
];

impl KnownFault {
    fn matches(&self, error: &anyhow::Error) -> bool {
        let text = format!("{error:#}");
        text.contains(&format!("request {:?}:", self.request)) && text.contains(self.error)
    }
}

/// The requests of a seed. Seeds 0 and 1 share the whole table. Most others take a small part,
/// because one request can undo the harm of another.
fn requests_of(seed: u64) -> Vec<RequestCode> {
    let only = std::env::var("REQUEST").ok();
    let parts = if seed % 32 < 2 { 2 } else { 12 };
    let mut codes = RequestCode::ALL.to_vec();
    codes.retain(|&code| match &only {
        Some(only) => only.split(',').any(|name| name == format!("{code:?}")),
        None => random_for(!(seed / 2), code).below(parts) == seed % 2,
    });
    codes.sort_by_key(|&code| random_for(seed, code).number());
    codes
}

/// Each request has its own numbers, so that a new row in the table changes no other cases.
fn random_for(seed: u64, code: RequestCode) -> Random {
    Random(Random(seed).number() ^ code as u64)
}

/// The tenant's work with one row of the table.
struct Attack<'a> {
    cluster: &'a Cluster,
    client: Client,
    generator: Generator,
    random: Random,
    /// Connections with long polls.
    waiting: Vec<Client>,
}

impl<'a> Attack<'a> {
    fn new(cluster: &'a Cluster, seed: u64, code: RequestCode) -> Result<Self> {
        let (client, learned) = if code.server() == ServerKind::NameServer {
            (Client::connect(&cluster.namesrv.addr, "eve")?, None)
        } else {
            let mut client = cluster.connect("eve")?;
            let names_resources =
                schema::is_for_tenants(code) && code.right() != RequiredPermission::Known;
            let learned = names_resources.then(|| cluster.prepare(&mut client, code));
            (client, learned)
        };
        let generator = Generator::new(code, learned.unwrap_or_default());
        Ok(Self { cluster, client, generator, random: random_for(seed, code), waiting: Vec::new() })
    }

    /// Returns the answer if it is a success.
    fn send(&mut self, case: &Case) -> Result<Option<Command>> {
        let (code, request) = (self.generator.code, self.generator.request(case));
        if case.contains_key("pollTime") || case.contains_key("suspendTimeoutMillis") {
            let mut client = self.cluster.connect("eve")?;
            client.write(request)?;
            self.waiting.push(client);
            return Ok(None);
        }
        if code.name().starts_with("POP_") {
            self.client.refill();
        }
        let describe = || {
            let fields = request.fields.iter().map(|(name, value)| format!("{name}={value:.150}"));
            let body = request.body.slice(..request.body.len().min(500));
            format!("{case:?} {:?} {body:?}", Vec::from_iter(fields))
        };
        let answer = self.client.call(request.clone()).with_context(describe)?;
        if std::env::var_os("TRACE").is_some() {
            let remark = answer.remark.as_deref().unwrap_or_default();
            eprintln!("{code:?} {} {:?} for {}", answer.code, format!("{remark:.150}"), describe());
        }
        self.cluster.check_memory().with_context(describe)?;
        let leaks = String::from_utf8_lossy(&answer.body).contains("content of bob-");
        ensure!(!leaks, "the answer has the other tenant's message: {}", describe());
        ensure!(answer.code != 0 || schema::is_for_tenants(code), "accepted without the right");
        Ok((answer.code == 0).then_some(answer))
    }

    /// Returns the number of accepted cases.
    fn send_extremes(&mut self) -> Result<usize> {
        let mut accepted = 0;
        for _ in 0..CASES_PER_FIELD * self.generator.fields().len() {
            let case = self.generator.random_case(&mut self.random);
            accepted += usize::from(self.send(&case)?.is_some());
        }
        Ok(accepted)
    }

    /// Makes random fields fresh, and then as long as the server accepts. Repeats the result.
    fn flood(&mut self, bytes: usize) -> Result<()> {
        let memory_before = self.cluster.memory_mib();
        let mut steps = Vec::new();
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
                // A shorter answer means that the server has ignored a part of the request.
                if let Some(answer) = self.send(&larger)?.filter(|it| it.body.len() >= answer_len) {
                    (case, answer_len) = (larger, answer.body.len());
                    break;
                }
            }
        }
        let start = self.client.sent;
        for nth in 0..FLOOD_REQUESTS {
            let sent = self.client.sent - start;
            // Most floods leave nothing in memory. They end early, to save time.
            let has_begun = sent > FLOOD_BYTES / 8 || nth > FLOOD_REQUESTS / 8;
            let is_harmless = has_begun && self.cluster.memory_mib() < memory_before + 4;
            if sent > bytes || is_harmless || self.send(&case)?.is_none() {
                break;
            }
        }
        Ok(())
    }
}

fn can_flood(code: RequestCode) -> bool {
    code.effect() == RequestEffect::Changes
        && code.server() == ServerKind::Broker
        && schema::is_for_tenants(code)
}

/// Returns the requests that were accepted with extreme values.
fn attack_and_check(
    cluster: &mut Cluster,
    seed: u64,
    codes: &[RequestCode],
) -> Result<Vec<RequestCode>> {
    let mut accepted = Vec::new();
    for &code in codes {
        let count = Attack::new(cluster, seed, code)?.send_extremes();
        if count.with_context(|| format!("request {code:?}"))? > 0 {
            accepted.push(code);
        }
    }

    // Only one flood, so that later errors have a clear cause.
    let flooded = codes.iter().copied().find(|code| can_flood(*code));
    let is_single = codes.len() == 1;
    let mut rest = || {
        if let Some(code) = flooded {
            // A longer flood repeats a fault even if the search has only just reached it.
            Attack::new(cluster, !seed, code)?
                .flood(FLOOD_BYTES * if is_single { 3 } else { 1 })?;
            eprintln!("seed {seed}: {} MiB after a flood of {code:?}", cluster.memory_mib());
        }
        cluster.check_idle_log()?;
        cluster.check_idle_threads()?;
        cluster.check_restart(Random(seed).one_in(2))
    };
    rest().with_context(|| {
        flooded.map_or("no flood".to_owned(), |code| {
            format!("in or after the flood of request {code:?}")
        })
    })?;
    Ok(accepted)
}

fn run(seed: u64, codes: &[RequestCode]) -> Result<Vec<RequestCode>> {
    // A long search is faster with the release build.
    if let Ok(binary) = std::env::var("SKUA_SEARCH_BIN") {
        skua_interop::use_binary(&binary);
    }
    let scene = crate::common::scene();
    let mut cluster = Cluster::start(&scene, if seed % 7 == 1 { 3 } else { 1 })?;
    let result = attack_and_check(&mut cluster, seed, codes);
    match (result, cluster.check_no_panic()) {
        (Err(error), Err(panic)) => Err(error.context(panic)),
        (result, no_panic) => no_panic.and(result),
    }
}

#[test]
fn the_servers_are_whole_after_generated_requests() {
    let runs = skua_seeds::each(2, |seed| {
        let codes = requests_of(seed);
        match run(seed, &codes) {
            Ok(accepted) => (codes, accepted),
            Err(error) => {
                let known = KNOWN_FAULTS.iter().find(|fault| fault.matches(&error));
                let known = known.unwrap_or_else(|| panic!("seed {seed}: {error:#}"));
                eprintln!("seed {seed}: known fault: {}", known.name);
                Default::default()
            }
        }
    });
    let (sent, accepted): (Vec<_>, Vec<_>) = runs.into_iter().unzip();
    let [sent, accepted] = [sent, accepted].map(|codes| {
        let codes = codes.into_iter().flatten().filter(|code| schema::is_for_tenants(*code));
        BTreeSet::from_iter(
            codes.filter(|code| code.server() == ServerKind::Broker).map(RequestCode::name),
        )
    });
    let refused = Vec::from_iter(sent.difference(&accepted));
    eprintln!("{} of {} requests were never accepted: {refused:?}", refused.len(), sent.len());
    assert!(refused.len() <= sent.len().div_ceil(3), "too few requests reach their handlers");
}

#[test]
fn known_faults_are_still_there() {
    for fault in KNOWN_FAULTS {
        match run(fault.seed, &[fault.request]) {
            Ok(_) => panic!("remove this fault from the list if it is mended: {}", fault.name),
            Err(error) => assert!(fault.matches(&error), "{}: {error:#}", fault.name),
        }
    }
}
