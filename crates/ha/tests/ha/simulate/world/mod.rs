//! A master, a slave and the connection between them.

mod java;

use std::collections::VecDeque;
use std::sync::Arc;

use java::{JavaMaster, JavaSlave};
use skua_config::SlaveRefill;
use skua_ha::{
    AdmissionPolicy, Divergence, DivergenceSearch, LinkError, LogRange, MasterAction, MasterLink,
    MasterLinkOptions, Replica, ReplicaProgress, Replicas, RequiredSlaveAcks, SlaveAction,
    SlaveLink, SlaveLinkOptions, checksum, may_truncate, refill_bytes,
};
use skua_protocol::record::{MAGIC_END_OF_FILE, NewRecord, PeekedRecord, next, stamp};
use skua_protocol::{Millis, PhysicalOffset, QueueId, QueueOffset};
use skua_seeds::Random;

pub(crate) const FILE: u64 = 2048;
const GROUP: u64 = 77;
/// The number of refusals after which the final state counts as stable.
const REFUSALS: u32 = 20;
/// The clocks differ by up to half of this, in either direction.
const DAYS: i64 = 4 * 86_400_000;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Kind {
    pub java_master: bool,
    pub java_slave: bool,
}

/// A log that starts at `min`.
#[derive(Clone, Default)]
pub(crate) struct Log {
    pub min: u64,
    pub bytes: Vec<u8>,
}

impl Log {
    pub(crate) fn span(&self) -> LogRange {
        LogRange { min: self.min, end: self.end() }
    }

    pub(crate) fn end(&self) -> u64 {
        self.min + self.bytes.len() as u64
    }

    pub(crate) fn read(&self, from: u64, to: u64) -> &[u8] {
        &self.bytes[(from - self.min) as usize..(to - self.min) as usize]
    }

    fn expire(&mut self) {
        if self.end() >= self.min + 2 * FILE {
            self.bytes.drain(..FILE as usize);
            self.min += FILE;
        }
    }

    /// The end of the last whole record at or before `limit`, as recovery finds it.
    fn whole_until(&self, limit: u64) -> u64 {
        let mut at = self.min;
        while let Ok(PeekedRecord::Message { size } | PeekedRecord::EndOfFile { size }) =
            next(self.read(at, limit.max(at)))
        {
            at += size as u64;
        }
        at
    }

    /// The starts of all records after the first one, and the end of the log.
    fn places(&self) -> Vec<u64> {
        let mut places = Vec::new();
        let mut at = self.min;
        while let Ok(PeekedRecord::Message { size } | PeekedRecord::EndOfFile { size }) =
            next(self.read(at, self.end()))
        {
            at += size as u64;
            places.push(at);
        }
        places
    }

    /// The offset where this log and `other` start to differ, if they have a record in common.
    fn parts_from(&self, other: &Self) -> Option<u64> {
        let from = self.min.max(other.min);
        let ends = [self, other].map(Self::end);
        let is_same = |to: &u64| {
            *to > from
                && ends.iter().all(|end| to <= end)
                && self.read(from, *to) == other.read(from, *to)
        };
        self.places().into_iter().filter(is_same).max()
    }

    fn cut(&mut self, end: u64) {
        self.bytes.truncate((end - self.min) as usize);
    }

    fn append_record(&mut self, random: &mut Random, now: Millis) {
        let body = vec![random.below(256) as u8; 1 + random.below(300) as usize];
        let host = ([127, 0, 0, 1], 10_911).into();
        let record = NewRecord {
            topic: "T",
            queue_id: QueueId(0),
            flag: 0,
            sys_flag: 0,
            born_timestamp: now,
            born_host: host,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body: &body,
            properties: b"",
        };
        let mut bytes = Vec::new();
        record.encode(&mut bytes).expect("a small message");
        let room = FILE - self.end() % FILE;
        if bytes.len() as u64 + 8 > room {
            self.bytes.extend((room as u32).to_be_bytes());
            self.bytes.extend(MAGIC_END_OF_FILE.to_be_bytes());
            self.bytes.extend(vec![0; room as usize - 8]);
        }
        stamp(&mut bytes, QueueOffset(0), PhysicalOffset(self.end()), now);
        self.bytes.extend(bytes);
    }
}

