//! The master's part: it serves its slave. When it starts, it first fetches missing records from
//! the slave.

use std::rc::Rc;

use skua_ha::{Admits, MasterAct, MasterLink, MasterRules, Progress, Span, checksum};
use skua_protocol::{Millis, PhysicalOffset};
use skua_store::Store;

use super::slave::End;
use super::{
    ByteSender, Either, HEARTBEAT_MS, HOUSEKEEPING_MS, Purpose, Receiver, Sent, either, group,
    slave, syncs,
};
use crate::history::What;
use crate::machine::{Machine, OPERATOR, Process};

/// Milliseconds between two checks for changed tables, which the slave is told about.
const VERSIONS_MS: i64 = 200;
/// Milliseconds that a master waits for a slave that may have more of the log.
const WAIT_MS: i64 = 5000;
/// Milliseconds between two checks for the slave.
const LOOK_MS: i64 = 100;
/// Milliseconds until an operator has an empty store filled from the slave.
const OPERATOR_COMES_MS: i64 = 3000;

/// The part of its log that a starting master may lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingLog {
    End,
    Everything,
}

/// The part of the log that a master may lack after its store was opened.
pub fn missing_log(master: &Machine, store: &Store) -> Option<MissingLog> {
    let slave = master.slave()?;
    let may_have_more = master.notes.slave_has_more.get();
    if may_have_more == Some(true) && store.recovered().was_killed {
        return Some(MissingLog::End);
    }
    let end = slave.process().map(|slave| slave.store.appended());
    if store.appended() == store.min_physical_offset() {
        return end.map(|_| MissingLog::Everything);
    }
    may_have_more?;
    end.filter(|end| *end > store.appended()).map(|_| MissingLog::End)
}

/// Starts the master's replication tasks, except the one that serves its slave.
pub fn begin(master: &Rc<Machine>, process: &Rc<Process>) {
    if let (Some(missing_log), Some(slave)) = (process.missing_log, master.slave()) {
        let taking = take_back(master.clone(), process.clone(), slave, missing_log);
        master.world.spawn(process.owner, taking);
    }
}

/// Fetches the missing records and then lets the broker serve.
async fn take_back(
    master: Rc<Machine>,
    process: Rc<Process>,
    from: Rc<Machine>,
    missing_log: MissingLog,
) {
    let world = master.world.clone();
    let store = &process.store;
    let before = store.appended();
    let began = world.now();
    let mut must = missing_log == MissingLog::Everything;
    if must {
        world.sleep(OPERATOR_COMES_MS).await;
    }
    loop {
        let taken = match from.process() {
            Some(other) if must || other.store.appended() > store.appended() => {
                let end = other.store.appended();
                match slave::take_back(&master, &process, &from, end).await {
                    None if must => slave::copy_tables_once(&process, &from).await,
                    None => true,
                    Some(End::Link(trouble, _)) => trouble.is_divergence() && !must,
                    Some(End::Other(_)) => false,
                }
            }
            Some(_) => true,
            None => false,
        };
        must &= !taken;
        if taken {
            process.broker.await_slaves(world.now().plus(WAIT_MS));
        }
        if taken || (!must && world.now() > began.plus(WAIT_MS)) {
            break;
        }
        world.sleep(LOOK_MS).await;
    }
    let marks = process.marks();
    let led = store.flush_now().map_err(|error| error.to_string()).and_then(|()| {
        while store.dispatch() > 0 {}
        master.notes.slave_has_more.set(Some(false));
        process.broker.lead(0, world.now()).map(drop).map_err(|error| error.to_string())
    });
    process.tell(marks, true);
    let (from, to) = (before.0, store.appended().0);
    match led {
        Ok(()) => {
            let text = format!("{} has got its log from {from} to {to} and serves", master.name);
            master.history.note(What::Note(text));
            master.look_at_disk();
        }
        Err(_) if master.disk.is_down() => master.look_at_disk(),
        Err(why) => {
            let text = format!("{} cannot serve and is started again: {why}", master.name);
            master.history.note(What::Note(text));
            world.clone().spawn(OPERATOR, async move {
                master.stop();
                world.sleep(1000).await;
                master.start();
            });
        }
    }
}

/// The part of the log that the other broker may have. With `SYNC_FLUSH` that is only what is on
/// the disk.
fn span(store: &Store) -> Span {
    Span { min: store.min_physical_offset().0, end: store.visible().0 }
}

/// The end of a connection that sends the log.
pub(super) async fn serve(
    master: Rc<Machine>,
    process: Rc<Process>,
    purpose: Purpose,
    received: Receiver<Sent>,
    writer: ByteSender,
) {
    let (world, store) = (&master.world, &process.store);
    process.tell(process.marks(), true);
    if store.flushed(store.appended()).await.is_err() {
        return;
    }
    let host = [127, 0, 0, 2];
    let port = 1024 + world.below(60_000) as u16;
    let trusted = process.replicas.trusted(host.into());
    let replica = (purpose == Purpose::Copy)
        .then(|| process.replicas.connected((host, port).into(), world.now()));
    let rules = MasterRules {
        batch: 32 << 10,
        heartbeat_ms: HEARTBEAT_MS,
        housekeeping_ms: HOUSEKEEPING_MS,
        bytes_per_second: None,
        group: group(&process, purpose),
        file_size: store.commit_log_file_size(),
        admits: Admits::Anyone,
    };
    let mut link = MasterLink::new(rules, trusted, world.now());
    let mut told = Millis(0);
    loop {
        let until = loop {
            match link.act(span(store), world.now()) {
                MasterAct::Write(bytes) => writer.write(bytes),
                MasterAct::Transfer { header, offset, len } => {
                    if replica.is_some() {
                        master.notes.slave_has_more.set(Some(!syncs(&process)));
                    }
                    let Ok(bytes) = store.log_bytes(PhysicalOffset(offset), len) else { return };
                    writer.write(header);
                    writer.write(bytes);
                }
                MasterAct::Tail { from, to } => {
                    let tail = store.log_bytes(PhysicalOffset(from), (to - from) as usize);
                    link.tail(tail.ok().map(|tail| checksum(&tail)));
                }
                MasterAct::Wait(until) => break until,
                MasterAct::Close(trouble, farewell) => {
                    farewell.into_iter().for_each(|bytes| writer.write(bytes));
                    if replica.is_some() && trouble.is_divergence() {
                        process.replicas.note_diverged(host.into(), &trouble.to_string());
                        master.history.note(What::Note(format!("the logs differ: {trouble}")));
                    }
                    return;
                }
            }
        };
        let now = world.now();
        if let Some(replica) = &replica {
            replica.update(Progress {
                acked: link.acked(),
                reported: link.reported(),
                sent: link.sent(),
                requested: link.requested(),
                broker_id: link.broker_id(),
                lag_ms: link.lag_ms(now),
                bytes_per_second: 0,
            });
        }
        let mut pause = until.since(now);
        if link.broker_id().is_some() && process.broker.is_master() {
            if now >= told.plus(VERSIONS_MS) {
                told = now;
                link.versions(process.broker.table_versions());
            }
            pause = pause.min(VERSIONS_MS);
        }
        let read = world.within(pause.max(1), either(received.next(), process.grown.wait())).await;
        match read {
            Some(Either::First(Some((arrives, bytes)))) => {
                world.sleep_until(arrives).await;
                link.received(&bytes, span(store), world.now());
            }
            Some(Either::First(None)) => return,
            Some(Either::Second(())) | None => {}
        }
    }
}
