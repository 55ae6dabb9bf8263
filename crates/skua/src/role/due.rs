//! The thread for the broker's timed work. It sleeps until the next deadline.

use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

use skua_protocol::Millis;
use skua_protocol::sync::lock;

use crate::clock;

/// Longest sleep, so that a clock that goes back delays the work by no more than this.
pub const SLEEP_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Request {
    #[default]
    Nothing,
    Run,
    Stop,
}

#[derive(Default)]
pub struct Due {
    asked: Mutex<Request>,
    changed: Condvar,
}

impl Due {
    /// Lets the work run now.
    pub fn wake(&self) {
        self.ask(Request::Run);
    }

    /// Makes [`run`](Self::run) return.
    pub fn stop(&self) {
        self.ask(Request::Stop);
    }

    fn ask(&self, what: Request) {
        let mut asked = lock(&self.asked);
        if *asked != Request::Stop {
            *asked = what;
        }
        drop(asked);
        self.changed.notify_one();
    }

    /// Runs `work` at each deadline that it returns, and after each [`wake`](Self::wake), until
    /// [`stop`](Self::stop).
    pub fn run(&self, work: impl Fn(Millis) -> Option<Millis>) {
        loop {
            let sleep = work(clock::now()).map_or(SLEEP_MAX, clock::until).min(SLEEP_MAX);
            let asked = lock(&self.asked);
            let waited =
                self.changed.wait_timeout_while(asked, sleep, |asked| *asked == Request::Nothing);
            let (mut asked, _) = waited.unwrap_or_else(PoisonError::into_inner);
            match *asked {
                Request::Stop => return,
                _ => *asked = Request::Nothing,
            }
        }
    }
}
