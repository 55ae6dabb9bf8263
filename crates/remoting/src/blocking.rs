//! The bounded pool for handlers that may wait for the disk.
//!
//! Jobs run to their end even if their connection no longer needs the result, so a connection that
//! is not polled cannot block a thread. Clients take turns, and so do the connections of a client.
//! No client gets all threads.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};

use skua_protocol::quota::{QuotaOwner, QuotaUsage, evict, may_take, room};
use skua_protocol::service::ConnectionId;
use skua_protocol::sync::lock;
use skua_protocol::{Command, ResponseCode};

use crate::RemotingMetrics;

/// Called once, whether the job runs or is refused. Only [`BlockingPool::cancel`] drops it.
pub(crate) type Job = Box<dyn FnOnce(JobAdmission) + Send>;

pub(crate) enum JobAdmission {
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

impl Overloaded {
    /// Counts the refusal of a request, and returns its answer.
    pub(crate) fn refusal(self, metrics: &RemotingMetrics) -> Command {
        RemotingMetrics::add(&metrics.overloads, 1);
        Command::error(ResponseCode::SystemBusy, self.to_string())
    }
}

#[derive(Clone, Copy)]
struct ThreadLimits {
    all: u64,
    per_client: u64,
}

pub(crate) struct BlockingPool {
    threads: ThreadLimits,
    waiting_max: usize,
    state: Mutex<BlockingPoolState>,
}

#[derive(Default)]
struct BlockingPoolState {
    /// Clients with waiting jobs. The first client is served next.
    turns: VecDeque<QuotaOwner>,
    clients: HashMap<QuotaOwner, ClientJobQueues>,
    waiting: usize,
    running: HashMap<QuotaOwner, u64>,
    threads: u64,
    /// Counts the clients and jobs that were looked at.
    #[cfg(test)]
    visits: usize,
}

/// The waiting jobs of one client.
#[derive(Default)]
struct ClientJobQueues {
    /// Its connections with waiting jobs. The first connection is served next.
    turns: VecDeque<ConnectionId>,
    jobs: HashMap<ConnectionId, VecDeque<Job>>,
    waiting: usize,
}

impl ClientJobQueues {
    fn push(&mut self, connection: ConnectionId, job: Job) {
        let jobs = self.jobs.entry(connection).or_default();
        if jobs.is_empty() {
            self.turns.push_back(connection);
        }
        jobs.push_back(job);
        self.waiting += 1;
    }

    fn pop(&mut self) -> Option<Job> {
        let connection = self.turns.pop_front()?;
        let mut jobs = self.jobs.remove(&connection)?;
        let job = jobs.pop_front()?;
        if !jobs.is_empty() {
            self.turns.push_back(connection);
            self.jobs.insert(connection, jobs);
        }
        self.waiting -= 1;
        Some(job)
    }
}

impl BlockingPoolState {
    fn push(&mut self, connection: ConnectionId, holder: QuotaOwner, job: Job) {
        let lanes = self.clients.entry(holder.clone()).or_default();
        if lanes.waiting == 0 {
            self.turns.push_back(holder);
        }
        lanes.push(connection, job);
        self.waiting += 1;
    }

    /// Removes a job of this client, and the client with its last job.
    fn pop(&mut self, holder: &QuotaOwner) -> Option<Job> {
        let lanes = self.clients.get_mut(holder)?;
        let job = lanes.pop()?;
        if lanes.waiting == 0 {
            self.clients.remove(holder);
        }
        self.waiting -= 1;
        Some(job)
    }

    fn may_start(&self, holder: &QuotaOwner, limits: ThreadLimits) -> bool {
        let own = self.running.get(holder).copied().unwrap_or(0);
        own < limits.per_client && may_take(limits.all, self.threads, own)
    }

    /// Removes the waiting jobs of a connection of this client.
    fn remove(&mut self, connection: ConnectionId, holder: &QuotaOwner) -> Option<VecDeque<Job>> {
        let lanes = self.clients.get_mut(holder)?;
        let jobs = lanes.jobs.remove(&connection)?;
        lanes.turns.retain(|other| *other != connection);
        lanes.waiting -= jobs.len();
        self.waiting -= jobs.len();
        if lanes.waiting == 0 {
            self.clients.remove(holder);
            self.turns.retain(|other| other != holder);
        }
        Some(jobs)
    }

    /// Removes and returns the next job that may start.
    fn next(&mut self, limits: ThreadLimits) -> Option<(QuotaOwner, Job)> {
        if self.threads >= limits.all {
            return None;
        }
        // Only clients with running jobs are skipped, so the search is short.
        let at = self.turns.iter().position(|holder| self.may_start(holder, limits));
        #[cfg(test)]
        {
            self.visits += at.map_or(self.turns.len(), |at| at + 1);
        }
        let holder = self.turns.remove(at?)?;
        let job = self.pop(&holder)?;
        if self.clients.contains_key(&holder) {
            self.turns.push_back(holder.clone());
        }
        self.threads += 1;
        *self.running.entry(holder.clone()).or_default() += 1;
        Some((holder, job))
    }

