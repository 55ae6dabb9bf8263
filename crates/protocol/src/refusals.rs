//! The requests of clients that a server has refused lately. Tools show them in the server's own words,
//! so a new kind of refusal needs no new rule.

use std::collections::HashMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};

use crate::permission::{Action, BodyResources, RequiredPermission, ResourceField};
use crate::sync::lock;
use crate::{Command, Millis, RequestCode, ResponseCode};

/// A refusal lasts if it goes on for this time. A client that has met a restart or a new route is right again
/// after 30 s.
pub const LASTING_MS: i64 = 40_000;
/// Clients repeat their rarest requests every 30 s. After a longer pause, the count begins again.
const SERIES_GAP_MS: i64 = 70_000;
/// Clients repeat a refused pull after 3 s.
const REPEAT_MS_MAX: i64 = 10_000;
/// A refusal is forgotten after this time.
const REFUSAL_TTL_MS: i64 = 300_000;
/// Each address has its own share, so that one client cannot hide the refusals of others.
const CLIENTS_MAX: usize = 256;
const REFUSALS_PER_CLIENT_MAX: usize = 32;
/// The most refusals in an answer.
const LISTED_REFUSALS_MAX: usize = 1024;
/// Longer texts are cut. No valid name is that long.
const TEXT_LEN_MAX: usize = 300;

/// What a client has tried to do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ClientOperation {
    /// The port has refused or closed the connection, so no handler has seen a request.
    Connect,
    Route,
    Heartbeat,
    Send,
    /// A pull, a pop, a commit, an acknowledgement or a lock.
    Consume,
    /// A broker's registration at a name server.
    Register,
    /// A request of a tool or of another server.
    #[default]
    #[serde(other)]
    Other,
}

/// The fields in which a request names its topic and its consumer group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NameFields {
    pub topic: Option<&'static str>,
    pub group: Option<&'static str>,
}

impl ClientOperation {
    /// Both follow from the right that the request needs.
    #[inline]
    pub fn of(code: RequestCode) -> (Self, NameFields) {
        use RequiredPermission::*;
        let by_action = |actions: &[Action]| match actions.first() {
            Some(Action::Pub) => Self::Send,
            Some(Action::Sub) => Self::Consume,
            _ => Self::Other,
        };
        let both = NameFields { topic: Some("topic"), group: Some("consumerGroup") };
        let none = NameFields::default();
        match code.right() {
            Send(topic) | Reply(topic) => (Self::Send, NameFields { topic: Some(topic), ..none }),
            Route(topic) => (Self::Route, NameFields { topic: Some(topic), ..none }),
            Consume(actions) => (by_action(actions), both),
            Acknowledge => (Self::Consume, both),
            On(actions, fields) => (by_action(actions), fields.iter().fold(none, NameFields::with)),
            Body(BodyResources::Heartbeat) => (Self::Heartbeat, none),
            Body(
                BodyResources::Assignment
                | BodyResources::QueueLocks
                | BodyResources::Acknowledgements
                | BodyResources::LiteSubscriptions,
            ) => (Self::Consume, none),
            Known | Cluster(_) | Users(_) | Body(_) => (Self::Other, none),
        }
    }
}

impl NameFields {
    fn with(self, field: &ResourceField) -> Self {
        match *field {
            ResourceField::Topic(name) => Self { topic: self.topic.or(Some(name)), ..self },
            ResourceField::Group(name) => Self { group: self.group.or(Some(name)), ..self },
            ResourceField::Maybe(field) => self.with(field),
            ResourceField::TopicList(..) | ResourceField::GroupList(..) => self,
        }
    }
}

/// One refused request. All its texts may come from a stranger.
#[derive(Clone, Copy, Debug, Default)]
pub struct RefusedRequest<'a> {
    pub operation: ClientOperation,
    pub client: Option<IpAddr>,
    /// The user that the request names. The signature may be wrong.
    pub user: Option<&'a str>,
    pub group: Option<&'a str>,
    pub topic: Option<&'a str>,
    /// The name of the response code, of the status of gRPC, or of a [`ConnectionFault`].
    pub code: &'static str,
    pub remark: &'a str,
}

/// Why a port does not serve a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionFault {
    Tls,
    /// The peer of a port between servers has not shown the brokers' account.
    Account,
    WrongPort,
    BadFrame,
    Limit,
}

impl ConnectionFault {
    pub fn name(self) -> &'static str {
        match self {
            Self::Tls => "TLS_FAILED",
            Self::Account => "NO_ACCOUNT",
            Self::WrongPort => "WRONG_PORT",
            Self::BadFrame => "BAD_FRAME",
            Self::Limit => "CONNECTION_LIMIT",
        }
    }
}

