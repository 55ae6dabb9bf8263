//! The slave's part: it follows its master, truncates its log if the logs differ, and copies the
//! whole log again if it lags too far.

use std::cell::Cell;
use std::rc::Rc;

use skua_broker::{SearchStep, SlaveTables, SlaveView, TruncationSearch};
use skua_ha::{
    LinkError, Probe, ProbeAct, ReconnectPause, RefillRule, SlaveAct, SlaveLink, SlaveRules, Span,
    Versions, checksum,
};
use skua_protocol::PhysicalOffset;

use super::{
    Connection, Either, HEARTBEAT_MS, HOUSEKEEPING_MS, Purpose, either, group, syncs, tables,
};
use crate::history::What;
use crate::machine::{Machine, OPERATOR, Process};
use crate::world::channel::Signal;

const KNOCK_MS: i64 = 500;

/// News about the master from the slave's connection.
#[derive(Default)]
pub struct News {
    /// Counts connections.
    pub connection: Cell<u64>,
    pub versions: Cell<Option<Versions>>,
    pub changed: Signal,
}

/// Why a connection ended.
pub(super) enum End {
    /// The error, and the part of the log that the other broker has.
    Link(LinkError, Option<Span>),
    Other(String),
}

impl<E: std::error::Error> From<E> for End {
    fn from(error: E) -> Self {
        Self::Other(error.to_string())
    }
}

/// Starts the slave's replication tasks.
pub fn begin(slave: &Rc<Machine>, process: &Rc<Process>, master: &Rc<Machine>) {
    let news = Rc::new(News::default());
    let copying = tables::copy(slave.clone(), process.clone(), master.addr(), news.clone());
    slave.world.spawn(process.owner, copying);
    let following = follow(slave.clone(), process.clone(), master.clone(), news);
    slave.world.spawn(process.owner, following);
}

async fn follow(slave: Rc<Machine>, process: Rc<Process>, master: Rc<Machine>, news: Rc<News>) {
    let world = &slave.world;
    let mut pause = ReconnectPause::default();
    loop {
        let before = process.store.appended();
        let Err(end) = connection(&slave, &process, &master, Purpose::Copy, &news).await;
        process.broker.set_slave_view(SlaveView::default());
        if process.store.appended() > before {
            pause = ReconnectPause::default();
        }
        match end {
            End::Link(trouble, master_log) => {
                let (name, why) = (slave.name.clone(), trouble.to_string());
                slave.history.note(What::ReplicationEnds { slave: name, why });
                match mend(&slave, &process, &master, &trouble, master_log).await {
                    Ok(true) => {
                        // The process ends and starts again.
                        let slave = slave.clone();
                        return world.spawn(OPERATOR, async move {
                            slave.stop();
                            slave.start();
                        });
                    }
                    Ok(false) => {}
                    Err(End::Other(why)) => slave.history.note(What::Note(why)),
                    Err(End::Link(trouble, _)) => {
                        slave.history.note(What::Note(trouble.to_string()));
                    }
                }
            }
            End::Other(_) => {}
        }
        slave.look_at_disk();
        world.sleep(pause.next_ms() as i64).await;
    }
}

/// Prepares the next start to truncate the log or to replace the store, if the default
/// configuration allows that. Returns true if the process must restart now.
async fn mend(
    slave: &Rc<Machine>,
    process: &Rc<Process>,
    master: &Rc<Machine>,
    trouble: &LinkError,
    master_log: Option<Span>,
) -> Result<bool, End> {
    let rule = RefillRule::Behind;
    let note = |text: String| slave.history.note(What::Note(format!("{}: {text}", slave.name)));
    let store = &process.store;
    if let (true, Some(log)) = (rule.cuts(trouble, master_log), master_log) {
        let mut step = TruncationSearch::begin(store, log)?;
        loop {
            let search = match step {
                SearchStep::Ask(search) => search,
                SearchStep::Cut { at, end } => {
                    note(format!("its log is truncated from {end} to {at}"));
                    slave.notes.cut.set(Some(at));
                    return Ok(true);
                }
                SearchStep::Refused(why) => {
                    note(format!("its log is not truncated: {why}"));
                    break;
                }
                SearchStep::Nothing => return Ok(false),
            };
            let told = probe(
                process,
                master,
                Probe::new(
                    rules(process, Purpose::Copy),
                    search.divergence(),
                    log,
                    slave.world.now(),
                ),
            )
            .await?;
            step = search.answered(told);
        }
    }
    let is_refilled = rule.allows(trouble, master_log).is_some();
    if is_refilled {
        note("its store is set aside, and the master's log is copied".to_owned());
        slave.notes.refill.set(true);
    }
    Ok(is_refilled)
}

