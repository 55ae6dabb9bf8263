//! The slave's end of a connection to its master (Java: `DefaultHAClient`).

mod with_epochs;

use std::collections::VecDeque;

use bytes::{Buf, Bytes, BytesMut};
use skua_protocol::record::{PeekedRecord, Record, RecordError, next};
use skua_protocol::{Millis, ReplicaSetId};

use crate::auth::ReplicationKey;
use crate::wire::auto_switch::SlaveFrame;
use crate::wire::{
    self, CONTROL_FRAME_LEN_MAX, CONTROL_FRAME_OFFSET, ControlFrame, EPOCH_REQUEST_MAGIC,
    FRAME_LEN_MAX, HEADER_LEN, LEARNER_EPOCH_REQUEST_MAGIC, MasterHello, SlaveHandshake,
};
use crate::{COMPARED_TAIL_LEN, Epochs, LinkError, LogRange};

pub use with_epochs::EpochLinkOptions;

#[derive(Clone, Copy, Debug)]
pub struct SlaveLinkOptions {
    /// Milliseconds without a report to the master before one is sent as a heartbeat
    /// (`haSendHeartbeatInterval`).
    pub heartbeat_ms: i64,
    /// Milliseconds of silence before the connection is closed (`haHousekeepingInterval`).
    pub housekeeping_ms: i64,
    /// Milliseconds to wait for the hello of a Skua master.
    pub knock_ms: i64,
    /// The result of [`wire::group_number`] for this broker.
    pub group: u64,
    pub broker_id: i64,
    /// Bytes of one commit log file.
    pub file_size: u64,
    /// True if bodies are checked against their CRC.
    pub check_crc: bool,
    /// The most bytes of a record. This limits the memory for an incomplete record.
    pub record_max: usize,
    /// Proves the account to masters that require it.
    pub key: Option<ReplicationKey>,
}

/// The next step of a [`SlaveLink`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SlaveAction {
    Write(Bytes),
    /// Compute the [`checksum`](crate::checksum) of the slave's log from `from` to its end, and
    /// pass it to [`SlaveLink::tail`].
    Tail {
        from: u64,
    },
    /// Wait until bytes come, or until this time.
    Wait(Millis),
    Close(LinkError),
}

/// Whole records of the master's log, or the filler at the end of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogChunk {
    pub offset: u64,
    pub bytes: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SlaveLinkStage {
    /// The slave waits for the hello of a Skua master. A Java master sends none.
    AwaitingHello {
        until: Millis,
    },
    /// The slave waits for the master's epochs. Only a Skua master has sent a hello before.
    AwaitingEpochs(Option<MasterHello>),
    /// The hello has come. The end of the slave's own log is being read.
    ReadingTail(MasterHello),
    Running,
}

/// The slave's end of a connection to its master.
#[derive(Debug)]
pub struct SlaveLink {
    rules: SlaveLinkOptions,
    own: LogRange,
    stage: SlaveLinkStage,
    out: VecDeque<Bytes>,
    input: BytesMut,
    /// The bytes of the current frame's content that have not come yet.
    content_left: usize,
    /// Bytes of the log that have come and were not taken yet. They start at the offset `log_at`.
    log: BytesMut,
    log_at: u64,
    /// The offset of the next byte of the log. `None` if the master decides where to start.
    wanted: Option<u64>,
    /// The number of checked bytes at the start of `log`.
    whole: usize,
    reported: Option<u64>,
    written_at: Millis,
    read_at: Millis,
    is_skua: bool,
    /// True if the master has accepted the end of the slave's log, because it has said so or has
    /// sent bytes of the log.
    accepted: bool,
    /// The part of the log that a Skua master of this group has.
    master: Option<LogRange>,
    error: Option<LinkError>,
    /// True if this link tells the master `replica_set_id`.
    names_replica_set: bool,
    replica_set_id: Option<ReplicaSetId>,
    /// The ids of slave and master, if they differ.
    conflict: Option<(ReplicaSetId, ReplicaSetId)>,
    /// `None` outside of controller mode.
    epoch_rules: Option<EpochLinkOptions>,
    master_epochs: Option<Epochs>,
    confirmed: Option<u64>,
}

impl SlaveLink {
    /// `own` is the part of the log that the slave has.
    pub fn new(rules: SlaveLinkOptions, own: LogRange, now: Millis) -> Self {
        Self {
            stage: SlaveLinkStage::AwaitingHello { until: now.plus(rules.knock_ms) },
            out: VecDeque::from([wire::knock()]),
            input: BytesMut::new(),
            content_left: 0,
            log: BytesMut::new(),
            log_at: own.end,
            wanted: (own.end > 0).then_some(own.end),
            whole: 0,
            reported: None,
            written_at: now,
            read_at: now,
            is_skua: false,
            accepted: false,
            master: None,
            error: None,
            names_replica_set: false,
            replica_set_id: None,
            conflict: None,
            epoch_rules: None,
            master_epochs: None,
            confirmed: None,
            rules,
            own,
        }
    }

