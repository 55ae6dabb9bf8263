//! The requests to brokers that several tools make. `addr` is always the address of a broker.

use skua_protocol::body::{
    ConsumeStats, ConsumerConnection, ConsumerRunningInfo, GroupList, GroupSummary, ProducerTable,
    SubscriptionGroupConfig, SubscriptionGroupTable, TopicConfig, TopicConfigSerializeWrapper,
    TopicOffset, TopicStats,
};
use skua_protocol::names::AUTO_CREATE_TOPIC;
use skua_protocol::request::{
    GetAllProducerInfo, GetAllSubscriptionGroupConfig, GetAllTopicConfig, GetConsumeStats,
    GetConsumerConnectionList, GetConsumerRunningInfo, GetLoggedErrors, GetMaxOffset,
    GetMaxOffsetResponse, GetMinOffset, GetMinOffsetResponse, GetProducerConnectionList,
    GetSumsOfGroup, GetTopicConfig, GetTopicStatsInfo, QueryTopicConsumeByWho,
    UpdateAndCreateSubscriptionGroup, UpdateAndCreateTopic,
};
use skua_protocol::{ResponseCode, json};

use super::{ClusterClient, all};
use crate::failure::{AdminError, ServerRole};

impl ClusterClient {
    pub async fn topics(&self, addr: &str) -> Result<TopicConfigSerializeWrapper, AdminError> {
        self.broker(addr, &GetAllTopicConfig::default()).await?.json()
    }

    pub async fn topic(&self, addr: &str, name: &str) -> Result<TopicConfig, AdminError> {
        match self.broker(addr, &GetTopicConfig { topic: name.into() }).await {
            // Brokers of RocketMQ 4 tell only the whole table.
            Err(old) if old.is_code(ResponseCode::RequestCodeNotSupported) => {
                let found = self.topics(addr).await?.topic_config_table.remove(name);
                found.ok_or_else(|| AdminError::Refused {
                    code: ResponseCode::TopicNotExist as i32,
                    remark: format!("the broker has no topic {name}"),
                    role: ServerRole::Broker,
                    addr: addr.to_owned(),
                })
            }
            answer => answer?.json(),
        }
    }

    /// One group, if it exists. RocketMQ's request for one group would create it.
    pub async fn group(
        &self,
        addr: &str,
        name: &str,
    ) -> Result<Option<SubscriptionGroupConfig>, AdminError> {
        let in_table = async || Ok(self.groups(addr).await?.subscription_group_table.remove(name));
        // A broker makes the settings of a light group up.
        if name.starts_with(skua_protocol::names::LMQ_PREFIX) {
            return in_table().await;
        }
        match self.broker_json::<GroupSummary>(addr, &GetSumsOfGroup { group: name.into() }).await {
            Ok(summary) => Ok(Some(summary.config())),
            Err(none) if none.is_code(ResponseCode::SubscriptionGroupNotExist) => Ok(None),
            Err(AdminError::Refused { .. }) => in_table().await,
            Err(failure) => Err(failure),
        }
    }

    pub async fn groups(&self, addr: &str) -> Result<SubscriptionGroupTable, AdminError> {
        self.broker(addr, &GetAllSubscriptionGroupConfig::default()).await?.json()
    }

    pub async fn topic_stats(&self, addr: &str, topic: &str) -> Result<TopicStats, AdminError> {
        self.broker(addr, &GetTopicStatsInfo { topic: topic.into() }).await?.json()
    }

    /// The groups that consume a topic.
    pub async fn readers(&self, addr: &str, topic: &str) -> Result<Vec<String>, AdminError> {
        let answer = self.broker(addr, &QueryTopicConsumeByWho { topic: topic.into() }).await?;
        Ok(answer.json::<GroupList>()?.group_list)
    }

    /// The clients of a group; empty if none is connected.
    pub async fn consumers(
        &self,
        addr: &str,
        group: &str,
    ) -> Result<ConsumerConnection, AdminError> {
        match self.broker(addr, &GetConsumerConnectionList { consumer_group: group.into() }).await {
            Err(none) if none.is_code(ResponseCode::ConsumerNotOnline) => Ok(Default::default()),
            answer => answer?.json(),
        }
    }

    /// The producers that are connected, by group.
    pub async fn producers(&self, addr: &str) -> Result<ProducerTable, AdminError> {
        self.broker_json(addr, &GetAllProducerInfo {}).await
    }

    /// Returns the state of a consumer. The broker asks that client, and some kinds of clients never answer.
    pub async fn running_info(
        &self,
        addr: &str,
        group: &str,
        client: &str,
    ) -> Result<ConsumerRunningInfo, AdminError> {
        self.broker_json(addr, &running_info_request(group, client, false)).await
    }

