//! State that all calls share, and the way of a call to the broker.

use std::collections::{BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use futures_util::future::join_all;
use skua_protocol::body::ConsumerListResponse;
use skua_protocol::header::Fields;
use skua_protocol::names::{self, SystemTopics};
use skua_protocol::pushes::Pushes;
use skua_protocol::request::{
    ChangeMessageInvisibleTime, ChangeMessageInvisibleTimeResponse, GetConsumerListByGroup,
    GetSubscriptionGroupConfig, GetTopicConfig, PopMessage, UnregisterClient,
};
use skua_protocol::service::{BoxFuture, Outcome, Peer};
use skua_protocol::share::{give_way, room};
use skua_protocol::{Command, Millis, RequestCode, ResponseCode, json};
use tokio::sync::Semaphore;

use crate::brokers::{Brokers, To};
use crate::calls::Calls;
use crate::client::{Caller, Client, Held, Signed};
use crate::facts::{Facts, Group, Topic};
use crate::handle::Handle;
use crate::message::{MessageLimits, full_name, topics_of};
use crate::open::OPENED_MAX;
use crate::proto::{Code, Endpoints, MessageQueue, Resource, Settings};
use crate::refusal::Refusal;
use crate::subscriptions::heartbeat;

/// Clients at a time. For one more, those of the user with the most are forgotten.
const CLIENTS_MAX: usize = 65_536;
/// Longest id of a client, in bytes.
const CLIENT_ID_MAX: usize = 1024;
/// A client is gone after this time without a telemetry stream. Running clients reconnect in a second.
const STREAM_GONE_MS: i64 = 10_000;
/// After this time without any call a client is gone.
const SILENT_MS: i64 = 120_000;
/// The invisible time of a message in work is extended this long before it ends.
const RENEW_AHEAD_MS: i64 = 60_000;
/// Seconds between two checks whether the user of a client still exists.
const USER_CHECKED_EVERY: u64 = 4;

/// The runtime around the front, which has no clock and starts nothing itself.
pub trait Shell: Send + Sync + 'static {
    fn now(&self) -> Millis;
    fn spawn(&self, task: BoxFuture<()>);
    /// Runs work that may wait for the disk. `None` if too much of it waits already.
    fn blocking(&self, work: Box<dyn FnOnce() -> Outcome + Send>) -> BoxFuture<Option<Outcome>>;
}

/// Access control: who calls, and what they may do.
pub trait Gate: Send + Sync + 'static {
    /// Checks the signature of a caller at the address `from`. Refuses callers without one, if they need it.
    fn authenticate(
        &self,
        signed: Option<&Arc<Signed>>,
        from: SocketAddr,
    ) -> BoxFuture<Result<(), Refusal>>;

    /// Checks a signature that was right earlier, because its user may be gone. A proxy leaves this to the
    /// brokers.
    fn check_signature(&self, _signed: Option<&Signed>, _from: IpAddr) -> Result<(), Refusal> {
        Ok(())
    }

    /// Whether the user may send this request to a broker.
    fn authorize(
        &self,
        signed: Option<&Signed>,
        request: &Command,
        from: IpAddr,
    ) -> Result<(), Refusal>;

    /// Writes the client into a request, so that the broker knows whose rights count.
    fn identify(&self, signed: Option<&Signed>, client: SocketAddr, request: Command) -> Command;
}

/// Settings from the configuration.
#[derive(Clone, Debug)]
pub struct Options {
    pub cluster: String,
    /// Endpoints that every route names. Without them a route names those that the client dialled.
    pub endpoints: Option<Endpoints>,
    pub message: MessageLimits,
    /// Bounds what clients are sent by themselves. Ports of the same server share it.
    pub pushes: Arc<Pushes>,
}

