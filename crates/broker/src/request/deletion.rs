//! The answer to a request that deletes topics or groups.

use skua_protocol::service::ServiceOutcome;
use skua_protocol::{Command, json};

use super::context::{HandlerOutcome, HandlerResult, RequestContext};
use crate::broker::deletion::DeletionBatch;
use crate::broker::metadata_log::COMMIT_TIMEOUT_MS;
use crate::error::RequestError;

/// Deletes, and answers the request for that. May wait for the disk.
pub(super) fn serve(call: &RequestContext<'_>, deletion: DeletionBatch) -> HandlerOutcome {
    let RequestContext { broker, peer, now, .. } = *call;
    let permit = broker.deletions.admit(peer.holder(), &deletion)?;
    let Some((receipt, done)) = broker.deleter().delete(deletion, Some(permit), now)? else {
        return Ok(ServiceOutcome::Reply(Command::success()));
    };
    let broker = broker.clone();
    Ok(ServiceOutcome::Later(Box::pin(async move {
        let deadline = broker.clock.sleep(COMMIT_TIMEOUT_MS);
        let done = Box::pin(async {
            broker.store.confirmed_when(receipt.end, receipt.epoch).await.ok()?;
            done.await.ok()?;
            // The answer also waits for the second record.
            broker.store.note_log();
            Some(Command::success())
        });
        deadline.limit(done).await.flatten().unwrap_or_else(|| RequestError::NotCommitted.answer())
    })))
}

pub(super) fn drop_failed(call: &RequestContext<'_>, _: Command) -> HandlerResult {
    call.check_master()?;
    let names = call.broker.deleter().drop_failed(call.now)?;
    Ok(Command::success().with_body(json::to_vec(&names)))
}
