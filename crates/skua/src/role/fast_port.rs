//! The broker's second port, `listenPort` − 2. It serves everything except consuming, so that sends
//! get through when consumers use up the first port (Java: `fastRemotingServer`).

use std::sync::Arc;

use skua_broker::{Broker, is_consuming};
use skua_protocol::service::{BoxFuture, ConnectionId, Peer, Prefetch, Service, ServiceOutcome};
use skua_protocol::{Command, Millis, ResponseCode};

pub(crate) struct VipChannelService(pub Arc<Broker>);

impl Service for VipChannelService {
    fn serve(
        self: Arc<Self>,
        peer: &Arc<dyn Peer>,
        request: Command,
        now: Millis,
    ) -> ServiceOutcome {
        if is_consuming(request.code) {
            let remark = format!(" request type {} not supported", request.code);
            return ServiceOutcome::Reply(Command::error(
                ResponseCode::RequestCodeNotSupported,
                remark,
            ));
        }
        self.0.clone().serve(peer, request, now)
    }

    fn prefetch(self: Arc<Self>, request: &Command) -> Option<Prefetch> {
        self.0.clone().prefetch(request)
    }

    fn backpressure(&self, peer: &dyn Peer, request: &Command) -> Option<BoxFuture<()>> {
        self.0.backpressure(peer, request)
    }

    fn round_ended(&self) {
        self.0.round_ended();
    }

    fn closed(&self, peer: ConnectionId, now: Millis) {
        self.0.closed(peer, now);
    }
}
