//! Passes requests about roles from the broker's handlers to the parts of the node that own the broker.

use std::sync::Arc;

use anyhow::{Context, Error};
use skua_broker::RoleRequest;
use skua_protocol::Command;
use tokio::sync::{mpsc, oneshot};

use crate::elector::raft::RaftAdmin;
use crate::role::RoleChanger;
use crate::runtime::Runtime;
use crate::switch::MasterSwitch;
use crate::text::with_causes;

/// Further requests wait at their connections.
pub(crate) const QUEUED_REQUESTS_MAX: usize = 64;
const IN_GROUP_ERROR: &str = "its group decides who is master";
const NO_GROUP_ERROR: &str = "this broker is in no group that elects its master";

/// A request, and the way back for its answer.
pub(crate) type RoleCall = (RoleRequest, oneshot::Sender<Result<Command, String>>);

/// Each request gets a task, because a change of roles must not stop halfway when its connection ends.
pub(crate) async fn serve(
    runtime: Runtime,
    mut requests: mpsc::Receiver<RoleCall>,
    role: Arc<RoleChanger>,
    switch: Option<Arc<MasterSwitch>>,
    group: Option<Arc<RaftAdmin>>,
) {
    while let Some((request, reply)) = requests.recv().await {
        let (role, switch, group) = (role.clone(), switch.clone(), group.clone());
        let answer = async move {
            let (switch, group) = (switch.context(IN_GROUP_ERROR), group.context(NO_GROUP_ERROR));
            let ok = Command::success();
            anyhow::Ok(match request {
                RoleRequest::MasterIsAt(it) => {
                    let (ha, address) = (it.master_ha_address, it.master_address);
                    role.master_found(ha.as_deref(), address.as_deref());
                    ok
                }
                RoleRequest::HandOver(it) => ok.with_header(&switch?.hand_over(it).await?),
                RoleRequest::TakeOver(it) => ok.with_header(&switch?.take_over(it).await?),
                RoleRequest::Raft(it) => group?.handle(it).await.map_err(Error::msg)?,
            })
        };
        runtime
            .detach(async move { drop(reply.send(answer.await.map_err(|it| with_causes(&it)))) });
    }
}
