//! Requests at a fixed rate: the time at which each is due, and a timer that is more precise than
//! the runtime's.

use std::io;
use std::time::{Duration, Instant};

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use tokio::net::unix::pipe::Receiver;

use crate::connection::ConnectionError;

/// The times at which the requests of one connection are due, at equal intervals.
pub(crate) struct RequestSchedule {
    start: Instant,
    period: Duration,
    sent: u32,
    /// A timer descriptor, which becomes readable like a pipe.
    timer: Receiver,
}

impl RequestSchedule {
    /// The schedule of connection `index` of `connections`, which together send `rate` requests a
    /// second from `start` on.
    pub(crate) fn new(
        start: Instant,
        rate: u32,
        index: usize,
        connections: usize,
    ) -> io::Result<Self> {
        let between_all = Duration::from_secs(1) / rate.max(1);
        let count = u32::try_from(connections).unwrap_or(u32::MAX);
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        Ok(Self {
            start: start + between_all * u32::try_from(index).unwrap_or(0),
            period: between_all * count,
            sent: 0,
            timer: Receiver::from_owned_fd_unchecked(timerfd_create(
                TimerfdClockId::Monotonic,
                flags,
            )?)?,
        })
    }

    /// The time at which the next request is due.
    fn next(&self) -> Instant {
        self.start + self.period * self.sent
    }

    /// If the next request is due, returns its time and moves to the request after it.
    pub(crate) fn take(&mut self, now: Instant) -> Option<Instant> {
        let due = self.next();
        let come = due <= now;
        self.sent += u32::from(come);
        if self.sent == 1 << 20 {
            // Keeps the product in range.
            self.start = self.next();
            self.sent = 0;
        }
        come.then_some(due)
    }

    /// Waits until the next request is due.
    pub(crate) async fn wait(&self) -> io::Result<()> {
        loop {
            let left = self.next().saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(());
            }
            let it_value = Timespec {
                tv_sec: i64::try_from(left.as_secs()).unwrap_or(i64::MAX),
                tv_nsec: i64::from(left.subsec_nanos()),
            };
            let it_interval = Timespec { tv_sec: 0, tv_nsec: 0 };
            timerfd_settime(
                &self.timer,
                TimerfdTimerFlags::empty(),
                &Itimerspec { it_interval, it_value },
            )?;
            self.timer.readable().await?;
            // This read resets the descriptor. It fails if an earlier wait has done so.
            match self.timer.try_read(&mut [0; 8]) {
                Err(cause) if cause.kind() != io::ErrorKind::WouldBlock => return Err(cause),
                _ => {}
            }
        }
    }
}

/// Waits for an answer, or with a schedule until the next request is due. Sockets are read even if
/// a request is due already, because otherwise a connection that is late would never get an answer.
pub(crate) async fn or_due(
    answers: impl Future<Output = Result<(), ConnectionError>>,
    schedule: Option<&RequestSchedule>,
) -> Result<(), ConnectionError> {
    match schedule {
        None => answers.await,
        Some(schedule) => tokio::select! {
            biased;
            done = answers => done,
            due = async {
                if schedule.next() <= Instant::now() {
                    tokio::task::yield_now().await;
                }
                schedule.wait().await
            } => due.map_err(ConnectionError::Timer),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn requests_are_due_one_after_the_other() {
        let start = Instant::now();
        let mut schedule = RequestSchedule::new(start, 1000, 1, 2).expect("a timer");
        assert_eq!(schedule.take(start), None);
        let millis = Duration::from_millis;
        assert_eq!(schedule.take(start + millis(1)), Some(start + millis(1)));
        assert_eq!(schedule.take(start + millis(2)), None);
        assert_eq!(schedule.take(start + millis(9)), Some(start + millis(3)));
        schedule.wait().await.expect("a timer");
        assert!(schedule.take(Instant::now()).is_some());
    }
}
