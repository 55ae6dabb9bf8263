//! The time at which a message was due, written at the start of its body. Consumers calculate the
//! end-to-end time from it, because the message's own timestamp has only milliseconds.

use jiff::Timestamp;
use skua_protocol::Millis;

use crate::frames;

/// Placeholder at the start of a body; each send replaces it by `@` and nanoseconds in hex.
pub(crate) const TIMESTAMP_PLACEHOLDER: &str = "@0F1E2D3C4B5A6978";

/// Nanoseconds since 1970.
pub(crate) fn now() -> i128 {
    Timestamp::now().as_nanosecond()
}

pub(crate) fn now_ms() -> Millis {
    Millis(Timestamp::now().as_millisecond())
}

pub(crate) fn write(nanos: i128, out: &mut [u8; TIMESTAMP_PLACEHOLDER.len()]) {
    out[0] = b'@';
    frames::hex(nanos as u64, &mut out[1..]);
}

/// The time at the start of `body`, or `None` if the load generator did not send the message.
pub(crate) fn read(body: &[u8]) -> Option<i128> {
    let (mark, _) = body.split_first_chunk::<{ TIMESTAMP_PLACEHOLDER.len() }>()?;
    let hex = mark.strip_prefix(b"@")?;
    u64::from_str_radix(std::str::from_utf8(hex).ok()?, 16).ok().map(i128::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_read_as_it_was_written() {
        let now = now();
        let mut text = [0; TIMESTAMP_PLACEHOLDER.len()];
        write(now, &mut text);
        assert_eq!(read(&text), Some(now));
        assert_eq!(read(b"hello"), None);
    }
}
