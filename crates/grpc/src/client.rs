//! One client: its settings, its telemetry stream, and the messages that it works on.
//!
//! To the broker a client is a [`Peer`], as a connection of the remoting protocol is. The broker's
//! requests go over the client's telemetry stream.

mod answers;
mod telemetry_queue;

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard};

use prost::Message as _;
use skua_protocol::body::{
    ConsumeDirectlyResult, ConsumeResult, ConsumerRunningInfo, MessageQueue, PopProcessQueueInfo,
};
use skua_protocol::command::Language;
use skua_protocol::quota::{FairQuota, QuotaOwner, QuotaPermit, QuotaUsage};
use skua_protocol::record::Message as Stored;
use skua_protocol::request::{
    CheckTransactionState, GetConsumerRunningInfo, NotifyUnsubscribeLite,
};
use skua_protocol::service::{BoxFuture, ConnectionId, Peer, PeerError};
use skua_protocol::sync::lock;
use skua_protocol::unclaimed::{Unclaimed, UnclaimedAnswers};
use skua_protocol::{Command, Millis, RequestCode, json, properties};
use tokio::sync::oneshot;

use self::answers::UnconfirmedResponses;
pub(crate) use self::answers::{ReceiveResponse, RequestedQueue};
pub(crate) use self::telemetry_queue::{TelemetryBuffer, TelemetryItem, TelemetrySender};
use crate::error::GrpcError;
use crate::handle::{ReceiptHandle, TransactionId};
use crate::memory::CallMemoryHandle;
use crate::message;
use crate::proto::telemetry_command::Command as TelemetryPayload;
use crate::proto::{
    ClientType, Code, NotifyUnsubscribeLiteCommand, PrintThreadStackTraceCommand,
    RecoverOrphanedTransactionCommand, Resource, Settings, Status, TelemetryCommand,
    VerifyMessageCommand, settings,
};
use crate::runtime::GrpcRuntime;
use crate::subscriptions::subscriptions;

/// Calls to one client that wait for its answer.
const PENDING_CALLS_MAX: usize = 64;
/// Bytes of an [`InFlightMessage`] with names of usual lengths.
const IN_FLIGHT_ENTRY_BYTES: u64 = 640;
/// Bytes that each topic needs in decoded settings, besides its encoded length.
const TOPIC_OVERHEAD_BYTES: usize = 192;

/// The memory of all clients. Each user gets a share of each half.
#[derive(Clone)]
pub(crate) struct ClientMemory {
    settings: FairQuota,
    in_flight: FairQuota,
    half: u64,
    /// The answers of clients, such as the stacks of their threads.
    unclaimed: Arc<UnclaimedAnswers>,
}

impl ClientMemory {
    pub(crate) fn new(bytes_max: u64) -> Self {
        Self {
            settings: FairQuota::default(),
            in_flight: FairQuota::default(),
            half: bytes_max / 2,
            unclaimed: UnclaimedAnswers::new(usize::try_from(bytes_max).unwrap_or(usize::MAX)),
        }
    }
}

/// The caller, from the headers and the connection.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    pub client_id: Arc<str>,
    /// The namespace of topics and groups that name none. It may be empty.
    pub namespace: Box<str>,
    pub language: Language,
    /// As remoting clients number it.
    pub version: i32,
    pub addr: SocketAddr,
    pub local_addr: SocketAddr,
    /// When the request had come in full.
    pub called_at: Millis,
    /// When the client gives the call up.
    pub deadline: Option<Millis>,
    /// Who signed the call, if that counts.
    pub signed: Option<Arc<SignedUser>>,
    pub memory: CallMemoryHandle,
}

impl Caller {
    pub(crate) fn user(&self) -> Option<Arc<str>> {
        self.signed.as_ref().map(|signed| signed.user.clone())
    }
}

/// A user with its signature. Clients sign the time of a call, so a signature counts only for some hours.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SignedUser {
    pub user: Arc<str>,
    pub text: Box<str>,
    pub signature: Box<str>,
}

