//! Restores a backup into a scratch folder, and starts a broker there that only a tool reads. A drill proves
//! a backup in this way.

use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, anyhow};
use futures_util::{StreamExt, stream};
use skua_broker::Broker;
use skua_config::{BrokerRole, Environment, Properties, ServerRole, Settings};
use skua_protocol::QueueId;
use skua_store::Store;
use skua_tiered::{Backup, RestorePlan, RestoreStep, RestoreTarget};

use crate::node::{BrokerNode, NodeOptions};
use crate::runtime::Runtime;
use crate::tiered::restore_target;

/// The most queues that are read at a time.
const CONCURRENT_READS_MAX: usize = 16;
/// The reads end after so many faults.
const FAULTS_MAX: usize = 100;

/// The result of a drill.
#[derive(Debug, Default)]
pub struct DrillReport {
    pub restore_time: Duration,
    pub start_time: Duration,
    pub queues: usize,
    /// The messages in all queues, including those of the broker's own topics.
    pub messages: u64,
    /// All that the restored broker lacks, or cannot read.
    pub faults: Vec<String>,
}

/// The settings of a broker that has the same backup, but no contact with its cluster. Only the keys that
/// decide how the log is read are taken over, because others could name files or servers in use.
fn scratch_settings(
    settings: &Settings,
    root: &Path,
    role: BrokerRole,
) -> anyhow::Result<Settings> {
    let (broker, store, mut keys) = (&settings.broker, &settings.store, Properties::default());
    for (key, value) in [
        ("brokerClusterName", &*broker.broker_cluster_name),
        ("brokerName", &broker.broker_name),
        ("tieredStoreUrl", &store.tiered_store_url),
        ("enableLmq", &store.enable_lmq.to_string()),
        ("enableMultiDispatch", &store.enable_multi_dispatch.to_string()),
        ("storePathRootDir", &root.to_string_lossy()),
        ("brokerIP1", "127.0.0.1"),
        ("pauseAfterLossMillis", "0"),
        ("brokerRole", if role == BrokerRole::Slave { "SLAVE" } else { "ASYNC_MASTER" }),
        ("brokerId", if role == BrokerRole::Slave { "1" } else { "0" }),
    ] {
        keys.push(key, value);
    }
    let loaded = Settings::load(ServerRole::Broker, &keys, &[], &Environment::default());
    Ok(loaded.map_err(|error| anyhow!("{error:?}"))?.0)
}

/// A running broker on a restored store.
pub struct ScratchBroker<'a> {
    pub broker: &'a Broker,
    pub plan: &'a RestorePlan,
    store: &'a Store,
    restore_time: Duration,
    start_time: Duration,
}

/// Carries out a plan in the subfolder `skua-drill` of `folder`, gives its broker to `work`, and deletes that
/// store again. Writes nothing to the object store. A slave stays in the state of the plan's moment, but a
/// master delivers what has become due since.
pub async fn with_scratch_broker<T>(
    (runtime, settings): (&Runtime, &Settings),
    (backup, mut plan): (&Backup, RestorePlan),
    (folder, role): (&Path, BrokerRole),
    progress: impl FnMut(RestoreStep, u64, u64),
    work: impl AsyncFnOnce(ScratchBroker<'_>) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let (disk, own) = (runtime.disk(), folder.join("skua-drill"));
    disk.create_dir(&own)?;
    let _lock = disk.lock(&own.join("lock"))?.context("another command uses this folder")?;
    let root = own.join("store");
    // A command that was killed has left its store.
    disk.remove_dir(&root)?;
    let run = async {
        let (settings, began) = (scratch_settings(settings, &root, role)?, runtime.instant());
        let target = RestoreTarget { is_read_only: true, ..restore_target(runtime, &settings)? };
        backup.restore(&mut plan, target, progress).await?;
        let (restore_time, began) = (runtime.elapsed(began), runtime.instant());
        let store_host = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let options = NodeOptions {
            settings,
            store_host,
            address: store_host.to_string(),
            replicates: false,
        };
        let started = BrokerNode::start(runtime, options, async |_| Ok(())).await;
        let (node, ()) = started.context("the restored broker does not start")?;
        let (broker, store, start_time) =
            (node.broker(), &node.store().shared(), runtime.elapsed(began));
        let done =
            work(ScratchBroker { broker, plan: &plan, store, restore_time, start_time }).await;
        node.stop(async {}).await?;
        done
    };
    let done = run.await;
    disk.remove_dir(&root)?;
    done
}

/// Reads the first and the last message of each queue. No queue may end earlier than in the backup's index.
pub async fn drill(scratch: ScratchBroker<'_>) -> anyhow::Result<DrillReport> {
    let ScratchBroker { broker, plan, store, restore_time, start_time } = scratch;
    let faults = plan.losses.iter().map(ToString::to_string).collect();
    let mut report = DrillReport { restore_time, start_time, faults, ..DrillReport::default() };
    let (topics, indexed) = (store.topics("")?, plan.queue_ends());
    let queues = topics
        .iter()
        .flat_map(|topic| store.queue_ids(topic).into_iter().map(move |queue| (&**topic, queue)));
    let read =
        |(topic, queue)| async move { (topic, queue, read_ends(broker, topic, queue).await) };
    let mut reads = stream::iter(queues).map(read).buffered(CONCURRENT_READS_MAX);
    while report.faults.len() < FAULTS_MAX
        && let Some((topic, QueueId(queue), offsets)) = reads.next().await
    {
        report.queues += 1;
        let end = indexed.get(&(topic, queue)).copied().unwrap_or(0);
        let fault = match offsets {
            Ok(offsets) if offsets.end >= end => {
                report.messages += offsets.end.saturating_sub(offsets.start);
                continue;
            }
            Ok(offsets) => {
                format!("it ends at offset {}, but the backup has {end} messages", offsets.end)
            }
            Err(error) => error,
        };
        report.faults.push(format!("queue {queue} of {topic}: {fault}"));
    }
    Ok(report)
}

async fn read_ends(broker: &Broker, topic: &str, queue: QueueId) -> Result<Range<u64>, String> {
    let offsets = broker.readable_offsets(topic, queue).await?;
    for offset in offsets.clone().take(1).chain(offsets.clone().next_back()) {
        broker.read_records(topic, queue, offset).await?;
    }
    Ok(offsets)
}
