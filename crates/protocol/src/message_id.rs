//! Message ids: the offset id, which says where a message is stored, and the unique id, which its
//! producer gave it (Java: `MessageDecoder`, `MessageClientIDSetter`).

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use bytestring::ByteString;

use crate::units::PhysicalOffset;

/// The most bytes of an id: an IPv6 address and twelve more bytes.
const MESSAGE_ID_BYTES_MAX: usize = 28;

/// A message id. Every answer to a send has one, so this type allocates no memory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct MessageId {
    /// Hexadecimal digits in upper case.
    digits: [u8; 2 * MESSAGE_ID_BYTES_MAX],
    len: u8,
}

impl MessageId {
    fn new(bytes: &[u8]) -> Self {
        const HEX_DIGITS: &[u8; 16] = b"0123456789ABCDEF";
        let mut digits = [0; 2 * MESSAGE_ID_BYTES_MAX];
        for (pair, byte) in digits.as_chunks_mut().0.iter_mut().zip(bytes) {
            *pair = [HEX_DIGITS[usize::from(byte >> 4)], HEX_DIGITS[usize::from(byte & 15)]];
        }
        Self { digits, len: 2 * bytes.len() as u8 }
    }
}

impl std::ops::Deref for MessageId {
    type Target = str;

    fn deref(&self) -> &str {
        std::str::from_utf8(&self.digits[..usize::from(self.len)]).expect("digits are ASCII")
    }
}

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self)
    }
}

impl fmt::Debug for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, f)
    }
}

impl From<MessageId> for String {
    fn from(id: MessageId) -> Self {
        (*id).to_owned()
    }
}

impl From<MessageId> for ByteString {
    fn from(id: MessageId) -> Self {
        (&*id).into()
    }
}

/// Why a text is not an offset message id.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MessageIdError {
    #[error("message id of {0} characters has neither 32 nor 56")]
    Length(usize),
    #[error("message id `{0}` is not hexadecimal")]
    NotHex(String),
}

/// Encodes IP, port (4 bytes) and physical offset as upper-case hexadecimal digits: 32 characters,
/// or 56 for IPv6. Clients connect to the address in the id, so it must be the advertised one.
pub fn offset_id(store_host: SocketAddr, offset: PhysicalOffset) -> MessageId {
    let mut bytes = [0u8; MESSAGE_ID_BYTES_MAX];
    let ip_len = put_ip(&mut bytes, store_host.ip());
    bytes[ip_len..ip_len + 4].copy_from_slice(&u32::from(store_host.port()).to_be_bytes());
    bytes[ip_len + 4..ip_len + 12].copy_from_slice(&offset.0.to_be_bytes());
    MessageId::new(&bytes[..ip_len + 12])
}

/// Whether a client can mean the record at `offset` when it writes `id`. Clients send offsets
/// together with ids, and after a power cut another message can be at the offset that a client
/// knows. A text that is no id fits every record, because RocketMQ does not look at it.
pub fn fits(id: &str, unique_id: Option<&str>, offset: PhysicalOffset) -> bool {
    // Ids of remoting clients have 32 or 56 digits, ids of gRPC clients 34.
    let is_id = id.len() >= 32 && id.bytes().all(|digit| digit.is_ascii_hexdigit());
    !is_id || unique_id == Some(id) || parse_offset_id(id).is_ok_and(|(_, at)| at == offset)
}