/// Passes the refusals of a port to the [`RefusalLog`] of its server. The default drops them.
#[derive(Clone)]
pub struct RefusalRecorder(Arc<dyn Fn(RefusedRequest<'_>) + Send + Sync>);

impl RefusalRecorder {
    pub fn new(record: impl Fn(RefusedRequest<'_>) + Send + Sync + 'static) -> Self {
        Self(Arc::new(record))
    }

    pub fn record(&self, request: RefusedRequest<'_>) {
        self.0(request);
    }
}

impl Default for RefusalRecorder {
    fn default() -> Self {
        Self::new(|_| ())
    }
}

impl fmt::Debug for RefusalRecorder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RefusalRecorder")
    }
}

impl<'a> RefusedRequest<'a> {
    pub fn connection(client: IpAddr, fault: ConnectionFault, remark: &'a str) -> Self {
        let (operation, client) = (ClientOperation::Connect, Some(client.to_canonical()));
        Self { operation, client, code: fault.name(), remark, ..Self::default() }
    }

    pub fn registration(broker: IpAddr, answer: &'a Command) -> Self {
        let (operation, client) = (ClientOperation::Register, Some(broker));
        Self { operation, client, ..Self::default() }.with_answer(answer)
    }

    #[must_use]
    pub fn with_answer(self, answer: &'a Command) -> Self {
        let code = ResponseCode::from_i32(answer.code).map_or("UNKNOWN", ResponseCode::name);
        Self { code, remark: answer.remark.as_deref().unwrap_or_default(), ..self }
    }
}

/// A series of refusals with the same client, user, group, topic and code.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Refusal {
    /// `None` if the refusal does not depend on the client, such as a missing slave.
    pub client: Option<IpAddr>,
    pub code: String,
    pub count: u64,
    /// The time from the first refusal to the last one.
    pub duration_millis: i64,
    pub group: Option<String>,
    /// The time since the last refusal.
    pub last_millis: i64,
    pub operation: ClientOperation,
    /// The address of the proxy that has refused, if it is not the server that tells this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy: Option<String>,
    /// The words of the last answer.
    pub remark: String,
    pub state: RefusalState,
    pub topic: Option<String>,
    pub user: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RefusalState {
    /// The client is still refused, and has been for longer than a restart explains.
    Lasting,
    /// The client is still refused.
    Repeated,
    /// There was only one refusal, or the next one is overdue.
    #[default]
    #[serde(other)]
    Past,
}

/// The recent refusals of a server. It needs at most about 10 MB.
#[derive(Default)]
pub struct RefusalLog(Mutex<RefusalsByClient>);

#[derive(Default)]
struct RefusalsByClient {
    clients: HashMap<Option<IpAddr>, Vec<RefusalSeries>>,
    /// When old refusals were last removed to make room.
    cleaned_at: Option<Millis>,
}

struct RefusalSeries {
    refusal: Refusal,
    first: Millis,
    last: Millis,
}

fn cut(text: &str) -> &str {
    (0..=TEXT_LEN_MAX.min(text.len())).rev().find_map(|len| text.get(..len)).unwrap_or_default()
}

impl RefusalSeries {
    /// A time in the future counts as old, because the clock was set back.
    fn is_older(&self, ms: i64, now: Millis) -> bool {
        now.since(self.last).saturating_abs() > ms
    }

    fn listed(&self, lasting_ms: i64, now: Millis) -> Refusal {
        let (count, duration_millis) = (self.refusal.count, self.last.since(self.first).max(0));
        let usual_gap_ms = duration_millis / (count - 1).max(1) as i64;
        let next_ms = (2 * usual_gap_ms).clamp(REPEAT_MS_MAX, SERIES_GAP_MS);
        let state = match count > 1 && !self.is_older(next_ms, now) {
            // Two errors can have two causes.
            true if duration_millis >= lasting_ms && count > 2 => RefusalState::Lasting,
            true => RefusalState::Repeated,
            false => RefusalState::Past,
        };
        let last_millis = now.since(self.last).max(0);
        Refusal { duration_millis, last_millis, state, ..self.refusal.clone() }
    }
}

impl RefusalLog {
    /// Without room, a new refusal is left out. The older ones stay, so that they can become lasting.
    #[cold]
    pub fn record(&self, request: RefusedRequest<'_>, now: Millis) {
        let RefusedRequest { operation, client, code, .. } = request;
        let [user, group, topic] = [request.user, request.group, request.topic]
            .map(|name| name.filter(|it| !it.is_empty()).map(cut));
        // Later lines are links to RocketMQ's site.
        let remark = cut(request.remark.lines().next().unwrap_or_default()).trim();
        let RefusalsByClient { clients, cleaned_at } = &mut *lock(&self.0);
        if clients.len() >= CLIENTS_MAX && !clients.contains_key(&client) {
            if cleaned_at.is_none_or(|at| now.since(at).saturating_abs() >= 1000) {
                *cleaned_at = Some(now);
                clients.retain(|_, all| all.iter().any(|it| !it.is_older(SERIES_GAP_MS, now)));
            }
            // Refusals without a client are the server's own faults.
            if clients.len() >= CLIENTS_MAX && client.is_some() {
                return;
            }
        }
        let all = clients.entry(client).or_default();
        let is_same = |RefusalSeries { refusal: it, .. }: &RefusalSeries| {
            (it.operation, &*it.code) == (operation, code)
                && [&it.user, &it.group, &it.topic].map(Option::as_deref) == [user, group, topic]
        };
        match all.iter().position(is_same) {
            Some(at) if !all[at].is_older(SERIES_GAP_MS, now) => {
                let series = &mut all[at];
                (series.last, series.refusal.count) = (now, series.refusal.count + 1);
                return remark.clone_into(&mut series.refusal.remark);
            }
            Some(at) => drop(all.swap_remove(at)),
            None if all.len() < REFUSALS_PER_CLIENT_MAX => {}
            None => match all.iter().position(|it| it.is_older(SERIES_GAP_MS, now)) {
                Some(at) => drop(all.swap_remove(at)),
                None => return,
            },
        }
        let [user, group, topic] = [user, group, topic].map(|name| name.map(str::to_owned));
        let (code, remark) = (code.to_owned(), remark.to_owned());
        let refusal = Refusal {
            client,
            code,
            count: 1,
            group,
            operation,
            remark,
            topic,
            user,
            ..<_>::default()
        };
        all.push(RefusalSeries { refusal, first: now, last: now });
    }

    /// The refusals of the last minutes, the lasting ones first.
    pub fn recent(&self, lasting_ms: i64, now: Millis) -> Vec<Refusal> {
        let mut all = Vec::new();
        lock(&self.0).clients.retain(|_, own| {
            own.retain(|it| !it.is_older(REFUSAL_TTL_MS, now));
            all.extend(own.iter().enumerate().map(|(nth, it)| (nth, it.listed(lasting_ms, now))));
            !own.is_empty()
        });
        // Each client gets a place before another one gets its second.
        all.sort_by_key(|(nth, it)| (it.state, *nth, it.client));
        all.into_iter().take(LISTED_REFUSALS_MAX).map(|(_, refusal)| refusal).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(host: u16, topic: &str) -> RefusedRequest<'_> {
        let client = Some(IpAddr::from([host, 0, 0, 0, 0, 0, 0, 1]));
        RefusedRequest {
            client,
            topic: Some(topic),
            code: "NO",
            remark: "why\nlink",
            ..<_>::default()
        }
    }

    #[test]
    fn a_refusal_lasts_while_it_is_repeated_at_its_own_pace() {
        for (gap_ms, over_ms) in [(100, 11_000), (30_000, 61_000)] {
            let log = RefusalLog::default();
            let state = |ms| log.recent(LASTING_MS, Millis(ms)).first().map(|it| it.state);
            for at in (0..=60_000).step_by(gap_ms) {
                log.record(of(1, "T"), Millis(at));
                let expected = match at {
                    0 => RefusalState::Past,
                    1..LASTING_MS => RefusalState::Repeated,
                    _ => RefusalState::Lasting,
                };
                assert_eq!(state(at), Some(expected));
            }
            assert_eq!(state(60_000 + over_ms), Some(RefusalState::Past));
            log.record(of(1, "T"), Millis(200_000));
            let again = log.recent(LASTING_MS, Millis(200_000));
            assert_eq!((again.len(), again[0].count, &*again[0].remark), (1, 1, "why"));
            assert_eq!(state(600_000), None);
        }
    }

    #[test]
    fn a_flood_has_a_bound_and_hides_no_other_client() {
        let (log, long) = (RefusalLog::default(), "é".repeat(100_000));
        for nth in 0..10_000 {
            log.record(of(nth % 200, &format!("{nth}{long:.200}")), Millis(0));
        }
        log.record(of(999, &long), Millis(0));
        let all = log.recent(LASTING_MS, Millis(0));
        assert_eq!(all.len(), LISTED_REFUSALS_MAX);
        assert!(all.iter().any(|it| it.topic.as_deref() == Some(&long[..TEXT_LEN_MAX])));
        (1000..5000).for_each(|host| log.record(of(host, "T"), Millis(0)));
        assert_eq!(lock(&log.0).clients.len(), CLIENTS_MAX);
        log.record(of(9999, "T"), Millis(SERIES_GAP_MS + 1));
        assert_eq!(lock(&log.0).clients.len(), 1, "old clients make room");
    }

    #[test]
    fn the_right_of_a_request_tells_its_operation_and_its_names() {
        use {ClientOperation::*, RequestCode::*};
        let of = |code| {
            let (operation, fields) = ClientOperation::of(code);
            (operation, fields.topic, fields.group)
        };
        assert_eq!(of(SendMessageV2), (Send, Some("b"), None));
        assert_eq!(of(PopMessage), (Consume, Some("topic"), Some("consumerGroup")));
        assert_eq!(of(ConsumerSendMsgBack), (Consume, None, Some("group")));
        assert_eq!(of(EndTransaction), (Send, Some("topic"), None));
        assert_eq!(of(GetConsumeStats).0, Other);
    }
}