/// Bytes that are on their way.
#[derive(Default)]
struct Pipe(VecDeque<u8>);

impl Pipe {
    fn take(&mut self, random: &mut Random) -> Vec<u8> {
        let most = if random.one_in(3) { 1 + random.below(20) } else { u64::MAX };
        let len = self.0.len().min(usize::try_from(most).unwrap_or(usize::MAX));
        self.0.drain(..len).collect()
    }
}

enum MasterEnd {
    Skua(Box<MasterLink>, Replica),
    Java(JavaMaster),
}

enum SlaveEnd {
    Skua(Box<SlaveLink>),
    Java(JavaSlave),
}

struct Connection {
    master: MasterEnd,
    slave: SlaveEnd,
    up: Pipe,
    down: Pipe,
}

pub(crate) struct World {
    kind: Kind,
    /// True if the master's log is sometimes truncated.
    diverges: bool,
    now: Millis,
    /// The difference between the slave's clock and the master's.
    apart_ms: i64,
    master: Log,
    slave: Log,
    /// The slave's log is on its disk up to this offset.
    flushed: u64,
    /// True if the slave reports only what is on its disk.
    sync_flush: bool,
    replicas: Arc<Replicas>,
    connection: Option<Connection>,
    /// The last refusal because the slave's log differs or ends too early.
    refused: Option<LinkError>,
    knock_ms: i64,
    /// The rule for what the slave does by itself after a refusal.
    refill: SlaveRefill,
    /// The running search for the offset where the logs start to differ.
    parting: Option<DivergenceSearch>,
}

impl World {
    pub(crate) fn new(kind: Kind, diverges: bool, random: &mut Random) -> Self {
        let mut world = Self {
            kind,
            diverges,
            now: Millis(1_700_000_000_000),
            apart_ms: if random.one_in(2) {
                0
            } else {
                random.below(DAYS as u64) as i64 - DAYS / 2
            },
            master: Log::default(),
            slave: Log::default(),
            flushed: 0,
            sync_flush: random.one_in(2),
            replicas: Replicas::new(4000),
            connection: None,
            refused: None,
            knock_ms: 300,
            refill: SlaveRefill::Never,
            parting: None,
        };
        for _ in 0..random.below(30) {
            world.master.append_record(random, world.now);
        }
        while random.one_in(2) {
            world.master.expire();
        }
        world.refill = match random.below(3) {
            0 => SlaveRefill::Never,
            1 => SlaveRefill::Behind,
            _ => SlaveRefill::Diverged,
        };
        world
    }

    pub(crate) fn step(&mut self, random: &mut Random) {
        match random.below(20) {
            0..4 => self.master.append_record(random, self.now),
            4..10 => self.exchange(random),
            10..13 => self.now = self.now.plus(random.below(3000) as i64),
            13 => self.flushed = self.slave.end(),
            14 => self.connection = None,
            15 => self.restart_slave(random),
            16 if random.one_in(4) => {
                // The master's process has restarted. Its log has lost nothing.
                self.connection = None;
                self.replicas = Replicas::new(4000);
            }
            17 if random.one_in(4) => self.master.expire(),
            18 if self.diverges && random.one_in(4) => self.truncate_master(random),
            _ if self.connection.is_none() => self.connect(),
            _ => self.exchange(random),
        }
    }

    fn slave_now(&self) -> Millis {
        self.now.plus(self.apart_ms)
    }