    /// Sets the slave's replica set id. If the master has another one, the link ends with
    /// [`LinkError::MustAdopt`] or [`LinkError::OtherReplicaSet`] before any record comes.
    pub fn in_replica_set(mut self, id: Option<ReplicaSetId>) -> Self {
        (self.names_replica_set, self.replica_set_id) = (true, id);
        self
    }

    /// True if the master is a Skua broker.
    pub fn is_skua(&self) -> bool {
        self.is_skua
    }

    /// True if no hello has come in time. Such a master does not compare the logs.
    pub fn is_java(&self) -> bool {
        !self.is_skua && self.stage == SlaveLinkStage::Running
    }

    /// True if the master continues at the end of the slave's log. A Skua master has compared the
    /// logs before.
    pub fn is_accepted(&self) -> bool {
        self.accepted
    }

    /// The part of the log that a Skua master of this group has.
    pub fn master_log(&self) -> Option<LogRange> {
        self.master
    }

    /// When the last bytes came from the master, and when the last bytes were sent.
    pub fn last_received_and_sent(&self) -> (Millis, Millis) {
        (self.read_at, self.written_at)
    }

    /// Takes bytes from the master. After an error they are ignored.
    pub fn received(&mut self, bytes: &[u8], now: Millis) {
        self.read_at = now;
        if self.error.is_some() {
            return;
        }
        self.input.extend_from_slice(bytes);
        let done = self.parse().and_then(|()| self.check());
        if let Err(error) = done {
            self.error = Some(error.between(self.conflict));
        }
    }

    fn parse(&mut self) -> Result<(), LinkError> {
        loop {
            if self.content_left > 0 {
                let here = self.content_left.min(self.input.len());
                if here == 0 {
                    return Ok(());
                }
                self.log.extend_from_slice(&self.input[..here]);
                self.input.advance(here);
                self.content_left -= here;
                self.wanted = self.wanted.map(|wanted| wanted + here as u64);
                continue;
            }
            if self.speaks_auto_switch() {
                if self.read_auto_switch()? {
                    continue;
                }
                return Ok(());
            }
            let Some(header) = self.input.first_chunk::<HEADER_LEN>() else { return Ok(()) };
            let (offset, size) = header.split_at(8);
            let offset = i64::from_be_bytes(offset.try_into().expect("8 of 12 bytes"));
            let size = i32::from_be_bytes(size.try_into().expect("4 of 12 bytes"));
            let bytes = usize::try_from(size).map_err(|_| LinkError::FrameSize(size))?;
            if offset == CONTROL_FRAME_OFFSET {
                if bytes > CONTROL_FRAME_LEN_MAX {
                    return Err(LinkError::FrameSize(size));
                }
                if self.input.len() < HEADER_LEN + bytes {
                    return Ok(());
                }
                self.input.advance(HEADER_LEN);
                let content = self.input.split_to(bytes);
                self.take_control(wire::read_control(&content))?;
                continue;
            }
            if bytes > FRAME_LEN_MAX {
                return Err(LinkError::FrameSize(size));
            }
            self.check_offset(offset, bytes)?;
            self.accepted = true;
            self.input.advance(HEADER_LEN);
            self.content_left = bytes;
        }
    }

    /// Checks the header of a frame with bytes of the log, which must continue exactly at the end
    /// of the slave's log.
    fn check_offset(&mut self, offset: i64, size: usize) -> Result<(), LinkError> {
        let at = u64::try_from(offset).ok();
        match self.wanted {
            Some(wanted) if at == Some(wanted) => Ok(()),
            Some(wanted) => Err(LinkError::UnexpectedOffset { sent: offset, wanted }),
            None if size == 0 => Ok(()),
            None => {
                let start = at.filter(|at| at.is_multiple_of(self.rules.file_size));
                let start = start.ok_or(LinkError::FileEnd { end: at.unwrap_or(0) })?;
                self.log_at = start;
                self.wanted = Some(start);
                Ok(())
            }
        }
    }

