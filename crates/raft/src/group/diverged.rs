//! A member that has committed entries which its leader does not have.
//!
//! With `ASYNC_FLUSH`, a majority can lose committed entries in a power cut and go on without the
//! member that still has them. This member cannot take them back, because its queues and tables
//! follow from them. So it only reports this (`Status::diverged`), and its owner gives it a new store.

use raft::eraftpb::{Message, MessageType};

use super::RaftNode;
use crate::error::GroupError;

impl RaftNode {
    /// True if a leader's message contradicts a committed entry. The library must not see such a
    /// message, because it would answer that this member has the leader's entries.
    pub(super) fn contradicts_committed(&mut self, message: &Message) -> Result<bool, GroupError> {
        // An old leader may have entries that were never committed. The library refuses it.
        if message.term < self.node.raft.term {
            return Ok(false);
        }
        let first = match message.get_msg_type() {
            MessageType::MsgAppend => (message.index, message.log_term),
            MessageType::MsgSnapshot => {
                let last = message.get_snapshot().get_metadata();
                (last.index, last.term)
            }
            _ => return Ok(false),
        };
        let committed = self.node.raft.raft_log.committed;
        let entries = message.entries.iter().map(|entry| (entry.index, entry.term));
        let named = std::iter::once(first).chain(entries);
        for (index, term) in named.take_while(|(index, _)| *index <= committed) {
            let own = self.log.lock().index.term(index)?;
            // Term 0 means that the leader no longer has this entry.
            if term != 0 && own.is_some_and(|own| own != term) {
                self.diverged = true;
                let what = "it leads without acknowledged messages that this member has";
                self.error(message.from, what.to_owned());
                return Ok(true);
            }
        }
        Ok(false)
    }
}
