//! The additions of controller mode to the slave's end: epochs, the confirm offset, and the frames
//! of Java's masters.

use super::{SlaveLink, SlaveLinkStage};
use crate::wire::auto_switch::{MasterFrame, SlaveFrame};
use crate::{Epochs, LinkError};

/// The settings of a slave's link in controller mode.
#[derive(Clone, Debug)]
pub struct EpochLinkOptions {
    /// The epochs of the slave's log.
    pub own: Epochs,
    /// The newest master epoch that the controller has named.
    pub master_epoch: i32,
    /// True if the master is a Java broker. It would close the connection at the knock.
    pub master_is_java: bool,
    /// The slave never joins the sync-state set (`asyncLearner`).
    pub is_learner: bool,
    /// An empty slave copies only the master's last file (`syncFromLastFile`).
    pub from_last_file: bool,
}

impl SlaveLink {
    /// Makes this the link of a slave in controller mode. If the slave has records that the master
    /// does not have, the link ends with [`LinkError::EpochsDiverged`].
    pub fn with_epochs(mut self, rules: EpochLinkOptions) -> Self {
        if rules.master_is_java {
            let EpochLinkOptions { from_last_file, is_learner, .. } = rules;
            let broker_id = self.rules.broker_id;
            let handshake = SlaveFrame::Handshake { from_last_file, is_learner, broker_id };
            (self.out, self.stage) =
                ([handshake.encode()].into(), SlaveLinkStage::AwaitingEpochs(None));
        }
        self.epoch_rules = Some(rules);
        self
    }

    /// The master's epochs, once the slave's log is known to be a part of the master's log. The slave
    /// must save an epoch before it appends records of it.
    pub fn master_epochs(&self) -> Option<&Epochs> {
        self.master_epochs.as_ref().filter(|_| self.accepted)
    }

    /// The master's confirm offset. It may lie after the slave's end, or inside a record.
    pub fn confirmed(&self) -> Option<u64> {
        self.confirmed
    }

    pub(super) fn speaks_auto_switch(&self) -> bool {
        self.epoch_rules.as_ref().is_some_and(|rules| rules.master_is_java)
    }

    /// Reads a handshake or a header of a Java master. Returns false if more bytes are needed.
    pub(super) fn read_auto_switch(&mut self) -> Result<bool, LinkError> {
        let Some(frame) = MasterFrame::take(&mut self.input)? else { return Ok(false) };
        match (frame, &mut self.master_epochs) {
            (MasterFrame::Handshake { end, epochs }, None) => {
                self.compare_epochs(epochs, end)?;
                if self.own.end > end {
                    return Err(LinkError::SlaveAhead { slave: self.own.end, master: end });
                }
                (self.stage, self.accepted) = (SlaveLinkStage::Running, true);
            }
            (MasterFrame::Transfer { size, offset, epoch, confirmed }, Some(epochs)) => {
                // A Java master that is elected again keeps its connections.
                if Some(epoch.epoch) > epochs.last() {
                    epochs.begin(epoch.epoch, epoch.start);
                }
                self.check_offset(offset, size)?;
                (self.confirmed, self.content_left) = (Some(confirmed), size);
            }
            _ => return Err(LinkError::OtherMode),
        }
        Ok(true)
    }

    /// Checks by the master's epochs that its log, which ends at `end`, continues the slave's.
    pub(super) fn compare_epochs(&mut self, epochs: Epochs, end: u64) -> Result<(), LinkError> {
        let rules = self.epoch_rules.as_ref().ok_or(LinkError::OtherMode)?;
        let (master, known) = (epochs.last().unwrap_or(-1), rules.master_epoch);
        // A Java master does not note its epoch if the epoch before is empty.
        if master < known && !rules.master_is_java {
            skua_coverage::mark!("a slave refuses the master of an old epoch");
            return Err(LinkError::StaleMasterEpoch { master, known });
        }
        let common_end = rules.own.common_end(self.own.end, &epochs, end);
        let at = match common_end {
            Some(at) => at.max(self.own.min),
            None if rules.master_is_java && rules.own.last().is_some() => self.own.min,
            // A Skua master compares the bytes, too. As in Java, a log without epochs is not cut.
            None => self.own.end,
        };
        if at < self.own.end {
            // A Java master keeps its epochs if it has lost its whole log. A Skua master does not.
            let has_followed = common_end == Some(at) && !rules.master_is_java;
            skua_coverage::mark!("the epochs of a slave and its master differ");
            return Err(LinkError::EpochsDiverged { at, has_followed });
        }
        self.master_epochs = Some(epochs);
        Ok(())
    }
}
