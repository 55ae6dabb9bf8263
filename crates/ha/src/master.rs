//! The master's end of a connection to a slave (Java: `DefaultHAConnection`).

mod with_epochs;

use std::collections::VecDeque;

use bytes::{Buf, Bytes, BytesMut};
use skua_protocol::{Millis, ReplicaSetId};

use crate::auth::AdmissionPolicy;
use crate::wire::{
    self, AUTH_PROOF_MAGIC, EPOCH_REQUEST_MAGIC, HANDSHAKE_MAGIC, LEARNER_EPOCH_REQUEST_MAGIC,
    MasterHello, PREAMBLE_WORDS, REPLICA_SET_MAGIC, SlaveHandshake,
};
use crate::{COMPARED_TAIL_LEN, LinkError, LogRange};
use with_epochs::EpochLinkState;

#[derive(Clone, Debug)]
pub struct MasterLinkOptions {
    /// The most bytes of log in one frame (`haTransferBatchSize`).
    pub batch: u64,
    /// Milliseconds without a frame before an empty one is sent as a heartbeat
    /// (`haSendHeartbeatInterval`).
    pub heartbeat_ms: i64,
    /// Milliseconds of silence before the connection is closed (`haHousekeepingInterval`).
    pub housekeeping_ms: i64,
    /// The most bytes of log that are sent per second, if flow control is on
    /// (`haFlowControlEnable`, `maxHaTransferByteInSecond`).
    pub bytes_per_second: Option<u64>,
    /// The result of [`wire::group_number`] for this broker.
    pub group: u64,
    /// Bytes of one commit log file.
    pub file_size: u64,
    pub admits: AdmissionPolicy,
}

/// The next step of a [`MasterLink`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MasterAction {
    Write(Bytes),
    /// Write this header, then `len` bytes of the log from `offset` on.
    Transfer {
        header: Bytes,
        offset: u64,
        len: usize,
    },
    /// Compute the [`checksum`](crate::checksum) of this range of the log, and pass it to
    /// [`MasterLink::tail`].
    Tail {
        from: u64,
        to: u64,
    },
    /// Wait until bytes come, the log grows, or until this time.
    Wait(Millis),
    /// Write the refusal, if there is one, and close the connection.
    Close(LinkError, Option<Bytes>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MasterLinkStage {
    /// The slave has asked for nothing yet. `knocks` words of a knock have come.
    Connected {
        knocks: usize,
    },
    /// A Skua slave has knocked and must introduce itself, or a Java slave has got the epochs.
    AwaitingHandshake,
    /// The slave has introduced itself, and the end of its log is being compared.
    ComparingTail(SlaveHandshake),
    Running,
}

/// A slave's statement about its replica set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SlaveId {
    /// Slaves of RocketMQ and of Skua 0.2.0 say nothing.
    Unreported,
    Reported(Option<ReplicaSetId>),
}

/// The master's end of a connection to a slave.
#[derive(Debug)]
pub struct MasterLink {
    rules: MasterLinkOptions,
    stage: MasterLinkStage,
    input: BytesMut,
    out: VecDeque<Bytes>,
    /// The slave may have the log.
    is_admitted: bool,
    replica_set_id: Option<ReplicaSetId>,
    slave_id: SlaveId,
    /// The next offset to send.
    next: u64,
    /// Reports up to this offset are believed even if this connection has sent nothing, because an
    /// earlier connection has sent it.
    trusted: u64,
    requested: Option<u64>,
    acked: Option<u64>,
    reported: Option<u64>,
    broker_id: Option<i64>,
    is_skua: bool,
    is_accepted: bool,
    began_at: Millis,
    written_at: Millis,
    read_at: Millis,
    /// The start of the current second, and the bytes sent in it.
    second: (Millis, u64),
    /// End offset and time of frames that were sent and not acknowledged yet.
    under_way: VecDeque<(u64, Millis)>,
    lag_ms: i64,
    error: Option<LinkError>,
    /// `None` outside of controller mode.
    with_epochs: Option<EpochLinkState>,
}

