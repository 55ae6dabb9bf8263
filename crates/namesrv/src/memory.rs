//! Counts the memory that peers make a name server keep.
//!
//! Each change estimates its growth first, and [`MemoryQuota::admit`] accepts or refuses it. Each part of
//! the name server has its own account, so that no part can take the memory of another.

use skua_protocol::Millis;

/// The time between two warnings that an account is full.
const WARN_INTERVAL_MS: i64 = 60_000;

/// The estimated bytes of one part of the name server, and their limit.
#[derive(Clone, Copy, Debug)]
pub struct MemoryQuota {
    name: &'static str,
    used: usize,
    limit: usize,
    refusals: u64,
    warned: Option<Millis>,
}

/// An error: a change does not fit into its account, and nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the name server's memory for {name} is full: {used} bytes are used, {wanted} more are needed, \
     and the limit is {limit}; remove entries, or give the name server more memory (memoryLimitMiB)"
)]
pub(crate) struct QuotaExceeded {
    name: &'static str,
    used: usize,
    wanted: usize,
    limit: usize,
}

/// An error: an answer would take too much memory, so it was not made.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this answer needs about {bytes} bytes, and the limit is {limit}; remove brokers or topics, or \
     give the name server more memory (memoryLimitMiB)"
)]
pub(crate) struct ResponseTooLong {
    bytes: usize,
    limit: usize,
}

/// The most bytes that one answer may need.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ResponseSizeLimit(pub usize);

impl ResponseSizeLimit {
    pub(crate) fn admit(self, bytes: usize) -> Result<(), ResponseTooLong> {
        if bytes <= self.0 { Ok(()) } else { Err(ResponseTooLong { bytes, limit: self.0 }) }
    }
}

impl MemoryQuota {
    pub(crate) fn new(name: &'static str, limit: usize) -> Self {
        Self { name, used: 0, limit, refusals: 0, warned: None }
    }

    pub fn name(&self) -> &'static str {
        self.name
    }

    pub fn used(&self) -> usize {
        self.used
    }

    pub fn limit(&self) -> usize {
        self.limit
    }

    /// The number of changes that did not fit.
    pub fn refusals(&self) -> u64 {
        self.refusals
    }

    /// No growth always fits, even if a file from an earlier run was over the limit.
    pub(crate) fn fits(&self, growth: usize) -> bool {
        growth <= self.limit.saturating_sub(self.used)
    }

    /// Decides whether a change may add `growth` bytes. The change itself then calls [`Self::replace`].
    pub(crate) fn admit(&mut self, growth: usize, now: Millis) -> Result<(), QuotaExceeded> {
        if self.fits(growth) {
            return Ok(());
        }
        let full =
            QuotaExceeded { name: self.name, used: self.used, wanted: growth, limit: self.limit };
        self.refusals += 1;
        if self.warned.is_none_or(|at| now.since(at).abs() >= WARN_INTERVAL_MS) {
            self.warned = Some(now);
            skua_coverage::warn!(refusals = self.refusals, "changes are refused, because {full}");
        }
        Err(full)
    }

    /// Records that `old` bytes were freed and `new` bytes were taken.
    pub(crate) fn replace(&mut self, old: usize, new: usize) {
        debug_assert!(old <= self.used, "{old} bytes of {} were not counted", self.name);
        self.used = self.used.saturating_sub(old) + new;
    }
}

/// The bytes of a text in a JSON answer. They are at least its bytes in memory.
pub(crate) fn text_bytes(text: &str) -> usize {
    let escaped = text.bytes().filter(|byte| matches!(byte, ..0x20 | b'"' | b'\\')).count();
    text.len() + 5 * escaped
}
