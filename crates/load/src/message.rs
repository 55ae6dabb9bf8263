//! Shared code of the loads that send messages: placeholders and bodies.

use crate::timestamp;

/// Placeholder of the time of sending, in milliseconds.
pub(crate) const BORN_TIME_PLACEHOLDER: &str = "1699999999999";

/// Printable bytes without early repetition. If there is room, they begin with [`timestamp::TIMESTAMP_PLACEHOLDER`].
pub(crate) fn payload(size: usize) -> Vec<u8> {
    nth_payload(size, 0)
}

/// Like [`payload`], with other bytes for each `nth`.
pub(crate) fn nth_payload(size: usize, nth: u32) -> Vec<u8> {
    let mut state = u64::from(nth) + 1;
    let letter = |_| b' ' + ((crate::numbers::random(&mut state) >> 33) % 95) as u8;
    let mut body: Vec<u8> = (0..size).map(letter).collect();
    if let Some(start) = body.get_mut(..timestamp::TIMESTAMP_PLACEHOLDER.len()) {
        start.copy_from_slice(timestamp::TIMESTAMP_PLACEHOLDER.as_bytes());
    }
    body
}
