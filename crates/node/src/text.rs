//! Texts for logs and for other programs.

use std::fmt::Display;
use std::net::Ipv6Addr;

/// A host with a port, as other programs read it. IPv6 addresses get brackets.
pub fn host_and_port(host: &str, port: impl Display) -> String {
    match host.parse::<Ipv6Addr>() {
        Ok(ip) => format!("[{ip}]:{port}"),
        Err(_) => format!("{host}:{port}"),
    }
}

/// An error with its causes. Many errors have their cause in their own text; it is not repeated.
pub fn with_causes(error: &anyhow::Error) -> String {
    error.chain().skip(1).map(ToString::to_string).fold(error.to_string(), |text, cause| {
        if text.contains(&cause) { text } else { format!("{text}: {cause}") }
    })
}
