//! The table of clients: they register, keep their messages while they live, and end.
//!
//! Renewals and returns of messages run in tasks, apart for each broker. So they outlive the call that
//! causes them, and a broker that is away delays nothing at the others.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use futures_util::future::join_all;
use skua_protocol::body::ConsumerListResponse;
use skua_protocol::header::ExtFields;
use skua_protocol::quota::{evict, room};
use skua_protocol::request::{
    ChangeMessageInvisibleTime, GetConsumerListByGroup, UnregisterClient,
};
use skua_protocol::service::Peer;
use skua_protocol::sync::{lock, read_lock, write_lock};
use skua_protocol::{Command, Millis, RequestCode, ResponseCode, json};

use super::{ClientKey, Endpoint, ReceiptRenewals, changed_handle, own_change};
use crate::brokers::Destination;
use crate::client::{Caller, Client, InFlightMessage};
use crate::error::GrpcError;
use crate::handle::ReceiptHandle;
use crate::message::{full_name, topics_of};
use crate::proto::{Code, Settings};
use crate::subscriptions::heartbeat;

/// Clients at a time. For one more, those of the user with the most are forgotten.
const CLIENTS_MAX: u64 = 65_536;
/// Bytes of a client without its settings and messages. A small memory allows fewer clients.
const CLIENT_OVERHEAD_BYTES: u64 = 1024;
/// Longest id of a client, in bytes.
const CLIENT_ID_LEN_MAX: usize = 1024;
/// A client is gone if it makes no call for this time after the end of its telemetry stream.
const STREAM_CLOSED_GRACE_MS: i64 = 10_000;
/// After this time without any call a client is gone.
const CLIENT_IDLE_TIMEOUT_MS: i64 = 120_000;
/// The invisible time of a message in work is extended this long before it ends.
const RENEW_AHEAD_MS: i64 = 30_000;
/// Seconds between two checks whether the user of a client still exists.
const USER_CHECK_INTERVAL_SECONDS: u64 = 4;

impl Endpoint {
    /// The client that calls; known from its first call on.
    pub(crate) fn client(&self, caller: &Caller) -> Result<Arc<Client>, GrpcError> {
        if caller.client_id.len() > CLIENT_ID_LEN_MAX {
            let text = format!(
                "client id of {} bytes: accepted are {CLIENT_ID_LEN_MAX}",
                caller.client_id.len()
            );
            return Err(GrpcError::new(Code::BadRequest, text));
        }
        let key = (caller.user(), caller.client_id.clone());
        let found = read_lock(&self.clients).get(&key).cloned();
        if let Some(client) = found {
            client.called(caller);
            return Ok(client);
        }
        let mut clients = write_lock(&self.clients);
        if clients.len() as u64 >= self.clients_max() && !clients.contains_key(&key) {
            self.make_room(&mut clients);
        }
        let body_max = self.options.message.body_max;
        let (runtime, memory) = (self.runtime.clone(), self.client_memory.clone());
        let new = || Arc::new(Client::new(caller, body_max, runtime, memory));
        Ok(clients.entry(key).or_insert_with(new).clone())
    }

    fn clients_max(&self) -> u64 {
        CLIENTS_MAX.min(self.options.client_bytes_max / CLIENT_OVERHEAD_BYTES)
    }

    /// Forgets clients of the user with the most. Clients without a telemetry stream go first,
    /// because they only made calls.
    fn make_room(&self, clients: &mut HashMap<ClientKey, Arc<Client>>) {
        let wanted = room(clients.len() as u64);
        let parts = |with_stream| {
            let clients = clients.values().filter(move |one| one.has_stream() == with_stream);
            clients.map(Client::part)
        };
        let mut gone = evict(parts(false), wanted);
        if gone.is_empty() {
            gone = evict(parts(true), wanted);
        }
        if let Some(first) = gone.first() {
            skua_coverage::warn!(forgotten = gone.len(), holder = %first.holder, limit = self.clients_max(), "gRPC clients forgotten to make room for others");
        }
        let mut forgotten = lock(&self.forgotten);
        for client in gone.into_iter().map(|part| part.id) {
            clients.remove(&(client.user(), client.client_id.clone()));
            forgotten.push(client);
        }
    }

    /// How many clients there are, and how many of them have a telemetry stream.
    pub fn clients(&self) -> [usize; 2] {
        let clients = read_lock(&self.clients);
        [clients.len(), clients.values().filter(|client| client.has_stream()).count()]
    }

