//! The clients of lite topics: their subscriptions, and the events for them (Java:
//! `LiteSubscriptionRegistryImpl`, `LiteEventDispatcher`). This module does no work outside itself.
//! It asks the [`BrokerView`] and returns [`LiteEffect`]s.
//!
//! If a lite topic may have messages for a group, one of the group's clients gets an event. If the
//! client does not pop, its events go to another client of the group. If a client has too many
//! events, the broker later checks all its lite topics again.
//!
//! Clients choose their ids themselves. So an id counts only within its group, whose rights were
//! checked: nobody takes the id of a client of another group.

mod events;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use skua_protocol::Millis;
use skua_protocol::quota::{FairQuota, QuotaOwner, QuotaPermit};
use skua_protocol::service::Peer;

use crate::fair_queue::FairQueue;
use events::{DeferredTask, DispatchTarget, LiteEventQueue, RoundState};

type Name = Arc<str>;

/// A new client of a wildcard group gets events for existing messages after this time.
const WILDCARD_INITIAL_DELAY_MS: i64 = 5_000;
/// In the subscription of a wildcard client, `parent@group` stands for all lite topics of the
/// parent.
const WILDCARD_SEPARATOR: char = '@';

pub(crate) struct LiteOptions {
    /// Pops read only the lite topics with events. If false, they read all lite topics of the
    /// client.
    pub by_events: bool,
    pub subscriptions_max: usize,
    /// Clients with a subscription, which may be empty.
    pub clients_max: usize,
    /// A lite topic with more subscribers gets its events in timed work, and not at once.
    pub inline_subscribers_max: usize,
    pub scan_every_ms: i64,
    pub again_after_ms: i64,
    pub wildcard_again_after_ms: i64,
    pub subscriptions_checked_every_ms: i64,
    pub subscription_ttl_ms: i64,
}

/// The attributes of a group.
#[derive(Clone, Debug, Default)]
pub(crate) struct GroupAttributes {
    pub bound: Option<Name>,
    pub wildcard: bool,
    pub exclusive: bool,
    pub reset_when_excluded: bool,
    pub reset_on_leave: bool,
    pub events_max: usize,
}

/// Questions of this module to the broker.
pub(crate) trait BrokerView {
    fn group(&self, group: &str) -> GroupAttributes;
    /// 0 if the light queue has no messages.
    fn max_offset(&self, queue: &str) -> i64;
    /// False if [`max_offset`](Self::max_offset) would read the disk. That call loads a queue that exists.
    fn is_loaded(&self, queue: &str) -> bool;
    /// -1 if there is no committed offset.
    fn committed(&self, group: &str, queue: &str) -> i64;
    /// The light queues of a parent's lite topics.
    fn queues_of(&self, parent: &str) -> Vec<String>;
    /// The present time. After long work, it is later than that of the [`ChangeContext`].
    fn now(&self) -> Millis;
}

/// The input and the results of a change.
pub(crate) struct ChangeContext<'a> {
    pub broker: &'a dyn BrokerView,
    pub rules: &'a LiteOptions,
    pub effects: Vec<LiteEffect>,
    pub now: Millis,
}

pub(crate) enum LiteEffect {
    /// A waiting pop of the client must try again.
    Wake { client: Name, group: Name },
    /// The lite topic is empty, so a group without an offset begins with its first message.
    Begin { group: Name, queue: Name, by: QuotaOwner },
    /// Resets the group's consumer offset.
    Reset { group: Name, queue: Name, offset: i64, by: QuotaOwner },
    /// The client has lost the lite topic to another client.
    NotifyExcluded { peer: Arc<dyn Peer>, client: Name, group: Name, queue: Name },
}

/// Where the group begins for a new subscriber (Java: `OffsetOption`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StartPosition {
    Min,
    Max,
    At(i64),
    /// This many messages before the group's offset.
    Back(i64),
    /// At the group's offset.
    Stay,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SubscribeError {
    #[error("lite subscription quota exceeded {0}")]
    TooMany(usize),
    #[error("subscribe lite operation is not supported for this group")]
    Wildcard,
}

/// A client, its group, and the parent topic.
#[derive(Clone, Copy)]
pub(crate) struct Subscriber<'a> {
    pub client: &'a str,
    pub group: &'a str,
    pub parent: &'a str,
    pub holder: &'a QuotaOwner,
}

