//! Decides when a slave copies its master's tables ([`SlaveTables`]): as often as RocketMQ's slaves
//! do, and from a Skua master as soon as a table has changed.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use skua_broker::{Broker, CopiedProgress, MasterAddresses, SlaveTables};
use tokio::sync::watch;

use super::MasterNews;
use crate::known_master::KnownMaster;
use crate::runtime::Runtime;

/// How often all tables are copied even if nothing seems to have changed. Java's slaves use 60 s.
const EVERYTHING: Duration = Duration::from_secs(5);
/// The shortest pause between two checks. The pause is also at least `PAUSE_FACTOR` times as long
/// as the last copy took.
const PAUSE: Duration = Duration::from_millis(100);
const PAUSE_FACTOR: u32 = 10;
/// How often a Skua master's timer is copied, and offsets that were committed at this slave are
/// looked for.
const TICK: Duration = Duration::from_millis(500);
/// How often a slave checks whether its log has the messages that the copied tables refer to.
const LOG_LOOK: Duration = Duration::from_millis(5);
/// How long a broker that is about to become master waits for those messages.
const ONCE: Duration = Duration::from_secs(1);

pub(super) async fn copy(
    runtime: Runtime,
    broker: Arc<Broker>,
    addresses: KnownMaster,
    mut news: watch::Receiver<MasterNews>,
) {
    let tables = SlaveTables::new(broker.clone());
    let mut copies = Copies { runtime: runtime.clone(), tables, broker, was_well: None };
    let mut everything = runtime.instant();
    let mut connection = 0;
    loop {
        let began = runtime.instant();
        let told = *news.borrow_and_update();
        if told.connection != connection {
            connection = told.connection;
            copies.tables.connected();
            everything = began;
        }
        if began >= everything {
            copies.tables.forget();
            everything = began + EVERYTHING;
        }
        let addr = address(&addresses.get()).filter(|_| told.follows);
        match &addr {
            Some(addr) => match copies.tables.copy(addr, told.versions).await {
                Ok(()) => copies.take_ready(addr).await,
                Err(error) => copies.tell(addr, Err(error.into())),
            },
            None => copies.adopt_topics().await,
        }
        let pause = PAUSE.max(runtime.elapsed(began) * PAUSE_FACTOR).min(EVERYTHING);
        let next = runtime.instant() + pause;
        while let (Some(addr), true) = (&addr, copies.tables.wait_for().is_some()) {
            let now = runtime.instant();
            if now >= everything || (now >= next && news.has_changed().unwrap_or(true)) {
                break;
            }
            runtime.sleep(LOG_LOOK).await;
            copies.take_ready(addr).await;
        }
        runtime.sleep_until(next).await;
        if copies.tables.wait_for().is_some() {
            continue;
        }
        tokio::select! {
            biased;
            changed = news.changed() => if changed.is_err() { return },
            () = runtime.sleep_until(everything) => {}
            // Nobody wakes this task for offsets committed here or for changes of the master's
            // timer. A master that does not send versions is asked less often, because each time
            // all tables are copied.
            () = runtime.sleep(TICK), if told.versions.is_some() => {}
        }
    }
}

/// The master's address for requests. A slave that knows only `haMasterAddress` uses the port
/// before it, because RocketMQ's default for `haListenPort` is the port after the broker's.
fn address(addresses: &MasterAddresses) -> Option<String> {
    addresses.address.clone().or_else(|| {
        let (host, port) = addresses.ha.as_deref()?.rsplit_once(':')?;
        let port: u16 = port.parse().ok()?;
        Some(format!("{host}:{}", port.checked_sub(1)?))
    })
}

struct Copies {
    runtime: Runtime,
    broker: Arc<Broker>,
    tables: SlaveTables,
    was_well: Option<bool>,
}

impl Copies {
    /// Uses copied tables as soon as the log has the messages that they refer to.
    async fn take_ready(&mut self, addr: &str) {
        let taken = match self.tables.ready() {
            Some(progress) => self.take(progress, addr).await,
            None => Ok(()),
        };
        if taken.is_err() {
            self.tables.failed();
        }
        self.tell(addr, taken);
    }

    async fn take(&mut self, progress: CopiedProgress, addr: &str) -> anyhow::Result<()> {
        let has_ended = apply(&self.runtime, progress).await?;
        self.tables.applied(has_ended);
        self.tables.send_back(addr).await.context("offsets committed here")
    }

    /// Adds topics of new messages while the slave cannot copy tables from its master.
    async fn adopt_topics(&mut self) {
        let runtime = &self.runtime;
        let Some(from) = self.tables.adopt_from() else { return };
        let broker = self.broker.clone();
        let adopting =
            runtime.spawn_blocking(move |runtime| broker.adopt_topics(from, runtime.now()));
        match adopting.await {
            Ok(Ok(end)) => self.tables.adopted(end),
            Ok(Err(error)) => {
                tracing::warn!(%error, "the search for topics of new messages failed")
            }
            Err(error) => tracing::error!(%error, "the search for topics of new messages failed"),
        }
    }

    fn tell(&mut self, addr: &str, copied: anyhow::Result<()>) {
        let well = copied.is_ok();
        if self.was_well.replace(well) != Some(well) {
            match copied {
                Ok(()) => tracing::info!(master = addr, "the master's tables are copied"),
                Err(error) => {
                    let error = crate::text::with_causes(&error);
                    tracing::warn!(master = addr, error, "the master's tables cannot be copied");
                }
            }
        }
    }
}

async fn apply(runtime: &Runtime, progress: CopiedProgress) -> anyhow::Result<bool> {
    let taking = runtime.spawn_blocking(move |runtime| progress.apply(runtime.now()));
    Ok(taking.await??)
}

/// Copies all tables once, for a broker that is about to become master.
pub(crate) async fn copy_once(
    runtime: &Runtime,
    broker: Arc<Broker>,
    addr: &str,
) -> anyhow::Result<()> {
    let mut tables = SlaveTables::for_takeover(broker);
    tables.copy(addr, None).await?;
    let began = runtime.instant();
    loop {
        if let Some(progress) = tables.ready() {
            return apply(runtime, progress).await.map(drop);
        }
        let end = tables.wait_for().unwrap_or(0);
        ensure!(
            runtime.elapsed(began) < ONCE,
            "the log here does not reach {end}, the master's does"
        );
        runtime.sleep(LOG_LOOK).await;
    }
}
