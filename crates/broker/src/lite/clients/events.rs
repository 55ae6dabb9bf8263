//! The events for clients: giving them out, and creating them again by checking all lite topics of
//! a client or of a wildcard group.

use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};

use skua_protocol::Millis;
use skua_protocol::quota::{FairQuota, QuotaPermit};

use super::{
    ChangeContext, ClientPermit, GroupAttributes, LiteClientKey, LiteClients, LiteEffect, Name,
    member, wildcard_mark,
};
use crate::clock::is_due;
use crate::lite::parent_of;
use skua_protocol::shrink::Shrink;

/// A client that has events but does not ask for them counts as gone after this time.
const IDLE_TIMEOUT_WITH_EVENTS_MS: i64 = 10_000;
/// A client without events counts as gone after this time, which is longer than a pop waits.
const IDLE_TIMEOUT_MS: i64 = 35_000;
/// For this long, a client that counted as gone gets events only if no other client can take them.
const UNRESPONSIVE_BACKOFF_MS: i64 = 10_000;
/// Shortest pause between two checks of a client's lite topics.
const RECHECK_INTERVAL_MS_MIN: i64 = 50;
/// A client's lite topics are checked only if it has less than one `LOW_WATERMARK_DIVISOR`th of its allowed
/// events.
const LOW_WATERMARK_DIVISOR: usize = 5;
/// Timed work pauses after about this many visits of subscribers and lite topics, because the store's
/// dispatch and other timed work wait for it.
const VISITS_PER_STEP: usize = 10_000;
const STEP_PAUSE_MS: i64 = 2;

pub(super) struct LiteEventQueue {
    queue: VecDeque<Name>,
    there: HashSet<Name>,
    max: usize,
    /// Counts `queue` for the user who has made the subscription.
    permit: QuotaPermit,
    client: ClientPermit,
    pub(super) accessed: Millis,
}

impl LiteEventQueue {
    fn new(facts: &GroupAttributes, client: &ClientPermit, all: &FairQuota, now: Millis) -> Self {
        Self {
            permit: all.take(client.holder().clone(), 0),
            client: client.clone(),
            queue: VecDeque::new(),
            there: HashSet::new(),
            max: facts.events_max.max(1),
            accessed: now,
        }
    }

    /// Whether there are more events than allowed.
    #[cfg(test)]
    pub(super) fn are_too_many(&self) -> bool {
        self.queue.len() > self.max
    }

    /// A client without events always gets one, so that it can go on while its user has its share.
    fn offer(&mut self, queue: &Name, all: &FairQuota, at: &ChangeContext<'_>) -> bool {
        let has_room = self.queue.is_empty()
            || self.there.contains(queue)
            || all.may_grow(at.rules.subscriptions_max as u64, self.permit.holder(), 1);
        has_room && self.push(queue)
    }

    fn push(&mut self, queue: &Name) -> bool {
        if self.queue.len() >= self.max {
            return false;
        }
        if self.there.insert(queue.clone()) {
            self.queue.push_back(queue.clone());
            self.permit.set(self.queue.len() as u64);
        }
        true
    }

    fn take(&mut self) -> Option<Name> {
        let queue = self.queue.pop_front()?;
        self.there.remove(&queue);
        self.queue.shrink_if_sparse();
        self.there.shrink_if_sparse();
        self.permit.set(self.queue.len() as u64);
        Some(queue)
    }

