//! The replication of a Raft leader. A response waits until a majority has the records and the table
//! changes of its request.

use std::pin::pin;
use std::sync::Arc;

use skua_broker::{
    Admission, Broker, COMMIT_TIMEOUT_MS, Commit, LogTransition, Need, Replication,
    ReplicationError, Wait,
};
use skua_config::Settings;
use skua_protocol::Command;
use skua_store::{Epoch, StoreControl};

use crate::elector::ElectorReplication;

pub(crate) struct RaftReplication {
    pub store: StoreControl,
}

impl Replication for RaftReplication {
    fn epoch(&self) -> Option<Epoch> {
        self.store.epoch()
    }

    /// A deposed leader needs no lease, because it gets no majority.
    fn admit(&self, _: &Broker, _: Admission<'_>) -> Result<(), ReplicationError> {
        Ok(())
    }

    fn commit(&self, broker: &Arc<Broker>, commit: Commit, response: Command) -> Wait<Command> {
        let lost = || ReplicationError::not_committed().response();
        if commit.need == Need::Local {
            return Wait::Ready(response);
        }
        let Some(epoch) = commit.epoch else { return Wait::Ready(lost()) };
        // Read the end of the log before the epoch. If the epoch is unchanged, the end belongs to it.
        let end = self.store.appended();
        if self.store.confirmed() >= end
            && !commit.depends_on_tables(broker)
            && self.store.epoch() == Some(epoch)
        {
            return Wait::Ready(response);
        }
        let (broker, store) = (broker.clone(), self.store.clone());
        Wait::from_future(async move {
            let agreed = pin!(async {
                let has_tables = commit.confirm_tables(&broker, epoch).await;
                if !has_tables || commit.need.is_leadership() {
                    return has_tables;
                }
                let end = store.appended();
                store.epoch() == Some(epoch) && store.confirmed_when(end, epoch).await.is_ok()
            });
            let agreed = broker.deadline(COMMIT_TIMEOUT_MS).limit(agreed).await;
            if agreed == Some(true) { response } else { lost() }
        })
    }

    fn confirm(&self, epoch: Epoch) -> Wait<bool> {
        let check = self.store.confirm_leadership(epoch);
        Wait::from_future(async { check.await.is_ok() })
    }

    /// The member opens and closes the log itself, before the broker hears of an election.
    fn transition(&self, _: LogTransition) -> Option<Epoch> {
        None
    }
}

impl ElectorReplication for RaftReplication {
    fn slaves_needed(&self, _: &Settings) -> usize {
        0
    }
}
