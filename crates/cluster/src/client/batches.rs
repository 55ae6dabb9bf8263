//! Changes many topics or groups at one broker, with as few requests as its software allows.

use std::cell::Cell;

use skua_protocol::ResponseCode;
use skua_protocol::body::{
    SubscriptionGroupConfig, SubscriptionGroupConfigList, TopicConfig, TopicConfigList,
};
use skua_protocol::json::to_vec;
use skua_protocol::request::{
    Request, UpdateAndCreateSubscriptionGroupList, UpdateAndCreateTopicList,
};

use super::{ClusterClient, ServerResponse, unless};
use crate::failure::AdminError;
use crate::model::Software;

/// The topics or groups in one request. A broker registers once for each request, and must be able to answer
/// within the time limit of a call.
const BATCH_SIZE: usize = 500;

/// Attributes are changes here, such as `+name`. Each method stops at the first failure.
pub(crate) struct BatchWriter<'a> {
    cluster: &'a ClusterClient,
    pub addr: &'a str,
    software: Software,
    done: Cell<usize>,
}

impl<'a> BatchWriter<'a> {
    pub(crate) fn new(cluster: &'a ClusterClient, addr: &'a str, software: Software) -> Self {
        Self { cluster, addr, software, done: Cell::new(0) }
    }

    /// The number of items that the broker has accepted since the last call.
    pub(crate) fn take_done(&self) -> usize {
        self.done.take()
    }

    /// Sends a request that not all versions have. Returns `None` if the broker lacks it.
    pub(crate) async fn send_if_known(
        &self,
        header: &impl Request,
        body: Vec<u8>,
    ) -> Result<Option<ServerResponse>, AdminError> {
        if self.software.is_rocketmq_4() {
            return Ok(None);
        }
        let answer = self.cluster.broker_with(self.addr, header, body).await;
        unless(ResponseCode::RequestCodeNotSupported, answer)
    }

    /// Sends each batch in the request `header`, or with `send_one` if the broker lacks that request.
    pub(crate) async fn send<T>(
        &self,
        batches: std::slice::Chunks<'_, T>,
        header: &impl Request,
        body: impl Fn(&[T]) -> Vec<u8>,
        send_one: impl AsyncFn(&T) -> Result<(), AdminError>,
    ) -> Result<(), AdminError> {
        let mut takes_lists = true;
        for batch in batches {
            takes_lists = takes_lists && self.send_if_known(header, body(batch)).await?.is_some();
            for item in batch {
                if !takes_lists {
                    send_one(item).await?;
                }
                self.done.update(|count| count + 1);
            }
        }
        Ok(())
    }

    /// Creates or changes topics.
    pub(crate) async fn put_topics(&self, topics: &[TopicConfig]) -> Result<(), AdminError> {
        self.send_topics(UpdateAndCreateTopicList::default(), topics).await
    }

    /// Like [`put_topics`](Self::put_topics), but Skua does not create a topic again that was just deleted.
    pub(crate) async fn change_topics(&self, topics: &[TopicConfig]) -> Result<(), AdminError> {
        self.send_topics(UpdateAndCreateTopicList { only_existing: Some(true) }, topics).await
    }

    async fn send_topics(
        &self,
        header: UpdateAndCreateTopicList,
        topics: &[TopicConfig],
    ) -> Result<(), AdminError> {
        let body = |all: &[_]| to_vec(&TopicConfigList { topic_config_list: all.to_vec() });
        let send_one = async |topic: &_| self.cluster.put_topic(self.addr, topic).await;
        self.send(topics.chunks(BATCH_SIZE), &header, body, send_one).await
    }

    /// Creates or changes groups.
    pub(crate) async fn put_groups(
        &self,
        groups: &[SubscriptionGroupConfig],
    ) -> Result<(), AdminError> {
        let header = UpdateAndCreateSubscriptionGroupList {};
        let body =
            |all: &[_]| to_vec(&SubscriptionGroupConfigList { group_config_list: all.to_vec() });
        let send_one = async |group: &_| self.cluster.put_group(self.addr, group).await;
        self.send(groups.chunks(BATCH_SIZE), &header, body, send_one).await
    }
}