    fn connect(&mut self) {
        if self.sync_flush {
            self.flushed = self.slave.end();
        }
        let rules = SlaveLinkOptions {
            heartbeat_ms: 5000,
            housekeeping_ms: 20_000,
            knock_ms: self.knock_ms,
            group: GROUP,
            broker_id: 1,
            file_size: FILE,
            check_crc: true,
            record_max: FILE as usize,
            key: None,
        };
        let addr = ([10, 0, 0, 2], 5000).into();
        let master = if self.kind.java_master {
            MasterEnd::Java(JavaMaster::default())
        } else {
            let rules = MasterLinkOptions {
                batch: 700,
                heartbeat_ms: 5000,
                housekeeping_ms: 20_000,
                bytes_per_second: None,
                group: GROUP,
                file_size: FILE,
                admits: AdmissionPolicy::Anyone,
            };
            let trusted = self.replicas.trusted(([10, 0, 0, 2]).into());
            let link = MasterLink::new(rules, trusted, self.now);
            MasterEnd::Skua(Box::new(link), self.replicas.connected(addr))
        };
        let slave = if self.kind.java_slave {
            SlaveEnd::Java(JavaSlave::default())
        } else {
            let mut own = self.slave.span();
            if let Some(parting) = &self.parting {
                own.end = parting.claimed_end();
            }
            SlaveEnd::Skua(Box::new(SlaveLink::new(rules, own, self.slave_now())))
        };
        self.connection =
            Some(Connection { master, slave, up: Pipe::default(), down: Pipe::default() });
    }

    fn restart_slave(&mut self, random: &mut Random) {
        (self.connection, self.parting) = (None, None);
        let lost = random.below(self.slave.end().saturating_sub(self.flushed) + 1);
        // A killed process loses nothing. A power cut loses what was not flushed.
        let kept = if random.one_in(2) { self.slave.end() } else { self.slave.end() - lost };
        let kept = self.slave.whole_until(kept);
        self.slave.cut(kept);
        self.flushed = self.flushed.min(kept);
    }

    fn truncate_master(&mut self, random: &mut Random) {
        self.connection = None;
        self.replicas = Replicas::new(4000);
        let end = self.master.end() - random.below(self.master.bytes.len() as u64 + 1).min(900);
        let kept = self.master.whole_until(end);
        self.master.cut(kept);
        for _ in 0..random.below(3) {
            self.now = self.now.plus(1);
            self.master.append_record(random, self.now);
        }
    }

    fn exchange(&mut self, random: &mut Random) {
        let Some(mut connection) = self.connection.take() else { return };
        let alive = self.run_slave(&mut connection, random) && {
            let bytes = connection.up.take(random);
            self.run_master(&mut connection, &bytes)
        };
        if !alive && !self.kind.java_slave && random.one_in(2) {
            // The last bytes from the master may still arrive.
            while !connection.down.0.is_empty() && self.run_slave(&mut connection, random) {}
        }
        if alive {
            self.connection = Some(connection);
        }
    }

    fn run_slave(&mut self, connection: &mut Connection, random: &mut Random) -> bool {
        let bytes = connection.down.take(random);
        let now = self.slave_now();
        match &mut connection.slave {
            SlaveEnd::Java(java) => java.run(&mut self.slave, &bytes, now, &mut connection.up.0),
            SlaveEnd::Skua(link) => {
                if !bytes.is_empty() {
                    link.received(&bytes, now);
                }
                let mut parted = None;
                while let Some(piece) = link.take() {
                    if let Some(parting) = &mut self.parting {
                        let to = self.slave.end().min(piece.offset + piece.bytes.len() as u64);
                        let own = self.slave.read(piece.offset.min(to), to);
                        parted = parted.or_else(|| parting.compare(&piece, own));
                        continue;
                    }
                    if self.slave.bytes.is_empty() {
                        self.slave.min = piece.offset;
                        self.flushed = piece.offset;
                    }
                    assert_eq!(piece.offset, self.slave.end(), "appended where the log ends");
                    self.slave.bytes.extend(&piece.bytes);
                }
                if let (Some(parting), Some(master)) = (&self.parting, link.master_log())
                    && link.is_accepted()
                    && let Some(parted) = parted.or_else(|| parting.ended(master.end))
                {
                    self.parted(parted, master);
                    connection.down.0.clear();
                    return false;
                }
                loop {
                    let held = if self.sync_flush { self.flushed } else { self.slave.end() };
                    let held = self.parting.as_ref().map_or(held, DivergenceSearch::claimed_end);
                    match link.act(held, now) {
                        SlaveAction::Write(bytes) => connection.up.0.extend(bytes),
                        SlaveAction::Tail { from } => {
                            let end = self
                                .parting
                                .as_ref()
                                .map_or(self.slave.end(), DivergenceSearch::claimed_end);
                            let crc = checksum(self.slave.read(from.max(self.slave.min), end));
                            link.tail(from, crc);
                        }
                        SlaveAction::Wait(_) => return true,
                        SlaveAction::Close(error) => {
                            let master = link.master_log();
                            if !self.looks_for_parting(&error, master) {
                                match refill_bytes(self.refill, &error, master) {
                                    Some(bytes) => self.replace_slave_log(&error, bytes),
                                    None => self.note(error),
                                }
                            }
                            connection.down.0.clear();
                            return false;
                        }
                    }
                }
            }
        }
    }

