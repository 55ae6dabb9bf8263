//! Decides which broker of a broker name delivers the waiting messages.
//!
//! Each broker asks the others for their lists of settled messages in every round. A slave stops
//! acting when a broker with a lower id asks. A master delivers only for
//! `brokerNotActiveTimeoutMillis` after the start of its last round, because name servers remove a
//! silent broker after that time. So a master that was dead, frozen or cut off first learns what
//! its slave has done.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::join_all;
use skua_protocol::names::MASTER_ID;
use skua_protocol::request::{GetEscaped, GetEscapedResponse};
use skua_protocol::sync::lock;
use skua_protocol::{Command, Millis, ResponseCode};

use super::ActingMaster;
use crate::broker::Broker;
use crate::escaped::EscapeCursor;

/// Longest wait for one answer.
const RPC_TIMEOUT_MS: u64 = 2_000;
/// Maximum number of answers of one broker in a round.
const PAGES_PER_ROUND_MAX: usize = 50;
/// A slave does not act for this many rounds after a broker with a lower id has asked.
const YIELD_ROUNDS: i64 = 3;

/// The other brokers of this broker's name.
pub struct PeerReplicas {
    broker: Arc<Broker>,
    /// How far the list of each is copied, by its address.
    others: BTreeMap<String, EscapeCursor>,
    /// Since when this broker waits for a list.
    waits_since: Option<Millis>,
}

impl PeerReplicas {
    /// `known` has the addresses of the other brokers before this start.
    pub fn new<'a>(broker: Arc<Broker>, known: impl IntoIterator<Item = &'a str>) -> Self {
        let others =
            known.into_iter().map(|addr| (addr.to_owned(), EscapeCursor::default())).collect();
        Self { broker, others, waits_since: None }
    }

    /// Runs a round that began at `began`. `listed` has the addresses by broker id that the name
    /// servers know; `None` if none has answered. Returns true if this broker has all progress of
    /// the others, including the consumer offsets that were committed there. `began` is a monotonic time.
    pub async fn round(&mut self, listed: Option<&BTreeMap<i64, String>>, began: Millis) -> bool {
        let broker = &*self.broker;
        if broker.slave_state.view().diverged {
            // This broker waits for an operator, and must not keep another one from acting.
            return false;
        }
        let own = &broker.identity.address;
        for addr in listed.into_iter().flat_map(BTreeMap::values) {
            self.others.entry(addr.clone()).or_default();
        }
        // A returning master also asks slaves that are not listed, because they or the name servers
        // may be starting, too.
        let was_complete = broker.escaped.is_complete(began);
        let returns = broker.role().id() == MASTER_ID && !was_complete;
        let is_listed = |addr: &String| listed.is_none_or(|all| all.values().any(|of| of == addr));
        self.others.retain(|addr, _| addr != own && (returns || is_listed(addr)));
        let copies = self.others.iter_mut().map(|(addr, cursor)| copy(broker, addr, cursor));
        let answers = join_all(copies).await;
        let has_all = (listed.is_some() || !answers.is_empty())
            && answers.iter().all(|answer| answer.as_ref().is_some_and(|of| !of.is_sending));
        let is_cut_off =
            listed.is_none() && !answers.is_empty() && answers.iter().all(Option::is_none);
        let timeout_ms = broker.slave_state.acting_timeout_ms.unwrap_or_default();
        if is_cut_off {
            self.waits_since = None;
        } else if has_all
            || was_complete
            || began.since(*self.waits_since.get_or_insert(began)) >= timeout_ms
        {
            if !has_all && !was_complete {
                skua_coverage::warn!(
                    "not all brokers of this name have answered, so messages that a slave has delivered may be delivered again"
                );
            }
            self.waits_since = None;
            broker.escaped.set_complete(began.plus(timeout_ms));
            broker.clock.wake_all(broker.clock.now());
        }
        // The entry of a master does not count, or it would act for its successor after a handover.
        let lowest = listed.and_then(BTreeMap::first_key_value);
        let is_lowest = lowest.is_some_and(|(id, addr)| *id != MASTER_ID && addr == own);
        let is_complete = broker.escaped.is_complete(began);
        broker.slave_state.is_lowest.store(is_lowest && is_complete, Ordering::SeqCst);
        has_all && answers.iter().flatten().all(|answer| !answer.has_offsets)
    }
}

/// Copies the rest of a broker's list. Returns its last answer; `None` if the copy failed.
async fn copy(
    broker: &Broker,
    addr: &str,
    cursor: &mut EscapeCursor,
) -> Option<GetEscapedResponse> {
    for _ in 0..PAGES_PER_ROUND_MAX {
        let EscapeCursor { version, next } = *cursor;
        let asked = GetEscaped { broker_id: broker.role().id(), version, next };
        let mut request = Command::request(&asked);
        request.fields.push("bname", broker.identity.name.as_str());
        let answer = broker.runtime.call(addr, request, RPC_TIMEOUT_MS).await.ok()?;
        let header: GetEscapedResponse = match ResponseCode::from_i32(answer.code)? {
            ResponseCode::Success => answer.header().ok()?,
            // A broker of RocketMQ has no list.
            ResponseCode::RequestCodeNotSupported => return Some(GetEscapedResponse::default()),
            _ => return None,
        };
        broker.escaped.add_lines(&answer.body);
        *cursor = EscapeCursor { version: header.version, next: header.next };
        if answer.body.is_empty() {
            return Some(header);
        }
    }
    None
}

impl ActingMaster<'_> {
    /// The answer to request 770020. May wait for the disk.
    pub(crate) fn list_escaped(&self, asked: &GetEscaped, now: Millis) -> Command {
        if asked.broker_id < self.role.get().id() {
            let period = i64::from(self.settings.load().broker.sync_broker_member_group_period);
            let until = self.slave.clock.monotonic(now).plus(YIELD_ROUNDS * period);
            self.acting.yields_until.store(until.0, Ordering::SeqCst);
        }
        // Work that began before holds this lock, or has set `is_sending`.
        drop(lock(&self.acting.backlog));
        let is_sending = self.acting.is_sending.load(Ordering::SeqCst);
        let (lines, EscapeCursor { version, next }) =
            self.escaped.page(EscapeCursor { version: asked.version, next: asked.next });
        let has_offsets = self.role.is_slave() && !self.tables.offsets.local_commits().is_empty();
        let header = GetEscapedResponse { version, next, is_sending, has_offsets };
        Command::success().with_header(&header).with_body(lines)
    }
}