pub struct Front {
    pub(crate) brokers: Arc<dyn Brokers>,
    pub(crate) shell: Arc<dyn Shell>,
    pub(crate) gate: Option<Arc<dyn Gate>>,
    pub(crate) options: Options,
    system_topics: SystemTopics,
    facts: Facts,
    clients: RwLock<HashMap<Key, Arc<Client>>>,
    /// Clients that made room for others, and have to be ended.
    forgotten: Mutex<Vec<Arc<Client>>>,
    /// Places for long bodies that are opened.
    pub(crate) opening: Arc<Semaphore>,
    /// Calls that were answered.
    pub calls: Calls,
}

/// A client id counts within its user only: nobody takes another's client over by its id.
type Key = (Option<Arc<str>>, Box<str>);

/// Waits for the answer to a request.
pub(crate) async fn finish(shell: &dyn Shell, mut outcome: Outcome) -> Command {
    loop {
        outcome = match outcome {
            Outcome::Reply(answer) => return answer,
            Outcome::Later(answer) => return answer.await,
            Outcome::Blocking(work) => match shell.blocking(work).await {
                Some(outcome) => outcome,
                None => return too_busy(),
            },
        }
    }
}

pub(crate) fn too_busy() -> Command {
    Command::error(ResponseCode::SystemBusy, "too many requests wait for the disk")
}

impl Front {
    /// `gate` decides about every call.
    pub fn new(
        brokers: Arc<dyn Brokers>,
        shell: Arc<dyn Shell>,
        gate: Option<Arc<dyn Gate>>,
        options: Options,
    ) -> Arc<Self> {
        let broker_name = brokers.only().map_or("", |name| &**name);
        Arc::new(Self {
            system_topics: SystemTopics::new(&options.cluster, broker_name, None),
            brokers,
            shell,
            gate,
            options,
            facts: Facts::default(),
            clients: RwLock::default(),
            forgotten: Mutex::default(),
            opening: Arc::new(Semaphore::new(OPENED_MAX)),
            calls: Calls::default(),
        })
    }

    /// Whether the caller may send this request to the broker.
    pub(crate) fn check_right(&self, caller: &Caller, request: &Command) -> Result<(), Refusal> {
        let Some(gate) = &self.gate else { return Ok(()) };
        gate.authorize(caller.signed.as_deref(), request, caller.addr.ip())
    }

    /// Whether the caller may consume the topic with this group.
    pub(crate) fn check_consumer(
        &self,
        caller: &Caller,
        topic: &str,
        group: &str,
    ) -> Result<(), Refusal> {
        if self.gate.is_none() {
            return Ok(());
        }
        let pop = PopMessage {
            topic: topic.into(),
            consumer_group: group.into(),
            ..PopMessage::default()
        };
        self.check_right(caller, &Command::request(&pop))
    }

    /// Whether the caller may still have the messages that it has waited for.
    pub(crate) fn check_after_wait(
        &self,
        caller: &Caller,
        topic: &str,
        group: &str,
    ) -> Result<(), Refusal> {
        let Some(gate) = &self.gate else { return Ok(()) };
        gate.check_signature(caller.signed.as_deref(), caller.addr.ip())?;
        self.check_consumer(caller, topic, group)
    }

    /// Returns true if the client's user is gone or has another password. The clients take turns.
    fn has_lost_user(&self, client: &Client, now: Millis) -> bool {
        let Some(gate) = &self.gate else { return false };
        (client.id().0 + now.0.unsigned_abs() / 1000).is_multiple_of(USER_CHECKED_EVERY)
            && gate.check_signature(client.signed().as_deref(), client.remote_addr().ip()).is_err()
    }

    /// Whether the client has the right to a request that the endpoint makes for it.
    fn check_client(&self, client: &Client, request: &Command) -> Result<(), Refusal> {
        let Some(gate) = &self.gate else { return Ok(()) };
        gate.authorize(client.signed().as_deref(), request, client.remote_addr().ip())
    }

    fn identify(&self, client: &Client, request: Command) -> Command {
        match &self.gate {
            Some(gate) => gate.identify(client.signed().as_deref(), client.remote_addr(), request),
            None => request,
        }
    }