/// Milliseconds in which a slave has to prove its account, if it needs one.
const AUTH_TIMEOUT_MS: i64 = 5_000;
/// The most frames that are remembered to measure the lag.
const TRACKED_FRAMES_MAX: usize = 1024;

impl MasterLink {
    /// `trusted`: the offset up to which earlier connections have sent the log to the same host.
    pub fn new(rules: MasterLinkOptions, trusted: u64, now: Millis) -> Self {
        Self {
            is_admitted: rules.admits == AdmissionPolicy::Anyone,
            rules,
            stage: MasterLinkStage::Connected { knocks: 0 },
            input: BytesMut::new(),
            out: VecDeque::new(),
            replica_set_id: None,
            slave_id: SlaveId::Unreported,
            next: 0,
            trusted,
            requested: None,
            acked: None,
            reported: None,
            broker_id: None,
            is_skua: false,
            is_accepted: false,
            began_at: now,
            written_at: now,
            read_at: now,
            second: (now, 0),
            under_way: VecDeque::new(),
            lag_ms: 0,
            error: None,
            with_epochs: None,
        }
    }

    /// Sets the master's replica set id. A slave that knows of such ids gets the log, and counts as a
    /// copy, only after it has saved this one.
    pub fn in_replica_set(mut self, id: Option<ReplicaSetId>) -> Self {
        self.replica_set_id = id;
        self
    }

    /// The ids of slave and master, if they differ.
    fn conflict(&self) -> Option<(ReplicaSetId, ReplicaSetId)> {
        let SlaveId::Reported(slave) = self.slave_id else { return None };
        ReplicaSetId::conflict(slave, self.replica_set_id)
    }

    /// Checks the id of a slave whose log is a part of the master's log.
    fn check_replica_set(&self, has_same_records: bool) -> Result<(), LinkError> {
        match (self.slave_id, self.replica_set_id) {
            (SlaveId::Reported(Some(slave)), Some(master)) if slave == master => Ok(()),
            (SlaveId::Reported(Some(slave)), Some(master)) if !has_same_records => {
                Err(LinkError::OtherReplicaSet { slave, master })
            }
            // One log gets a second id if its store was without the first one, as after a time with
            // RocketMQ. Records have times and hosts, so no other installation has the same ones.
            (SlaveId::Reported(_), Some(master)) => Err(LinkError::MustAdopt(master)),
            _ => Ok(()),
        }
    }

    /// The offset up to which the slave surely has the log. A slave's report counts if the slave is
    /// a checked member of this group, or if these bytes were sent to it.
    pub fn acked(&self) -> Option<u64> {
        self.acked
    }

    /// The last offset that the slave has reported, even if the master does not rely on it.
    pub fn reported(&self) -> Option<u64> {
        self.reported
    }

    /// The offset up to which the slave was sent the log or already had it.
    pub fn sent(&self) -> u64 {
        self.next
    }

    /// The offset where the transfer started; `None` before that.
    pub fn requested(&self) -> Option<u64> {
        self.requested
    }

    /// The slave's broker id. Java's slaves send it only in controller mode.
    pub fn broker_id(&self) -> Option<i64> {
        self.broker_id
    }

    /// Milliseconds between sending and acknowledgement: of the last acknowledged frame, or of the
    /// oldest frame that still waits, whichever is longer.
    pub fn lag_ms(&self, now: Millis) -> i64 {
        let waiting = self.under_way.front().map_or(0, |(_, sent)| now.since(*sent));
        self.lag_ms.max(waiting)
    }

    /// Tells a Skua slave once that it may follow, because an idle log has no bytes that say so.
    pub fn accept(&mut self) {
        let listens =
            self.is_skua && self.broker_id.is_some() && self.stage == MasterLinkStage::Running;
        if listens && !std::mem::replace(&mut self.is_accepted, true) {
            self.out.push_back(wire::accepted());
        }
    }