    /// Tells the brokers what the client's settings say, as a heartbeat of the remoting protocol does.
    pub(crate) async fn register(
        &self,
        caller: &Caller,
        client: &Arc<Client>,
    ) -> Result<(), GrpcError> {
        let Some((settings, since)) = client.settings() else {
            let message = "cannot find client settings for this client: it has no telemetry stream";
            return Err(GrpcError::new(Code::UnrecognizedClientType, message));
        };
        self.check_stream(caller, client).await;
        let _names = caller.memory.reserve(client.settings_len())?;
        let brokers = self.brokers_with(client, &names_of(&settings)).await?;
        let body = json::to_vec(&heartbeat(&client.client_id, &settings, since));
        let request =
            Command::raw_request(RequestCode::HeartBeat, ExtFields::new()).with_body(body);
        let request = Command { version: client.version, ..request };
        let answers = self.call_each(caller, client, &brokers, request).await?;
        // One broker that is away must not keep a client from its work at the others.
        if answers.iter().any(|answer| GrpcError::check(answer).is_ok()) {
            Ok(())
        } else {
            answers.first().map_or(Ok(()), GrpcError::check)
        }
    }

    /// Ends a telemetry stream whose password is no longer valid. A thief may have opened it with the id of
    /// this client, and would get the messages that brokers send after the heartbeat.
    pub(crate) async fn check_stream(&self, caller: &Caller, client: &Client) {
        if let Some((number, signed)) = client.stream_signature()
            && signed != caller.signed
            && self.late_refusal(signed.as_ref(), caller.addr).await.is_some()
        {
            client.stream_ended(number, self.runtime.now());
        }
    }

    /// False after the client has ended or was forgotten.
    pub(crate) fn knows(&self, client: &Arc<Client>) -> bool {
        let key = (client.user(), client.client_id.clone());
        read_lock(&self.clients).get(&key).is_some_and(|known| Arc::ptr_eq(known, client))
    }

    fn forget(&self, client: &Arc<Client>) {
        let key = (client.user(), client.client_id.clone());
        let mut clients = write_lock(&self.clients);
        // It may have come back as another.
        if clients.get(&key).is_some_and(|known| Arc::ptr_eq(known, client)) {
            clients.remove(&key);
        }
    }

    /// Removes a client that ended or is gone. Other consumers get its messages. Its telemetry stream
    /// stays open, because the Node client opens a new one if the server ends the stream first.
    pub(crate) fn end(self: &Arc<Self>, client: Arc<Client>) {
        self.forget(&client);
        let in_flight = client.end();
        if in_flight.is_empty() || !self.brokers.is_remote() {
            self.brokers.closed(client.id(), self.runtime.now());
            return self.give_back_soon(&client, in_flight, false);
        }
        let endpoint = self.clone();
        self.runtime.spawn(Box::pin(async move {
            let (endpoint, client) = (&endpoint, &client);
            let at_each = by_broker(in_flight).map(|messages| async move {
                if !endpoint.has_moved(client, &messages[0]).await {
                    endpoint.give_back(client, messages, false).await;
                }
            });
            join_all(at_each).await;
            endpoint.brokers.closed(client.id(), endpoint.runtime.now());
        }));
    }

    /// Returns true if the client is connected through another proxy, where it can go on with the messages
    /// that it got here. The broker of such a message knows this.
    async fn has_moved(&self, client: &Arc<Client>, in_flight: &InFlightMessage) -> bool {
        let to = Destination::Named(&in_flight.handle.broker);
        self.finish(client, self.serve(to, client, unregistration(client, Some(&in_flight.group))))
            .await;
        let list = GetConsumerListByGroup {
            consumer_group: in_flight.group.as_str().into(),
            with_popping: Some(true),
        };
        let answer = self.ask_for(client, to, Command::request(&list)).await;
        let list = json::from_slice::<ConsumerListResponse>(&answer.body).unwrap_or_default();
        list.consumer_id_list.iter().any(|id| **id == *client.client_id)
    }

    /// Starts to [`give_back`](Self::give_back) messages of any brokers.
    pub(crate) fn give_back_soon(
        self: &Arc<Self>,
        client: &Arc<Client>,
        in_flight: Vec<InFlightMessage>,
        is_unseen: bool,
    ) {
        for messages in by_broker(in_flight) {
            let (endpoint, client) = (self.clone(), client.clone());
            let task = async move { endpoint.give_back(&client, messages, is_unseen).await };
            self.runtime.spawn(Box::pin(task));
        }
    }

    /// Makes popped messages of one broker visible at once. With `is_unseen` the attempt does not count,
    /// because the consumer did not get them. If the broker is away, they come after their invisible time.
    async fn give_back(&self, client: &Client, messages: Vec<InFlightMessage>, is_unseen: bool) {
        for in_flight in messages {
            let request = Command::request(&own_change(&in_flight, 0, is_unseen));
            let answer =
                self.ask_for(client, Destination::Named(&in_flight.handle.broker), request).await;
            if let Err(cause) = GrpcError::check(&answer) {
                tracing::debug!(%cause, handle = %in_flight.handle, "a message comes back later");
            }
            if is_away(&answer) {
                return;
            }
        }
    }

    /// Returns true if the client's user is gone or has another password. The clients take turns.
    fn has_lost_user(&self, client: &Client, now: Millis) -> bool {
        let Some(gate) = &self.gate else { return false };
        (client.id().0 + now.0.unsigned_abs() / 1000).is_multiple_of(USER_CHECK_INTERVAL_SECONDS)
            && gate.check_signature(client.signed().as_deref(), client.remote_addr().ip()).is_err()
    }