/// A popped message that a push consumer works on.
#[derive(Clone, Debug)]
pub(crate) struct InFlightMessage {
    pub group: String,
    pub topic: String,
    /// The newest receipt; the client goes on using the first.
    pub handle: ReceiptHandle,
    pub lite_topic: Option<String>,
    /// After this moment its invisible time is not prolonged any more.
    pub until: Millis,
    /// The client has sent its result. It may never repeat a call that has failed, so renewals end.
    pub has_result: bool,
    /// The answer that has brought it to a push consumer.
    pub answer: Option<Arc<ReceiveResponse>>,
}

impl InFlightMessage {
    fn may_be_lost(&self) -> bool {
        self.answer.as_ref().is_some_and(|answer| answer.may_be_lost())
    }
}

pub(crate) struct Client {
    id: ConnectionId,
    pub client_id: Arc<str>,
    pub language: Language,
    pub version: i32,
    addr: SocketAddr,
    local_addr: SocketAddr,
    /// Longest body of a message.
    body_max: usize,
    runtime: Arc<dyn GrpcRuntime>,
    memory: ClientMemory,
    seen: AtomicI64,
    /// The number of its receives that wait for messages.
    receives: AtomicUsize,
    state: Mutex<ClientState>,
}

/// Counts a receive until it is dropped.
pub(crate) struct ReceiveGuard(Arc<Client>);

impl Drop for ReceiveGuard {
    fn drop(&mut self) {
        self.0.receives.fetch_sub(1, Relaxed);
    }
}

#[derive(Default)]
struct ClientState {
    signed: Option<Arc<SignedUser>>,
    settings: Option<Arc<Settings>>,
    /// When the settings last changed: the version of the client's subscriptions.
    settings_at: Millis,
    /// Stands in for missing settings. After a restart of the server, some clients send theirs late or never.
    assumed: Option<Arc<Settings>>,
    streams: u64,
    stream: Option<(u64, TelemetrySender)>,
    /// The signature that has opened the stream. Later calls can have another password.
    stream_signed: Option<Arc<SignedUser>>,
    /// Set if the stream has ended, and the client has made no call since.
    stream_gone: Option<Millis>,
    calls: HashMap<u64, PendingCall>,
    next_call: u64,
    in_flight: HashMap<Box<str>, InFlightMessage>,
    unconfirmed: UnconfirmedResponses,
    /// Its shares of the [`ClientMemory`]. The first one has the bytes of its settings.
    settings_share: Option<QuotaPermit>,
    in_flight_share: Option<QuotaPermit>,
    was_out_of_memory: bool,
    /// A receive of the client may still wait, but it must not take messages.
    has_ended: bool,
}

impl ClientState {
    /// Brings the share for messages up to date.
    fn count_in_flight(&mut self) {
        if let Some(share) = &mut self.in_flight_share {
            share.set(IN_FLIGHT_ENTRY_BYTES * self.in_flight.len() as u64);
        }
    }
}

/// A call that waits for the client's answer.
struct PendingCall {
    answer: oneshot::Sender<Result<Unclaimed<TelemetryCommand>, PeerError>>,
    timeout_ms: u64,
    /// Counted from the first look at it, because whoever calls does not tell the time.
    due: Option<Millis>,
}

impl Client {
    pub(crate) fn new(
        caller: &Caller,
        body_max: usize,
        runtime: Arc<dyn GrpcRuntime>,
        memory: ClientMemory,
    ) -> Self {
        Self {
            id: ConnectionId::next(),
            client_id: caller.client_id.clone(),
            language: caller.language,
            version: caller.version,
            addr: caller.addr,
            local_addr: caller.local_addr,
            body_max,
            seen: AtomicI64::new(runtime.now().0),
            receives: AtomicUsize::new(0),
            runtime,
            memory,
            state: Mutex::new(ClientState {
                signed: caller.signed.clone(),
                ..ClientState::default()
            }),
        }
    }