    /// Takes bytes from the slave. After an error they are ignored.
    pub fn received(&mut self, bytes: &[u8], log: LogRange, now: Millis) {
        self.read_at = now;
        if self.error.is_some() {
            return;
        }
        self.input.extend_from_slice(bytes);
        if self.reads_auto_switch() {
            self.error = self.read_auto_switch(log, now).err();
            return;
        }
        // The handshake of an empty slave may set the error itself, in `tail`.
        if let Err(error) = self.read_words(log, now) {
            self.error = Some(error);
        }
    }

    fn read_words(&mut self, log: LogRange, now: Millis) -> Result<(), LinkError> {
        while let Some(word) = self.input.first_chunk().copied().map(i64::from_be_bytes) {
            let is_expected = self.stage == MasterLinkStage::AwaitingHandshake;
            match word {
                AUTH_PROOF_MAGIC if is_expected => {
                    let Some(answer) = self.take_message() else { break };
                    self.is_admitted |= self.rules.admits.accepts(&answer, self.rules.group);
                    if !self.is_admitted {
                        return Err(LinkError::Unauthenticated);
                    }
                }
                REPLICA_SET_MAGIC if is_expected && self.is_admitted => {
                    let Some([id]) = self.take_message() else { break };
                    self.slave_id = SlaveId::Reported(ReplicaSetId::from_word(id));
                }
                HANDSHAKE_MAGIC if is_expected && self.is_admitted => {
                    let Some(words) = self.take_message() else { break };
                    self.introduced(wire::read_introduction(&words), log)?;
                }
                _ => {
                    self.input.advance(wire::OFFSET_REPORT_LEN);
                    self.word(word, log, now)?;
                }
            }
        }
        Ok(())
    }

    /// Takes a magic word, and returns the `N` words after it. Takes nothing until all have come.
    fn take_message<const N: usize>(&mut self) -> Option<[u64; N]> {
        let words = self.input.as_chunks().0.get(1..)?.first_chunk::<N>()?.map(u64::from_be_bytes);
        self.input.advance((1 + N) * wire::OFFSET_REPORT_LEN);
        Some(words)
    }

    fn word(&mut self, word: i64, log: LogRange, now: Millis) -> Result<(), LinkError> {
        match (self.stage, word) {
            (
                MasterLinkStage::Connected { .. } | MasterLinkStage::AwaitingHandshake,
                0..
                | HANDSHAKE_MAGIC
                | REPLICA_SET_MAGIC
                | EPOCH_REQUEST_MAGIC
                | LEARNER_EPOCH_REQUEST_MAGIC,
            ) if !self.is_admitted => Err(LinkError::Unauthenticated),
            (MasterLinkStage::Connected { knocks }, -1) => {
                self.stage = MasterLinkStage::Connected { knocks: knocks + 1 };
                if knocks + 1 >= PREAMBLE_WORDS {
                    self.is_skua = true;
                    self.stage = MasterLinkStage::AwaitingHandshake;
                    let MasterLinkOptions { group, file_size, ref admits, .. } = self.rules;
                    let (nonce, replica_set_id) = (admits.nonce(), self.replica_set_id);
                    let hello = MasterHello { group, file_size, log, nonce, replica_set_id };
                    self.out.push_back(wire::hello(&hello));
                }
                Ok(())
            }
            (MasterLinkStage::AwaitingHandshake, EPOCH_REQUEST_MAGIC) => self.send_epochs(false),
            (MasterLinkStage::AwaitingHandshake, LEARNER_EPOCH_REQUEST_MAGIC) => {
                self.send_epochs(true)
            }
            // Java: an empty slave gets only the last file.
            (MasterLinkStage::Connected { .. } | MasterLinkStage::AwaitingHandshake, 0..) => {
                self.request(word as u64, log, true)
            }
            (MasterLinkStage::Running, 0..) => self.report(word as u64, now),
            // An offset says nothing new before anything was sent. As in Java, -1 is not a request.
            (MasterLinkStage::ComparingTail(_), 0..) | (_, -1) => Ok(()),
            (_, other) => Err(LinkError::BadReport(other)),
        }
    }

