//! The times in which a master refuses the answers of its clients, because it has no lease or its
//! disk is full.
//!
//! Clients then cannot end transactions, acknowledge messages or renew locks. So timed work must not
//! take their silence for a failure: it counts no round, gives nothing up and expires nothing. A
//! broker that is not the master does none of that work.
//!
//! Such work needs an [`AcceptingSince`]. `Broker::run_due` has one for it, except in an outage.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use skua_protocol::Millis;
use skua_protocol::sync::lock;

use crate::clock::BrokerClock;
use crate::queue_locks::QueueLocks;
use crate::runtime::ScheduledTaskKind;

/// How often the broker checks whether an outage has ended.
pub(crate) const CHECK_INTERVAL_MS: i64 = 1000;

/// The broker has refused no answer after this time, so the silence of a client counts from here on.
#[derive(Clone, Copy)]
pub(crate) struct AcceptingSince(Millis);

impl AcceptingSince {
    pub(crate) fn time(self) -> Millis {
        self.0
    }
}

#[derive(Default)]
pub(crate) struct OutageState {
    is_on: AtomicBool,
    /// When the outage began, by the monotonic clock. Held while `is_on` changes.
    began: Mutex<Millis>,
    ended: AtomicI64,
}

impl OutageState {
    /// Notes whether the broker refuses answers now.
    #[inline]
    pub(crate) fn note(&self, refuses: bool, locks: &QueueLocks, clock: &BrokerClock, now: Millis) {
        if refuses == self.is_on() {
            return;
        }
        let mut began = lock(&self.began);
        if refuses == self.is_on() {
            return;
        }
        let monotonic = clock.monotonic(now);
        if refuses {
            *began = monotonic;
        } else {
            locks.extend(monotonic.since(*began), monotonic);
            self.ended.store(now.0, Ordering::Release);
        }
        self.is_on.store(refuses, Ordering::Release);
        drop(began);
        clock.wake_at(ScheduledTaskKind::Deliveries, now);
    }

    #[inline]
    fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Acquire)
    }

    /// `None` during an outage. The time is 0 if there was none.
    pub(crate) fn accepting_since(&self) -> Option<AcceptingSince> {
        (!self.is_on()).then(|| AcceptingSince(Millis(self.ended.load(Ordering::Acquire))))
    }

    /// The last moment at which an answer may have been refused.
    pub(crate) fn last(&self, now: Millis) -> Millis {
        self.accepting_since().map_or(now, AcceptingSince::time)
    }
}

#[cfg(test)]
mod tests {
    use skua_protocol::RequestCode;
    use skua_protocol::body::TopicConfig;
    use skua_protocol::header::ExtFields;

    use crate::test_broker::{Refusal, TestBroker};

    #[test]
    fn a_lock_does_not_expire_while_its_renewals_are_refused() {
        let gets_lock = |test: &TestBroker, client: &str| {
            let queues = r#""mqSet":[{"topic":"T","brokerName":"broker-a","queueId":0}]"#;
            let body = format!(r#"{{"consumerGroup":"g","clientId":"{client}",{queues}}}"#);
            let answer = test.raw(RequestCode::LockBatchMq as i32, ExtFields::new(), body);
            String::from_utf8_lossy(&answer.body).contains("queueId")
        };
        let mut test = TestBroker::new();
        assert!(gets_lock(&test, "one"));
        test.run_after(20_000);
        test.refuse(Refusal::NoLease, true);
        assert!(!gets_lock(&test, "one"));
        test.run_after(600_000);
        test.refuse(Refusal::NoLease, false);
        assert!(!gets_lock(&test, "two"));
        test.run_after(41_000);
        assert!(gets_lock(&test, "two"));
    }

    #[test]
    fn a_lite_subscription_does_not_expire_while_its_renewals_are_refused() {
        let mut test = TestBroker::with("enableLmq=true\nenableMultiDispatch=true\n");
        let attributes = [("+message.type".to_owned(), "LITE".to_owned())].into();
        test.create_topic(TopicConfig { attributes, ..TopicConfig::new("P", 1, 6) });
        let group = r#"{"groupName":"g","attributes":{"+lite.bind.topic":"P"}}"#;
        let subscription = r#"{"subscriptionSet":[{"action":"PARTIAL_ADD","clientId":"c",
            "group":"g","topic":"P","liteTopicSet":["one"],"version":1}]}"#;
        for (code, body) in [
            (RequestCode::UpdateAndCreateSubscriptionGroup, group),
            (RequestCode::LiteSubscriptionCtl, subscription),
        ] {
            assert_eq!(test.raw(code as i32, ExtFields::new(), body).code, 0);
        }
        for (is_refused, minutes, left) in [(true, 60, 1), (false, 2, 1), (false, 60, 0)] {
            test.refuse(Refusal::NoLease, is_refused);
            for _ in 0..minutes {
                test.run_after(60_000);
            }
            assert_eq!(super::lock(&test.broker.lite.clients).subscriptions(), left);
        }
    }

    #[test]
    fn a_lite_topic_does_not_expire_while_nobody_can_use_it() {
        let mut test = TestBroker::with("enableLmq=true\nenableMultiDispatch=true\n");
        let attributes = [("+message.type", "LITE"), ("+lite.topic.expiration", "1")];
        let attributes = attributes.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        test.create_topic(TopicConfig { attributes, ..TopicConfig::new("P", 1, 6) });
        test.send("P", 0, "__LITE_TOPIC\u{1}one\u{2}", "x");
        for (is_refused, minutes, left) in [(true, 60, 1), (false, 5, 1), (false, 15, 0)] {
            test.refuse(Refusal::NoLease, is_refused);
            for _ in 0..minutes {
                test.run_after(60_000);
                test.dispatch();
            }
            assert_eq!(test.stored("%LMQ%$P$one", 0).len(), left, "after {minutes} minutes");
        }
    }
}