    pub(crate) fn user(&self) -> Option<Arc<str>> {
        self.signed().map(|signed| signed.user.clone())
    }

    /// The signature of the client's latest call. Older ones may not count any more.
    pub(crate) fn signed(&self) -> Option<Arc<SignedUser>> {
        self.state().signed.clone()
    }

    /// The client has made another call.
    pub(crate) fn called(&self, caller: &Caller) {
        self.see(caller.called_at);
        let mut state = self.state();
        state.signed.clone_from(&caller.signed);
        // The clients for Go and Python go on for minutes without a new stream.
        state.stream_gone = None;
    }

    pub(crate) fn open_receive(self: &Arc<Self>) -> ReceiveGuard {
        self.receives.fetch_add(1, Relaxed);
        ReceiveGuard(self.clone())
    }

    fn holder_of(&self, state: &ClientState) -> QuotaOwner {
        let user = state.signed.as_ref().map(|signed| signed.user.clone());
        user.map_or_else(|| QuotaOwner::at(self.addr.ip()), QuotaOwner::User)
    }

    /// Counts `settings` instead of the earlier ones, if the client's user has room for them.
    fn reserve_settings(
        &self,
        state: &mut ClientState,
        settings: &Settings,
    ) -> Result<(), GrpcError> {
        let len = (settings.encoded_len()
            + TOPIC_OVERHEAD_BYTES * message::topics_of(settings).len()) as u64;
        let (holder, limit) = (self.holder_of(state), self.memory.half);
        let before = state.settings_share.as_ref().map_or(0, QuotaPermit::amount);
        if !self.memory.settings.may_grow(limit, &holder, len.saturating_sub(before)) {
            let limit = self.memory.settings.table_limit(limit);
            let text = format!(
                "the clients of {holder} use their share of the {limit} bytes for settings; use \
                 fewer clients or topics, or more servers"
            );
            return Err(GrpcError::new(Code::TooManyRequests, text));
        }
        state.settings_share = Some(self.memory.settings.take(holder, len));
        Ok(())
    }