    /// Takes a request in the form that Java's slaves use.
    fn request(
        &mut self,
        offset: u64,
        log: LogRange,
        from_last_file: bool,
    ) -> Result<(), LinkError> {
        if offset > log.end {
            return Err(LinkError::SlaveAhead { slave: offset, master: log.end });
        }
        self.next = match offset {
            0 if from_last_file => log.last_file(self.rules.file_size),
            0 => log.min,
            _ => offset,
        };
        self.reported = Some(offset);
        if offset > 0 && offset <= self.trusted {
            self.acked = Some(offset);
        }
        self.requested = Some(self.next);
        self.stage = MasterLinkStage::Running;
        Ok(())
    }

    fn introduced(&mut self, introduction: SlaveHandshake, log: LogRange) -> Result<(), LinkError> {
        if introduction.group != self.rules.group {
            return Err(LinkError::OtherGroup);
        }
        if introduction.broker_id <= 0 {
            return Err(LinkError::BrokerId(introduction.broker_id));
        }
        if introduction.file_size != self.rules.file_size {
            let (slave, master) = (introduction.file_size, self.rules.file_size);
            return Err(LinkError::FileSize { slave, master });
        }
        if introduction.log.end > log.end || introduction.begin > log.end {
            let (slave, master) = (introduction.log.end.max(introduction.begin), log.end);
            return Err(LinkError::SlaveAhead { slave, master });
        }
        let goes_on = if introduction.log.end == 0 {
            introduction.begin.is_multiple_of(self.rules.file_size)
        } else {
            introduction.begin == introduction.log.end
                && introduction.tail_from <= introduction.log.end
                && introduction.log.end - introduction.tail_from <= COMPARED_TAIL_LEN
        };
        if !goes_on {
            return Err(LinkError::BadReport(introduction.begin as i64));
        }
        if introduction.begin < log.min {
            return Err(LinkError::TooFarBehind { end: introduction.begin, min: log.min });
        }
        self.broker_id = Some(introduction.broker_id);
        self.stage = MasterLinkStage::ComparingTail(introduction);
        if introduction.tail_from >= introduction.log.end {
            // The slave's log is empty, so there is nothing to compare.
            self.tail(Some(introduction.tail_crc));
        }
        Ok(())
    }

    /// Takes the checksum that [`MasterAction::Tail`] asked for; `None` if the range cannot be read.
    pub fn tail(&mut self, crc: Option<u32>) {
        let MasterLinkStage::ComparingTail(introduction) = self.stage else { return };
        let Some(crc) = crc else {
            self.error = Some(LinkError::TailGone { from: introduction.tail_from });
            return;
        };
        if crc != introduction.tail_crc {
            self.error = Some(LinkError::LogDiverged { end: introduction.log.end });
            return;
        }
        if let Err(error) = self.check_replica_set(introduction.tail_from < introduction.log.end) {
            self.error = Some(error);
            return;
        }
        self.next = introduction.begin;
        self.requested = Some(introduction.begin);
        self.acked = Some(introduction.log.end);
        self.reported = self.acked;
        self.stage = MasterLinkStage::Running;
    }

    fn report(&mut self, offset: u64, now: Millis) -> Result<(), LinkError> {
        if offset > self.next {
            return Err(LinkError::NotSent { reported: offset, sent: self.next });
        }
        self.reported = self.reported.max(Some(offset));
        // The first offset of a Java slave is only a claim. Later offsets follow what was sent.
        let begun = self.requested.is_some_and(|requested| offset > requested);
        if begun || offset <= self.trusted || self.broker_id.is_some() {
            self.acked = self.acked.max(Some(offset));
        }
        while let Some((end, sent)) = self.under_way.front().copied()
            && end <= offset
        {
            self.lag_ms = now.since(sent).max(0);
            self.under_way.pop_front();
        }
        Ok(())
    }

