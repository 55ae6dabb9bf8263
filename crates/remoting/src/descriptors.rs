//! Keeps a reserve of file descriptors for files. Connections can use the others.
//!
//! The kernel gives each new descriptor the lowest free number. So the number of an accepted socket
//! shows how many descriptors are in use, and nothing has to be counted.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;

use rustix::process::{Resource, getrlimit};
use tokio::net::{TcpListener, TcpStream};

/// The reserve is this fraction of all descriptors, within the limits below.
const RESERVED_FDS_DIVISOR: u64 = 8;
const RESERVED_FDS_RANGE: std::ops::RangeInclusive<u64> = 64..=2048;

/// The kind of program that opened a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnectionPurpose {
    Clients,
    /// Health probes, slaves and members of the group. They are few and may use half the reserve.
    Internal,
}

/// Returns how many files this process may have open. Reads the limit each time, because other
/// processes can change it.
pub fn max() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Returns true if the descriptor of a new connection belongs to the reserve.
pub(crate) fn is_reserved(socket: &TcpStream, by: ConnectionPurpose) -> bool {
    let number = u64::try_from(socket.as_raw_fd()).unwrap_or(0);
    let max = max();
    let reserved =
        (max / RESERVED_FDS_DIVISOR).clamp(*RESERVED_FDS_RANGE.start(), *RESERVED_FDS_RANGE.end());
    let kept = if by == ConnectionPurpose::Clients { reserved } else { reserved / 2 };
    number >= max.saturating_sub(kept)
}

/// Returns true if no descriptor is left for a client's connection unless another connection
/// closes.
pub fn is_short(socket: &TcpStream) -> bool {
    is_reserved(socket, ConnectionPurpose::Clients)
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
