//! The load generator: keeps a number of jobs in flight on several connections, all on one thread.
//!
//! A job is one request, or several in a row that belong together. An implementation of [`Workload`]
//! makes the jobs. Clock, schedule, tally and report are the same for all.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Instant;

use crate::connection::{Connection, ConnectionError, WRITE_BUFFER_BYTES};
use crate::frames::ResponseFrame;
use crate::report::{BenchReport, CpuMeter, RunCounters, RunSettings};
use crate::schedule::{RequestSchedule, or_due};
use crate::timestamp;
use crate::{BenchError, RunLength};

/// The effect of an answer on its job.
pub(crate) enum JobStep {
    /// The job continues with the request that was written.
    Continue,
    /// The job is done, with this number of messages and of their bytes.
    Done { messages: u64, bytes: u64 },
    /// The server refused this number of messages.
    Refused { messages: u64 },
    /// There was nothing to do.
    Nothing,
}

/// The jobs of one connection.
pub(crate) trait Workload {
    /// Messages of each job, or 0 if only the answer tells.
    fn messages(&self) -> u64;

    /// False if no job can begin now.
    fn has_next(&self) -> bool {
        true
    }

    /// Writes the first request of a job that was due at `due`, in nanoseconds since 1970.
    fn begin(&mut self, slot: u32, due: i128, out: &mut Vec<u8>);

    /// Takes an answer and writes the next request of the same job, if there is one. `tally` is
    /// absent for answers that do not count, such as those of the warm-up.
    fn answered(
        &mut self,
        slot: u32,
        answer: &ResponseFrame<'_>,
        tally: Option<&mut RunCounters>,
        out: &mut Vec<u8>,
    ) -> JobStep;
}

/// A connection with its jobs and the number of them in flight.
pub(crate) struct ConnectionWorkload<J> {
    pub connection: Connection,
    pub jobs: J,
    pub slots: usize,
}

/// The state that all connections of a run share.
pub(crate) struct RunClock {
    start: Instant,
    pub measure_from: Instant,
    measure_until: Option<Instant>,
    /// Messages still to be sent or fetched.
    left: Cell<u64>,
    /// Set by the first connection that fails, so that the others stop too.
    broken: Cell<bool>,
    last_answer: Cell<Instant>,
}

impl RunClock {
    pub(crate) fn start(pace: &RunLength) -> Rc<Self> {
        let start = Instant::now();
        let measure_from = start + pace.warm_up;
        Rc::new(Self {
            start,
            measure_from,
            measure_until: pace.duration.map(|duration| measure_from + duration),
            left: Cell::new(pace.count.unwrap_or(u64::MAX)),
            broken: Cell::new(false),
            last_answer: Cell::new(measure_from),
        })
    }

    pub(crate) fn is_over(&self, now: Instant) -> bool {
        self.broken.get()
            || self.left.get() == 0
            || self.measure_until.is_some_and(|until| now >= until)
    }

    /// A run of a fixed time counts what is answered in that time; a run of a fixed number of
    /// messages counts all jobs that began after the warm-up.
    pub(crate) fn counts(&self, began: Instant, answered: Instant) -> bool {
        match self.measure_until {
            Some(until) => answered >= self.measure_from && answered <= until,
            None => began >= self.measure_from,
        }
    }

    pub(crate) fn take(&self, messages: u64) {
        self.left.set(self.left.get().saturating_sub(messages));
    }
}