    /// Starts a request of a client; its answer is to be awaited by [`finish`](Self::finish).
    pub(crate) fn start(
        &self,
        caller: &Caller,
        client: &Arc<Client>,
        to: To<'_>,
        request: Command,
    ) -> Result<Outcome, Refusal> {
        self.check_right(caller, &request)?;
        let request = Command { language: client.language, ..request };
        Ok(self.serve(to, client, request))
    }

    fn serve(&self, to: To<'_>, client: &Arc<Client>, request: Command) -> Outcome {
        let request = self.identify(client, request);
        let peer: Arc<dyn Peer> = client.clone();
        self.brokers.serve(to, &peer, request, self.shell.now())
    }

    pub(crate) async fn finish(&self, outcome: Outcome) -> Command {
        finish(&*self.shell, outcome).await
    }

    pub(crate) async fn call(
        &self,
        caller: &Caller,
        client: &Arc<Client>,
        to: To<'_>,
        request: Command,
    ) -> Result<Command, Refusal> {
        let outcome = self.start(caller, client, to, request)?;
        Ok(self.finish(outcome).await)
    }

    /// Sends a request to each of these brokers at the same time.
    pub(crate) async fn call_each(
        &self,
        caller: &Caller,
        client: &Arc<Client>,
        brokers: &[Arc<str>],
        request: &Command,
    ) -> Result<Vec<Command>, Refusal> {
        let start = |name: &Arc<str>| self.start(caller, client, To::Named(name), request.clone());
        let started: Vec<_> = brokers.iter().map(start).collect::<Result<_, _>>()?;
        Ok(join_all(started.into_iter().map(|outcome| self.finish(outcome))).await)
    }

    /// A request that the client has not sent, but that the endpoint needs to serve it. It may come after
    /// the client's end. There are no requests for which the rights of the endpoint count.
    pub(crate) async fn ask_for(&self, client: &Client, to: To<'_>, request: Command) -> Command {
        let request = self.identify(client, request);
        self.finish(self.brokers.ask(to, request, self.shell.now())).await
    }

