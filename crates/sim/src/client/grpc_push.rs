//! Push consumers of the gRPC protocol, as Java's. The proxy renews their messages while they work.

use std::rc::Rc;

use skua_checker::{EventKind, Interval, MessageId};
use skua_grpc::proto::settings::PubSub;
use skua_grpc::proto::{
    ChangeInvisibleDurationRequest, ChangeInvisibleDurationResponse, ClientType, MessageQueue,
    ReceiveMessageRequest, Subscription, SubscriptionEntry, SystemProperties,
};

use super::grpc::{self, LONG_POLL_SECONDS, named};
use super::pop::PopConsumerOptions;
use super::push::CONSUME_FAILURES_MAX;
use super::{Client, TIMEOUT_MS};

/// A message comes again after this time at the earliest: after a failure, or after its consumer's end.
const RETRY_DELAY_MS: i64 = 1000;
/// Some messages take longer than their first invisible time.
const LONG_WORK_MS: i64 = 70_000;

struct TopicConsumer {
    client: Rc<Client>,
    options: PopConsumerOptions,
    topic: String,
}

pub(crate) fn start(client: &Rc<Client>, options: &PopConsumerOptions, brokers: usize) {
    let mut subscription = Subscription { group: named(&options.group), ..<_>::default() };
    for (topic, _) in options.topics.clone() {
        subscription
            .subscriptions
            .push(SubscriptionEntry { topic: named(&topic), expression: None });
        let consumer = TopicConsumer { client: client.clone(), options: options.clone(), topic };
        client.world.spawn(client.owner, Rc::new(consumer).run(brokers));
    }
    let session = grpc::keep_session(
        client.clone(),
        ClientType::PushConsumer,
        PubSub::Subscription(subscription),
    );
    client.world.spawn(client.owner, session);
}

impl TopicConsumer {
    async fn run(self: Rc<Self>, brokers: usize) {
        let Client { world, history, owner, .. } = &*self.client;
        let mut queues = Vec::new();
        while queues.len() < brokers {
            world.sleep(100).await;
            queues = grpc::route(&self.client, &self.topic).await;
        }
        for queue in queues {
            // A new group starts at each broker with the first receive there.
            self.receive(&queue, 0).await;
            let own = self.clone();
            world.spawn(*owner, async move {
                loop {
                    own.receive(&queue, LONG_POLL_SECONDS).await;
                }
            });
        }
        history.note(EventKind::GroupBegins {
            group: self.options.group.clone(),
            topic: self.topic.clone(),
        });
    }

    /// Repeats a receive until it is answered, and gives its messages to the application.
    async fn receive(self: &Rc<Self>, queue: &MessageQueue, poll_s: i64) {
        let (client, group) = (&self.client, &self.options.group);
        let request = ReceiveMessageRequest {
            group: named(group),
            message_queue: Some(MessageQueue { id: -1, ..queue.clone() }),
            batch_size: 32,
            auto_renew: true,
            attempt_id: Some(client.world.below(u64::MAX).to_string()),
            ..<_>::default()
        };
        let messages = loop {
            match grpc::poll(client, request.clone(), poll_s).await {
                Some(messages) => break messages,
                None => client.world.pause(1000).await,
            }
        };
        let note = |message| grpc::note_delivery(client, group, message, RETRY_DELAY_MS);
        let (own, messages) = (self.clone(), Vec::from_iter(messages.into_iter().filter_map(note)));
        client.world.spawn(client.owner, async move {
            for (id, system, invisible) in messages {
                own.consume(id, system, invisible).await;
            }
        });
    }

    async fn consume(&self, message: MessageId, system: SystemProperties, invisible: Interval) {
        let (client, PopConsumerOptions { group, forgets_one_in, is_ordered, .. }) =
            (&self.client, &self.options);
        let Client { world, history, .. } = &**client;
        if world.one_in(300) {
            world.pause(LONG_WORK_MS).await;
        }
        // An ordered consumer repeats a failed message by itself.
        let may_fail = !is_ordered
            && *forgets_one_in > 0
            && system.delivery_attempt <= Some(CONSUME_FAILURES_MAX);
        if may_fail && world.one_in(*forgets_one_in) {
            let mut request = ChangeInvisibleDurationRequest {
                group: named(group),
                topic: named(&self.topic),
                receipt_handle: system.receipt_handle.unwrap_or_default(),
                message_id: system.message_id,
                ..<_>::default()
            };
            request.invisible_duration.get_or_insert_default().seconds = RETRY_DELAY_MS / 1000;
            let answer: Vec<ChangeInvisibleDurationResponse> =
                grpc::call(client, "ChangeInvisibleDuration", &request, TIMEOUT_MS).await;
            if !answer.iter().any(|it| grpc::is_ok(it.status.as_ref())) {
                history.note(EventKind::RenewalInDoubt { message, group: group.clone() });
            }
            return;
        }
        history.note(EventKind::Consumed { message, group: group.clone() });
        if grpc::acknowledge(client, group, &self.topic, system).await {
            client.note_ack(group, message, invisible);
        }
    }
}
