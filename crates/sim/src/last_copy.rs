//! Damages the last copy of a store, after the history of its cluster has been judged.
//!
//! The table of guarantees does not cover this, so the check is its own. The broker must not panic. It must
//! take messages again after the steps of `does-not-start.md`. A topic whose records are intact must still
//! have all its messages.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use anyhow::{Context, ensure};
use skua_checker::EventKind;
use skua_protocol::names::{HALF_TOPIC, TRANSACTION_GROUP};
use skua_protocol::record::{Message, Record};
use skua_protocol::{Command, RequestCode};
use skua_store::Disk;
use skua_store::disk::{CrashKind, SimDisk};

use crate::client::producer::{self, BULK_TOPIC};
use crate::client::tenant::{TENANT_CONF, Tenant};
use crate::client::{Client, TIMEOUT_MS};
use crate::cluster::Cluster;
use crate::damage::{self, COMMIT_LOG, FileDamage};
use crate::machine::{Machine, Release};
use crate::plan::{BrokerTopology, Feature, SHORT_INTERVALS_CONF};
use crate::scenario::{LOG_FILE_BYTES, message, pull, request};
use crate::servers::{RAFT_PORT, member_conf};
use crate::tiered::ZERO_RETENTION_CONF;
use crate::world::SimExecutor;

const TOPIC: &str = "Intact";
const MESSAGE_COUNT: usize = 4;
const BUCKET_URL: &str = "s3://last-copy";
/// The longest wait for a start, and for an answer that the check needs.
const WAIT_MS_MAX: i64 = 60_000;

/// With these keys, the users are not in the log.
const LOCAL_USERS_CONF: &str = r#"authenticationEnabled=true initAuthenticationUser={"username":"admin","password":"another"} "#;
/// Damage hits these folders more often than the others, because they have many kinds of files.
const MAIN_FOLDERS: [&str; 5] = [
    COMMIT_LOG,
    "/store/config",
    "/store/timerlog",
    "/store/compaction",
    "/store/batchconsumequeue",
];

/// Ends the cluster, and runs the check.
pub(crate) fn check(cluster: &Rc<Cluster>) -> anyhow::Result<()> {
    let (world, broker) = (cluster.world(), cluster.servers.spare());
    let is_usable = matches!(
        cluster.plan.brokers,
        BrokerTopology::Single | BrokerTopology::Pair | BrokerTopology::AsyncPair
    ) && !cluster.plan.has(Feature::ObjectStore);
    let master = cluster.master().filter(|_| is_usable);
    if let Some(master) = &master {
        broker.host.disk.restore(&master.host.disk.copy());
        broker.release.set(master.release.get());
        damage::remove(&broker.host.disk, "/store/members".as_ref());
    }
    cluster.end();
    let client = Client::new(&cluster.route.to(broker.addr()));
    let check =
        LastCopyCheck { cluster: cluster.clone(), broker, client, may_lose: Cell::new(false) };
    world.finish(10 * WAIT_MS_MAX, check.run(master)).context("a step does not end")?
}

struct LastCopyCheck {
    cluster: Rc<Cluster>,
    broker: Rc<Machine>,
    client: Rc<Client>,
    /// The records of [`TOPIC`] may be damaged, removed or expired.
    may_lose: Cell<bool>,
}

impl LastCopyCheck {
    fn world(&self) -> &SimExecutor {
        self.cluster.world()
    }

    fn disk(&self) -> &SimDisk {
        &self.broker.host.disk
    }

    fn note(&self, text: String) {
        self.cluster.note(EventKind::Note(format!("the last copy: {text}")));
    }

    /// `origin` is the machine whose store was copied, if any.
    async fn run(self, origin: Option<Rc<Machine>>) -> anyhow::Result<()> {
        let (world, broker) = (self.world(), &self.broker);
        self.configure();
        // A rollback that comes too late must do no harm.
        let release = broker.release.replace(Release::Current);
        if release == Release::NextWithNewFormat {
            self.starts().await;
            broker.stop_or_kill().await;
        }
        broker.release.set(release);
        if !self.starts().await {
            // Only a start reads some files, so the history can have left damage that nobody has noticed.
            let was_damaged = origin.is_some_and(|origin| origin.undo_damage(self.disk()));
            ensure!(was_damaged && self.starts().await, "the intact store is refused");
        }
        broker.set_keys(&[("fetchNamesrvAddrByAddressServer", "false")]);
        self.fill().await?;
        if world.one_in(4) {
            // Work that comes only after minutes must meet a full disk, too.
            broker.set_clock_error(world.pick(&[0, 120_000]));
            tokio::join!(broker.fill_disk(2500), producer::send_bulk(&self.client, 8, 500));
            ensure!(self.starts().await, "the store is refused after a full disk");
        }

        let records = self.records().context("the intact log cannot be read")?;
        let keeps_running = world.one_in(3);
        if !keeps_running {
            if world.one_in(2) {
                broker.stop_or_kill().await;
            }
            broker.crash(CrashKind::Process);
        }
        let (backup, mut files) = (self.disk().copy(), Vec::new());
        for _ in 0..world.between(1, 5) {
            if world.one_in(2) {
                self.damage_records(&world.pick(&records));
            } else {
                files.extend(self.damage_file(keeps_running));
            }
        }
        self.damage_object();
        self.start_by_all_means(&backup, &files).await?;

        producer::send_bulk(&self.client, 8, 5000).await;
        for offset in 0..8 {
            self.call(pull(BULK_TOPIC, 0, 2 * offset)).await;
        }
        self.insist(message(TOPIC, 1, "new", ""), |_| true).await.context("no send succeeds")?;
        if self.may_lose.get() {
            return Ok(());
        }
        for nth in 0..MESSAGE_COUNT {
            let has_it = |answer: &Command| {
                let messages = Message::decode_all(&answer.body).unwrap_or_default();
                messages.iter().any(|message| message.body == nth.to_string())
            };
            self.insist(pull(TOPIC, 0, nth), has_it)
                .await
                .context("an intact message is not served")?;
        }
        Ok(())
    }