    /// The name of the broker that a client has chosen a queue of.
    pub(crate) fn broker_of<'a>(
        &'a self,
        queue: Option<&'a MessageQueue>,
    ) -> Result<&'a str, Refusal> {
        if let Some(only) = self.brokers.only() {
            return Ok(only);
        }
        let named = queue.and_then(|queue| queue.broker.as_ref()).map(|broker| &*broker.name);
        named.filter(|name| !name.is_empty()).ok_or_else(|| {
            let text = "the message queue does not name its broker; accepted: a queue of QueryRoute \
                        or QueryAssignment";
            Refusal::new(Code::BadRequest, text)
        })
    }

    /// The names of the brokers that have queues of these topics.
    pub(crate) async fn brokers_with(
        &self,
        client: &Client,
        topics: &[String],
    ) -> Result<Vec<Arc<str>>, Refusal> {
        if let Some(only) = self.brokers.only() {
            return Ok(vec![only.clone()]);
        }
        let mut names = BTreeSet::new();
        for topic in topics {
            match self.topic(client, topic).await {
                Ok(topic) => names.extend(topic.queues.iter().map(|queues| queues.broker.clone())),
                Err(refusal) if refusal.code == Code::Unauthorized => return Err(refusal),
                // A client may subscribe to a topic before the topic exists.
                Err(_) => {}
            }
        }
        Ok(names.into_iter().collect())
    }

    /// The name of a topic that clients may use.
    pub(crate) fn topic_name(&self, resource: Option<&Resource>) -> Result<String, Refusal> {
        let name = full_name(resource);
        names::check_topic(&name)
            .map_err(|error| Refusal::new(Code::IllegalTopic, error.to_string()))?;
        if self.system_topics.contains(&name) {
            let message = format!("cannot access system topic {name}");
            return Err(Refusal::new(Code::IllegalTopic, message));
        }
        Ok(name)
    }

    pub(crate) fn group_name(&self, resource: Option<&Resource>) -> Result<String, Refusal> {
        let name = full_name(resource);
        let refuse = |message| Refusal::new(Code::IllegalConsumerGroup, message);
        names::check_group(&name).map_err(|error| refuse(error.to_string()))?;
        match names::is_system_group(&name) {
            true => Err(refuse(format!("cannot use system consumer group {name}"))),
            false => Ok(name),
        }
    }

    /// The topic, or one that its first message will make.
    pub(crate) async fn topic(&self, client: &Client, name: &str) -> Result<Arc<Topic>, Refusal> {
        let (now, user) = (self.shell.now(), client.user());
        let known = match self.facts.topic(&user, name, now) {
            Some((topic, false)) => return Ok(topic),
            old => old,
        };
        let question = Command::request(&GetTopicConfig { topic: name.into() });
        match self.brokers.topic(name, self.identify(client, question)).await {
            Ok(Some(found)) if found.attributes.is_none() => Ok(Arc::new(Topic::of(found))),
            Ok(Some(found)) => Ok(self.facts.keep_topic(user, name, Topic::of(found), now)),
            Ok(None) => Err(self.no_topic(name)),
            Err(answer) => {
                let refusal = Refusal::check(&answer).err().unwrap_or_else(|| self.no_topic(name));
                match known {
                    // The server that knows more is away.
                    Some((topic, _)) if refusal.code != Code::Unauthorized => Ok(topic),
                    _ => Err(refusal),
                }
            }
        }
    }

    pub(crate) fn no_topic(&self, name: &str) -> Refusal {
        let who = match self.brokers.only() {
            Some(broker) => format!("Broker {broker} does not have it"),
            None => format!("No broker of cluster {} has it", self.options.cluster),
        };
        // People search for the beginning of this text.
        let message = format!(
            "CODE: 17  DESC: No topic route info in name server for the topic: {name}\n{who}: make it \
             with `mqadmin updateTopic -n ADDRESS -c CLUSTER -t {name}`"
        );
        Refusal::new(Code::TopicNotFound, message)
    }

    pub(crate) fn facts(&self) -> &Facts {
        &self.facts
    }

    /// The group. This can create it, so the client's right is checked first.
    pub(crate) async fn group(&self, client: &Client, name: &str) -> Result<Arc<Group>, Refusal> {
        let (now, user) = (self.shell.now(), client.user());
        let known = match self.facts.group(&user, name, now) {
            Some((group, false)) => return Ok(group),
            old => old,
        };
        let request = Command::request(&GetSubscriptionGroupConfig { group: name.into() });
        self.check_client(client, &request)?;
        let answer = self.ask_for(client, To::Any, request).await;
        if let Err(refusal) = Refusal::check(&answer) {
            return match known {
                Some((group, _)) if refusal.code == Code::InternalServerError => Ok(group),
                _ => Err(refusal),
            };
        }
        let config = json::from_slice(&answer.body)
            .map_err(|error| Refusal::new(Code::InternalServerError, error.to_string()))?;
        Ok(self.facts.keep_group(user, name, Group::of(&config), now))
    }

    /// The client that calls; known from its first call on.
    pub(crate) fn client(&self, caller: &Caller) -> Result<Arc<Client>, Refusal> {
        let now = self.shell.now();
        if caller.client_id.len() > CLIENT_ID_MAX {
            let text = format!(
                "client id of {} bytes: accepted are {CLIENT_ID_MAX}",
                caller.client_id.len()
            );
            return Err(Refusal::new(Code::BadRequest, text));
        }
        let key = (caller.user(), caller.client_id.as_str().into());
        let found = self.clients.read().unwrap_or_else(PoisonError::into_inner).get(&key).cloned();
        if let Some(client) = found {
            client.called(caller, now);
            return Ok(client);
        }
        let mut clients = self.clients.write().unwrap_or_else(PoisonError::into_inner);
        if clients.len() >= CLIENTS_MAX && !clients.contains_key(&key) {
            self.make_room(&mut clients);
        }
        let body_max = self.options.message.body_max;
        let new = || Arc::new(Client::new(caller, body_max, self.shell.clone()));
        Ok(clients.entry(key).or_insert_with(new).clone())
    }

    /// Forgets clients of the user with the most. Those without a telemetry stream go first, because they
    /// only made calls.
    fn make_room(&self, clients: &mut HashMap<Key, Arc<Client>>) {
        let wanted = room(clients.len() as u64);
        let parts = |with_stream| {
            let clients = clients.values().filter(move |one| one.has_stream() == with_stream);
            clients.map(Client::part)
        };
        let mut gone = give_way(parts(false), wanted);
        if gone.is_empty() {
            gone = give_way(parts(true), wanted);
        }
        if let Some(first) = gone.first() {
            tracing::warn!(forgotten = gone.len(), holder = ?first.holder, limit = CLIENTS_MAX, "gRPC clients forgotten to make room for others");
        }
        let mut forgotten = self.forgotten.lock().unwrap_or_else(PoisonError::into_inner);
        for client in gone.into_iter().map(|part| part.id) {
            clients.remove(&(client.user(), client.client_id.clone()));
            forgotten.push(client);
        }
    }

    /// How many clients there are, and how many of them have a telemetry stream.
    pub fn clients(&self) -> [usize; 2] {
        let clients = self.clients.read().unwrap_or_else(PoisonError::into_inner);
        [clients.len(), clients.values().filter(|client| client.has_stream()).count()]
    }

    /// Tells the brokers what the client's settings say, as a heartbeat of the remoting protocol does.
    pub(crate) async fn register(
        &self,
        caller: &Caller,
        client: &Arc<Client>,
    ) -> Result<(), Refusal> {
        let Some((settings, since)) = client.settings() else {
            let message = "cannot find client settings for this client: it has no telemetry stream";
            return Err(Refusal::new(Code::UnrecognizedClientType, message));
        };
        let heartbeat = heartbeat(&client.client_id, &settings, since);
        let request = Command::raw_request(RequestCode::HeartBeat, Fields::new());
        let request = Command { version: client.version, ..request };
        let request = request.with_body(json::to_vec(&heartbeat));
        let brokers = self.brokers_with(client, &names_of(&settings)).await?;
        let answers = self.call_each(caller, client, &brokers, &request).await?;
        // One broker that is away must not keep a client from its work at the others.
        match answers.iter().any(|answer| Refusal::check(answer).is_ok()) {
            true => Ok(()),
            false => answers.first().map_or(Ok(()), Refusal::check),
        }
    }

    fn forget(&self, client: &Arc<Client>) {
        let key = (client.user(), client.client_id.clone());
        let mut clients = self.clients.write().unwrap_or_else(PoisonError::into_inner);
        // It may have come back as another.
        if clients.get(&key).is_some_and(|known| Arc::ptr_eq(known, client)) {
            clients.remove(&key);
        }
    }

    /// Removes a client that ended or is gone. Other consumers get its messages. Its telemetry stream
    /// stays open, because the Node client opens a new one if the server ends the stream first.
    pub(crate) async fn end(&self, client: &Arc<Client>) {
        self.forget(client);
        let held = client.release_all();
        let has_moved = match held.first() {
            Some(first) if self.brokers.only().is_none() => self.has_moved(client, first).await,
            _ => false,
        };
        self.brokers.closed(client.id(), self.shell.now());
        for held in held.iter().filter(|_| !has_moved) {
            self.give_back(client, held, false).await;
        }
    }

    /// Returns true if the client is connected through another proxy, where it can go on with the messages
    /// that it got here. The brokers know this.
    async fn has_moved(&self, client: &Arc<Client>, held: &Held) -> bool {
        self.unregister(client, Some(held.group.clone())).await;
        let list = GetConsumerListByGroup { consumer_group: held.group.as_str().into() };
        let to = To::Named(&held.handle.broker);
        let answer = self.ask_for(client, to, Command::request(&list)).await;
        let list = json::from_slice::<ConsumerListResponse>(&answer.body).unwrap_or_default();
        list.consumer_id_list.iter().any(|id| **id == *client.client_id)
    }

    /// Makes a popped message visible at once. With `is_unseen` the attempt does not count, because the
    /// consumer did not get the message.
    pub(crate) async fn give_back(&self, client: &Client, held: &Held, is_unseen: bool) {
        let request = Command::request(&change(held, 0, is_unseen));
        let changed = self.ask_for(client, To::Named(&held.handle.broker), request).await;
        if let Err(cause) = Refusal::check(&changed) {
            tracing::debug!(%cause, handle = %held.handle, "a message comes back later");
        }
    }

    /// Ends clients that are gone, and prolongs what living ones work on. To be called each second.
    pub async fn run_due(&self) {
        let now = self.shell.now();
        let forgotten = {
            let mut forgotten = self.forgotten.lock().unwrap_or_else(PoisonError::into_inner);
            std::mem::take(&mut *forgotten)
        };
        for client in forgotten {
            client.close();
            self.end(&client).await;
        }
        let clients: Vec<_> = {
            let clients = self.clients.read().unwrap_or_else(PoisonError::into_inner);
            clients.values().cloned().collect()
        };
        for client in clients {
            client.expire_calls(now);
            if client.is_gone(now, STREAM_GONE_MS, SILENT_MS) || self.has_lost_user(&client, now) {
                tracing::info!(client_id = %client.client_id, "gRPC client is gone");
                client.close();
                self.end(&client).await;
                continue;
            }
            for (first, held) in client.ending(now, RENEW_AHEAD_MS) {
                let invisible_ms = held.handle.invisible_ms.max(2 * RENEW_AHEAD_MS);
                let request = Command::request(&change(&held, invisible_ms, true));
                if self.check_client(&client, &request).is_err() {
                    client.release(&first);
                    continue;
                }
                let to = To::Named(&held.handle.broker);
                let answer = self.ask_for(&client, to, request).await;
                match changed_handle(&held.handle, &answer) {
                    Ok(handle) => client.prolonged(&first, handle),
                    Err(cause) => {
                        tracing::warn!(%cause, handle = %held.handle, "not prolonged");
                        client.release(&first);
                    }
                }
            }
        }
    }

    /// Ends all telemetry streams.
    pub fn stop(&self) {
        let clients = self.clients.read().unwrap_or_else(PoisonError::into_inner);
        clients.values().for_each(|client| client.close());
    }

    pub(crate) async fn unregister(&self, client: &Arc<Client>, group: Option<String>) {
        let request = UnregisterClient {
            client_id: (&*client.client_id).into(),
            producer_group: None,
            consumer_group: group.map(Into::into),
        };
        let request = Command::request(&request);
        let topics = client.settings().map_or_else(Vec::new, |(settings, _)| names_of(&settings));
        for broker in self.brokers_with(client, &topics).await.unwrap_or_default() {
            self.finish(self.serve(To::Named(&broker), client, request.clone())).await;
        }
    }
}