    fn is_idle(&self, now: Millis) -> bool {
        let idle = now.since(self.accessed);
        idle > IDLE_TIMEOUT_MS || !self.queue.is_empty() && idle > IDLE_TIMEOUT_WITH_EVENTS_MS
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DispatchTarget {
    Client(LiteClientKey),
    Wildcard { group: Name },
}

pub(super) enum RoundState {
    Planned(Millis),
    /// It waits among the deferred work of this parent topic.
    Due(Name),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DeferredTask {
    /// The event of a lite topic with many subscribers.
    Event(Name),
    Round(DispatchTarget),
}

impl LiteClients {
    /// The light queue may have messages, for one group or for all. If it has many subscribers, timed work
    /// gives out one event for all messages that have come until then.
    pub(crate) fn dispatch(
        &mut self,
        group: Option<&str>,
        queue: &str,
        except: Option<&str>,
        at: &mut ChangeContext<'_>,
    ) {
        let limit = at.rules.inline_subscribers_max;
        if self.count_subscribers(queue, limit) <= limit {
            return self.dispatch_now(group, queue, except, at);
        }
        // An entry counts for nobody, so only a lite topic that exists may have one.
        if at.broker.max_offset(queue) == 0 {
            return;
        }
        let (parent, task) =
            (parent_of(queue).unwrap_or_default(), DeferredTask::Event(queue.into()));
        let only = self.deferred.insert(parent.into(), task, group.map(Name::from));
        if only.as_deref() != group {
            *only = None;
        }
    }

    /// Counts the subscribers of a light queue. It may stop above `limit`.
    fn count_subscribers(&self, queue: &str, limit: usize) -> usize {
        let count_of = |name: &str| self.members.get(name).map_or(0, BTreeSet::len);
        let mut count = count_of(queue);
        let Some(parent) = parent_of(queue) else { return count };
        for group in self.wildcards.get(parent).into_iter().flatten() {
            if count > limit {
                break;
            }
            count += count_of(&wildcard_mark(parent, group));
        }
        count
    }

    fn dispatch_now(
        &mut self,
        group: Option<&str>,
        queue: &str,
        except: Option<&str>,
        at: &mut ChangeContext<'_>,
    ) {
        if !at.rules.by_events {
            let members = self.members.get(queue).into_iter().flatten();
            at.effects.extend(members.map(|(client, group)| LiteEffect::Wake {
                client: client.clone(),
                group: group.clone(),
            }));
            return;
        }
        let mut groups: BTreeMap<Name, Vec<Name>> = BTreeMap::new();
        for (client, of) in self.members.get(queue).into_iter().flatten() {
            if group.is_none_or(|group| *group == **of) {
                groups.entry(of.clone()).or_default().push(client.clone());
            }
        }
        if let Some(parent) = parent_of(queue) {
            let wildcards = self.wildcards.get(parent).into_iter().flatten();
            for of in wildcards.filter(|of| group.is_none_or(|group| *group == ***of)) {
                if let Some(clients) = self.members.get(&*wildcard_mark(parent, of)) {
                    groups.insert(of.clone(), clients.iter().map(|(c, _)| c.clone()).collect());
                }
            }
        }
        let queue = Name::from(queue);
        for (group, clients) in groups {
            self.assign(&queue, &group, &clients, except, at);
        }
    }

    /// Gives the event to one of the clients. Returns false if all have too many.
    fn assign(
        &mut self,
        queue: &Name,
        group: &Name,
        clients: &[Name],
        except: Option<&str>,
        at: &mut ChangeContext<'_>,
    ) -> bool {
        let facts = at.broker.group(group);
        self.turn = self.turn.wrapping_add(1);
        let from = self.turn % clients.len().max(1);
        let (late, early) = clients.split_at(from);
        // The first pass takes only the preferred clients. It usually ends at the first one.
        let pass = |is_first| early.iter().chain(late).map(move |client| (is_first, client));
        for (is_first, client) in pass(true).chain(pass(false)) {
            let member = (client.clone(), group.clone());
            let is_unresponsive = self.unresponsive.get(&member).is_some_and(|it| at.now < it.0);
            let is_preferred = !is_unresponsive && except != Some(&**client);
            if is_preferred != is_first || facts.wildcard && is_unresponsive {
                continue;
            }
            let Some(subscription) = self.subscriptions.get(&member) else { continue };
            let all = &self.queued_events;
            let new = || LiteEventQueue::new(&facts, &subscription.client, all, at.now);
            let events = self.events.entry(member.clone()).or_insert_with(new);
            if events.offer(queue, all, at) {
                self.scan_at.get_or_insert_with(|| at.now.plus(at.rules.scan_every_ms));
                at.effects.push(LiteEffect::Wake { client: client.clone(), group: group.clone() });
                return true;
            }
            if !facts.wildcard {
                self.schedule(DispatchTarget::Client(member), at.rules.again_after_ms, at.now);
            }
        }
        if facts.wildcard {
            let round = DispatchTarget::Wildcard { group: group.clone() };
            self.schedule(round, at.rules.wildcard_again_after_ms, at.now);
        }
        false
    }

    pub(super) fn schedule(&mut self, round: DispatchTarget, after_ms: i64, now: Millis) {
        let due = now.plus(after_ms.max(RECHECK_INTERVAL_MS_MIN));
        if !self.scheduled.contains_key(&round) {
            self.scheduled.insert(round.clone(), RoundState::Planned(due));
            self.rounds.insert((due, round));
        }
    }

    pub(super) fn unschedule(&mut self, round: &DispatchTarget) {
        match self.scheduled.remove_entry(round) {
            Some((round, RoundState::Planned(due))) => drop(self.rounds.remove(&(due, round))),
            Some((round, RoundState::Due(parent))) => {
                self.deferred.remove(&parent, &DeferredTask::Round(round));
            }
            None => {}
        }
    }

    /// The client's next event. If there is none, the caller checks the client's lite topics.
    pub(crate) fn next_event(&mut self, client: &str, group: &str, now: Millis) -> Option<Name> {
        let events = self.events.get_mut(&member(client, group))?;
        events.accessed = now;
        events.take()
    }

    pub(crate) fn has_event(&self, client: &str, group: &str) -> bool {
        self.events.get(&member(client, group)).is_some_and(|events| !events.queue.is_empty())
    }

    /// Gives an event back that could not be served now.
    pub(crate) fn put_back(&mut self, client: &str, group: &str, queue: &Name) {
        if let Some(events) = self.events.get_mut(&member(client, group)) {
            events.push(queue);
        }
    }

    /// Creates events for all lite topics of a client that have messages, as far as allowed.
    pub(crate) fn round_of_client(
        &mut self,
        client: &str,
        group: &str,
        at: &mut ChangeContext<'_>,
    ) {
        let member = member(client, group);
        let Some(subscription) = self.subscriptions.get(&member) else { return };
        if !at.rules.by_events || subscription.queues.is_empty() {
            return;
        }
        let (client, group) = member.clone();
        let facts = at.broker.group(&group);
        let queued = &self.queued_events;
        let new = || LiteEventQueue::new(&facts, &subscription.client, queued, at.now);
        let events = self.events.entry(member.clone()).or_insert_with(new);
        let full =
            events.is_idle(at.now) || events.queue.len() * LOW_WATERMARK_DIVISOR >= events.max;
        let waits =
            |queue: &&Name| at.broker.committed(&group, queue) < at.broker.max_offset(queue);
        let all = full
            || !subscription
                .queues
                .iter()
                .filter(|queue| at.broker.max_offset(queue) > 0)
                .filter(waits)
                .all(|queue| events.offer(queue, queued, at));
        self.scan_at.get_or_insert_with(|| at.now.plus(at.rules.scan_every_ms));
        if all {
            self.schedule(DispatchTarget::Client(member), at.rules.again_after_ms, at.now);
        }
        if !full {
            at.effects.push(LiteEffect::Wake { client, group });
        }
    }

    /// Returns about the number of clients and lite topics that it has visited.
    fn round_of_wildcard(&mut self, group: &Name, at: &mut ChangeContext<'_>) -> usize {
        let facts = at.broker.group(group);
        let Some(parent) = facts.bound.filter(|_| facts.wildcard && at.rules.by_events) else {
            return 0;
        };
        let Some(members) = self.members.get(&*wildcard_mark(&parent, group)) else { return 0 };
        let mut clients: Vec<Name> = members.iter().map(|(client, _)| client.clone()).collect();
        let queues = at.broker.queues_of(&parent);
        let visits = clients.len() + queues.len();
        for queue in queues {
            let max = at.broker.max_offset(&queue);
            if max > 0 && at.broker.committed(group, &queue) < max {
                let queue = Name::from(queue);
                // A client that takes no event is not asked again in this round.
                while let Some(nth) = self.turn.checked_rem(clients.len())
                    && !self.assign(&queue, group, &clients[nth..=nth], None, at)
                {
                    clients.swap_remove(nth);
                }
                if clients.is_empty() {
                    break;
                }
            }
        }
        visits
    }

    /// Creates events for all lite topics of a group that have messages.
    pub(crate) fn round_of_group(&mut self, group: &str, at: &mut ChangeContext<'_>) {
        if at.broker.group(group).wildcard {
            self.round_of_wildcard(&group.into(), at);
            return;
        }
        let of_group = self.subscriptions.keys().filter(|(_, of)| **of == *group);
        let clients: Vec<Name> = of_group.map(|(client, _)| client.clone()).collect();
        for client in clients {
            self.round_of_client(&client, group, at);
        }
    }

    pub(super) fn reassign(
        &mut self,
        (client, group): &LiteClientKey,
        mut events: LiteEventQueue,
        at: &mut ChangeContext<'_>,
    ) {
        while let Some(queue) = events.take() {
            self.dispatch(Some(group), &queue, Some(client), at);
        }
    }

    /// When [`run_due`](Self::run_due) must be called.
    pub(crate) fn due(&self) -> Option<Millis> {
        let round = self.rounds.first().map(|(at, _)| self.paused_until.max(*at));
        let deferred = (!self.deferred.is_empty()).then_some(self.paused_until);
        [round, deferred, self.scan_at, self.check_at].into_iter().flatten().min()
    }

    /// Does some of the work that is due, and returns the number of visits.
    fn run_deferred(&mut self, at: &mut ChangeContext<'_>) -> usize {
        while self.rounds.first().is_some_and(|(due, _)| *due <= at.now)
            && let Some((_, round)) = self.rounds.pop_first()
        {
            let (DispatchTarget::Client((_, group)) | DispatchTarget::Wildcard { group }) = &round;
            let parent = at.broker.group(group).bound.unwrap_or_default();
            self.scheduled.insert(round.clone(), RoundState::Due(parent.clone()));
            self.deferred.insert(parent, DeferredTask::Round(round), None);
        }
        let mut visits = 0;
        while visits < VISITS_PER_STEP
            && let Some((task, group)) = self.deferred.pop()
        {
            visits += 1 + match task {
                DeferredTask::Event(queue) => {
                    self.dispatch_now(group.as_deref(), &queue, None, at);
                    self.count_subscribers(&queue, usize::MAX)
                }
                DeferredTask::Round(round) => self.run_round(round, at),
            };
        }
        visits
    }

    /// Returns the number of visits.
    fn run_round(&mut self, round: DispatchTarget, at: &mut ChangeContext<'_>) -> usize {
        self.scheduled.remove(&round);
        match round {
            DispatchTarget::Client(member) => {
                self.round_of_client(&member.0, &member.1, at);
                self.subscriptions.get(&member).map_or(0, |it| it.queues.len())
            }
            DispatchTarget::Wildcard { group } => self.round_of_wildcard(&group, at),
        }
    }

    /// Removes clients that do not ask for their events, and does the checks that are due.
    /// Subscriptions age only from `renewable_since` on.
    pub(crate) fn run_due(&mut self, renewable_since: Millis, at: &mut ChangeContext<'_>) {
        let now = at.now;
        if self.scan_at.is_some_and(|due| is_due(due, at.rules.scan_every_ms.max(1), now)) {
            self.unresponsive.retain(|_, (until, _)| !is_due(*until, UNRESPONSIVE_BACKOFF_MS, now));
            let idle = self.events.iter().filter(|(_, events)| events.is_idle(now));
            let idle: Vec<LiteClientKey> = idle.map(|(member, _)| member.clone()).collect();
            for member in idle {
                let Some(events) = self.events.remove(&member) else { continue };
                let (client, left) = (&member.0, events.queue.len());
                tracing::debug!(%client, left, "a client does not pop its lite topics");
                let until = now.plus(UNRESPONSIVE_BACKOFF_MS);
                self.unresponsive.insert(member.clone(), (until, events.client.clone()));
                self.reassign(&member, events, at);
            }
            let more = !self.events.is_empty() || !self.unresponsive.is_empty();
            self.scan_at = more.then(|| now.plus(at.rules.scan_every_ms.max(1)));
        }
        if is_due(self.paused_until, STEP_PAUSE_MS, now) {
            let is_long = self.run_deferred(at) >= VISITS_PER_STEP;
            self.paused_until =
                if is_long { at.broker.now().plus(STEP_PAUSE_MS) } else { Millis(0) };
        }
        let every = at.rules.subscriptions_checked_every_ms.max(1);
        if self.check_at.is_some_and(|due| is_due(due, every, now)) {
            let ttl_ms = at.rules.subscription_ttl_ms;
            let over = self
                .subscriptions
                .iter()
                .filter(|(_, s)| now.since(s.updated.max(renewable_since)) > ttl_ms);
            let over: Vec<LiteClientKey> = over.map(|(member, _)| member.clone()).collect();
            for (client, group) in over {
                self.remove_client(&client, &group, at);
            }
            let more = !self.subscriptions.is_empty();
            self.check_at = more.then(|| now.plus(every));
        }
    }
}