/// Runs the jobs of all connections, `rate` of them a second if that is given. Returns the
/// connections too, because some servers forget a client that closes its connection.
pub(crate) async fn run<J: Workload + 'static>(
    shares: Vec<ConnectionWorkload<J>>,
    pace: &RunLength,
    rate: Option<u32>,
    what: &'static str,
    topic: String,
) -> Result<(BenchReport, Vec<Connection>), BenchError> {
    let in_flight = shares.iter().map(|share| share.slots).sum();
    let connections = shares.len();
    let mut brokers: Vec<String> =
        shares.iter().map(|share| share.connection.addr.clone()).collect();
    brokers.sort();
    brokers.dedup();
    let watch = CpuMeter::start(&pace.cpu_of);
    let clock = RunClock::start(pace);
    let mut tasks = Vec::with_capacity(connections);
    for (index, share) in shares.into_iter().enumerate() {
        let schedule = rate
            .map(|rate| RequestSchedule::new(clock.start, rate, index, connections))
            .transpose()
            .map_err(BenchError::Timer)?;
        tasks.push(tokio::task::spawn_local(drive(share, schedule, Rc::clone(&clock))));
    }
    let mut tally = RunCounters::new();
    let mut unanswered = 0;
    let mut failed = None;
    let mut held = Vec::with_capacity(connections);
    for task in tasks {
        let ended = task.await.map_err(|cause| BenchError::Task(cause.to_string()))?;
        tally.add(&ended.tally);
        unanswered += ended.unanswered;
        failed = failed.or(ended.failed);
        held.push(ended.connection);
    }
    if let Some(cause) = failed
        && tally.messages == 0
    {
        return Err(cause.into());
    }
    // A run that had nothing left to do ends with its last answer, before its time is over.
    let (now, last) = (Instant::now(), clock.last_answer.get());
    let until = clock.measure_until.filter(|until| *until <= now).unwrap_or(last);
    let setting = RunSettings { what, topic, brokers, in_flight, connections, watch, last };
    let measured = until.saturating_duration_since(clock.measure_from);
    Ok((BenchReport::new(setting, &tally, measured, unanswered), held))
}

struct ConnectionResult {
    connection: Connection,
    tally: RunCounters,
    unanswered: u64,
    failed: Option<ConnectionError>,
}

async fn drive<J: Workload>(
    share: ConnectionWorkload<J>,
    mut schedule: Option<RequestSchedule>,
    clock: Rc<RunClock>,
) -> ConnectionResult {
    let ConnectionWorkload { mut connection, mut jobs, slots } = share;
    let mut tally = RunCounters::new();
    let mut began = vec![clock.start; slots];
    let mut free: Vec<u32> = (0..slots as u32).rev().collect();
    let mut next_requests = Vec::new();
    let failed = loop {
        let (now, wall) = (Instant::now(), timestamp::now());
        let mut is_open = !clock.is_over(now);
        while is_open && jobs.has_next() && connection.output.len() < WRITE_BUFFER_BYTES {
            let Some(&slot) = free.last() else { break };
            let due = match &mut schedule {
                None => now,
                Some(schedule) => match schedule.take(now) {
                    Some(due) => due,
                    None => break,
                },
            };
            free.pop();
            began[slot as usize] = due;
            jobs.begin(
                slot,
                wall - now.duration_since(due).as_nanos() as i128,
                &mut connection.output,
            );
            if due >= clock.measure_from {
                clock.take(jobs.messages());
                is_open = clock.left.get() > 0;
            }
        }
        let may_begin = is_open && jobs.has_next() && !free.is_empty();
        if free.len() == slots && !may_begin {
            break None;
        }
        let answers = async {
            connection.flush()?;
            let take = |answer: &ResponseFrame<'_>, arrived: Instant| {
                let slot = answer.slot();
                let Some(&began) = began.get(slot) else { return };
                let counts = clock.counts(began, arrived);
                let counted = counts.then_some(&mut tally);
                match jobs.answered(slot as u32, answer, counted, &mut next_requests) {
                    JobStep::Continue => return,
                    JobStep::Done { messages, bytes } if counts => {
                        clock.last_answer.set(arrived);
                        if jobs.messages() == 0 {
                            clock.take(messages);
                        }
                        tally.done(messages, bytes, arrived.duration_since(began));
                    }
                    JobStep::Refused { messages } if counts => {
                        clock.last_answer.set(arrived);
                        tally.refused(answer, messages);
                    }
                    JobStep::Done { .. } | JobStep::Refused { .. } | JobStep::Nothing => {}
                }
                free.push(slot as u32);
            };
            connection.answers(take).await
        };
        // Only a schedule keeps a free slot waiting; otherwise the next event is an answer.
        if let Err(cause) = or_due(answers, schedule.as_ref().filter(|_| may_begin)).await {
            clock.broken.set(true);
            break Some(cause);
        }
        connection.output.append(&mut next_requests);
    };
    let unanswered = (slots - free.len()) as u64;
    ConnectionResult { connection, tally, unanswered, failed }
}