    fn state(&self) -> MutexGuard<'_, ClientState> {
        lock(&self.state)
    }

    pub(crate) fn see(&self, now: Millis) {
        self.seen.store(now.0, Relaxed);
    }

    pub(crate) fn settings(&self) -> Option<(Arc<Settings>, Millis)> {
        let state = self.state();
        state.settings.clone().map(|settings| (settings, state.settings_at))
    }

    /// The bytes that its settings need.
    pub(crate) fn settings_len(&self) -> usize {
        self.state().settings_share.as_ref().map_or(0, |share| share.amount() as usize)
    }

    /// Notes settings for the next heartbeat, if the client has sent none.
    pub(crate) fn assume(&self, settings: impl FnOnce() -> Option<Settings>) {
        let mut state = self.state();
        if state.settings.is_none() && state.assumed.is_none() {
            let kept = settings().filter(|it| self.reserve_settings(&mut state, it).is_ok());
            state.assumed = kept.map(Arc::new);
        }
    }

    pub(crate) fn use_assumed(&self, now: Millis) {
        let mut state = self.state();
        if let (Some(assumed), true) = (state.assumed.take(), state.settings.is_none()) {
            state.settings = Some(assumed);
            state.settings_at = now;
        }
    }

    /// How long a receive waits for a message, by the client's settings.
    pub(crate) fn long_poll(&self) -> Option<prost_types::Duration> {
        match &self.state().settings.as_ref()?.pub_sub {
            Some(settings::PubSub::Subscription(subscription)) => subscription.long_polling_timeout,
            _ => None,
        }
    }

    /// Keeps the client's settings. Fails if its user has no memory left for them.
    pub(crate) fn set(&self, settings: Arc<Settings>, now: Millis) -> Result<(), GrpcError> {
        let mut state = self.state();
        if state.settings.as_ref() != Some(&settings) {
            self.reserve_settings(&mut state, &settings)?;
            (state.settings, state.assumed) = (Some(settings), None);
            state.settings_at = now;
        }
        Ok(())
    }

    /// The client as a part of the table of clients, by who uses it.
    pub(crate) fn part(self: &Arc<Self>) -> QuotaUsage<QuotaOwner, Arc<Self>> {
        let since = self.seen.load(Relaxed).unsigned_abs();
        QuotaUsage { holder: self.holder(), amount: 1, since, id: self.clone() }
    }

    pub(crate) fn has_stream(&self) -> bool {
        self.state().stream.is_some()
    }

    /// The number of the open telemetry stream, and the signature that has opened it.
    pub(crate) fn stream_signature(&self) -> Option<(u64, Option<Arc<SignedUser>>)> {
        let state = self.state();
        state.stream.as_ref().map(|(number, _)| (*number, state.stream_signed.clone()))
    }

    /// `caller` has opened a telemetry stream; returns the stream's number.
    pub(crate) fn opened(&self, stream: TelemetrySender, caller: &Caller) -> u64 {
        let mut state = self.state();
        state.unconfirmed.stream_changed(Some(caller.addr));
        state.stream_signed.clone_from(&caller.signed);
        state.streams += 1;
        let number = state.streams;
        state.stream = Some((number, stream));
        state.stream_gone = None;
        number
    }

    /// A telemetry stream has ended.
    pub(crate) fn stream_ended(&self, number: u64, now: Millis) {
        let mut state = self.state();
        if state.stream.as_ref().is_some_and(|(newest, _)| *newest == number) {
            state.stream = None;
            state.stream_gone = Some(now);
            state.unconfirmed.stream_changed(None);
        }
    }

    /// Returns true if the client has made no call for `silent_ms`, or for `stream_ms` since the end
    /// of its stream. A receive that waits counts as a call in the second case.
    pub(crate) fn is_gone(&self, now: Millis, stream_ms: i64, silent_ms: i64) -> bool {
        let mut state = self.state();
        if self.receives.load(Relaxed) > 0 {
            state.stream_gone = state.stream_gone.and(Some(now));
        }
        let silent = now.since(Millis(self.seen.load(Relaxed))) > silent_ms;
        state.has_ended
            || silent
            || state.stream_gone.is_some_and(|gone| now.since(gone) > stream_ms)
    }

    /// A push consumer starts a receive. Returns the messages of an earlier call with the same
    /// `attempt_id`, because a client repeats an attempt only if it did not get the answer.
    pub(crate) fn asks(&self, next: &ReceiveResponse, now: Millis) -> Vec<InFlightMessage> {
        let mut state = self.state();
        state.unconfirmed.asked(next, now);
        if next.attempt.is_none() {
            return Vec::new();
        }
        let lost = state.in_flight.extract_if(|_, in_flight| {
            in_flight.answer.as_ref().is_some_and(|answer| answer.attempt == next.attempt)
        });
        let lost: Vec<_> = lost.map(|(_, in_flight)| in_flight).collect();
        state.count_in_flight();
        lost
    }

    /// The client has the messages of `answer` until it acknowledges them. If there is no memory for
    /// them, they come back when their first invisible time is over. Returns false if the client has ended.
    pub(crate) fn hold(&self, answer: &Arc<ReceiveResponse>, messages: &[InFlightMessage]) -> bool {
        let mut state = self.state();
        if state.has_ended {
            return false;
        }
        let (holder, limit) = (self.holder_of(&state), self.memory.half);
        if !self.memory.in_flight.may_grow(
            limit,
            &holder,
            IN_FLIGHT_ENTRY_BYTES * messages.len() as u64,
        ) {
            if !std::mem::replace(&mut state.was_out_of_memory, true) {
                skua_coverage::warn!(client_id = %self.client_id, %holder, limit, "messages of a push consumer come again after their first invisible time, because the user's share of the memory for gRPC clients is full");
            }
            return true;
        }
        for in_flight in messages {
            state.in_flight.insert(in_flight.handle.to_string().into(), in_flight.clone());
        }
        state.unconfirmed.sent(answer);
        state.in_flight_share.get_or_insert_with(|| self.memory.in_flight.take(holder, 0));
        state.count_in_flight();
        true
    }

    /// A message with its newest receipt, by the receipt that the client knows.
    pub(crate) fn in_flight(&self, first: &str) -> Option<InFlightMessage> {
        self.state().in_flight.get(first).cloned()
    }

    /// Like [`in_flight`](Self::in_flight), for a call with the client's result for the message.
    pub(crate) fn end_renewals(&self, first: &str) -> Option<InFlightMessage> {
        let mut state = self.state();
        let in_flight = state.in_flight.get_mut(first)?;
        in_flight.has_result = true;
        Some(in_flight.clone())
    }

    /// The client has finished a message.
    pub(crate) fn finished(&self, first: &str) {
        if let Some(answer) = self.release(first).and_then(|in_flight| in_flight.answer) {
            self.state().unconfirmed.finished(&answer);
        }
    }

    pub(crate) fn release(&self, first: &str) -> Option<InFlightMessage> {
        let mut state = self.state();
        let in_flight = state.in_flight.remove(first)?;
        state.count_in_flight();
        Some(in_flight)
    }

    /// Returns the client's messages. Their memory counts until the client is dropped, because it takes
    /// time to give them back.
    pub(crate) fn end(&self) -> Vec<InFlightMessage> {
        let mut state = self.state();
        state.has_ended = true;
        // A fixed order lets a seed of the simulation repeat its history.
        BTreeMap::from_iter(std::mem::take(&mut state.in_flight)).into_values().collect()
    }

    /// The first receipts and the brokers of the messages whose invisible time ends within `ahead_ms`.
    /// Forgets messages that are visible again, or that the client has had for too long.
    pub(crate) fn ending(&self, now: Millis, ahead_ms: i64) -> Vec<(Box<str>, String)> {
        let mut state = self.state();
        let before = state.in_flight.len();
        state.in_flight.retain(|_, it| it.until > now && it.handle.visible_at() > now.0);
        let len = state.in_flight.len();
        if len < before {
            state.count_in_flight();
        }
        // A burst must not leave a large table behind, because only its entries are counted.
        state.in_flight.shrink_to(4 * len);
        state.unconfirmed.clean();
        let ends = |it: &InFlightMessage| {
            !it.has_result && !it.may_be_lost() && it.handle.visible_at() - now.0 < ahead_ms
        };
        let ending = state.in_flight.iter().filter(|(_, in_flight)| ends(in_flight));
        let ending = BTreeMap::from_iter(ending).into_iter();
        ending.map(|(first, in_flight)| (first.clone(), in_flight.handle.broker.clone())).collect()
    }

    pub(crate) fn prolonged(&self, first: &str, handle: ReceiptHandle) {
        if let Some(in_flight) = self.state().in_flight.get_mut(first) {
            in_flight.handle = handle;
        }
    }

    /// Ends the calls that are due.
    pub(crate) fn expire_calls(&self, now: Millis) {
        let mut expired = Vec::new();
        let mut state = self.state();
        expired.extend(state.calls.extract_if(|_, call| {
            let timeout = i64::try_from(call.timeout_ms).unwrap_or(i64::MAX);
            *call.due.get_or_insert(now.plus(timeout)) <= now
        }));
        drop(state);
        for (_, call) in expired {
            // The caller may have stopped waiting by itself.
            let _ = call.answer.send(Err(PeerError::Timeout(call.timeout_ms)));
        }
    }

    /// Hands an answer of the client to the call that waits for it.
    pub(crate) fn answered(&self, nonce: &str, answer: TelemetryCommand) {
        let Ok(nonce) = nonce.parse::<u64>() else { return };
        if let Some(call) = self.state().calls.remove(&nonce) {
            let len = answer.encoded_len();
            let _ = call.answer.send(Ok(self.memory.unclaimed.hold(answer, len)));
        }
    }

    fn tell(&self, command: TelemetryPayload) -> Result<(), PeerError> {
        let command = TelemetryCommand { status: None, command: Some(command) };
        let room = self.state().stream.as_ref().map(|(_, stream)| stream.0.clone());
        room.ok_or(PeerError::Closed)?.push(self, Ok(command))
    }

    /// The name that the client itself uses for a topic.
    fn resource(&self, topic: &str) -> Resource {
        let settings = self.settings();
        let known = settings.iter().flat_map(|(settings, _)| message::topics_of(settings));
        let found = known.into_iter().find(|resource| message::full_name(Some(resource)) == topic);
        found
            .cloned()
            .unwrap_or_else(|| Resource { resource_namespace: String::new(), name: topic.into() })
    }

    /// The broker asks what became of a transaction.
    fn ask_about_transaction(&self, request: &Command) -> Option<TelemetryPayload> {
        let header: CheckTransactionState = request.header().ok()?;
        let stored = Stored::decode_all(&request.body).ok()?.pop()?;
        let id = TransactionId {
            message_id: stored.unique_id().unwrap_or_default().to_owned(),
            broker: header.bname.unwrap_or_default().into(),
            queue_offset: header.tran_state_table_offset,
            physical_offset: header.commit_log_offset,
        };
        let topic = stored.property(properties::REAL_TOPIC).unwrap_or(&stored.topic).to_owned();
        let message = message::deliver(&stored, self.resource(&topic), None, self.body_max);
        Some(TelemetryPayload::RecoverOrphanedTransactionCommand(
            RecoverOrphanedTransactionCommand {
                message: Some(message),
                transaction_id: id.to_string(),
            },
        ))
    }

    fn ask(&self, request: &Command, nonce: u64) -> Option<TelemetryPayload> {
        let nonce = nonce.to_string();
        match RequestCode::from_i32(request.code)? {
            RequestCode::ConsumeMessageDirectly => {
                let stored = Stored::decode_all(&request.body).ok()?.pop()?;
                let topic = self.resource(&stored.topic);
                let message = Some(message::deliver(&stored, topic, None, self.body_max));
                Some(TelemetryPayload::VerifyMessageCommand(VerifyMessageCommand {
                    nonce,
                    message,
                }))
            }
            RequestCode::GetConsumerRunningInfo => {
                Some(TelemetryPayload::PrintThreadStackTraceCommand(PrintThreadStackTraceCommand {
                    nonce,
                }))
            }
            _ => None,
        }
    }

    /// The client's state as a remoting client would tell it.
    fn running_info(&self) -> ConsumerRunningInfo {
        let mut info = ConsumerRunningInfo::default();
        let Some((settings, since)) = self.settings() else { return info };
        if let Some(settings::PubSub::Subscription(subscription)) = &settings.pub_sub {
            info.subscription_set = subscriptions(subscription, since);
        }
        let pushes = [ClientType::PushConsumer, ClientType::LitePushConsumer]
            .iter()
            .any(|kind| settings.client_type == Some(*kind as i32));
        let kind = if pushes { "CONSUME_PASSIVELY" } else { "CONSUME_ACTIVELY" };
        info.properties = BTreeMap::from([
            ("PROP_CONSUME_TYPE".to_owned(), kind.to_owned()),
            ("PROP_CONSUMER_START_TIMESTAMP".to_owned(), since.to_string()),
        ]);
        for in_flight in self.state().in_flight.values() {
            let queue = MessageQueue {
                topic: in_flight.topic.clone(),
                broker_name: in_flight.handle.broker.clone(),
                queue_id: in_flight.handle.queue,
            };
            let PopProcessQueueInfo { wait_ack_count, last_pop_timestamp, .. } =
                info.mq_pop_table.entry(queue).or_default();
            *wait_ack_count += 1;
            *last_pop_timestamp = in_flight.handle.pop_time.max(*last_pop_timestamp);
        }
        info
    }

    fn start_call(
        &self,
        request: &Command,
        timeout_ms: u64,
    ) -> Result<oneshot::Receiver<Result<Unclaimed<TelemetryCommand>, PeerError>>, PeerError> {
        let (answer, waiting) = oneshot::channel();
        let nonce = {
            let mut state = self.state();
            if state.calls.len() >= PENDING_CALLS_MAX {
                return Err(PeerError::Full {
                    what: "calls to one client",
                    limit: PENDING_CALLS_MAX as u64,
                });
            }
            state.next_call += 1;
            let nonce = state.next_call;
            state.calls.insert(nonce, PendingCall { answer, timeout_ms, due: None });
            nonce
        };
        let question = self.ask(request, nonce).ok_or(PeerError::Closed);
        if let Err(error) = question.and_then(|question| self.tell(question)) {
            self.state().calls.remove(&nonce);
            return Err(error);
        }
        Ok(waiting)
    }
}