    /// The stacks of a consumer's threads, through the first of `addrs` that reaches it.
    pub async fn stack_trace(
        &self,
        addrs: &[String],
        group: &str,
        client: &str,
    ) -> Result<Option<String>, AdminError> {
        let answer = self.first_broker(addrs, &running_info_request(group, client, true)).await?;
        Ok(answer.json::<ConsumerRunningInfo>()?.jstack)
    }

    /// Whether the broker gives this account `Get` on its cluster. The requests are cheap ones that need
    /// this right.
    pub async fn may_read_cluster(&self, addr: &str) -> bool {
        let header = GetProducerConnectionList { producer_group: "CLIENT_INNER_PRODUCER".into() };
        // ACL 1.0 allows the request in `header` to each account, but the log only to administrators.
        if self.broker(addr, &GetLoggedErrors {}).await.is_err_and(|it| it.is_denied()) {
            return false;
        }
        match self.broker(addr, &header).await {
            Ok(_) => true,
            // A denial names the user, and that name may contain the name of the group.
            Err(failure) if failure.is_denied() => false,
            Err(AdminError::Refused { remark, .. }) => remark.contains(&*header.producer_group),
            Err(_) => false,
        }
    }

    /// The offsets of a group at several brokers, in one topic or in all its topics.
    pub async fn progress(
        &self,
        addrs: &[String],
        group: &str,
        topic: Option<&str>,
    ) -> Result<ConsumeStats, AdminError> {
        let topic = topic.map(Into::into);
        let header = GetConsumeStats { consumer_group: group.into(), topic, topic_list: None };
        let mut sum = ConsumeStats::default();
        for answer in all(addrs.iter().map(|addr| self.broker(addr, &header))).await {
            let stats: ConsumeStats = answer?.json()?;
            sum.consume_tps += stats.consume_tps;
            sum.offset_table.extend(stats.offset_table);
        }
        Ok(sum)
    }

    /// Creates or changes a topic. `topic.attributes` has only the changes: their names begin with
    /// `+` (set) or `-` (remove).
    pub async fn put_topic(&self, addr: &str, topic: &TopicConfig) -> Result<(), AdminError> {
        self.broker(addr, &topic_request(topic)).await.map(drop)
    }

    /// Like [`put_topic`](Self::put_topic), for a consumer group.
    pub async fn put_group(
        &self,
        addr: &str,
        group: &SubscriptionGroupConfig,
    ) -> Result<(), AdminError> {
        let header = UpdateAndCreateSubscriptionGroup {};
        self.broker_with(addr, &header, json::to_vec(group)).await.map(drop)
    }

    /// The first and the last offset of a queue. RocketMQ lists only the write queues in
    /// [`topic_stats`](Self::topic_stats).
    pub(crate) async fn queue_bounds(
        &self,
        addr: &str,
        topic: &str,
        queue_id: i32,
    ) -> Result<TopicOffset, AdminError> {
        let min = GetMinOffset { topic: topic.into(), queue_id };
        let max = GetMaxOffset { topic: topic.into(), queue_id, committed: None };
        let min: GetMinOffsetResponse = self.broker(addr, &min).await?.header()?;
        let max: GetMaxOffsetResponse = self.broker(addr, &max).await?.header()?;
        let (min_offset, max_offset) = (min.offset.max(0), max.offset);
        Ok(TopicOffset { last_update_timestamp: 0, max_offset, min_offset })
    }
}

fn running_info_request(group: &str, client: &str, jstack_enable: bool) -> GetConsumerRunningInfo {
    GetConsumerRunningInfo { consumer_group: group.into(), client_id: client.into(), jstack_enable }
}

/// The request of [`ClusterClient::put_topic`].
fn topic_request(topic: &TopicConfig) -> UpdateAndCreateTopic {
    let attribute = |(name, value): (&String, &String)| match value.as_str() {
        "" => name.clone(),
        value => format!("{name}={value}"),
    };
    let attributes: Vec<String> = topic.attributes.iter().map(attribute).collect();
    UpdateAndCreateTopic {
        topic: topic.topic_name.as_str().into(),
        default_topic: AUTO_CREATE_TOPIC.into(),
        read_queue_nums: topic.read_queue_nums.get(),
        write_queue_nums: topic.write_queue_nums.get(),
        perm: topic.perm,
        topic_filter_type: topic.topic_filter_type.name().into(),
        topic_sys_flag: Some(topic.topic_sys_flag),
        order: topic.order,
        attributes: Some(attributes.join(",").into()),
        force: None,
    }
}
