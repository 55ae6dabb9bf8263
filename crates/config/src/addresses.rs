//! Addresses as `host:port`, and lists of them.

use std::net::Ipv6Addr;

/// The parts of `a:1;b:2`, without blanks and empty parts.
pub fn split(list: &str) -> impl Iterator<Item = &str> {
    list.split(';').map(str::trim).filter(|part| !part.is_empty())
}

/// Returns true if `text` is exactly one `host:port`. A list with a wrong separator is not, because
/// only an IPv6 address can contain a `:`.
pub fn is_valid(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let is_name = |name: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        !name.is_empty() && name.bytes().all(is_allowed)
    };
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let (ip, zone) = bare.split_once('%').unwrap_or((bare, "0"));
    let is_ipv6 = ip.parse::<Ipv6Addr>().is_ok() && is_name(zone);
    (is_name(host) || is_ipv6) && matches!(port.parse::<u16>(), Ok(1..))
}
