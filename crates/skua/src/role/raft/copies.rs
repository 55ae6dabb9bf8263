//! Fetches intact records from other members for a member whose log is damaged.
//!
//! ```text
//! question: | 8 "SKUAHEAL" | 8 group | 8 origin | 8 physical offset | 4 length |
//! answer:   | 1 kind | 4 length | 4 CRC of the bytes | bytes |
//! ```
//! Kinds: 0 for whole records from that offset on, 1 for "no intact record is here", 2 for "ask
//! again later". A connection to the port for members carries one question. The group need not be
//! running, because a member also asks before its store is open.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};
use std::{io, thread};

use bytes::Bytes;
use skua_protocol::PhysicalOffset;
use skua_protocol::sync::lock;
use skua_raft::{GroupOptions, LogHint, PeerId};
use skua_remoting::dial;
use skua_remoting::tls::Stream;
use skua_store::{Fetched, OtherCopies};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::entry::{self, Listening};
use super::member::Handle;
use crate::security::Tls;

pub const MAGIC: &[u8; 8] = b"SKUAHEAL";
const QUESTION_LEN: usize = 8 + 8 + 8 + 4;
/// The most bytes of a record.
const ANSWER_MAX: usize = 256 << 20;
const CONNECT: Duration = Duration::from_secs(1);
const ANSWER: Duration = Duration::from_secs(3);
/// How long a start waits for other members, which may be starting, too.
const START: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(200);
/// How long to wait for records that only an unreachable member may have.
const GIVE_UP: Duration = Duration::from_secs(600);
/// The most damaged offsets that are remembered.
const PLACES_MAX: usize = 4096;

const RECORDS: u8 = 0;
const NOBODY: u8 = 1;
const NOT_NOW: u8 = 2;

/// Identifies a group's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogId {
    pub group: u64,
    /// Identifies the bytes that the log started with.
    pub origin: u64,
}

/// Access to the other members' copies of the log.
pub struct Copies {
    id: PeerId,
    group: u64,
    origin: AtomicU64,
    members: Mutex<BTreeMap<PeerId, String>>,
    pub tls: Tls,
    runtime: tokio::runtime::Handle,
    /// True once the store is open.
    runs: AtomicBool,
    began: Instant,
    /// Damaged offsets that some member could not be asked about, with the time of the first
    /// question.
    waiting: Mutex<BTreeMap<u64, Instant>>,
}

impl Copies {
    pub fn new(options: &GroupOptions, hint: &LogHint, tls: Tls) -> Arc<Self> {
        let listed = options.peers.iter().map(|peer| (peer.id, peer.address.clone()));
        let members = match hint.members.is_empty() {
            true => listed.collect(),
            false => hint.members.clone(),
        };
        Arc::new(Self {
            id: options.id,
            group: options.group_hash(),
            origin: AtomicU64::new(hint.origin),
            members: Mutex::new(members),
            tls,
            runtime: tokio::runtime::Handle::current(),
            runs: AtomicBool::new(false),
            began: Instant::now(),
            waiting: Mutex::default(),
        })
    }

    pub fn group(&self) -> u64 {
        self.group
    }

    /// The source of intact records for the store's options.
    pub fn source(self: &Arc<Self>) -> OtherCopies {
        let copies = Arc::clone(self);
        OtherCopies(Arc::new(move |at, len| copies.fetch(at, len)))
    }

    /// Notes that the store is open. From now on a question does not wait for long, because
    /// consumers ask again.
    pub fn opened(&self) {
        self.runs.store(true, Ordering::Relaxed);
    }

    /// Sets the members and the origin of the log, as the group knows them.
    pub fn set(&self, members: &BTreeMap<PeerId, String>, origin: u64) {
        self.origin.store(origin, Ordering::Relaxed);
        let mut known = lock(&self.members);
        if *known != *members {
            known.clone_from(members);
        }
    }

    /// Fetches records. Blocks the calling thread.
    fn fetch(self: &Arc<Self>, at: PhysicalOffset, len: usize) -> Fetched {
        loop {
            let (sender, answer) = mpsc::channel();
            let copies = Arc::clone(self);
            self.runtime.spawn(async move {
                let _ = sender.send(copies.ask_all(at, len).await);
            });
            let answer = answer.recv_timeout(CONNECT + ANSWER).unwrap_or(Fetched::NotNow);
            if answer != Fetched::NotNow {
                lock(&self.waiting).remove(&at.0);
                return answer;
            }
            if self.runs.load(Ordering::Relaxed) {
                return self.not_now(at);
            }
            if self.began.elapsed() >= START {
                return Fetched::NotNow;
            }
            thread::sleep(PAUSE);
        }
    }