    fn run_master(&mut self, connection: &mut Connection, bytes: &[u8]) -> bool {
        let log = &self.master;
        match &mut connection.master {
            MasterEnd::Java(java) => {
                java.run(log, bytes, self.now, &mut connection.down.0);
                true
            }
            MasterEnd::Skua(link, replica) => {
                if !bytes.is_empty() {
                    link.received(bytes, log.span(), self.now);
                }
                let mut alive = true;
                let mut closed = None;
                while alive {
                    match link.act(log.span(), self.now) {
                        MasterAction::Write(bytes) => connection.down.0.extend(bytes),
                        MasterAction::Transfer { header, offset, len } => {
                            connection.down.0.extend(header);
                            connection.down.0.extend(log.read(offset, offset + len as u64));
                        }
                        MasterAction::Tail { from, to } => {
                            let there = from >= log.min && to <= log.end() && from <= to;
                            link.tail(there.then(|| checksum(log.read(from, to))));
                        }
                        MasterAction::Wait(_) => break,
                        MasterAction::Close(error, farewell) => {
                            connection.down.0.extend(farewell.into_iter().flatten());
                            closed = Some(error);
                            alive = false;
                        }
                    }
                }
                replica.update(ReplicaProgress {
                    acked: link.acked(),
                    reported: link.reported(),
                    sent: link.sent(),
                    requested: link.requested(),
                    broker_id: link.broker_id(),
                    lag_ms: link.lag_ms(self.now),
                    bytes_per_second: 0,
                });
                closed.into_iter().for_each(|error| self.note(error));
                alive
            }
        }
    }

    /// Starts or continues the search for the offset where the logs start to differ. Returns true
    /// if there is an offset to try.
    fn looks_for_parting(&mut self, error: &LinkError, master: Option<LogRange>) -> bool {
        if matches!(error, LinkError::TooFarBehind { .. }) && self.parting.take().is_some() {
            // The offset that was tried has expired at the master.
            return true;
        }
        let Some(master) = master.filter(|log| may_truncate(self.refill, error, *log)) else {
            return false;
        };
        self.parting = match self.parting.take() {
            Some(mut parting) => parting.further_back().then_some(parting),
            None => {
                let mut places = self.slave.places();
                places.retain(|place| *place <= master.end && *place > master.min);
                DivergenceSearch::new(self.slave.span(), places)
            }
        };
        self.parting.is_some()
    }

    fn parted(&mut self, parted: Divergence, told: LogRange) {
        self.parting = None;
        let common = self.slave.parts_from(&self.master).unwrap_or(0);
        match parted {
            Divergence::At(at) => {
                assert!(at <= common, "what differs is cut: {at}, {common}");
                assert!(at == common || at >= told.end, "no more is cut: {at}, {common}");
                self.slave.cut(at);
                self.flushed = self.flushed.min(at);
            }
            Divergence::Nowhere => assert_eq!(common, self.slave.end()),
        }
    }

    fn replace_slave_log(&mut self, error: &LinkError, bytes: u64) {
        assert!(!self.kind.java_master && bytes > 0, "something fills it");
        let behind = matches!(error, LinkError::TooFarBehind { .. });
        assert!(behind || self.diverges, "nothing is given up that the master has: {error}");
        assert!(!behind || self.slave.end() < self.master.min, "{error}");
        assert!(behind || self.refill == SlaveRefill::Diverged, "{error}");
        self.slave = Log::default();
        self.flushed = 0;
        self.refused = None;
    }

