//! Slows down everybody but brokers, because reads need no signature, and a master loses its lease if
//! the controller is too busy to answer.
//!
//! An address belongs to a broker while the controller accepts heartbeats from it. Each other address
//! has its own queue, so a flood delays no tool and no starting broker on another machine.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use skua_protocol::quota::QuotaOwner;
use skua_protocol::service::{ConnectionId, Peer, Service, ServiceOutcome};
use skua_protocol::sync::lock;
use skua_protocol::{Command, Millis, RequestCode, ResponseCode};

use crate::clock;
use crate::role::authorizing::answer_of;

/// The pause before each request in a queue.
const THROTTLE_DELAY: Duration = Duration::from_millis(2);
/// The longest queue. A connection that sends another request is closed.
const QUEUED_REQUESTS_MAX: usize = 256;
/// How long a heartbeat counts.
const HEARTBEAT_TTL: Duration = Duration::from_secs(60);

pub(crate) struct ThrottledService {
    service: Arc<dyn Service>,
    senders: Mutex<HashMap<QuotaOwner, SenderState>>,
}

#[derive(Default)]
struct SenderState {
    heard_at: Option<Instant>,
    /// Each request in the queue has a clone.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl SenderState {
    fn is_broker(&self) -> bool {
        self.heard_at.is_some_and(|at| at.elapsed() < HEARTBEAT_TTL)
    }

    fn queued(&self) -> usize {
        Arc::strong_count(&self.turn) - 1
    }
}

impl ThrottledService {
    pub(crate) fn new(service: Arc<dyn Service>) -> Arc<Self> {
        Arc::new(Self { service, senders: Mutex::default() })
    }

    fn pass(
        self: Arc<Self>,
        peer: &Arc<dyn Peer>,
        request: Command,
        now: Millis,
    ) -> ServiceOutcome {
        let (code, holder) = (request.code, QuotaOwner::at(peer.remote_addr().ip()));
        self.service.clone().serve(peer, request, now).inspect(move |answer| {
            if code == RequestCode::BrokerHeartbeat as i32 && answer.code == 0 {
                lock(&self.senders).entry(holder).or_default().heard_at = Some(Instant::now());
            }
        })
    }
}

impl Service for ThrottledService {
    fn serve(
        self: Arc<Self>,
        peer: &Arc<dyn Peer>,
        request: Command,
        now: Millis,
    ) -> ServiceOutcome {
        let mut senders = lock(&self.senders);
        if senders.len() == senders.capacity() {
            senders.retain(|_, sender| sender.is_broker() || sender.queued() > 0);
            // The next search comes only after as many new senders.
            let kept = senders.len();
            senders.reserve(kept);
        }
        let sender = senders.entry(QuotaOwner::at(peer.remote_addr().ip())).or_default();
        let (is_broker, queued, turn) = (sender.is_broker(), sender.queued(), sender.turn.clone());
        drop(senders);
        if is_broker {
            return self.pass(peer, request, now);
        }
        if queued >= QUEUED_REQUESTS_MAX {
            peer.close();
            let remark = format!("{QUEUED_REQUESTS_MAX} requests from this address wait already");
            return ServiceOutcome::Reply(Command::error(ResponseCode::SystemBusy, remark));
        }
        let (peer, (request, _)) = (peer.clone(), request.without_frame());
        ServiceOutcome::Later(Box::pin(async move {
            let first = turn.lock().await;
            tokio::time::sleep(THROTTLE_DELAY).await;
            drop(first);
            answer_of(&*peer, self.pass(&peer, request, clock::now())).await
        }))
    }

    fn closed(&self, peer: ConnectionId, now: Millis) {
        self.service.closed(peer, now);
    }
}
