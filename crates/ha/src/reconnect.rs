//! The pause before a slave connects to its master again.

const INITIAL_BACKOFF_MS: u64 = 200;
const BACKOFF_MS_MAX: u64 = 1000;

/// The pauses between attempts: each is twice as long as the one before, up to one second.
///
/// The longest is short because a master that has come back may acknowledge nothing before its
/// slave follows it (Java waits 5 s each time).
#[derive(Clone, Copy, Debug)]
pub struct ReconnectBackoff {
    next_ms: u64,
}

impl Default for ReconnectBackoff {
    fn default() -> Self {
        Self { next_ms: INITIAL_BACKOFF_MS }
    }
}

impl ReconnectBackoff {
    /// The pause before the next attempt, in milliseconds.
    pub fn next_ms(&mut self) -> u64 {
        let pause = self.next_ms;
        self.next_ms = (pause * 2).min(BACKOFF_MS_MAX);
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A synchronous master refuses sends until its slave is back.
    #[test]
    fn a_slave_tries_every_second_however_long_its_master_was_away() {
        let mut pause = ReconnectBackoff::default();
        assert!((0..100).all(|_| pause.next_ms() <= 1000));
    }
}
