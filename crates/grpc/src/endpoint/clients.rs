//! The table of clients: they register, keep their messages while they live, and end.

use std::collections::HashMap;
use std::sync::Arc;

use skua_protocol::body::ConsumerListResponse;
use skua_protocol::header::Fields;
use skua_protocol::request::{GetConsumerListByGroup, UnregisterClient};
use skua_protocol::service::Peer;
use skua_protocol::share::{give_way, room};
use skua_protocol::sync::{lock, read_lock, write_lock};
use skua_protocol::{Command, Millis, RequestCode, json};

use super::{Endpoint, Key, changed_handle, own_change};
use crate::brokers::To;
use crate::client::{Caller, Client, InFlight};
use crate::message::{full_name, topics_of};
use crate::proto::{Code, Settings};
use crate::refusal::Refusal;
use crate::subscriptions::heartbeat;

/// Clients at a time. For one more, those of the user with the most are forgotten.
const CLIENTS_MAX: u64 = 65_536;
/// Bytes of a client without its settings and messages. A small memory allows fewer clients.
const CLIENT_LEN: u64 = 1024;
/// Longest id of a client, in bytes.
const CLIENT_ID_MAX: usize = 1024;
/// A client is gone if it makes no call for this time after the end of its telemetry stream.
const STREAM_GONE_MS: i64 = 10_000;
/// After this time without any call a client is gone.
const SILENT_MS: i64 = 120_000;
/// The invisible time of a message in work is extended this long before it ends.
const RENEW_AHEAD_MS: i64 = 30_000;
/// Seconds between two checks whether the user of a client still exists.
const USER_CHECKED_EVERY: u64 = 4;

impl Endpoint {
    /// The client that calls; known from its first call on.
    pub(crate) fn client(&self, caller: &Caller) -> Result<Arc<Client>, Refusal> {
        if caller.client_id.len() > CLIENT_ID_MAX {
            let text = format!(
                "client id of {} bytes: accepted are {CLIENT_ID_MAX}",
                caller.client_id.len()
            );
            return Err(Refusal::new(Code::BadRequest, text));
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
        CLIENTS_MAX.min(self.options.client_bytes_max / CLIENT_LEN)
    }

    /// Forgets clients of the user with the most. Clients without a telemetry stream go first,
    /// because they only made calls.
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
            tracing::warn!(forgotten = gone.len(), holder = %first.holder, limit = self.clients_max(), "gRPC clients forgotten to make room for others");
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
    ) -> Result<(), Refusal> {
        let Some((settings, since)) = client.settings() else {
            let message = "cannot find client settings for this client: it has no telemetry stream";
            return Err(Refusal::new(Code::UnrecognizedClientType, message));
        };
        let _names = caller.memory.reserve(client.settings_len())?;
        let brokers = self.without_silent(self.brokers_with(client, &names_of(&settings)).await?);
        let body = json::to_vec(&heartbeat(&client.client_id, &settings, since));
        let request = Command::raw_request(RequestCode::HeartBeat, Fields::new()).with_body(body);
        let request = Command { version: client.version, ..request };
        let answers = self.call_each(caller, client, &brokers, request).await?;
        // One broker that is away must not keep a client from its work at the others.
        if answers.iter().any(|answer| Refusal::check(answer).is_ok()) {
            Ok(())
        } else {
            answers.first().map_or(Ok(()), Refusal::check)
        }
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
    pub(crate) async fn end(&self, client: &Arc<Client>) {
        self.forget(client);
        let in_flight = client.release_all();
        let has_moved = match in_flight.first() {
            Some(first) if self.brokers.is_remote() => self.has_moved(client, first).await,
            _ => false,
        };
        self.brokers.closed(client.id(), self.runtime.now());
        for in_flight in in_flight.iter().filter(|_| !has_moved) {
            self.give_back(client, in_flight, false).await;
        }
    }

    /// Returns true if the client is connected through another proxy, where it can go on with the messages
    /// that it got here. The brokers know this.
    async fn has_moved(&self, client: &Arc<Client>, in_flight: &InFlight) -> bool {
        self.unregister(client, Some(in_flight.group.clone())).await;
        let list = GetConsumerListByGroup {
            consumer_group: in_flight.group.as_str().into(),
            with_popping: Some(true),
        };
        let to = To::Named(&in_flight.handle.broker);
        let answer = self.ask_for(client, to, Command::request(&list)).await;
        let list = json::from_slice::<ConsumerListResponse>(&answer.body).unwrap_or_default();
        list.consumer_id_list.iter().any(|id| **id == *client.client_id)
    }

    /// Makes a popped message visible at once. With `is_unseen` the attempt does not count, because the
    /// consumer did not get the message.
    pub(crate) async fn give_back(&self, client: &Client, in_flight: &InFlight, is_unseen: bool) {
        let request = own_change(in_flight, 0, is_unseen);
        let changed = self.ask_for(client, To::Named(&in_flight.handle.broker), request).await;
        if let Err(cause) = Refusal::check(&changed) {
            tracing::debug!(%cause, handle = %in_flight.handle, "a message comes back later");
        }
    }

    /// Returns true if the client's user is gone or has another password. The clients take turns.
    fn has_lost_user(&self, client: &Client, now: Millis) -> bool {
        let Some(gate) = &self.gate else { return false };
        (client.id().0 + now.0.unsigned_abs() / 1000).is_multiple_of(USER_CHECKED_EVERY)
            && gate.check_signature(client.signed().as_deref(), client.remote_addr().ip()).is_err()
    }

    /// Ends clients that are gone, and prolongs what living ones work on. To be called each second.
    pub async fn run_due(&self) {
        let now = self.runtime.now();
        let forgotten = {
            let mut forgotten = lock(&self.forgotten);
            std::mem::take(&mut *forgotten)
        };
        for client in forgotten {
            client.close();
            self.end(&client).await;
        }
        let clients: Vec<_> = {
            let clients = read_lock(&self.clients);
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
            for (first, in_flight) in client.ending(now, RENEW_AHEAD_MS) {
                let invisible_ms = in_flight.handle.invisible_ms.max(2 * RENEW_AHEAD_MS);
                let request = own_change(&in_flight, invisible_ms, true);
                if self.check_client(&client, &request).is_err() {
                    client.release(&first);
                    continue;
                }
                let to = To::Named(&in_flight.handle.broker);
                let answer = self.ask_for(&client, to, request).await;
                match changed_handle(&in_flight.handle, &answer) {
                    Ok(handle) => client.prolonged(&first, handle),
                    Err(cause) if cause.code == Code::MessageNotFound => {
                        drop(client.release(&first))
                    }
                    Err(cause) => {
                        tracing::warn!(%cause, handle = %in_flight.handle, "not prolonged");
                        client.release(&first);
                    }
                }
            }
        }
    }

    /// Ends all telemetry streams.
    pub fn stop(&self) {
        let clients = read_lock(&self.clients);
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
        let brokers = self.brokers_with(client, &topics).await.unwrap_or_default();
        for broker in self.without_silent(brokers) {
            self.finish(self.serve(To::Named(&broker), client, request.clone())).await;
        }
    }
}

/// The full names of the topics that a client publishes or subscribes to.
fn names_of(settings: &Settings) -> Vec<String> {
    topics_of(settings).into_iter().map(|topic| full_name(Some(topic))).collect()
}