    /// Ends clients that are gone, and starts the renewals for living ones. To be called each second.
    pub fn run_due(self: &Arc<Self>) {
        let now = self.runtime.now();
        let mut gone = std::mem::take(&mut *lock(&self.forgotten));
        let mut clients: Vec<_> = read_lock(&self.clients).values().cloned().collect();
        // A fixed order lets a seed of the simulation repeat its history.
        clients.sort_unstable_by_key(|client| client.id());
        let mut due = BTreeMap::<String, ReceiptRenewals>::new();
        for client in clients {
            client.expire_calls(now);
            if client.is_gone(now, STREAM_CLOSED_GRACE_MS, CLIENT_IDLE_TIMEOUT_MS)
                || self.has_lost_user(&client, now)
            {
                tracing::info!(client_id = %client.client_id, "gRPC client is gone");
                gone.push(client);
                continue;
            }
            for (first, broker) in client.ending(now, RENEW_AHEAD_MS) {
                due.entry(broker).or_default().push((client.clone(), first));
            }
        }
        for client in gone {
            client.close();
            self.end(client);
        }
        let mut running = lock(&self.renewals);
        running.retain(|_, renewals| renewals.strong_count() > 0);
        // Messages stay due until they are renewed, so a later call finds them again.
        due.retain(|broker, _| !running.contains_key(broker));
        for (broker, renewals) in due {
            let (endpoint, renewals) = (self.clone(), Arc::new(renewals));
            running.insert(broker.clone(), Arc::downgrade(&renewals));
            self.runtime.spawn(Box::pin(async move { endpoint.renew(&broker, &renewals).await }));
        }
    }

    /// Extends the invisible times of messages of one broker.
    async fn renew(&self, broker: &str, renewals: &ReceiptRenewals) {
        let mut failure = None;
        for (client, first) in renewals {
            let Some(in_flight) = client.in_flight(first) else { continue };
            let first_ms = ReceiptHandle::parse(first).map_or(0, |first| first.invisible_ms);
            let change = own_change(&in_flight, first_ms.max(2 * RENEW_AHEAD_MS), true);
            let change = ChangeMessageInvisibleTime { keep_receipt: Some(true), ..change };
            let request = Command::request(&change);
            if self.check_client(client, &request).is_err() {
                client.release(first);
                continue;
            }
            let answer = self.ask_for(client, Destination::Named(broker), request).await;
            let before = &in_flight.handle;
            match changed_handle(before, &answer) {
                Ok(handle) if handle.pop_time == before.pop_time => {
                    client.prolonged(first, ReceiptHandle { start: before.start, ..handle });
                }
                // RocketMQ's brokers give a new receipt.
                Ok(handle) => client.prolonged(first, handle),
                Err(cause) if cause.code == Code::MessageNotFound => drop(client.release(first)),
                Err(cause) => failure = Some(cause),
            }
            if is_away(&answer) {
                break;
            }
        }
        if let Some(cause) = failure {
            skua_coverage::warn!(%cause, broker, "messages of push consumers come again unless a later renewal succeeds");
        }
    }

    /// Ends all telemetry streams.
    pub fn stop(&self) {
        let clients = read_lock(&self.clients);
        clients.values().for_each(|client| client.close());
    }

    pub(crate) async fn unregister(&self, client: &Arc<Client>, group: Option<&str>) {
        let request = unregistration(client, group);
        let topics = client.settings().map_or_else(Vec::new, |(settings, _)| names_of(&settings));
        let brokers = self.brokers_with(client, &topics).await.unwrap_or_default();
        let start =
            |broker: &Arc<str>| self.serve(Destination::Named(broker), client, request.clone());
        let started = brokers.iter().map(start).collect();
        self.finish_all(client, started).await;
    }
}

fn unregistration(client: &Client, group: Option<&str>) -> Command {
    Command::request(&UnregisterClient {
        client_id: (&*client.client_id).into(),
        producer_group: None,
        consumer_group: group.map(Into::into),
    })
}

/// The messages of each broker. No list is empty.
fn by_broker(in_flight: Vec<InFlightMessage>) -> impl Iterator<Item = Vec<InFlightMessage>> {
    let mut lists = BTreeMap::<String, Vec<InFlightMessage>>::new();
    for message in in_flight {
        lists.entry(message.handle.broker.clone()).or_default().push(message);
    }
    lists.into_values()
}

/// Whether the broker serves no request now. Each further one would wait for it, too.
fn is_away(answer: &Command) -> bool {
    answer.code == ResponseCode::ServiceNotAvailable as i32
}

/// The full names of the topics that a client publishes or subscribes to.
fn names_of(settings: &Settings) -> Vec<String> {
    topics_of(settings).into_iter().map(|topic| full_name(Some(topic))).collect()
}