/// The full names of the topics that a client publishes or subscribes to.
fn names_of(settings: &Settings) -> Vec<String> {
    topics_of(settings).into_iter().map(|topic| full_name(Some(topic))).collect()
}

/// The request that changes when a message is visible again.
pub(crate) fn change(
    held: &Held,
    invisible_time: i64,
    is_uncounted: bool,
) -> ChangeMessageInvisibleTime {
    let Held { group, topic, handle, lite_topic, .. } = held;
    ChangeMessageInvisibleTime {
        consumer_group: group.as_str().into(),
        topic: handle.stored_topic(topic, group).into(),
        queue_id: handle.queue,
        extra_info: handle.receipt().into(),
        offset: handle.offset,
        invisible_time,
        lite_topic: lite_topic.as_deref().map(Into::into),
        suspend: is_uncounted.then_some(true),
    }
}

/// The receipt after such a change.
pub(crate) fn changed_handle(before: &Handle, answer: &Command) -> Result<Handle, Refusal> {
    Refusal::check(answer)?;
    let header: ChangeMessageInvisibleTimeResponse = answer
        .header()
        .map_err(|error| Refusal::new(Code::InternalServerError, error.to_string()))?;
    Ok(Handle {
        start: before.offset,
        pop_time: header.pop_time,
        invisible_ms: header.invisible_time,
        revive_queue: header.revive_qid,
        ..before.clone()
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use futures_util::FutureExt;
    use skua_protocol::command::Language;
    use skua_protocol::service::{ConnectionId, Service};

    use super::*;
    use crate::brokers::OneBroker;

    /// A shell whose clock stands still.
    pub struct Still;

    impl Shell for Still {
        fn now(&self) -> Millis {
            Millis(1_800_000_000_000)
        }

        fn spawn(&self, _: BoxFuture<()>) {}

        fn blocking(
            &self,
            work: Box<dyn FnOnce() -> Outcome + Send>,
        ) -> BoxFuture<Option<Outcome>> {
            Box::pin(std::future::ready(Some(work())))
        }
    }

    pub fn options() -> Options {
        let (message, pushes) = <_>::default();
        Options { cluster: "C".into(), endpoints: None, message, pushes }
    }

    pub fn caller(user: Option<&str>) -> Caller {
        let anywhere = SocketAddr::from(([127, 0, 0, 1], 0));
        let signed = |user: &str| {
            Arc::new(Signed { user: user.into(), text: "now".into(), signature: "s".into() })
        };
        Caller {
            client_id: "client".into(),
            language: Language::JAVA,
            version: 0,
            addr: anywhere,
            local_addr: anywhere,
            deadline: Some(Still.now().plus(20_000)),
            signed: user.map(signed),
        }
    }

    /// Brokers that know the sender of each request, and count requests without one.
    #[derive(Default)]
    struct Asked {
        of_ann: AtomicUsize,
        others: AtomicUsize,
    }

    impl Service for Asked {
        fn serve(self: Arc<Self>, _: &Arc<dyn Peer>, request: Command, _: Millis) -> Outcome {
            let is_ann = request.fields.get("user") == Some("ann");
            if is_ann { &self.of_ann } else { &self.others }.fetch_add(1, Relaxed);
            Outcome::Reply(Command::success().with_body("{}"))
        }

        fn closed(&self, _: ConnectionId, _: Millis) {}
    }

    /// The gate of a proxy, which leaves all decisions to the brokers.
    struct AtBrokers;

    impl Gate for AtBrokers {
        fn authenticate(
            &self,
            _: Option<&Arc<Signed>>,
            _: SocketAddr,
        ) -> BoxFuture<Result<(), Refusal>> {
            Box::pin(std::future::ready(Ok(())))
        }

        fn authorize(&self, _: Option<&Signed>, _: &Command, _: IpAddr) -> Result<(), Refusal> {
            Ok(())
        }

        fn identify(&self, signed: Option<&Signed>, _: SocketAddr, request: Command) -> Command {
            let mut request = request;
            request.fields.set("user", signed.map_or("", |signed| &signed.user));
            request
        }
    }

    #[test]
    fn the_endpoint_asks_about_topics_and_groups_as_the_client() {
        let brokers = Arc::new(Asked::default());
        let one = OneBroker::new("broker-a", brokers.clone(), Arc::new(Still), None);
        let gate = Some(Arc::new(AtBrokers) as Arc<dyn Gate>);
        let front = Front::new(Arc::new(one), Arc::new(Still), gate, options());
        let client = |user| front.client(&caller(Some(user))).expect("there is room");
        let look = |client: &Arc<Client>| {
            let topic = front.topic(client, "T").now_or_never().expect("at once");
            let group = front.group(client, "G").now_or_never().expect("at once");
            assert!(topic.is_ok() && group.is_ok());
        };
        let counts = || (brokers.of_ann.load(Relaxed), brokers.others.load(Relaxed));
        look(&client("ann"));
        look(&client("ann"));
        assert_eq!(counts(), (2, 0), "kept for ann");
        look(&client("eve"));
        assert_eq!(counts(), (2, 2), "eve's own rights count");
    }
}