    /// Returns the next step. `log` is the part of the commit log that the master has now.
    pub fn act(&mut self, log: LogRange, now: Millis) -> MasterAction {
        if let Some(error) = &self.error {
            let error = error.clone().between(self.conflict());
            let farewell = match error {
                LinkError::MustAdopt(id) => Some(wire::adopt(id)),
                _ => self.is_skua.then(|| wire::refusal(&error.to_string())),
            };
            return MasterAction::Close(error, farewell);
        }
        if let Some(bytes) = self.out.pop_front() {
            self.written_at = now;
            return MasterAction::Write(bytes);
        }
        let silent = now.since(self.read_at);
        if silent > self.rules.housekeeping_ms {
            skua_coverage::mark!("a master gives up a silent slave");
            return MasterAction::Close(LinkError::Silent(silent), None);
        }
        let give_up = self.read_at.plus(self.rules.housekeeping_ms + 1);
        match self.stage {
            // A connection that asks for nothing is closed, even if it sends heartbeats.
            MasterLinkStage::Connected { .. } | MasterLinkStage::AwaitingHandshake => {
                let waited = now.since(self.began_at);
                let housekeeping_ms = self.rules.housekeeping_ms;
                let most = if self.is_admitted {
                    housekeeping_ms
                } else {
                    AUTH_TIMEOUT_MS.min(housekeeping_ms)
                };
                if waited > most {
                    return MasterAction::Close(LinkError::AsksNothing(waited), None);
                }
                let until = self.began_at.plus(most + 1);
                return MasterAction::Wait(give_up.min(until));
            }
            MasterLinkStage::ComparingTail(introduction) => {
                return MasterAction::Tail {
                    from: introduction.tail_from,
                    to: introduction.log.end,
                };
            }
            MasterLinkStage::Running => {}
        }
        assert!(self.acked <= self.reported, "a slave counts for more than it has reported");
        assert!(self.reported <= Some(self.next), "a slave counts for bytes that were not sent");
        if self.next < log.min {
            let error = LinkError::TooFarBehind { end: self.next, min: log.min };
            self.error = Some(error);
            return self.act(log, now);
        }
        if let Some(frame) = self.confirmation() {
            self.written_at = now;
            return MasterAction::Write(frame);
        }
        let mut again = give_up;
        if self.next < log.end {
            let file_end = (self.next / self.rules.file_size + 1) * self.rules.file_size;
            let (room, next_second) = self.room(now);
            let end = log.end.min(file_end).min(self.epoch_end());
            let len = self.rules.batch.min(end - self.next).min(room);
            if len > 0 {
                return self.transfer(len, now);
            }
            again = again.min(next_second);
        }
        let beat = self.written_at.plus(self.rules.heartbeat_ms);
        if now >= beat {
            self.written_at = now;
            return MasterAction::Write(self.header(0));
        }
        MasterAction::Wait(again.min(beat))
    }

    fn transfer(&mut self, len: u64, now: Millis) -> MasterAction {
        assert!(
            self.next % self.rules.file_size + len <= self.rules.file_size,
            "a frame spans two files"
        );
        // The length fits into an `i32`, because `batch` does.
        let (offset, header) = (self.next, self.header(len as usize));
        self.next += len;
        self.second.1 += len;
        self.written_at = now;
        if self.under_way.len() < TRACKED_FRAMES_MAX {
            self.under_way.push_back((self.next, now));
        }
        MasterAction::Transfer { header, offset, len: len as usize }
    }

    /// The bytes that may still be sent in this second, and the start of the next second.
    fn room(&mut self, now: Millis) -> (u64, Millis) {
        let Some(limit) = self.rules.bytes_per_second else { return (u64::MAX, now) };
        if !(0..1000).contains(&now.since(self.second.0)) {
            self.second = (now, 0);
        }
        (limit.max(1).saturating_sub(self.second.1), self.second.0.plus(1000))
    }
}