/// Counts a client for its user. Each entry about the client has a clone, because some of them outlive
/// its subscription.
type ClientPermit = Arc<QuotaPermit>;

pub(crate) struct Subscription {
    queues: BTreeSet<Name>,
    updated: Millis,
    /// Counts `queues` for the user who has made the subscription.
    slots: QuotaPermit,
    client: ClientPermit,
}

impl Subscription {
    fn change<T>(&mut self, change: impl FnOnce(&mut BTreeSet<Name>) -> T) {
        change(&mut self.queues);
        self.slots.set(self.queues.len() as u64);
    }
}

/// A client and its group.
type LiteClientKey = (Name, Name);

fn member(client: &str, group: &str) -> LiteClientKey {
    (client.into(), group.into())
}

#[derive(Default)]
pub(crate) struct LiteClients {
    peers: HashMap<LiteClientKey, Arc<dyn Peer>>,
    subscriptions: BTreeMap<LiteClientKey, Subscription>,
    /// By light queue, or by `parent@group` for wildcard groups.
    members: HashMap<Name, BTreeSet<LiteClientKey>>,
    /// The wildcard groups of each parent that have clients.
    wildcards: HashMap<Name, BTreeSet<Name>>,
    /// The number of pairs of client and lite topic.
    pairs: usize,
    /// The pairs and the clients of each user, or else of each address.
    slots: FairQuota,
    clients: FairQuota,
    events: BTreeMap<LiteClientKey, LiteEventQueue>,
    /// The events of each user. They have the limit of the pairs, because a wildcard is only one pair.
    queued_events: FairQuota,
    unresponsive: BTreeMap<LiteClientKey, (Millis, ClientPermit)>,
    /// Planned checks of all lite topics of a client or of a wildcard group.
    rounds: BTreeSet<(Millis, DispatchTarget)>,
    /// These rounds, and those in `deferred`.
    scheduled: BTreeMap<DispatchTarget, RoundState>,
    /// The work that is due, by parent topic. A lite topic has the only group that needs its event, or
    /// `None` for all groups.
    deferred: FairQueue<Name, DeferredTask, Option<Name>>,
    /// Deferred work waits until then, so that other threads get the lock.
    paused_until: Millis,
    turn: usize,
    scan_at: Option<Millis>,
    check_at: Option<Millis>,
}

impl LiteClients {
    /// The number of pairs of client and lite topic.
    pub(crate) fn subscriptions(&self) -> usize {
        self.pairs
    }

    /// The number of clients that have events, or had some lately.
    pub(crate) fn clients_with_events(&self) -> usize {
        self.events.len()
    }

    /// When the client last asked for its events.
    pub(crate) fn last_access(&self, client: &str, group: &str) -> Option<Millis> {
        self.events.get(&member(client, group)).map(|events| events.accessed)
    }

    /// The light queues that a client subscribes to; `None` if the client is unknown.
    pub(crate) fn queues(&self, client: &str, group: &str) -> Option<Vec<Name>> {
        let subscription = self.subscriptions.get(&member(client, group))?;
        Some(subscription.queues.iter().cloned().collect())
    }

    /// The clients and groups that get the messages of a light queue.
    pub(crate) fn members(&self, queue: &str) -> Vec<LiteClientKey> {
        let own = self.members.get(queue).into_iter().flatten().cloned();
        let wildcards = super::parent_of(queue).and_then(|parent| self.wildcards.get(parent));
        let wildcards = wildcards.into_iter().flatten();
        own.chain(wildcards.map(|group| ("*".into(), group.clone()))).collect()
    }

    /// Whether a client subscribes to the light queue by its name.
    pub(crate) fn is_subscribed(&self, queue: &str) -> bool {
        self.members.contains_key(queue)
    }

    /// Sets the connection of a client.
    pub(crate) fn connect(&mut self, client: &str, group: &str, peer: Arc<dyn Peer>) {
        self.peers.insert(member(client, group), peer);
    }

    /// Checks that the client may have `more` further lite topics.
    fn check_room(
        &self,
        of: Subscriber<'_>,
        more: usize,
        rules: &LiteOptions,
    ) -> Result<(), SubscribeError> {
        let known = self.subscriptions.get(&member(of.client, of.group));
        if known.is_none() && !self.clients.may_grow(rules.clients_max as u64, of.holder, 1) {
            return Err(SubscribeError::TooMany(
                self.clients.table_limit(rules.clients_max as u64) as usize,
            ));
        }
        let holder = known.map_or(of.holder, |known| known.slots.holder());
        if self.slots.may_grow(rules.subscriptions_max as u64, holder, more as u64) {
            Ok(())
        } else {
            Err(SubscribeError::TooMany(
                self.slots.table_limit(rules.subscriptions_max as u64) as usize
            ))
        }
    }

