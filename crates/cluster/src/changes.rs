//! Reads the audit log of brokers: who changed what, and when.

use skua_protocol::ResponseCode;
pub use skua_protocol::body::AuditEntry;
use skua_protocol::request::GetChanges;

use crate::client::ClusterClient;
use crate::failure::AdminError;

/// The newest `count` changes of the broker at `addr`, the newest first. A change has `time`
/// (milliseconds, `i64`) and the texts `user`, `address`, `action`, `target`, `old` and `new`.
///
/// Ask slaves too, because each broker has only the changes that it made itself.
pub async fn newest(
    cluster: &ClusterClient,
    addr: &str,
    count: usize,
) -> Result<Vec<AuditEntry>, AdminError> {
    let entries = entries(cluster, addr, count, false).await?;
    entries.ok_or_else(|| AdminError::other(format!("the broker at {addr} has no audit log")))
}

/// The newest changes or refusals of a broker or a name server. `None` if it has no audit log.
pub async fn entries(
    cluster: &ClusterClient,
    addr: &str,
    count: usize,
    refused: bool,
) -> Result<Option<Vec<AuditEntry>>, AdminError> {
    let count = i32::try_from(count).unwrap_or(i32::MAX);
    match cluster.broker(addr, &GetChanges { count, refused: refused.then_some(true) }).await {
        Err(failure) if failure.is_code(ResponseCode::RequestCodeNotSupported) => Ok(None),
        answer => {
            let mut entries: Vec<AuditEntry> = answer?.json()?;
            // Skua 0.3.0 always sends its changes.
            entries.retain(|it| it.action.starts_with("refuse") == refused);
            Ok(Some(entries))
        }
    }
}