    fn take_control(&mut self, control_frame: ControlFrame) -> Result<(), LinkError> {
        match (control_frame, self.stage) {
            (ControlFrame::Hello(hello), SlaveLinkStage::AwaitingHello { .. }) => {
                self.is_skua = true;
                if let Some(nonce) = &hello.nonce {
                    let key = self.rules.key.ok_or(LinkError::Unauthenticated)?;
                    self.out.push_back(wire::proof(&key.answer(nonce, hello.group)));
                }
                if hello.group != self.rules.group {
                    return Err(LinkError::OtherGroup);
                }
                if hello.file_size != self.rules.file_size {
                    let (slave, master) = (self.rules.file_size, hello.file_size);
                    return Err(LinkError::FileSize { slave, master });
                }
                if self.names_replica_set && hello.replica_set_id.is_some() {
                    self.conflict =
                        ReplicaSetId::conflict(self.replica_set_id, hello.replica_set_id);
                    self.out.push_back(wire::replica_set(self.replica_set_id));
                }
                self.master = Some(hello.log);
                let Some(rules) = &self.epoch_rules else { return self.compare_ends(hello) };
                let word = if rules.is_learner {
                    LEARNER_EPOCH_REQUEST_MAGIC
                } else {
                    EPOCH_REQUEST_MAGIC
                };
                self.out.push_back(Bytes::copy_from_slice(&word.to_be_bytes()));
                self.stage = SlaveLinkStage::AwaitingEpochs(Some(hello));
                Ok(())
            }
            (ControlFrame::Epochs(epochs), SlaveLinkStage::AwaitingEpochs(Some(hello))) => {
                self.compare_epochs(epochs, hello.log.end)?;
                self.compare_ends(hello)
            }
            (ControlFrame::Confirmed(offset), SlaveLinkStage::Running) => {
                (self.accepted, self.confirmed) = (true, Some(offset));
                Ok(())
            }
            (ControlFrame::Adopt(id), SlaveLinkStage::Running) => Err(LinkError::MustAdopt(id)),
            (ControlFrame::Refusal(why), _) => {
                // A refusal comes as text, so the text is compared.
                let different = LinkError::LogDiverged { end: self.own.end };
                let is_that = why == different.to_string();
                Err(if is_that { different } else { LinkError::Refused(why) })
            }
            (ControlFrame::Accepted, _) => {
                self.accepted = true;
                Ok(())
            }
            // The slave has already asked in the way of Java's slaves, so the logs were not
            // compared.
            (ControlFrame::Hello(_), SlaveLinkStage::Running) if !self.is_skua => {
                Err(LinkError::LateHello)
            }
            _ => Ok(()),
        }
    }

    /// Checks that the slave's log ends inside the log of a Skua master.
    fn compare_ends(&mut self, hello: MasterHello) -> Result<(), LinkError> {
        if self.own.end > hello.log.end {
            self.introduce(self.own.end, self.own.end, 0);
            let (slave, master) = (self.own.end, hello.log.end);
            skua_coverage::mark!("a slave is ahead of its master");
            return Err(LinkError::SlaveAhead { slave, master });
        }
        if self.own.end > 0 && self.own.end < hello.log.min {
            self.introduce(self.own.end, self.own.end, 0);
            let (end, min) = (self.own.end, hello.log.min);
            skua_coverage::mark!("the next bytes of a slave have expired at its master");
            return Err(LinkError::TooFarBehind { end, min });
        }
        self.stage = SlaveLinkStage::ReadingTail(hello);
        Ok(())
    }

    /// Counts the bytes of `log` that are whole, valid records.
    fn check(&mut self) -> Result<(), LinkError> {
        loop {
            let offset = self.log_at + self.whole as u64;
            let rest = &self.log[self.whole..];
            if rest.len() < 8 {
                return Ok(());
            }
            let file_end = (offset / self.rules.file_size + 1) * self.rules.file_size;
            let max = self.rules.record_max;
            let size = match next(rest) {
                Ok(PeekedRecord::Message { size }) => {
                    self.check_record(&rest[..size], offset)?;
                    size
                }
                // The zeros after a filler's head are not checked. They are the same in both logs.
                Ok(PeekedRecord::EndOfFile { size }) | Err(RecordError::Truncated { size, .. })
                    if rest[4..8] == skua_protocol::record::MAGIC_END_OF_FILE.to_be_bytes() =>
                {
                    let end = offset + size as u64;
                    if end != file_end {
                        return Err(LinkError::FileEnd { end });
                    }
                    size
                }
                Ok(PeekedRecord::EndOfFile { size }) => size,
                Err(RecordError::Truncated { size, .. }) => size,
                Ok(PeekedRecord::Empty) => {
                    let cause = RecordError::BadSize(0);
                    return Err(LinkError::NoRecord { offset, cause });
                }
                Err(cause) => return Err(LinkError::NoRecord { offset, cause }),
            };
            if size > max {
                return Err(LinkError::TooLarge { offset, size, max });
            }
            if offset + size as u64 > file_end {
                return Err(LinkError::FileEnd { end: offset + size as u64 });
            }
            if rest.len() < size {
                return Ok(());
            }
            self.whole += size;
        }
    }

