//! Passes requests about roles from the broker's handlers to the parts of the node that own the broker.

use std::sync::Arc;

use skua_broker::RoleRequest;
use skua_protocol::Command;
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

pub(crate) enum RoleEvent {
    MasterIsAt { ha: String, address: Option<String> },
    Request(RoleRequest, oneshot::Sender<Result<Command, String>>),
}

pub(crate) struct RoleRequestSender(mpsc::Sender<RoleEvent>);

pub(crate) fn channel() -> (RoleRequestSender, mpsc::Receiver<RoleEvent>) {
    let (sender, receiver) = mpsc::channel(QUEUED_REQUESTS_MAX);
    (RoleRequestSender(sender), receiver)
}

impl RoleRequestSender {
    /// Drops the hint if the queue is full.
    pub(crate) fn master_is_at(&self, ha: String, address: Option<String>) {
        let _ = self.0.try_send(RoleEvent::MasterIsAt { ha, address });
    }

    pub(crate) fn call(&self, request: RoleRequest) -> BoxFuture<Result<Command, String>> {
        let (reply, answer) = oneshot::channel();
        let (sender, request) = (self.0.clone(), RoleEvent::Request(request, reply));
        Box::pin(async move {
            sender.send(request).await.map_err(|_| BROKER_STOPPING_ERROR)?;
            answer.await.map_err(|_| BROKER_STOPPING_ERROR)?
        })
    }
}

/// Each request gets a task, because a change of roles must not stop halfway when its connection ends.
pub(crate) async fn serve(
    runtime: Runtime,
    mut requests: mpsc::Receiver<RoleEvent>,
    role: Arc<RoleChanger>,
    switch: Option<Arc<MasterSwitch>>,
    group: Option<Arc<RaftAdmin>>,
) {
    while let Some(request) = requests.recv().await {
        let (switch, group) =
            (switch.clone().ok_or(IN_GROUP_ERROR), group.clone().ok_or(NO_GROUP_ERROR));
        match request {
            RoleEvent::MasterIsAt { ha, address } => {
                role.master_found(Some(&ha), address.as_deref())
            }
            RoleEvent::Request(request, reply) => runtime.detach(async move {
                let ok = Command::success();
                let answer = async {
                    Ok(match request {
                        RoleRequest::HandOver(it) => ok.with_header(&switch?.hand_over(it).await?),
                        RoleRequest::TakeOver(it) => ok.with_header(&switch?.take_over(it).await?),
                        RoleRequest::Raft(it) => group?.handle(it).await?,
                    })
                };
                let _ = reply.send(answer.await);
            }),
        }
    }
}