    fn subscription(
        &mut self,
        of: &LiteClientKey,
        holder: &QuotaOwner,
        at: &ChangeContext<'_>,
    ) -> &mut Subscription {
        let every = at.rules.subscriptions_checked_every_ms.max(1);
        self.check_at.get_or_insert_with(|| at.now.plus(every));
        let new = || Subscription {
            queues: BTreeSet::new(),
            updated: at.now,
            slots: self.slots.take(holder.clone(), 0),
            client: Arc::new(self.clients.take(holder.clone(), 1)),
        };
        let subscription = self.subscriptions.entry(of.clone()).or_insert_with(new);
        subscription.updated = at.now;
        subscription
    }

    /// Adds light queues to a client's subscription. Those that exist must be loaded.
    pub(crate) fn add(
        &mut self,
        of: Subscriber<'_>,
        queues: Vec<Name>,
        start: StartPosition,
        at: &mut ChangeContext<'_>,
    ) -> Result<(), SubscribeError> {
        self.check_room(of, queues.len(), at.rules)?;
        let facts = at.broker.group(of.group);
        if facts.wildcard {
            return Err(SubscribeError::Wildcard);
        }
        let member = member(of.client, of.group);
        self.subscription(&member, of.holder, at);
        for queue in queues {
            if facts.exclusive {
                self.exclude(of, &queue, facts.reset_when_excluded, at);
            }
            // The client itself may have been excluded.
            self.subscription(&member, of.holder, at).change(|queues| queues.insert(queue.clone()));
            reset(&queue, of, start, at);
            self.join(member.clone(), &queue, of.holder, at);
        }
        Ok(())
    }

    /// Removes light queues from a client's subscription.
    pub(crate) fn remove(
        &mut self,
        of: Subscriber<'_>,
        queues: &[Name],
        at: &mut ChangeContext<'_>,
    ) {
        if self.check_room(of, 0, at.rules).is_err() {
            // The client has no subscription.
            return;
        }
        let resets = at.broker.group(of.group).reset_on_leave;
        let member = member(of.client, of.group);
        let subscription = self.subscription(&member, of.holder, at);
        for queue in queues {
            subscription.change(|queues| queues.remove(queue));
        }
        for queue in queues {
            if self.leave(&member, queue) && resets {
                reset(queue, of, StartPosition::Min, at);
            }
        }
    }

    /// Replaces a client's subscription. A client of a wildcard group subscribes to all lite
    /// topics. The queues that exist must be loaded.
    pub(crate) fn replace(
        &mut self,
        of: Subscriber<'_>,
        queues: Vec<Name>,
        at: &mut ChangeContext<'_>,
    ) -> Result<(), SubscribeError> {
        let mut new: BTreeSet<Name> = queues.into_iter().collect();
        let old = self.subscriptions.get(&member(of.client, of.group));
        let old = old.map_or(0, |subscription| subscription.queues.len());
        self.check_room(of, new.len().saturating_sub(old), at.rules)?;
        if at.broker.group(of.group).wildcard {
            new = BTreeSet::from([wildcard_mark(of.parent, of.group)]);
            self.wildcards.entry(of.parent.into()).or_default().insert(of.group.into());
        }
        let member = member(of.client, of.group);
        let subscription = self.subscription(&member, of.holder, at);
        let gone: Vec<Name> = subscription.queues.difference(&new).cloned().collect();
        subscription.change(|queues| queues.clone_from(&new));
        for queue in &gone {
            self.leave(&member, queue);
        }
        for queue in new {
            self.join(member.clone(), &queue, of.holder, at);
        }
        Ok(())
    }

    /// Removes a client. Its events go to other clients.
    pub(crate) fn remove_client(&mut self, client: &str, group: &str, at: &mut ChangeContext<'_>) {
        let member = member(client, group);
        self.peers.remove(&member);
        let Some(subscription) = self.subscriptions.remove(&member) else { return };
        for queue in &subscription.queues {
            self.leave(&member, queue);
        }
        self.unschedule(&DispatchTarget::Client(member.clone()));
        if let Some(events) = self.events.remove(&member) {
            self.reassign(&member, events, at);
        }
    }

