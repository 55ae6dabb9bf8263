//! Decides when a slave copies its master's tables.

use std::rc::Rc;

use skua_broker::SlaveTables;

use super::slave::News;
use crate::machine::{Machine, Process};

/// Milliseconds between two copies of all tables.
const EVERYTHING_MS: i64 = 5000;
/// The shortest pause between two checks, in milliseconds.
const PAUSE_MS: i64 = 100;
/// Milliseconds between two copies of the timer's state, and between two searches for offsets that
/// were committed on this broker.
const TICK_MS: i64 = 1000;
/// Milliseconds between two checks whether the slave's log has the messages that the tables refer
/// to.
const LOG_LOOK_MS: i64 = 20;

pub async fn copy(slave: Rc<Machine>, process: Rc<Process>, master: String, news: Rc<News>) {
    let world = &slave.world;
    let mut tables = SlaveTables::new(process.broker.clone());
    let mut everything = world.now();
    let mut connection = 0;
    loop {
        if news.connection.get() != connection {
            connection = news.connection.get();
            tables.connected();
            everything = world.now();
        }
        if world.now() >= everything {
            tables.forget();
            everything = world.now().plus(EVERYTHING_MS);
        }
        let before = process.marks();
        if connection > 0 && tables.copy(&master, news.versions.get()).await.is_ok() {
            while tables.wait_for().is_some() && world.now() < everything {
                slave.disk.set_time(world.now());
                if let Some(progress) = tables.ready() {
                    match progress.apply(world.now()) {
                        Ok(has_ended) => {
                            tables.applied(has_ended);
                            let _ = tables.send_back(&master).await;
                        }
                        Err(_) => tables.failed(),
                    }
                    break;
                }
                world.sleep(LOG_LOOK_MS).await;
            }
        }
        // Saving a table flushes the log, which wakes dispatch in a real broker.
        process.tell(before, false);
        slave.look_at_disk();
        world.sleep(PAUSE_MS).await;
        world.within(TICK_MS, news.changed.wait()).await;
    }
}
