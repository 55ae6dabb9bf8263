//! What each connection of a group has declared. A broker keeps only one subscription and one message model for
//! the group, so its consumers lose messages if they disagree.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skua_protocol::body::{
    MessageModel, SUBSCRIBE_ALL, SubscriptionData, SubscriptionSet, TopicFilter,
};
use skua_protocol::quota::{FairQuota, QuotaPermit};
use skua_protocol::service::ConnectionId;
use skua_protocol::sync::lock;
use skua_protocol::{Millis, by_name, names};

use super::{GroupMember, GroupMembers};

/// The subscriptions of a consumer with more topics are not kept, to limit the memory.
const TRACKED_TOPICS_MAX: usize = 1024;
/// A longer expression keeps its start and a hash.
const EXPRESSION_CHARS_MAX: usize = 200;
/// Limits of an answer: sets, client ids of a set, and topics.
const SUBSCRIPTION_SETS_MAX: usize = 8;
const CLIENTS_MAX: usize = 16;
const TOPICS_MAX: usize = 32;

/// Bytes of a [`TopicFilter`] without its texts.
const FILTER_OVERHEAD_BYTES: usize = 96;

/// The last full heartbeat of a consumer.
#[derive(Clone, Default)]
pub(super) struct Declaration {
    model: MessageModel,
    /// `None` if they are not known.
    filters: Option<Arc<TopicFilters>>,
    /// When the consumer last declared something else than before.
    changed_at: Millis,
}

impl Declaration {
    fn key(&self) -> Option<(MessageModel, Arc<[TopicFilter]>)> {
        Some((self.model, self.filters.as_ref()?.list.clone()))
    }
}

/// The subscriptions of one or more consumers, sorted by topic.
struct TopicFilters {
    list: Arc<[TopicFilter]>,
    _share: QuotaPermit,
}

/// The filter as a text that does not depend on the order of tags or on spaces between them.
fn filter_of(data: &SubscriptionData) -> TopicFilter {
    let mut expression = match data.sub_string.trim() {
        "" | SUBSCRIBE_ALL => SUBSCRIBE_ALL.to_owned(),
        tags if data.is_by_tags() => {
            Vec::from_iter(SubscriptionData::by_tags("", tags, Millis(0)).tags_set).join(" || ")
        }
        sql => format!("SQL92: {sql}"),
    };
    if let Some((cut, _)) = expression.char_indices().nth(EXPRESSION_CHARS_MAX) {
        expression = format!("{}… ({:x})", &expression[..cut], by_name::mix(0, &expression));
    }
    TopicFilter { topic: names::shown(&data.topic), expression }
}

impl GroupMembers {
    /// Keeps the subscriptions from a member's heartbeat, if its share of `bytes` has room for them.
    pub(super) fn note_declaration(
        &self,
        connection: ConnectionId,
        (model, all): (MessageModel, &[SubscriptionData]),
        (bytes, bytes_max): (&FairQuota, u64),
        now: Millis,
    ) {
        let Some(member) = self.get(connection) else { return };
        // Clients subscribe to their retry topic by themselves, and only some kinds of them do.
        let own = all.iter().filter(|data| !data.topic.starts_with(names::RETRY_PREFIX));
        let mut filters: Vec<_> = own.take(TRACKED_TOPICS_MAX + 1).map(filter_of).collect();
        filters.sort();
        // A consumer that assigns queues to itself has no subscriptions.
        let kept = (1..=TRACKED_TOPICS_MAX).contains(&filters.len()).then(|| {
            let of_first = self.first().and_then(|first| lock(&first.declared).filters.clone());
            of_first.filter(|shared| *shared.list == *filters).or_else(|| {
                let of_one =
                    |it: &TopicFilter| FILTER_OVERHEAD_BYTES + it.topic.len() + it.expression.len();
                let len = filters.iter().map(of_one).sum::<usize>() as u64;
                let holder = member.peer.holder();
                bytes.may_grow(bytes_max, &holder, len).then(|| {
                    Arc::new(TopicFilters { list: filters.into(), _share: bytes.take(holder, len) })
                })
            })
        });
        let new = Declaration { model, filters: kept.flatten(), changed_at: now };
        let mut declared = lock(&member.declared);
        if declared.key() != new.key() {
            *declared = new;
        }
    }

    /// Whether a member has joined or has declared something new since then.
    pub(crate) fn has_changed_since(&self, at: Millis) -> bool {
        self.all().iter().any(|it| it.joined.max(lock(&it.declared).changed_at) > at)
    }

    /// The ids that two pulling members have. The older one must have been heard after the newer one has joined,
    /// because a client that has connected again leaves a dead connection behind.
    pub(crate) fn shared_client_ids(&self) -> Vec<String> {
        let (mut last_heard, mut shared) = (BTreeMap::new(), BTreeSet::new());
        for member in self.all() {
            if member.pops || lock(&member.declared).model == MessageModel::Broadcasting {
                continue;
            }
            let heard = last_heard.entry(member.client_id.clone()).or_insert(Millis(i64::MIN));
            if *heard > member.joined {
                shared.insert(member.client_id.to_string());
            }
            *heard = member.last_seen().max(*heard);
        }
        shared.into_iter().take(CLIENTS_MAX).collect()
    }

    /// The members by their declarations. Empty if all have the same.
    pub(crate) fn differing_subscriptions(&self) -> Vec<SubscriptionSet> {
        let mut sets = BTreeMap::<_, Vec<Arc<GroupMember>>>::new();
        for member in self.all() {
            let declared = lock(&member.declared).key();
            if let Some(declared) = declared {
                sets.entry(declared).or_default().push(member);
            }
        }
        if sets.len() < 2 {
            return Vec::new();
        }
        let mut sets = Vec::from_iter(sets);
        sets.sort_by_key(|(_, members)| std::cmp::Reverse(members.len()));
        sets.truncate(SUBSCRIPTION_SETS_MAX);
        let is_in_all = |filter: &TopicFilter| {
            sets.iter().all(|((_, set), _)| set.binary_search(filter).is_ok())
        };
        let differing =
            sets.iter().flat_map(|((_, set), _)| set.iter()).filter(|it| !is_in_all(it));
        let topics: BTreeSet<&str> = differing.map(|filter| &*filter.topic).collect();
        let topics: Vec<&str> = topics.into_iter().take(TOPICS_MAX).collect();
        let has_one_model = sets.iter().all(|((model, _), _)| *model == sets[0].0.0);
        let shown = |((model, set), members): &((_, Arc<[TopicFilter]>), Vec<Arc<GroupMember>>)| {
            SubscriptionSet {
                message_model: Some(*model).filter(|_| !has_one_model),
                client_count: members.len(),
                clients: members
                    .iter()
                    .take(CLIENTS_MAX)
                    .map(|it| it.client_id.to_string())
                    .collect(),
                filters: set.iter().filter(|it| topics.contains(&&*it.topic)).cloned().collect(),
            }
        };
        sets.iter().map(shown).collect()
    }
}
