//! An administrator, who changes topics and offsets, and repeats each request until the broker has
//! answered.

use std::rc::Rc;

use skua_checker::EventKind;
use skua_protocol::body::SubscriptionGroupConfig;
use skua_protocol::request::{
    DeleteTopicInBroker, InvokeBrokerToResetOffset, UpdateAndCreateSubscriptionGroup,
    UpdateAndCreateTopic,
};
use skua_protocol::{Command, json};

use super::{Client, TIMEOUT_MS};

pub(crate) struct AdminClient {
    client: Rc<Client>,
}

impl AdminClient {
    pub(crate) fn new(client: &Rc<Client>) -> Self {
        Self { client: client.clone() }
    }

    async fn ask(&self, request: Command) {
        loop {
            // A frozen broker must not get a deletion twice, because the topic is new the second time.
            let answer = self.client.link.call(request.clone(), 60_000).await;
            if answer.is_ok_and(|answer| answer.code == 0) {
                return;
            }
            self.client.world.pause(500).await;
        }
    }

    pub(crate) async fn create_topic(&self, topic: &str, queues: i32) {
        self.ask(topic_creation(topic, queues)).await;
        self.client.history.note(EventKind::Note(format!("{topic} is created")));
    }

    pub(crate) async fn create_group(&self, name: &str, is_ordered: bool) {
        let group = SubscriptionGroupConfig {
            group_name: name.into(),
            consume_message_orderly: is_ordered,
            // The messages of a lost answer come to a gRPC push consumer after this time.
            consume_timeout_minute: 1,
            ..<_>::default()
        };
        self.ask(
            Command::request(&UpdateAndCreateSubscriptionGroup {}).with_body(json::to_vec(&group)),
        )
        .await;
    }

    pub(crate) async fn delete_topic(&self, topic: &str) {
        self.client
            .history
            .note(EventKind::TopicDeletion { topic: topic.to_owned(), is_done: false });
        self.ask(Command::request(&DeleteTopicInBroker { topic: topic.into() })).await;
        self.client
            .history
            .note(EventKind::TopicDeletion { topic: topic.to_owned(), is_done: true });
    }

    /// Resets a group's offsets to the position of `back_ms` ago, or to the end of the topic.
    pub(crate) async fn reset_offsets(&self, group: &str, topic: &str, back_ms: Option<i64>) {
        let timestamp = back_ms.map_or(-1, |back| self.client.world.now().plus(-back).0);
        let to = back_ms.map(|back| self.client.history.now() - back);
        let reset = |is_done| EventKind::OffsetsReset {
            group: group.to_owned(),
            topic: topic.to_owned(),
            to,
            is_done,
        };
        self.client.history.note(reset(false));
        let request = Command::request(&InvokeBrokerToResetOffset {
            group: group.into(),
            topic: topic.into(),
            timestamp,
            is_force: true,
            queue_id: None,
            offset: None,
        });
        // Not repeated after a failure, because the group may already have continued from the new
        // offsets.
        if self.client.link.call(request, TIMEOUT_MS).await.is_ok_and(|answer| answer.code == 0) {
            self.client.history.note(reset(true));
        }
    }
}

pub(crate) fn topic_creation(topic: &str, queues: i32) -> Command {
    Command::request(&UpdateAndCreateTopic {
        topic: topic.into(),
        default_topic: "TBW102".into(),
        read_queue_nums: queues,
        write_queue_nums: queues,
        perm: 6,
        topic_filter_type: "SINGLE_TAG".into(),
        ..UpdateAndCreateTopic::default()
    })
}