    /// Each entry leaves `members` here, so that its wildcard and the round for that leave with it.
    fn take_members(&mut self, queue: &str) -> BTreeSet<LiteClientKey> {
        if let Some((parent, group)) = queue.rsplit_once(WILDCARD_SEPARATOR)
            && let Some(groups) = self.wildcards.get_mut(parent)
            && groups.remove(group)
        {
            if groups.is_empty() {
                self.wildcards.remove(parent);
            }
            self.unschedule(&DispatchTarget::Wildcard { group: group.into() });
        }
        self.members.remove(queue).unwrap_or_default()
    }

    /// Removes a deleted light queue.
    pub(crate) fn forget(&mut self, queue: &str) {
        let parent = super::parent_of(queue).unwrap_or_default();
        self.deferred.remove(&parent.into(), &DeferredTask::Event(queue.into()));
        for member in self.take_members(queue) {
            self.pairs -= 1;
            if let Some(subscription) = self.subscriptions.get_mut(&member) {
                subscription.change(|queues| queues.remove(queue));
            }
        }
    }

    fn join(
        &mut self,
        member: LiteClientKey,
        queue: &Name,
        by: &QuotaOwner,
        at: &mut ChangeContext<'_>,
    ) {
        let group = member.1.clone();
        if !self.members.entry(queue.clone()).or_default().insert(member) {
            return;
        }
        self.pairs += 1;
        if at.broker.group(&group).wildcard {
            self.schedule(DispatchTarget::Wildcard { group }, WILDCARD_INITIAL_DELAY_MS, at.now);
        } else if at.broker.is_loaded(queue) && at.broker.max_offset(queue) > 0 {
            self.dispatch(Some(&group), queue, None, at);
        } else {
            at.effects.push(LiteEffect::Begin { group, queue: queue.clone(), by: by.clone() });
        }
    }

    /// Returns false if the client was no member.
    fn leave(&mut self, member: &LiteClientKey, queue: &Name) -> bool {
        let Some(members) = self.members.get_mut(queue) else { return false };
        let left = members.remove(member);
        if members.is_empty() {
            self.take_members(queue);
        }
        self.pairs -= usize::from(left);
        left
    }

    /// Removes the lite topic from the other clients of the group.
    fn exclude(
        &mut self,
        by: Subscriber<'_>,
        queue: &Name,
        resets: bool,
        at: &mut ChangeContext<'_>,
    ) {
        let group = by.group;
        let members = self.members.get(queue).into_iter().flatten();
        let others: Vec<LiteClientKey> =
            members.filter(|(_, of)| **of == *group).cloned().collect();
        for member in others {
            if let Some(subscription) = self.subscriptions.get_mut(&member) {
                subscription.change(|queues| queues.remove(queue));
            }
            if let Some(peer) = self.peers.get(&member) {
                let (client, group) = member.clone();
                let peer = peer.clone();
                at.effects.push(LiteEffect::NotifyExcluded {
                    peer,
                    client,
                    group,
                    queue: queue.clone(),
                });
            }
            if self.leave(&member, queue) && resets {
                reset(queue, by, StartPosition::Min, at);
            }
            if self.subscriptions.get(&member).is_none_or(|it| it.queues.is_empty()) {
                // As in Java, the client keeps its events until it counts as idle.
                self.subscriptions.remove(&member);
                self.peers.remove(&member);
                self.unschedule(&DispatchTarget::Client(member));
            }
        }
    }
}

fn wildcard_mark(parent: &str, group: &str) -> Name {
    format!("{parent}{WILDCARD_SEPARATOR}{group}").into()
}

fn reset(queue: &Name, by: Subscriber<'_>, start: StartPosition, at: &mut ChangeContext<'_>) {
    let group = by.group;
    let current = at.broker.committed(group, queue);
    let target = match start {
        StartPosition::Min => 0,
        StartPosition::Max => at.broker.max_offset(queue),
        StartPosition::At(offset) => offset,
        StartPosition::Back(messages) if current >= 0 => current.saturating_sub(messages).max(0),
        StartPosition::Back(_) | StartPosition::Stay => return,
    };
    if target != current {
        at.effects.push(LiteEffect::Reset {
            group: group.into(),
            queue: queue.clone(),
            offset: target,
            by: by.holder.clone(),
        });
    }
}

#[cfg(test)]
mod tests;