impl Peer for Client {
    fn id(&self) -> ConnectionId {
        self.id
    }

    fn remote_addr(&self) -> SocketAddr {
        self.addr
    }

    fn holder(&self) -> QuotaOwner {
        self.holder_of(&self.state())
    }

    fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    fn notify(&self, request: Command) -> bool {
        let told = match RequestCode::from_i32(request.code) {
            Some(RequestCode::CheckTransactionState) => self.ask_about_transaction(&request),
            Some(RequestCode::NotifyUnsubscribeLite) => {
                let header = request.header::<NotifyUnsubscribeLite>().ok();
                header.map(|header| {
                    let lite_topic = header.lite_topic.to_string();
                    TelemetryPayload::NotifyUnsubscribeLiteCommand(NotifyUnsubscribeLiteCommand {
                        lite_topic,
                    })
                })
            }
            // Members of a group that pops need not know each other.
            Some(RequestCode::NotifyConsumerIdsChanged) => return true,
            _ => None,
        };
        told.is_some_and(|told| self.tell(told).is_ok())
    }

    fn call(&self, request: Command, timeout_ms: u64) -> BoxFuture<Result<Command, PeerError>> {
        let mut info = None;
        if request.code == RequestCode::GetConsumerRunningInfo as i32 {
            let known = self.running_info();
            let asked = request.header::<GetConsumerRunningInfo>();
            if asked.is_ok_and(|asked| !asked.jstack_enable) {
                let answer = Command::success().with_body(known.to_json());
                return Box::pin(std::future::ready(Ok(answer)));
            }
            info = Some(known);
        }
        let started = self.start_call(&request, timeout_ms);
        Box::pin(async move {
            let answer = started?.await.unwrap_or(Err(PeerError::Closed))?.claim()?;
            Ok(Command::success().with_body(body_of_answer(info, answer)))
        })
    }

    fn close(&self) {
        // The client opens a new stream if it lives.
        self.state().stream = None;
    }
}

/// A client's answer as a remoting client would write it. `info` is there if its threads were asked for.
fn body_of_answer(info: Option<ConsumerRunningInfo>, answer: TelemetryCommand) -> Vec<u8> {
    let status =
        answer.status.unwrap_or_else(|| Status { code: Code::Ok as i32, ..Status::default() });
    if let Some(info) = info {
        let jstack = match answer.command {
            Some(TelemetryPayload::ThreadStackTrace(trace)) => trace.thread_stack_trace,
            _ => None,
        };
        return ConsumerRunningInfo { jstack, ..info }.to_json();
    }
    let consume_result =
        if status.code == Code::Ok as i32 { ConsumeResult::Success } else { ConsumeResult::Later };
    let remark = Some("from gRPC client".to_owned());
    json::to_vec(&ConsumeDirectlyResult { consume_result, remark, ..Default::default() })
}

#[cfg(test)]
mod tests;
