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
    let count = i32::try_from(count).unwrap_or(i32::MAX);
    match cluster.broker(addr, &GetChanges { count }).await {
        Err(failure) if failure.is_code(ResponseCode::RequestCodeNotSupported) => {
            Err(AdminError::other(format!("the broker at {addr} has no audit log")))
        }
        answer => answer?.json(),
    }
}
