//! The bounded pool for handlers that may wait for the disk.
//!
//! Jobs run to their end even if their connection no longer needs the result, so a connection that
//! is not polled cannot block a thread. Connections take turns, and no client gets all threads.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};

use skua_protocol::service::ConnectionId;
use skua_protocol::share::{Holder, Part, give_way, may_take, room};
use skua_protocol::sync::lock;

/// Called exactly once, whether the job runs or is refused. Must not panic.
pub(crate) type Job = Box<dyn FnOnce(Turn) + Send>;

pub(crate) enum Turn {
    /// On a thread of the pool.
    Runs,
    Refused(Overloaded),
}

/// The pool's queue is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "[OVERLOAD]system busy, start flow control for a while, \
     requests waiting for the disk: {waiting}, limit: {limit}"
)]
pub(crate) struct Overloaded {
    pub waiting: usize,
    pub limit: usize,
}

pub(crate) struct BlockingPool {
    threads_max: usize,
    waiting_max: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Connections with waiting jobs. The first connection is served next.
    lanes: VecDeque<Lane>,
    waiting: usize,
    running: HashMap<Holder, u64>,
    threads: u64,
}

struct Lane {
    connection: ConnectionId,
    holder: Holder,
    jobs: VecDeque<Job>,
}

impl State {
    /// Removes and returns the next job that may start.
    fn next(&mut self, threads_max: usize) -> Option<(Holder, Job)> {
        let may_run = |lane: &Lane| {
            let own = self.running.get(&lane.holder).copied().unwrap_or(0);
            may_take(threads_max as u64, self.threads, own)
        };
        let at = self.lanes.iter().position(may_run)?;
        let mut lane = self.lanes.remove(at)?;
        let job = lane.jobs.pop_front()?;
        let holder = lane.holder.clone();
        if !lane.jobs.is_empty() {
            self.lanes.push_back(lane);
        }
        self.waiting -= 1;
        self.threads += 1;
        *self.running.entry(holder.clone()).or_default() += 1;
        Some((holder, job))
    }

    fn ended(&mut self, holder: &Holder) {
        self.threads -= 1;
        if let Some(running) = self.running.get_mut(holder) {
            *running -= 1;
            if *running == 0 {
                self.running.remove(holder);
            }
        }
    }

    /// Removes waiting jobs of the client that has most. Returns none if that client is `holder`.
    fn make_room(&mut self, holder: &Holder, waiting_max: usize) -> Vec<Job> {
        let parts = self.lanes.iter().enumerate().map(|(at, lane)| Part {
            holder: lane.holder.clone(),
            amount: lane.jobs.len() as u64,
            since: at as u64,
            id: lane.connection,
        });
        let gone = give_way(parts, room(waiting_max as u64));
        if gone.first().is_none_or(|largest| largest.holder == *holder) {
            return Vec::new();
        }
        let mut jobs = Vec::new();
        for part in gone {
            let lane = self.lanes.iter().position(|lane| lane.connection == part.id);
            jobs.extend(lane.and_then(|at| self.lanes.remove(at)).into_iter().flat_map(|l| l.jobs));
        }
        self.waiting -= jobs.len();
        jobs
    }
}

impl BlockingPool {
    pub fn new(threads_max: usize, waiting_max: usize) -> Arc<Self> {
        Arc::new(Self { threads_max: threads_max.max(1), waiting_max, state: Mutex::default() })
    }

    /// Runs `job` on a pool thread as soon as one is free. If too many jobs wait, refuses `job`, or
    /// jobs of the client that has most.
    pub fn submit(self: &Arc<Self>, connection: ConnectionId, holder: Holder, job: Job) {
        let mut refused = Vec::new();
        let mut state = self.lock();
        let (waiting, limit) = (state.waiting, self.waiting_max);
        let is_full = waiting >= limit && state.threads >= self.threads_max as u64;
        if is_full {
            refused = state.make_room(&holder, limit);
        }
        if is_full && refused.is_empty() {
            refused.push(job);
        } else {
            match state.lanes.iter_mut().find(|lane| lane.connection == connection) {
                Some(lane) => lane.jobs.push_back(job),
                None => state.lanes.push_back(Lane { connection, holder, jobs: [job].into() }),
            }
            state.waiting += 1;
        }
        let next = state.next(self.threads_max);
        drop(state);
        for job in refused {
            job(Turn::Refused(Overloaded { waiting, limit }));
        }
        if let Some((holder, job)) = next {
            let pool = Arc::clone(self);
            tokio::task::spawn_blocking(move || pool.work(holder, job));
        }
    }

    fn work(&self, mut holder: Holder, mut job: Job) {
        loop {
            job(Turn::Runs);
            let mut state = self.lock();
            state.ended(&holder);
            match state.next(self.threads_max) {
                Some(next) => (holder, job) = next,
                None => return,
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};

    use super::*;

    fn holder(last: u8) -> Holder {
        Holder::at([10, 0, 0, last].into())
    }

    /// A job that reports its start, and ends when the returned sender is dropped.
    fn job(name: u8, started: &Sender<(u8, bool)>) -> (Job, Sender<()>) {
        let (end, ended): (Sender<()>, Receiver<()>) = channel();
        let started = started.clone();
        let job = Box::new(move |turn: Turn| {
            let runs = matches!(turn, Turn::Runs);
            // The test may have ended.
            let _ = started.send((name, runs));
            if runs {
                let _ = ended.recv();
            }
        });
        (job, end)
    }

    #[tokio::test]
    async fn one_who_wants_all_threads_leaves_some_for_others_and_is_refused_first() {
        let pool = BlockingPool::new(16, 32);
        let (tell, told) = channel();
        let mut ends = Vec::new();
        let mut submit = |connection: u64, from: u8| {
            let (job, end) = job(from, &tell);
            pool.submit(ConnectionId(connection), holder(from), job);
            ends.push(end);
        };
        for connection in 0..14 {
            submit(connection, 1);
        }
        let first: Vec<_> = (0..14).map(|_| told.recv().expect("it starts")).collect();
        assert_eq!(first, [(1, true); 14]);
        submit(20, 1);
        submit(21, 2);
        assert_eq!(told.recv(), Ok((2, true)), "another has a thread at once");
        submit(22, 3);
        assert_eq!(told.recv(), Ok((3, true)));
        for connection in 100..140 {
            submit(connection, 1);
        }
        let refused: Vec<_> = told.try_iter().collect();
        assert_eq!(refused, [(1, false); 9], "the queue is full of its jobs");
        submit(200, 4);
        let refused: Vec<_> = told.try_iter().collect();
        assert_eq!(refused, [(1, false); 2], "another's job takes their place");
        drop(ends);
    }
}
