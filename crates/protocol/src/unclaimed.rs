//! Long answers of peers that their callers have not taken yet.
//!
//! A server often calls a peer for one of its clients, and goes on only when that client reads. It cannot
//! stop the peer meanwhile, because the connection serves other calls, too. So these answers have a
//! limit, and the oldest one gives way. A caller that does not wait takes its answer at once.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use crate::service::PeerError;
use crate::sync::lock;

/// A shorter answer counts as a part of its request.
const UNCOUNTED_LEN_MAX: usize = 4096;

#[derive(Debug)]
pub struct UnclaimedAnswers {
    bytes_max: usize,
    held: Mutex<HeldAnswers>,
}

#[derive(Debug, Default)]
struct HeldAnswers {
    next: u64,
    bytes: usize,
    by_age: BTreeMap<u64, (usize, Box<dyn Any + Send>)>,
}

/// An answer on its way to its caller.
pub struct Unclaimed<T>(AnswerSlot<T>);

enum AnswerSlot<T> {
    Inline(T),
    Counted(AnswerGuard),
}

/// Frees an answer whose caller is gone.
struct AnswerGuard(Arc<UnclaimedAnswers>, u64);

impl UnclaimedAnswers {
    pub fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self { bytes_max, held: Mutex::default() })
    }

    /// Keeps an answer of `len` bytes. It always fits if it is the only one.
    pub fn hold<T: Send + 'static>(self: &Arc<Self>, answer: T, len: usize) -> Unclaimed<T> {
        if len <= UNCOUNTED_LEN_MAX {
            return Unclaimed::uncounted(answer);
        }
        let mut held = lock(&self.held);
        while held.bytes + len > self.bytes_max
            && let Some((_, (oldest_len, _))) = held.by_age.pop_first()
        {
            held.bytes -= oldest_len;
        }
        let number = held.next;
        (held.next, held.bytes) = (number + 1, held.bytes + len);
        held.by_age.insert(number, (len, Box::new(answer)));
        Unclaimed(AnswerSlot::Counted(AnswerGuard(self.clone(), number)))
    }
}

impl<T: 'static> Unclaimed<T> {
    /// For an answer that has another limit.
    pub fn uncounted(answer: T) -> Self {
        Self(AnswerSlot::Inline(answer))
    }

    /// Fails with [`PeerError::Dropped`] if newer answers have needed the memory.
    pub fn claim(self) -> Result<T, PeerError> {
        match self.0 {
            AnswerSlot::Inline(answer) => Ok(answer),
            AnswerSlot::Counted(guard) => {
                let answer = guard.take().and_then(|answer| answer.downcast().ok());
                answer.map(|answer| *answer).ok_or(PeerError::Dropped)
            }
        }
    }
}

impl AnswerGuard {
    fn take(&self) -> Option<Box<dyn Any + Send>> {
        let mut held = lock(&self.0.held);
        let (len, answer) = held.by_age.remove(&self.1)?;
        held.bytes -= len;
        Some(answer)
    }
}

impl Drop for AnswerGuard {
    fn drop(&mut self) {
        self.take();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_long_answer_gives_way() {
        let all = UnclaimedAnswers::new(25_000);
        let short = all.hold(0, 100);
        let [first, second, third] = [1, 2, 3].map(|answer| all.hold(answer, 10_000));
        drop(third);
        let fourth = all.hold(4, 10_000);
        let claimed = [short, first, second, fourth].map(Unclaimed::claim);
        assert_eq!(claimed, [Ok(0), Err(PeerError::Dropped), Ok(2), Ok(4)]);
        assert_eq!(all.hold(5, 1 << 20).claim(), Ok(5));
        assert_eq!(lock(&all.held).bytes, 0);
    }
}