    fn ended(&mut self, holder: &QuotaOwner) {
        self.threads -= 1;
        if let Some(running) = self.running.get_mut(holder) {
            *running -= 1;
            if *running == 0 {
                self.running.remove(holder);
            }
        }
    }

    /// Removes waiting jobs of the clients that have most. Returns none if `holder` has at least the
    /// average, so that each search frees many places.
    fn make_room(&mut self, holder: &QuotaOwner, waiting_max: usize) -> Vec<Job> {
        let own = self.clients.get(holder).map_or(0, |lanes| lanes.waiting);
        if own * self.clients.len() >= self.waiting {
            return Vec::new();
        }
        #[cfg(test)]
        {
            self.visits += self.waiting;
        }
        let parts = self.turns.iter().flat_map(|holder| {
            let part = QuotaUsage { holder: holder.clone(), amount: 1, since: 0, id: () };
            std::iter::repeat_n(part, self.clients[holder].waiting)
        });
        let gone = evict(parts, room(waiting_max as u64));
        let jobs = gone.iter().filter_map(|part| self.pop(&part.holder)).collect();
        self.turns.retain(|holder| self.clients.contains_key(holder));
        jobs
    }
}

impl BlockingPool {
    pub(crate) fn new(threads_max: usize, waiting_max: usize) -> Arc<Self> {
        let all = threads_max.max(1) as u64;
        let threads = ThreadLimits { all, per_client: all };
        Arc::new(Self { threads, waiting_max, state: Mutex::default() })
    }

    /// The pool for [reports](crate::in_flight::ResponseContext::is_report). It has few threads, because
    /// each may need as much memory as a table before its answer is counted.
    pub(crate) fn for_reports(waiting_max: usize) -> Arc<Self> {
        let threads = ThreadLimits { all: 4, per_client: 2 };
        Arc::new(Self { threads, waiting_max, state: Mutex::default() })
    }

    /// Runs `job` on a pool thread as soon as one is free. If too many jobs wait, refuses `job`, or
    /// jobs of the client that has most.
    pub(crate) fn submit(self: &Arc<Self>, connection: ConnectionId, holder: QuotaOwner, job: Job) {
        let mut refused = Vec::new();
        let mut state = self.lock();
        let (waiting, limit) = (state.waiting, self.waiting_max);
        let is_full = waiting >= limit && !state.may_start(&holder, self.threads);
        if is_full {
            refused = state.make_room(&holder, limit);
        }
        if is_full && refused.is_empty() {
            refused.push(job);
        } else {
            state.push(connection, holder, job);
        }
        let next = state.next(self.threads);
        drop(state);
        for job in refused {
            job(JobAdmission::Refused(Overloaded { waiting, limit }));
        }
        if let Some((holder, job)) = next {
            let pool = Arc::clone(self);
            tokio::task::spawn_blocking(move || pool.work(holder, job));
        }
    }

    /// Drops the waiting jobs of a connection that has ended.
    pub(crate) fn cancel(&self, connection: ConnectionId, holder: &QuotaOwner) {
        let jobs = self.lock().remove(connection, holder);
        // The jobs may own much, so they are dropped without the lock.
        drop(jobs);
    }

    fn work(&self, mut holder: QuotaOwner, mut job: Job) {
        loop {
            job(JobAdmission::Runs);
            let mut state = self.lock();
            state.ended(&holder);
            match state.next(self.threads) {
                Some(next) => (holder, job) = next,
                None => return,
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, BlockingPoolState> {
        lock(&self.state)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};

    use super::*;

    fn holder(last: u8) -> QuotaOwner {
        QuotaOwner::at([10, 0, 0, last].into())
    }

    /// A job that reports its start, and ends when the returned sender is dropped.
    fn job(name: u8, started: &Sender<(u8, bool)>) -> (Job, Sender<()>) {
        let (end, ended): (Sender<()>, Receiver<()>) = channel();
        let started = started.clone();
        let job = Box::new(move |turn: JobAdmission| {
            let runs = matches!(turn, JobAdmission::Runs);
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

    #[tokio::test]
    async fn a_job_does_not_visit_the_other_connections() {
        for clients in [1, 200] {
            let visits = |connections: u64| {
                let pool = BlockingPool::new(16, connections as usize / 2);
                let (tell, _told) = channel();
                let submit = |connection| {
                    let (job, end) = job(0, &tell);
                    pool.submit(
                        ConnectionId(connection),
                        holder((connection % clients) as u8),
                        job,
                    );
                    end
                };
                let _ends: Vec<_> = (0..connections).map(submit).collect();
                pool.lock().visits as u64 / connections
            };
            let (few, many) = (visits(1_000), visits(10_000));
            assert!(few <= 16 && many <= 16, "{clients} clients: {few} and {many} for each job");
        }
    }
}
