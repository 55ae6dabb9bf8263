//! Reads the log of a Java broker, and compares it with the own log. A Java master compares nothing:
//! it continues at any offset that a slave names.

use std::io;
use std::ops::Range;
use std::time::Duration;

use skua_ha::{COMPARED_TAIL_LEN, LinkError, LogRange, checksum};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::ReplicationState;
use super::link::{DisconnectReason, tail};
use super::peer_log::survey;
use crate::runtime::Runtime;

/// The time limit of one answer, in milliseconds.
const RPC_TIMEOUT_MS: u64 = 3000;

/// Reads a range from the replication port at `addr`, as a slave would. Times out if the log does
/// not have the range.
pub(crate) async fn read_log(
    runtime: &Runtime,
    addr: &str,
    range: Range<u64>,
) -> io::Result<Vec<u8>> {
    let read = async {
        // Java takes offset 0 for "the last file". The first byte of a log is the highest byte of
        // a record's size, which is 0 below 16 MiB.
        let mut bytes = vec![0; usize::from(range.start == 0)];
        let mut at = range.start.max(1);
        let connected =
            runtime.network().connect(addr, Duration::from_millis(RPC_TIMEOUT_MS)).await;
        let (mut stream, _) = connected.map_err(io::Error::other)?;
        stream.write_u64(at).await?;
        stream.flush().await?;
        while at < range.end {
            let (offset, len) = (stream.read_u64().await?, stream.read_u32().await?);
            if offset != at {
                return Err(io::Error::other(format!("{addr} sends offset {offset}, not {at}")));
            }
            let mut frame = (&mut stream).take(u64::from(len).min(range.end - at));
            at += frame.read_to_end(&mut bytes).await? as u64;
        }
        Ok(bytes)
    };
    runtime.timeout(Duration::from_millis(RPC_TIMEOUT_MS), read).await?
}

/// Fails unless the master at `ha` has the end of the log `own`. `address` is the master's address
/// for requests. Sets `master` to the range of the master's log if a truncation may help.
pub(super) async fn compare(
    shared: &ReplicationState,
    ha: &str,
    address: Option<String>,
    own: LogRange,
    master: &mut Option<LogRange>,
) -> Result<(), DisconnectReason> {
    let runtime = &shared.parts.runtime;
    let mut from = own.end.saturating_sub(COMPARED_TAIL_LEN).max(own.min);
    let client = runtime.client();
    // Equal bytes are enough to follow, so replication needs no answer from this port.
    if let Some(address) = address
        && let Ok(log) = survey(&client, &address, RPC_TIMEOUT_MS).await
    {
        if log.is_skua {
            return Err(LinkError::LateHello.into());
        }
        if own.end < log.min {
            return Err(LinkError::TooFarBehind { end: own.end, min: log.min }.into());
        }
        *master = Some(LogRange { min: log.min, end: log.end });
        if own.end > log.end {
            return Err(LinkError::SlaveAhead { slave: own.end, master: log.end }.into());
        }
        from = from.max(log.min);
    }
    if checksum(&read_log(runtime, ha, from..own.end).await?) == tail(shared, from, own.end).await?
    {
        Ok(())
    } else {
        Err(LinkError::LogDiverged { end: own.end }.into())
    }
}
