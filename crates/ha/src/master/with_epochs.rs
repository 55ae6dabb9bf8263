//! The additions of controller mode to the master's end: epochs, the confirm offset, and the frames
//! of Java's slaves.

use bytes::Bytes;
use skua_protocol::Millis;

use super::{MasterLink, MasterLinkStage};
use crate::wire::auto_switch::{MasterFrame, SlaveFrame};
use crate::{EpochStart, Epochs, LinkError, LogRange, wire};

#[derive(Debug)]
pub(super) struct EpochLinkState {
    epochs: Epochs,
    /// True if the slave has got the epochs, so that it can cut its log by them.
    is_asked: bool,
    is_learner: bool,
    from_last_file: bool,
    confirmed: u64,
    told: Option<u64>,
}

impl MasterLink {
    /// Makes this the link of a master in controller mode. The link must end with the last epoch.
    pub fn with_epochs(mut self, epochs: Epochs) -> Self {
        self.with_epochs = Some(EpochLinkState {
            epochs,
            is_asked: false,
            is_learner: false,
            from_last_file: false,
            confirmed: 0,
            told: None,
        });
        self
    }

    /// Sets the confirm offset that the slave is told.
    pub fn confirm(&mut self, offset: u64) {
        if let Some(mode) = &mut self.with_epochs {
            mode.confirmed = offset;
        }
    }

    /// False if no send may rely on this slave, because it is a learner or does not know of epochs.
    pub fn counts_as_copy(&self) -> bool {
        self.with_epochs.as_ref().is_none_or(|mode| mode.is_asked && !mode.is_learner)
    }

    /// True if `input` has frames of a Java slave in controller mode. A Skua slave starts with the
    /// knock.
    pub(super) fn reads_auto_switch(&self) -> bool {
        let knocks = match self.stage {
            MasterLinkStage::Connected { knocks } => {
                knocks > 0 || self.input.first() == Some(&0xff)
            }
            _ => self.is_skua,
        };
        self.with_epochs.is_some() && !knocks
    }

    pub(super) fn read_auto_switch(&mut self, log: LogRange, now: Millis) -> Result<(), LinkError> {
        while let Some(frame) = SlaveFrame::take(&mut self.input)? {
            let mode = self.with_epochs.as_mut().ok_or(LinkError::OtherMode)?;
            match (frame, self.stage) {
                _ if !self.is_admitted => return Err(LinkError::Unauthenticated),
                (SlaveFrame::Handshake { broker_id: id @ ..=0, .. }, _) => {
                    return Err(LinkError::BrokerId(id));
                }
                (
                    SlaveFrame::Handshake { from_last_file, is_learner, broker_id },
                    MasterLinkStage::Connected { .. },
                ) => {
                    (mode.is_asked, mode.is_learner) = (true, is_learner);
                    mode.from_last_file = from_last_file;
                    (self.broker_id, self.stage) =
                        (Some(broker_id), MasterLinkStage::AwaitingHandshake);
                    let epochs = mode.epochs.clone();
                    self.out.push_back(MasterFrame::Handshake { end: log.end, epochs }.encode());
                }
                // Java's slave repeats its handshake if the answer is late.
                (SlaveFrame::Handshake { .. }, _) => {}
                (SlaveFrame::Report(offset @ 0..), MasterLinkStage::AwaitingHandshake) => {
                    let from_last_file = mode.from_last_file;
                    self.request(offset as u64, log, from_last_file)?;
                    // The slave has cut its log to the part that both have.
                    self.acked = self.reported;
                }
                (SlaveFrame::Report(offset @ 0..), MasterLinkStage::Running) => {
                    self.report(offset as u64, now)?;
                }
                (SlaveFrame::Report(offset), _) => return Err(LinkError::BadReport(offset)),
            }
        }
        Ok(())
    }

    /// Answers a Skua slave that asks for the epochs.
    pub(super) fn send_epochs(&mut self, is_learner: bool) -> Result<(), LinkError> {
        let mode = self.with_epochs.as_mut().filter(|mode| !mode.is_asked);
        let mode = mode.ok_or(LinkError::OtherMode)?;
        (mode.is_asked, mode.is_learner) = (true, is_learner);
        self.out.push_back(wire::epochs(&mode.epochs));
        Ok(())
    }

    /// The frame that tells a new confirm offset, if there is one.
    pub(super) fn confirmation(&mut self) -> Option<Bytes> {
        let mode = self.with_epochs.as_mut().filter(|mode| mode.is_asked)?;
        let confirmed = mode.confirmed;
        let is_new = mode.told.replace(confirmed) != Some(confirmed);
        is_new.then(|| if self.is_skua { wire::confirmed(confirmed) } else { self.header(0) })
    }

    /// The end of the epoch that is being sent. A frame has bytes of one epoch only.
    pub(super) fn epoch_end(&self) -> u64 {
        let mut entries = self.with_epochs.iter().flat_map(|mode| mode.epochs.entries());
        entries.find(|entry| entry.start > self.next).map_or(u64::MAX, |entry| entry.start)
    }

    /// The header of a frame with the next `size` bytes of the log.
    pub(super) fn header(&self, size: usize) -> Bytes {
        let Some(mode) = self.with_epochs.as_ref().filter(|_| !self.is_skua) else {
            return Bytes::copy_from_slice(&wire::header(self.next, size));
        };
        let epoch = mode.epochs.until(self.next).last().or(mode.epochs.entries().first());
        let epoch = epoch.copied().unwrap_or(EpochStart { epoch: -1, start: 0 });
        let (offset, confirmed) = (self.next as i64, mode.confirmed);
        MasterFrame::Transfer { size, offset, epoch, confirmed }.encode()
    }
}