    /// Limits how long a damaged offset waits for a member that has the records.
    fn not_now(&self, at: PhysicalOffset) -> Fetched {
        let mut waiting = lock(&self.waiting);
        if waiting.len() >= PLACES_MAX && !waiting.contains_key(&at.0) {
            return Fetched::NotNow;
        }
        let since = waiting.entry(at.0).or_insert_with(|| {
            tracing::warn!(offset = at.0, "damaged bytes wait for a member that has them");
            Instant::now()
        });
        if since.elapsed() < GIVE_UP { Fetched::NotNow } else { Fetched::Nobody }
    }

    async fn ask_all(self: Arc<Self>, at: PhysicalOffset, len: usize) -> Fetched {
        let mut questions = JoinSet::new();
        for (id, address) in lock(&self.members).clone() {
            if id != self.id {
                let copies = Arc::clone(&self);
                questions.spawn(async move { copies.ask(id, &address, at, len).await });
            }
        }
        let mut nobody = true;
        while let Some(answer) = questions.join_next().await {
            match answer {
                Ok(Ok(Fetched::Records(records))) => return Fetched::Records(records),
                Ok(Ok(Fetched::Nobody)) => {}
                _ => nobody = false,
            }
        }
        if nobody { Fetched::Nobody } else { Fetched::NotNow }
    }

    async fn ask(
        &self,
        id: PeerId,
        address: &str,
        at: PhysicalOffset,
        len: usize,
    ) -> io::Result<Fetched> {
        let stream = dial(address, CONNECT).await.map_err(|_| io::ErrorKind::NotConnected)?;
        let asked = async {
            let mut stream = match &self.tls.replication {
                Some(tls) => tls.connect(stream, address).await?,
                None => Stream::plain(stream),
            };
            entry::show(&mut stream, Listening { group: self.group, id }, &self.tls.brokers)
                .await?;
            let mut question = MAGIC.to_vec();
            for field in [self.group, self.origin.load(Ordering::Relaxed), at.0] {
                question.extend(field.to_be_bytes());
            }
            question.extend(u32::try_from(len).unwrap_or(u32::MAX).to_be_bytes());
            stream.write_all(&question).await?;
            stream.flush().await?;
            let kind = stream.read_u8().await?;
            let (len, crc) = (stream.read_u32().await? as usize, stream.read_u32().await?);
            if len > ANSWER_MAX {
                return Err(io::ErrorKind::InvalidData.into());
            }
            let mut bytes = Vec::new();
            stream.take(len as u64).read_to_end(&mut bytes).await?;
            match kind {
                RECORDS if bytes.len() == len && crc32fast::hash(&bytes) == crc => {
                    Ok(Fetched::Records(bytes.into()))
                }
                NOBODY => Ok(Fetched::Nobody),
                _ => Ok(Fetched::NotNow),
            }
        };
        timeout(ANSWER, asked).await?
    }
}

/// Answers a question whose magic bytes were already read.
pub async fn answer(mut stream: BufReader<Stream>, member: &Handle) -> io::Result<()> {
    let mut question = [0; QUESTION_LEN];
    timeout(ANSWER, stream.read_exact(&mut question)).await??;
    let (words, len) = question.as_chunks::<8>();
    let word = |nth: usize| u64::from_be_bytes(words[nth]);
    let log = LogId { group: word(0), origin: word(1) };
    let len = len.iter().fold(0, |len, byte| len << 8 | usize::from(*byte));
    let (member, at) = (member.clone(), PhysicalOffset(word(2)));
    let found = tokio::task::spawn_blocking(move || member.records(log, at, len)).await;
    let (kind, bytes) = match found {
        Ok(Fetched::Records(records)) => (RECORDS, records),
        Ok(Fetched::Nobody) => (NOBODY, Bytes::new()),
        Ok(Fetched::NotNow) | Err(_) => (NOT_NOW, Bytes::new()),
    };
    let mut head = vec![kind];
    head.extend((bytes.len() as u32).to_be_bytes());
    head.extend(crc32fast::hash(&bytes).to_be_bytes());
    let stream = stream.get_mut();
    let sent = async {
        stream.write_all(&head).await?;
        stream.write_all(&bytes).await?;
        stream.flush().await
    };
    timeout(ANSWER, sent).await?
}
