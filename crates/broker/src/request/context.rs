//! The values that every handler gets and returns.

use std::sync::{Arc, OnceLock};

use skua_protocol::body::SubscriptionGroupConfig;
use skua_protocol::quota::QuotaPermit;
use skua_protocol::service::{Peer, ServiceOutcome};
use skua_protocol::{Command, Millis, RequestCode, names};

use crate::broker::Broker;
use crate::error::RequestError;
use crate::stats::Traffic;
use crate::tables::quota::TableWriter;
use crate::topic_table::Topic;

/// A handler's answer, or the reason why there is none.
pub(crate) type HandlerResult = Result<Command, RequestError>;

/// The result of a handler whose answer may come later.
pub(crate) type HandlerOutcome = Result<ServiceOutcome, RequestError>;

/// The sender, the broker and the time, which each handler gets with the request.
pub(crate) struct RequestContext<'a> {
    pub broker: &'a Arc<Broker>,
    pub peer: &'a Arc<dyn Peer>,
    pub code: RequestCode,
    pub now: Millis,
    /// A master that hands over its role waits for this request, so the request is served although
    /// the broker may not be master any more.
    pub is_in_flight: bool,
    /// A send that needs a job leaves its request here, in case the job starts after a handover.
    pub retry: Option<&'a OnceLock<Command>>,
}

impl RequestContext<'_> {
    /// Fails unless the request has come to the master.
    pub(crate) fn check_master(&self) -> Result<(), RequestError> {
        if self.is_in_flight { Ok(()) } else { Err(RequestError::NoMaster) }
    }

    /// Counts new entries of tables for the sender.
    pub(super) fn table_writer(&self) -> TableWriter<'_> {
        self.broker.table_writer(&**self.peer)
    }

    /// Runs the rest of a handler on a thread that may wait for the disk.
    pub(crate) fn blocking(
        &self,
        rest: impl FnOnce(&Arc<Broker>) -> HandlerResult + Send + 'static,
    ) -> ServiceOutcome {
        let broker = self.broker.clone();
        ServiceOutcome::Blocking(Box::new(move || reply(rest(&broker))))
    }
}

impl Broker {
    /// The group. Creates it if it does not exist and its first use may create it.
    pub(super) fn find_group(
        &self,
        group: &str,
        peer: &dyn Peer,
        now: Millis,
    ) -> Result<Option<Arc<SubscriptionGroupConfig>>, RequestError> {
        if let Some(there) = self.tables.groups.get(group) {
            return Ok(Some(there));
        }
        let auto = self.settings.auto_create_groups();
        Ok(self.tables.groups.find(group, auto, &self.table_writer(peer), now)?)
    }

    /// Counts new entries of tables for `peer`.
    pub(super) fn table_writer(&self, peer: &dyn Peer) -> TableWriter<'_> {
        TableWriter::of(self, peer.holder())
    }

    /// Counts one more open transaction for the sender.
    pub(super) fn admit_transaction(&self, peer: &dyn Peer) -> Result<QuotaPermit, RequestError> {
        let limit = self.tables.quota.budget.open_transactions() as u64;
        Ok(self.transactions.quota.admit(limit, peer.holder())?)
    }

    /// Whether [`find_group`](Self::find_group) would create the group.
    pub(super) fn would_create_group(&self, group: &str) -> bool {
        self.tables.groups.would_create(group, self.settings.auto_create_groups())
    }

    /// The topic that a consumer names.
    pub(super) fn consumed_topic(&self, topic: &str) -> Result<Arc<Topic>, RequestError> {
        self.tables
            .topics
            .get(topic)
            .ok_or_else(|| RequestError::NoTopicToPull(names::shown(topic)))
    }

    /// Counts the messages that a pull or a pop has got, for the statistics and for the rate limit.
    pub(super) fn count_consumed(
        &self,
        topic: &Topic,
        group: &str,
        got: Traffic,
        began: Millis,
        now: Millis,
    ) {
        let messages = got.messages as u32;
        self.counters.get(messages, now);
        if messages > 0 {
            self.stats().count_got(topic, group, got, began);
            let most = self.settings().broker.max_messages_per_second_of_group;
            self.limits.got(group, messages, most, now);
        }
    }
}

pub(crate) fn reply(answer: HandlerResult) -> ServiceOutcome {
    ServiceOutcome::Reply(answer.unwrap_or_else(|error| error.answer()))
}

/// Refuses a long id or name that the broker would keep, perhaps once for each queue or group.
pub(crate) fn check_kept(name: &'static str, text: &str) -> Result<(), RequestError> {
    if text.len() <= 1024 {
        return Ok(());
    }
    let value = format!("{} bytes long", text.len());
    Err(RequestError::Parameter { name, value, accepted: "1024 bytes" })
}