    fn check_record(&self, bytes: &[u8], offset: u64) -> Result<(), LinkError> {
        let record = Record::parse_with(bytes, self.rules.check_crc)
            .map_err(|cause| LinkError::NoRecord { offset, cause })?;
        let says = record.physical_offset();
        if u64::try_from(says) != Ok(offset) {
            return Err(LinkError::PhysicalOffsetMismatch { offset, says });
        }
        Ok(())
    }

    /// Takes the next records to append. They never cross the end of a file.
    pub fn take(&mut self) -> Option<LogChunk> {
        if self.whole == 0 {
            return None;
        }
        let file_end = (self.log_at / self.rules.file_size + 1) * self.rules.file_size;
        let len = self.whole.min((file_end - self.log_at) as usize);
        let piece = LogChunk { offset: self.log_at, bytes: self.log.split_to(len).freeze() };
        self.whole -= len;
        self.log_at += len as u64;
        Some(piece)
    }

    /// Takes the checksum that [`SlaveAction::Tail`] asked for.
    pub fn tail(&mut self, from: u64, crc: u32) {
        let SlaveLinkStage::ReadingTail(hello) = self.stage else { return };
        // An empty slave is filled from the master's first file. A Java master would send only its
        // last file.
        let from_last_file = self.epoch_rules.as_ref().is_some_and(|rules| rules.from_last_file);
        let begin = match self.own.end {
            0 if from_last_file => hello.log.last_file(self.rules.file_size),
            0 => hello.log.min,
            end => end,
        };
        self.introduce(begin, from, crc);
        if self.own.end == 0 {
            self.log_at = begin;
            self.wanted = Some(begin);
        }
        self.stage = SlaveLinkStage::Running;
        self.reported = Some(self.own.end);
    }

    /// Sends the introduction. A slave that cannot follow sends it, too, so that the master can
    /// name this slave.
    fn introduce(&mut self, begin: u64, tail_from: u64, tail_crc: u32) {
        self.out.push_back(wire::introduction(&SlaveHandshake {
            broker_id: self.rules.broker_id,
            group: self.rules.group,
            file_size: self.rules.file_size,
            log: self.own,
            tail_from,
            tail_crc,
            begin,
        }));
    }

    /// Returns the next step. `held` is the offset up to which the slave has the log as safely as
    /// it promises.
    pub fn act(&mut self, held: u64, now: Millis) -> SlaveAction {
        if let Some(bytes) = self.out.pop_front() {
            self.written_at = now;
            return SlaveAction::Write(bytes);
        }
        if let Some(error) = &self.error {
            return SlaveAction::Close(error.clone());
        }
        let silent = now.since(self.read_at);
        if silent > self.rules.housekeeping_ms {
            skua_coverage::mark!("a slave gives up a silent master");
            return SlaveAction::Close(LinkError::Silent(silent));
        }
        let give_up = self.read_at.plus(self.rules.housekeeping_ms + 1);
        match self.stage {
            SlaveLinkStage::AwaitingEpochs(_) => return SlaveAction::Wait(give_up),
            SlaveLinkStage::AwaitingHello { .. } if self.epoch_rules.is_some() => {
                return SlaveAction::Wait(give_up);
            }
            SlaveLinkStage::AwaitingHello { until } if now < until => {
                return SlaveAction::Wait(until.min(give_up));
            }
            SlaveLinkStage::AwaitingHello { .. } => {
                self.stage = SlaveLinkStage::Running;
                self.reported = None;
            }
            SlaveLinkStage::ReadingTail(hello) => {
                let from = self.own.end.saturating_sub(COMPARED_TAIL_LEN);
                let from = from.max(self.own.min).max(hello.log.min.min(self.own.end));
                return SlaveAction::Tail { from };
            }
            SlaveLinkStage::Running => {}
        }
        let beat = self.written_at.plus(self.rules.heartbeat_ms);
        // Before the slave's log has started, only the request for it is sent.
        let is_due = match self.reported {
            None => true,
            Some(before) => held > before || now >= beat,
        };
        if is_due {
            self.reported = Some(held);
            self.written_at = now;
            return SlaveAction::Write(if self.speaks_auto_switch() {
                SlaveFrame::Report(held as i64).encode()
            } else {
                Bytes::copy_from_slice(&wire::report(held))
            });
        }
        SlaveAction::Wait(beat.min(give_up))
    }
}