/// Asks the master about one offset.
async fn probe(
    process: &Rc<Process>,
    master: &Rc<Machine>,
    mut probe: Probe,
) -> Result<skua_ha::ProbeResult, End> {
    let (world, store) = (&master.world, &process.store);
    let connection = Connection::open(master, Purpose::Copy).ok_or_else(refused)?;
    loop {
        let until = match probe.act(world.now()) {
            ProbeAct::Write(bytes) => {
                connection.writer.write(bytes);
                continue;
            }
            ProbeAct::Tail { from, to } => {
                let tail = store.log_bytes(PhysicalOffset(from), (to - from) as usize)?;
                probe.tail(from, checksum(&tail));
                continue;
            }
            ProbeAct::Own { offset, len } => {
                probe.own(&store.log_bytes(PhysicalOffset(offset), len)?);
                continue;
            }
            ProbeAct::Done(told) => return Ok(told),
            ProbeAct::Close(trouble) => return Err(End::Link(trouble, None)),
            ProbeAct::Wait(until) => until,
        };
        let pause = until.since(world.now()).max(1);
        match world.within(pause, connection.from.next()).await {
            Some(Some((arrives, bytes))) => {
                world.sleep_until(arrives).await;
                probe.received(&bytes, world.now());
            }
            Some(None) => return Err(End::Other("the connection broke".to_owned())),
            None => {}
        }
    }
}

fn refused() -> End {
    End::Other("nobody serves there".to_owned())
}

/// Fetches the log from a slave up to `end`, for a master that has just started. Returns the reason
/// if that fails.
pub(super) async fn take_back(
    master: &Rc<Machine>,
    process: &Rc<Process>,
    from: &Rc<Machine>,
    end: PhysicalOffset,
) -> Option<End> {
    let news = News::default();
    let follows = connection(master, process, from, Purpose::TakeBack, &news);
    let arrives = async {
        while process.store.appended() < end {
            master.world.sleep(5).await;
        }
    };
    match either(follows, arrives).await {
        Either::First(Err(end)) => Some(end),
        Either::Second(()) => None,
    }
}

/// Copies all tables once, for a broker that is about to become master.
pub(super) async fn copy_tables_once(process: &Rc<Process>, from: &Rc<Machine>) -> bool {
    let mut tables = SlaveTables::for_takeover(process.broker.clone());
    if tables.copy(&from.addr(), None).await.is_err() {
        return false;
    }
    let world = &from.world;
    let log_comes = async {
        loop {
            match tables.ready() {
                Some(progress) => return progress.apply(world.now()).is_ok(),
                None => world.sleep(5).await,
            }
        }
    };
    world.within(1000, log_comes).await == Some(true)
}

fn rules(process: &Process, purpose: Purpose) -> SlaveRules {
    let file_size = process.store.commit_log_file_size();
    SlaveRules {
        heartbeat_ms: HEARTBEAT_MS,
        housekeeping_ms: HOUSEKEEPING_MS,
        knock_ms: KNOCK_MS,
        group: group(process, purpose),
        broker_id: process.broker.role().id().max(1),
        file_size,
        check_crc: true,
        record_max: file_size as usize,
        key: None,
    }
}

/// Appends what the other broker sends until the connection ends.
async fn connection(
    own: &Rc<Machine>,
    process: &Rc<Process>,
    from: &Rc<Machine>,
    purpose: Purpose,
    news: &News,
) -> Result<std::convert::Infallible, End> {
    let (world, store) = (&own.world, &process.store);
    let syncs = syncs(process);
    if syncs {
        process.tell(process.marks(), true);
        store.flushed(store.appended()).await?;
    }
    let connection = Connection::open(from, purpose).ok_or_else(refused)?;
    let span = Span { min: store.min_physical_offset().0, end: store.appended().0 };
    let mut link = SlaveLink::new(rules(process, purpose), span, world.now());
    news.connection.set(news.connection.get() + 1);
    news.versions.set(None);
    news.changed.give();
    process.broker.set_slave_view(SlaveView { connected: true, ..SlaveView::default() });
    let mut is_empty = span.end == 0;
    loop {
        let before = process.marks();
        own.disk.set_time(world.now());
        while let Some(piece) = link.take() {
            let offset = PhysicalOffset(piece.offset);
            if std::mem::take(&mut is_empty) {
                store.begin_at(offset)?;
            }
            store.append_copy(offset, &piece.bytes)?;
        }
        let held = if syncs { store.flushed_offset() } else { store.appended() };
        let until = loop {
            match link.act(held.0, world.now()) {
                SlaveAct::Write(bytes) => connection.writer.write(bytes),
                SlaveAct::Tail { from } => {
                    let tail = store.log_bytes(PhysicalOffset(from), (span.end - from) as usize)?;
                    link.tail(from, checksum(&tail));
                }
                SlaveAct::Wait(until) => break until,
                SlaveAct::Close(trouble) => return Err(End::Link(trouble, link.master_log())),
            }
        };
        if let Some(versions) = link.take_versions() {
            news.versions.set(Some(versions));
            news.changed.give();
        }
        // With `SYNC_FLUSH` the master learns only about messages on this disk.
        let waits = syncs && store.flushed_offset() < store.appended();
        process.tell(before, waits);
        own.look_at_disk();
        let flushes = async {
            match waits {
                true => store.flushed(store.appended()).await,
                false => std::future::pending().await,
            }
        };
        let pause = until.since(world.now()).max(1);
        match world.within(pause, either(connection.from.next(), flushes)).await {
            Some(Either::First(Some((arrives, bytes)))) => {
                world.sleep_until(arrives).await;
                link.received(&bytes, world.now());
            }
            Some(Either::First(None)) => {
                return Err(End::Other("the connection broke".to_owned()));
            }
            Some(Either::Second(flushed)) => flushed?,
            None => {}
        }
    }
}
