//! Keeps a reserve of file descriptors for files. Connections can use the others.
//!
//! The reserve has the highest numbers, and no connection of a client keeps one of them. The kernel gives each
//! new descriptor the lowest free number, so nothing has to be counted.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::time::Duration;

use rustix::process::{Resource, getrlimit};
use skua_protocol::quota::QuotaOwner;
use tokio::net::{TcpListener, TcpStream};

use crate::connection_memory::ConnectionMemory;

/// The reserve is this fraction of all descriptors, within the limits below.
const RESERVED_FDS_DIVISOR: u64 = 8;
const RESERVED_FDS_RANGE: std::ops::RangeInclusive<u64> = 64..=2048;
/// A new connection looks so often for a free number. Another port may take the numbers that an eviction frees.
const EVICTIONS_MAX: u32 = 10;
const POLLS_PER_EVICTION: u32 = 50;
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The reason for a client that [`admit`] refuses.
pub const TOO_FEW_DESCRIPTORS: &str =
    "the process has too few file descriptors left, and this client has most connections";

/// The kind of program that opened a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ConnectionPurpose {
    Clients,
    /// Health probes, slaves and members of the group. They are few and may use half the reserve.
    Internal,
}

/// Returns how many files this process may have open. Reads the limit each time, because other
/// processes can change it.
pub fn max() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

fn reserved() -> u64 {
    (max() / RESERVED_FDS_DIVISOR).clamp(*RESERVED_FDS_RANGE.start(), *RESERVED_FDS_RANGE.end())
}

/// The most connections that a port for upkeep may have, if its new `socket` shows that descriptors are short.
pub fn share_of_reserve(socket: &TcpStream) -> Option<usize> {
    is_reserved(socket, ConnectionPurpose::Clients).then(|| reserved() as usize / 4)
}

/// Returns true if the descriptor of a new connection belongs to the reserve.
fn is_reserved(socket: &impl AsRawFd, by: ConnectionPurpose) -> bool {
    let number = u64::try_from(socket.as_raw_fd()).unwrap_or(0);
    let (max, reserved) = (max(), reserved());
    let kept = if by == ConnectionPurpose::Clients { reserved } else { reserved / 2 };
    number >= max.saturating_sub(kept)
}

/// Returns a socket that a client has caused, accepted or dialled, with a number outside of the reserve. If none is free, the client with most
/// connections loses some. Returns `None` if that client is `holder`.
pub async fn admit(
    socket: TcpStream,
    holder: &QuotaOwner,
    connections: &ConnectionMemory,
) -> Option<TcpStream> {
    if !is_reserved(&socket, ConnectionPurpose::Clients) {
        return Some(socket);
    }
    let socket = socket.into_std().ok()?;
    for nth in 0..EVICTIONS_MAX * POLLS_PER_EVICTION {
        if nth % POLLS_PER_EVICTION == 0 && !connections.make_room(holder) {
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        let copy = socket.try_clone().ok();
        if let Some(copy) = copy.filter(|it| !is_reserved(it, ConnectionPurpose::Clients)) {
            return TcpStream::from_std(copy).ok();
        }
    }
    None
}

/// Accepts a connection on a port for upkeep. Closes connections for which there is no descriptor.
pub async fn accept(listener: &TcpListener) -> io::Result<(TcpStream, SocketAddr)> {
    loop {
        let (socket, addr) = listener.accept().await?;
        if !is_reserved(&socket, ConnectionPurpose::Internal) {
            return Ok((socket, addr));
        }
    }
}