    fn note(&mut self, error: LinkError) {
        match error {
            LinkError::Silent(_) | LinkError::AsksNothing(_) | LinkError::TailGone { .. } => {}
            LinkError::LateHello => self.knock_ms = (self.knock_ms * 2).min(10_000),
            LinkError::Refused(_) => self.refused = Some(error),
            error if error.is_divergence() => self.refused = Some(error),
            other => panic!("unexpected: {other}"),
        }
    }

    pub(crate) fn check(&self) {
        let held = self.replicas.held(RequiredSlaveAcks::AtLeast(1));
        let may_count =
            if self.sync_flush && !self.kind.java_slave { self.flushed } else { self.slave.end() };
        let connected = self.connection.is_some();
        assert!(
            !connected || held <= may_count,
            "{held} counted, the slave has {may_count} as safe as it promises"
        );
        if !self.diverges {
            let from = self.slave.min.max(self.master.min);
            let to = self.slave.end().min(self.master.end());
            assert!(self.slave.end() <= self.master.end(), "no more than the master has");
            if from < to {
                assert!(
                    self.slave.read(from, to) == self.master.read(from, to),
                    "{from}..{to} is the same"
                );
            }
        }
        if held > 0 && connected && !self.kind.java_slave {
            // The slave counts only for bytes that the master has, too, even when the logs differ.
            let held = held.min(self.slave.end());
            let from = self.slave.min.max(self.master.min);
            let from = from.max(held.saturating_sub(skua_ha::COMPARED_TAIL_LEN));
            if from < held {
                let (slave, master) = (self.slave.span(), self.master.span());
                let same = self.slave.read(from, held) == self.master.read(from, held);
                assert!(same, "{held} counted of {slave:?}, the master has {master:?}");
            }
        }
    }

    /// Lets the connection run without faults. The slave must catch up or say why it cannot.
    pub(crate) fn settle(&mut self, random: &mut Random) {
        self.refused = None;
        let mut refusals = 0;
        for _ in 0..400 {
            if self.connection.is_none() {
                self.connect();
            }
            self.exchange(random);
            self.flushed = self.slave.end();
            self.now = self.now.plus(100);
            self.check();
            if self.refused.is_some() && refusals < REFUSALS {
                // A slave that may replace its log does so after it was refused.
                refusals += 1;
                self.refused = None;
                continue;
            }
            if self.refused.is_some() || self.slave.end() == self.master.end() {
                break;
            }
        }
        let caught_up = self.slave.end() == self.master.end();
        let behind = self.slave.end() < self.master.min;
        // Java notices neither a slave with a longer log nor one that lags too far. A part of a
        // record does not show yet that the logs differ.
        let little = self.diverges && self.master.end().saturating_sub(self.slave.end()) < 91;
        // If the master's log ends at the end of a file, its last file is still empty.
        let nothing = self.slave.end() == 0 && self.master.end().is_multiple_of(FILE);
        let unnoticed = self.kind.java_master
            && (self.slave.end() > self.master.end() || behind || little || nothing)
            || self.kind.java_slave;
        let by_itself = match self.refill {
            SlaveRefill::Never => false,
            SlaveRefill::Behind => behind || self.slave.parts_from(&self.master).is_some(),
            SlaveRefill::Diverged => true,
        };
        if by_itself && !self.kind.java_master && !self.kind.java_slave {
            let is_empty = self.master.bytes.is_empty();
            assert!(
                self.refused.is_none() || is_empty,
                "the slave begins again: {:?}",
                self.refused
            );
        }
        match &self.refused {
            Some(why) => assert!(self.diverges || behind || self.kind.java_slave, "{why}"),
            None => {
                assert!(caught_up || unnoticed, "{:?} {:?}", self.slave.span(), self.master.span())
            }
        }
        if caught_up && self.refused.is_none() && !self.kind.java_master {
            for _ in 0..80 {
                self.exchange(random);
                self.now = self.now.plus(100);
            }
            let end = self.master.end();
            let sends_wait = self.replicas.wait(end, RequiredSlaveAcks::AtLeast(1));
            drop(sends_wait);
        }
    }
}