    fn configure(&self) {
        let world = self.world();
        let mut conf = format!(
            "{TENANT_CONF}{SHORT_INTERVALS_CONF} pauseAfterLossMillis=0 maxWaitForReplicasMillis=1000 \
             enableSlaveActingMaster=false protectUnconsumedData=false flushIntervalCommitLog=500 \
             fileReservedTime=72 tieredStoreUrl= "
        );
        if world.one_in(3) {
            let url = world.pick(&["", BUCKET_URL]);
            conf +=
                &format!("{ZERO_RETENTION_CONF} tieredStoreCopyMillis=1000 tieredStoreUrl={url} ");
            self.may_lose.set(true);
        }
        if world.one_in(6) {
            conf += LOCAL_USERS_CONF;
        }
        // Only an empty master waits for a name server.
        if self.disk().exists(COMMIT_LOG.as_ref()) && world.one_in(4) {
            conf += "fetchNamesrvAddrByAddressServer=true rmqAddressServerDomain=nowhere ";
        }
        if self.cluster.plan.brokers == BrokerTopology::Group && world.one_in(2) {
            conf += &member_conf(0, &format!("n0-{}:{RAFT_PORT}", self.broker.host.ip));
            // No tool repairs the log of a member.
            self.may_lose.set(true);
        }
        let keys = BTreeMap::from_iter(conf.split_whitespace().filter_map(|it| it.split_once('=')));
        self.broker.set_keys(&Vec::from_iter(keys));
    }

    /// Gives the store records and files of all kinds.
    async fn fill(&self) -> anyhow::Result<()> {
        let (world, client) = (self.world(), Client::new(&self.client.link.route));
        let name_servers =
            Vec::from_iter(self.cluster.servers.name_servers.iter().map(|it| it.addr()));
        let tenant =
            Tenant { client, numbers: self.cluster.numbers.clone(), name_servers, grpc: None };
        for nth in 0..MESSAGE_COUNT {
            self.insist(message(TOPIC, 0, nth.to_string(), ""), |_| true)
                .await
                .context("the intact store takes no message")?;
        }
        let ends = world.now().plus(8000);
        let own = world.clone();
        world.spawn(tenant.client.owner, tenant.run(200, move || own.now() < ends));
        // These groups never read on.
        for nth in 0..world.pick(&[1, 1, 25]) {
            let mut asked = pull(TOPIC, 0, 0);
            asked.fields.set("consumerGroup", format!("idle{nth}"));
            self.call(asked).await;
            self.commit(&format!("idle{nth}"), TOPIC).await;
        }
        producer::send_bulk(&self.client, world.pick(&[2, 16]), 3000).await;
        self.commit(TRANSACTION_GROUP, HALF_TOPIC).await;
        Ok(())
    }

    async fn commit(&self, group: &str, topic: &str) {
        let fields = format!("consumerGroup={group} topic={topic} queueId=0 commitOffset=1");
        self.call(request(RequestCode::UpdateConsumerOffset, &fields)).await;
    }

    async fn call(&self, request: Command) -> Option<Command> {
        self.client.link.call(request, TIMEOUT_MS).await.ok()
    }

    /// Repeats a request until it succeeds with the right answer.
    async fn insist(
        &self,
        request: Command,
        is_right: impl Fn(&Command) -> bool,
    ) -> anyhow::Result<()> {
        let limit = self.world().now().plus(WAIT_MS_MAX);
        loop {
            let answer = self.call(request.clone()).await;
            if answer.as_ref().is_some_and(|it| it.code == 0 && is_right(it)) {
                return Ok(());
            }
            ensure!(self.world().now() < limit, "{:?}", answer.map(|it| (it.code, it.remark)));
            self.world().sleep(1000).await;
        }
    }