/// Reads an id that [`offset_id`] has made.
pub fn parse_offset_id(id: &str) -> Result<(SocketAddr, PhysicalOffset), MessageIdError> {
    if id.len() != 32 && id.len() != 56 {
        return Err(MessageIdError::Length(id.len()));
    }
    let mut bytes = [0u8; MESSAGE_ID_BYTES_MAX];
    for (byte, pair) in bytes.iter_mut().zip(id.as_bytes().chunks_exact(2)) {
        let digit = |at: usize| char::from(pair[at]).to_digit(16).map(|digit| digit as u8);
        match (digit(0), digit(1)) {
            (Some(high), Some(low)) => *byte = high << 4 | low,
            _ => return Err(MessageIdError::NotHex(id.to_owned())),
        }
    }
    let (ip, rest): (IpAddr, &[u8]) = if id.len() == 32 {
        let (ip, rest) = bytes.split_first_chunk::<4>().expect("there are 28 bytes");
        ((*ip).into(), rest)
    } else {
        let (ip, rest) = bytes.split_first_chunk::<16>().expect("there are 28 bytes");
        ((*ip).into(), rest)
    };
    // The port has four bytes in the id, but needs only two.
    let port = u16::from_be_bytes([rest[2], rest[3]]);
    let offset = rest[4..12].try_into().expect("the range has eight bytes");
    Ok((SocketAddr::new(ip, port), PhysicalOffset(u64::from_be_bytes(offset))))
}

/// The parts of unique ids that identify the producing process.
#[derive(Clone, Copy, Debug)]
pub struct UniqueIdSource {
    pub ip: IpAddr,
    pub process_id: u16,
    /// Java uses the hash of its class loader. Any number that does not change within the process
    /// is valid.
    pub salt: u32,
}

impl UniqueIdSource {
    /// Encodes IP, process, salt, time and counter as hexadecimal digits: 32 characters, or 56 for
    /// IPv6. `since_month_start` is in milliseconds of local time, because Java's mqadmin finds the
    /// day with it. `counter` must differ within a millisecond.
    pub fn id(&self, since_month_start: u32, counter: u16) -> MessageId {
        let mut bytes = [0u8; MESSAGE_ID_BYTES_MAX];
        let ip_len = put_ip(&mut bytes, self.ip);
        bytes[ip_len..ip_len + 2].copy_from_slice(&self.process_id.to_be_bytes());
        bytes[ip_len + 2..ip_len + 6].copy_from_slice(&self.salt.to_be_bytes());
        bytes[ip_len + 6..ip_len + 10].copy_from_slice(&since_month_start.to_be_bytes());
        bytes[ip_len + 10..ip_len + 12].copy_from_slice(&counter.to_be_bytes());
        MessageId::new(&bytes[..ip_len + 12])
    }
}

fn put_ip(bytes: &mut [u8; MESSAGE_ID_BYTES_MAX], ip: IpAddr) -> usize {
    match ip {
        IpAddr::V4(ip) => {
            bytes[..4].copy_from_slice(&ip.octets());
            4
        }
        IpAddr::V6(ip) => {
            bytes[..16].copy_from_slice(&ip.octets());
            16
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offset_ids_are_javas_and_read_back() {
        let id = "7F0000010000326F0000000000000113";
        let host = "127.0.0.1:12911".parse().unwrap();
        assert_eq!(&*offset_id(host, PhysicalOffset(0x113)), id);
        assert_eq!(parse_offset_id(id), Ok((host, PhysicalOffset(0x113))));
        let host = "[2001:db8::1]:10911".parse().unwrap();
        let id = offset_id(host, PhysicalOffset(u64::MAX));
        assert_eq!(id.len(), 56);
        assert_eq!(parse_offset_id(&id), Ok((host, PhysicalOffset(u64::MAX))));
    }

    #[test]
    fn what_is_no_offset_id_is_refused() {
        assert_eq!(parse_offset_id("7F"), Err(MessageIdError::Length(2)));
        let id = "é".repeat(16);
        assert_eq!(parse_offset_id(&id), Err(MessageIdError::NotHex(id)));
    }

    #[test]
    fn unique_ids_have_javas_length() {
        let source =
            UniqueIdSource { ip: "10.0.0.1".parse().unwrap(), process_id: 0x24c, salt: 0x830946 };
        assert_eq!(&*source.id(0x5a924c7, 1), "0A000001024C0083094605A924C70001");
        let source = UniqueIdSource { ip: "::1".parse().unwrap(), ..source };
        assert_eq!(source.id(0, 0).len(), 56);
    }
}
