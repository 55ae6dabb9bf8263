//! Passes requests about roles from the broker's handlers to the parts of the node that own the broker.

use std::sync::Arc;

use skua_protocol::request::{HandOver, HandOverResponse, RaftControl, TakeOver, TakeOverResponse};
use skua_protocol::service::BoxFuture;
use tokio::sync::{mpsc, oneshot};

use crate::elector::raft::RaftAdmin;
use crate::role::{BROKER_STOPPING_ERROR, RoleChanger};
use crate::runtime::Runtime;
use crate::switch::MasterSwitch;

/// Further requests wait at their connections.
const QUEUED_REQUESTS_MAX: usize = 64;
const IN_GROUP_ERROR: &str = "its group decides who is master";
const NO_GROUP_ERROR: &str = "this broker is in no group that elects its master";

type Reply<T> = oneshot::Sender<Result<T, String>>;

pub(crate) enum RoleRequest {
    MasterIsAt { ha: String, address: Option<String> },
    HandOver(HandOver, Reply<HandOverResponse>),
    TakeOver(TakeOver, Reply<TakeOverResponse>),
    Raft(RaftControl, Reply<Vec<u8>>),
}

pub(crate) struct RoleRequestSender(mpsc::Sender<RoleRequest>);

pub(crate) fn channel() -> (RoleRequestSender, mpsc::Receiver<RoleRequest>) {
    let (sender, receiver) = mpsc::channel(QUEUED_REQUESTS_MAX);
    (RoleRequestSender(sender), receiver)
}

impl RoleRequestSender {
    /// Drops the hint if the queue is full.
    pub(crate) fn hint(&self, request: RoleRequest) {
        let _ = self.0.try_send(request);
    }

    pub(crate) fn call<T: Send + 'static>(
        &self,
        request: impl FnOnce(Reply<T>) -> RoleRequest,
    ) -> BoxFuture<Result<T, String>> {
        let (reply, answer) = oneshot::channel();
        let (sender, request) = (self.0.clone(), request(reply));
        Box::pin(async move {
            sender.send(request).await.map_err(|_| BROKER_STOPPING_ERROR)?;
            answer.await.map_err(|_| BROKER_STOPPING_ERROR)?
        })
    }
}

/// Each request gets a task, because a change of roles must not stop halfway when its connection ends.
pub(crate) async fn serve(
    runtime: Runtime,
    mut requests: mpsc::Receiver<RoleRequest>,
    role: Arc<RoleChanger>,
    switch: Option<Arc<MasterSwitch>>,
    group: Option<Arc<RaftAdmin>>,
) {
    while let Some(request) = requests.recv().await {
        let (switch, group) =
            (switch.clone().ok_or(IN_GROUP_ERROR), group.clone().ok_or(NO_GROUP_ERROR));
        match request {
            RoleRequest::MasterIsAt { ha, address } => {
                role.master_found(Some(&ha), address.as_deref())
            }
            RoleRequest::HandOver(asked, reply) => runtime.detach(async move {
                let _ = reply.send(async { switch?.hand_over(asked).await }.await);
            }),
            RoleRequest::TakeOver(asked, reply) => runtime.detach(async move {
                let _ = reply.send(async { switch?.take_over(asked).await }.await);
            }),
            RoleRequest::Raft(asked, reply) => runtime.detach(async move {
                let _ = reply.send(async { group?.handle(asked).await }.await);
            }),
        }
    }
}