    /// The places of all records, by topic. So damage hits rare kinds of records as often as common ones.
    fn records(&self) -> Option<Vec<(String, Vec<Range<u64>>)>> {
        let (store, mut records) = (self.broker.running()?.store, BTreeMap::<_, Vec<_>>::new());
        let mut note = |record: &Record<'_>| {
            let at = record.physical_offset() as u64;
            records
                .entry(record.topic().to_owned())
                .or_default()
                .push(at..at + record.size() as u64);
        };
        store.walk(store.min_physical_offset(), store.visible(), &mut note).ok()?;
        records.entry(TOPIC.to_owned()).or_default();
        Some(Vec::from_iter(records))
    }

    /// Changes one byte in some of the last records of a topic.
    fn damage_records(&self, (topic, records): &(String, Vec<Range<u64>>)) {
        /// The fields up to the physical offset, which say where a record belongs.
        const PLACE_BYTES: u64 = 36;
        let (world, file_len) = (self.world(), LOG_FILE_BYTES);
        self.may_lose.update(|may| may || topic == TOPIC);
        for record in records.iter().rev().take(10).filter(|_| world.one_in(2)) {
            let len = record.end - record.start;
            let byte = world.below(world.pick(&[PLACE_BYTES, len, len]));
            let at = record.start + byte;
            let path = Path::new(COMMIT_LOG).join(format!("{:020}", at - at % file_len));
            if self.disk().exists(&path) {
                self.note(format!("byte {byte} of {record:?} in {topic} is changed"));
                self.disk().damage(&path, at % file_len, &[world.below(256) as u8]);
            }
        }
    }

    /// Changes, cuts or removes some files of one folder. Returns those that a backup can replace.
    fn damage_file(&self, keeps_running: bool) -> Vec<PathBuf> {
        let (world, disk, mut files) = (self.world(), self.disk(), Vec::new());
        let any = damage::any_file(world, disk, "/store".into()).unwrap_or("/store/config".into());
        let any = PathBuf::from_iter(any.components().take(3));
        let main = PathBuf::from(world.pick(&MAIN_FOLDERS));
        let root = if disk.exists(&main) && !world.one_in(3) { main } else { any };
        let removes = !keeps_running && world.one_in(3);
        for _ in 0..world.pick(&[1, 2, 8]) {
            let Some(path) = damage::any_file(world, disk, root.clone()) else { continue };
            if removes {
                self.note(format!("{} is removed", path.display()));
                damage::remove(disk, &path);
            } else if let Some(damage) = FileDamage::anywhere(world, disk, &path)
                && !(keeps_running && damage.cuts())
            {
                self.note(damage.to_string());
                damage.apply(disk);
            }
            files.push(path);
        }
        if root == Path::new(COMMIT_LOG) {
            self.may_lose.set(true);
            files.clear();
        }
        files
    }

    fn damage_object(&self) {
        let (world, bucket) =
            (self.world(), self.cluster.route.site.ports.object_stores.at(BUCKET_URL));
        let paths = bucket.paths("");
        if paths.is_empty() || world.one_in(2) {
            return;
        }
        let (path, mut objects) = (world.pick(&paths), bucket.objects.borrow_mut());
        self.note(format!("the object {path} is changed or removed"));
        if let Some((content, stored)) =
            objects.remove(&path).filter(|it| !it.0.is_empty() && world.one_in(2))
        {
            let mut changed = content.to_vec();
            changed[world.below(content.len() as u64) as usize] ^= 1;
            objects.insert(path, (changed.into(), stored));
        }
    }

    async fn starts(&self) -> bool {
        self.broker.start();
        while self.broker.running().is_none() {
            if let Some(why) = self.broker.refusal.take() {
                self.note(format!("the start is refused: {why}"));
                return false;
            }
            self.world().sleep(20).await;
        }
        true
    }

    /// Tries the operator's remedies, the mildest one first.
    async fn start_by_all_means(&self, backup: &SimDisk, files: &[PathBuf]) -> anyhow::Result<()> {
        if self.starts().await {
            return Ok(());
        }
        for path in files {
            self.disk().write_whole(path, &backup.read_whole(path)?.unwrap_or_default())?;
        }
        if self.starts().await {
            return Ok(());
        }
        for path in ["/store/checkpoint", "/store/checksums"] {
            damage::remove(self.disk(), path.as_ref());
        }
        self.note(format!(
            "the repair ends with {:?}",
            self.broker.repair_store().map_err(|it| it.to_string())
        ));
        if self.starts().await {
            return Ok(());
        }
        ensure!(self.may_lose.get(), "no repair makes the store start");
        self.broker.lose_store();
        self.broker.set_keys(&[("tieredStoreUrl", "")]);
        ensure!(self.starts().await, "an empty store is refused");
        Ok(())
    }
}
