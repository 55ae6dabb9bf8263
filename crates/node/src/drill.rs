//! Proves a backup: restores it into a scratch folder, starts a broker there, and reads its queues.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, anyhow};
use futures_util::{StreamExt, stream};
use skua_broker::Broker;
use skua_config::{Environment, Properties, ServerRole, Settings};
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
fn scratch_settings(settings: &Settings, root: &Path) -> anyhow::Result<Settings> {
    let (broker, store, mut keys) = (&settings.broker, &settings.store, Properties::default());
    for (key, value) in [
        ("brokerClusterName", &*broker.broker_cluster_name),
        ("brokerName", &broker.broker_name),
        ("tieredStoreUrl", &store.tiered_store_url),
        ("enableLmq", &store.enable_lmq.to_string()),
        ("enableMultiDispatch", &store.enable_multi_dispatch.to_string()),
        ("storePathRootDir", &root.to_string_lossy()),
        ("brokerIP1", "127.0.0.1"),
        ("bindAddress", "127.0.0.1"),
        ("haListenPort", "0"),
        ("pauseAfterLossMillis", "0"),
    ] {
        keys.push(key, value);
    }
    let loaded = Settings::load(ServerRole::Broker, &keys, &[], &Environment::default());
    Ok(loaded.map_err(|error| anyhow!("{error:?}"))?.0)
}

/// Carries out a plan in the subfolder `skua-drill` of `folder`, and deletes that store again. Writes nothing
/// to the object store.
pub async fn drill(
    runtime: &Runtime,
    settings: &Settings,
    (backup, mut plan): (&Backup, RestorePlan),
    folder: &Path,
    progress: impl FnMut(RestoreStep, u64, u64),
) -> anyhow::Result<DrillReport> {
    let (disk, own) = (runtime.disk(), folder.join("skua-drill"));
    disk.create_dir(&own)?;
    let _lock = disk.lock(&own.join("lock"))?.context("another drill uses this folder")?;
    let root = own.join("store");
    // A drill that was killed has left its store.
    disk.remove_dir(&root)?;
    let run = async {
        let (settings, began) = (scratch_settings(settings, &root)?, runtime.instant());
        let target = RestoreTarget { is_read_only: true, ..restore_target(runtime, &settings)? };
        backup.restore(&mut plan, target, progress).await?;
        let (restore_time, began) = (runtime.elapsed(began), runtime.instant());
        let store_host = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let options = NodeOptions { settings, store_host, address: store_host.to_string() };
        let started = BrokerNode::start(runtime, options, async |_| Ok(())).await;
        let (node, ()) = started.context("the restored broker does not start")?;
        let faults = plan.losses.iter().map(ToString::to_string).collect();
        let start_time = runtime.elapsed(began);
        let mut report = DrillReport { restore_time, start_time, faults, ..DrillReport::default() };
        let compared = compare(node.broker(), &node.store().shared(), &plan, &mut report).await;
        node.stop(async {}).await?;
        compared.map(|()| report)
    };
    let report = run.await;
    disk.remove_dir(&root)?;
    report
}

/// Reads the first and the last message of each queue. No queue may end earlier than in the backup's index.
async fn compare(
    broker: &Broker,
    store: &Store,
    plan: &RestorePlan,
    report: &mut DrillReport,
) -> anyhow::Result<()> {
    let (topics, indexed) = (store.topics("")?, plan.queue_ends());
    let queues = topics
        .iter()
        .flat_map(|topic| store.queue_ids(topic).into_iter().map(move |queue| (&**topic, queue)));
    let read = |(topic, queue)| async move { (topic, queue, broker.read_ends(topic, queue).await) };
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
    Ok(())
}
