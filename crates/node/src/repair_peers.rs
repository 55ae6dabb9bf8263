//! Connects the store with the other brokers of its name, which have copies of its log. The store
//! decides what to fetch, and checks it. This is the same in all replicated modes.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use bytes::Bytes;
use skua_broker::Broker;
use skua_config::Settings;
use skua_protocol::blocking::block_in_place;
use skua_protocol::names::MASTER_ID;
use skua_protocol::request::{ReadCompactedFile, ReadLog};
use skua_protocol::sync::lock;
use skua_protocol::{PhysicalOffset, ReplicaSetId, ResponseCode};
use skua_remoting::CallError;
use skua_store::disk::{DiskResult, FileAllocation};
use skua_store::{
    CompactedFileRequest, CopyRequest, RepairSource, ReplicaFetchResult, Store, StoreOptions,
};

use crate::elector::raft::RaftAdmin;
use crate::name_servers::NameServers;
use crate::replica_set::{ReplicaSet, id_at, origin_at};
use crate::replication::from_slaves::SlaveDiscovery;
use crate::replication::java;
use crate::replication::peer_log::survey;
use crate::runtime::{Instant, RpcClient, Runtime};

/// The file in the store's root that lists the other brokers, because name servers forget a broker
/// while it is away. It exists before a slave gets its first record.
const MEMBERS_FILE: &str = "members";
/// A broker that no name server has listed for this long no longer counts as a copy.
const MEMBER_TTL: Duration = Duration::from_secs(24 * 3600);
const MEMBERS_MAX: usize = 32;
/// The time limit of one answer, in milliseconds.
const RPC_TIMEOUT_MS: u64 = 3000;
/// The time between two rounds of the scrub, and between two calls that have failed.
const SCRUB_INTERVAL: Duration = Duration::from_secs(1);
/// The members are updated in each of this many rounds after a change, because they may register late.
/// While a member is missing, they are updated once in this many rounds.
const ROUNDS_PER_MEMBER_REFRESH: u64 = 30;
/// The pause of a reader that waits for an unreachable member, because it tries again at once.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// How long a start waits for other members, which may be starting, too.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);

fn members_file(settings: &Settings) -> PathBuf {
    Path::new(&settings.store.store_path_root_dir).join(MEMBERS_FILE)
}

/// The saved addresses of the other brokers, one in each line. A damaged line still stands for a
/// member, so that readers wait instead of skipping.
pub(crate) fn saved_members(runtime: &Runtime, settings: &Settings) -> String {
    let saved = block_in_place(|| runtime.disk().read_text(&members_file(settings)));
    saved.ok().flatten().unwrap_or_default()
}

/// Records that another broker copies this log, so that each later start asks for it. Waits for the disk.
pub(crate) fn note_copy(runtime: &Runtime, settings: &Settings) -> DiskResult<()> {
    let (disk, path) = (runtime.disk(), members_file(settings));
    if !disk.exists(&path) {
        disk.create(&path, 0, FileAllocation::Sparse)?;
    }
    disk.sync_dir(settings.store.store_path_root_dir.as_ref())
}

/// The other brokers that have a copy of the log.
pub struct RepairPeers {
    runtime: Runtime,
    /// `None` for a tool, which is told the member.
    own: Option<Arc<LocalBroker>>,
    members: Mutex<BTreeMap<String, RepairPeer>>,
    /// When the name servers were last asked.
    refreshed_at: Mutex<Option<Instant>>,
}

/// The broker that looks for the other brokers of its name. This exists before its store is open.
pub(crate) struct LocalBroker {
    pub runtime: Runtime,
    pub settings: Arc<Settings>,
    pub name_servers: NameServers,
    /// Name servers may still list this address with an earlier role.
    pub address: String,
    /// `None` in a Raft group.
    pub replica_set: Option<Arc<ReplicaSet>>,
}

impl LocalBroker {
    pub(crate) fn root(&self) -> &Path {
        Path::new(&self.settings.store.store_path_root_dir)
    }
}

#[derive(Default)]
struct RepairPeer {
    /// Since when no name server lists this broker.
    missing_since: Option<Instant>,
    /// When the last call ended, if it has failed.
    failed: Option<Instant>,
}

impl fmt::Debug for RepairPeers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(lock(&self.members).keys()).finish()
    }
}

impl RepairPeers {
    /// The brokers in the file of the broker `own`.
    pub(crate) fn of_broker(own: &Arc<LocalBroker>) -> Arc<Self> {
        let known = saved_members(&own.runtime, &own.settings);
        let known = known.lines().filter(|line| !line.is_empty() && *line != own.address);
        Arc::new(Self { own: Some(own.clone()), ..Self::at(&own.runtime, known) })
    }

    /// The brokers at these addresses.
    pub fn at<'a>(runtime: &Runtime, addresses: impl IntoIterator<Item = &'a str>) -> Self {
        let members = addresses.into_iter().map(|addr| (addr.to_owned(), RepairPeer::default()));
        let members = Mutex::new(members.take(MEMBERS_MAX).collect());
        Self { runtime: runtime.clone(), own: None, members, refreshed_at: Mutex::default() }
    }

    /// The addresses of the other brokers, as far as they are known without a question.
    pub(crate) fn addresses(&self) -> Vec<String> {
        lock(&self.members).keys().cloned().collect()
    }

    /// The number of the other brokers; `None` if this log was never copied.
    pub(crate) fn count(&self) -> Option<usize> {
        let path = members_file(&self.own.as_ref()?.settings);
        block_in_place(|| self.runtime.disk().exists(&path))
            .then(|| lock(&self.members).len().max(1))
    }

    /// Adds each master that this broker follows, because name servers drop a master at its handover.
    /// Never ends.
    pub(crate) async fn note_masters(self: Arc<Self>, broker: Arc<Broker>) {
        let own = self.own.as_ref().map(|own| &own.address);
        let mut seen = None;
        loop {
            let leadership = broker.wait_for(|it| it.master.address != seen).await;
            seen.clone_from(&leadership.master.address);
            if let Some(addr) = seen.clone().filter(|it| Some(it) != own) {
                lock(&self.members).entry(addr).or_default();
            }
        }
    }

    /// The ids and addresses of the other brokers, as the name servers list them now.
    async fn listed(&self) -> anyhow::Result<Vec<(i64, String)>> {
        let own = self.own.clone().context("a tool asks no name server")?;
        let finder = SlaveDiscovery::new(own, self.runtime.client());
        finder.other_brokers().await.context("no name server answers")
    }

    /// Updates the members and their file, at most once per round.
    fn refresh_members(&self) {
        let runtime = &self.runtime;
        let mut refreshed_at = lock(&self.refreshed_at);
        let is_due = refreshed_at.is_none_or(|at| runtime.elapsed(at) >= SCRUB_INTERVAL);
        let Some(own) = self.own.as_ref().filter(|_| is_due) else { return };
        let listed = runtime.block_on(self.listed());
        *refreshed_at = Some(runtime.instant());
        let Ok(Ok(listed)) = listed else { return };
        let lines: String = {
            let mut members = lock(&self.members);
            for member in members.values_mut() {
                member.missing_since.get_or_insert(runtime.instant());
            }
            for (_, addr) in listed.into_iter().take(MEMBERS_MAX) {
                members.entry(addr).or_default().missing_since = None;
            }
            let mut times: Vec<_> = members.values().filter_map(|it| it.missing_since).collect();
            times.sort_unstable();
            let oldest =
                times.into_iter().take(members.len().saturating_sub(MEMBERS_MAX)).next_back();
            members.retain(|_, member| {
                member
                    .missing_since
                    .is_none_or(|at| runtime.elapsed(at) < MEMBER_TTL && Some(at) > oldest)
            });
            members.keys().map(|addr| format!("{addr}\n")).collect()
        };
        if saved_members(runtime, &own.settings) != lines
            && let Err(cause) =
                runtime.disk().replace(&members_file(&own.settings), lines.as_bytes())
        {
            skua_coverage::warn!(%cause, "cannot save the list of the other brokers");
        }
    }

    /// Returns bytes of the member's log; none if it does not have them. Blocks the calling thread,
    /// and needs no other task, because the reader that has found damage may be blocking a worker.
    pub fn ask(&self, member: &str, request: CopyRequest) -> anyhow::Result<Bytes> {
        self.runtime.block_on(self.fetch(member, request))?
    }

    /// True if the broker at this address belongs to another replica set or Raft group.
    async fn is_foreign_peer(&self, client: &RpcClient, member: &str) -> anyhow::Result<bool> {
        let Some(own) = &self.own else { return Ok(false) };
        let is_foreign_peer = match own.replica_set.as_ref().map(|set| set.id()) {
            Some(None) => false,
            Some(id) => {
                ReplicaSetId::conflict(id, id_at(client, member, RPC_TIMEOUT_MS).await?).is_some()
            }
            None => {
                let disk = &**self.runtime.disk();
                let origin = block_in_place(|| skua_raft::saved_origin(disk, own.root()))
                    .context("no intact file in raft/ says which group this member belongs to")?;
                origin_at(client, member, RPC_TIMEOUT_MS).await? != Some(origin)
            }
        };
        if is_foreign_peer {
            skua_coverage::warn!(
                member,
                "a broker with this name belongs to another replica set, so its log is not used"
            );
        }
        Ok(is_foreign_peer)
    }

    async fn fetch(&self, member: &str, request: CopyRequest) -> anyhow::Result<Bytes> {
        let CopyRequest { at: PhysicalOffset(at), len, has_checksums } = request;
        let runtime = &self.runtime;
        let client = runtime.client();
        if self.is_foreign_peer(&client, member).await? {
            return Ok(Bytes::new());
        }
        let (offset, length) = (at.try_into()?, len.try_into()?);
        let request = ReadLog { offset, length, has_checksums: Some(has_checksums) };
        match client.request_with_body(member, &request, "", RPC_TIMEOUT_MS).await {
            Err(CallError::Refused { code, .. })
                if code == ResponseCode::RequestCodeNotSupported as i32 => {}
            answer => return Ok(answer?.1),
        }
        let log = survey(&client, member, RPC_TIMEOUT_MS).await?;
        if log.has_controller || !(log.min..log.end).contains(&at) {
            return Ok(Bytes::new());
        }
        Ok(java::read_log(runtime, &log.ha, at..log.end.min(at + len as u64)).await?.into())
    }

    async fn fetch_compacted(
        &self,
        member: &str,
        CompactedFileRequest { topic, queue, log_start, part }: CompactedFileRequest<'_>,
    ) -> anyhow::Result<Bytes> {
        let client = self.runtime.client();
        if self.is_foreign_peer(&client, member).await? {
            return Ok(Bytes::new());
        }
        let request = ReadCompactedFile {
            topic: topic.into(),
            queue_id: queue.0 as i32,
            log_start: log_start.0 as i64,
            until: part.map(|(until, _)| until as i64),
            position: part.map_or(0, |(_, position)| position as i64),
        };
        match client.request_with_body(member, &request, "", RPC_TIMEOUT_MS).await {
            // RocketMQ's files have another format.
            Err(CallError::Refused { code, .. })
                if code == ResponseCode::RequestCodeNotSupported as i32 =>
            {
                Ok(Bytes::new())
            }
            answer => Ok(answer?.1),
        }
    }

    /// Waits until another broker of this replica set is the master and answers.
    pub(crate) async fn wait_for_master(&self) -> anyhow::Result<()> {
        let runtime = &self.runtime;
        let (began, client) = (runtime.instant(), runtime.client());
        loop {
            let mut why = anyhow!("no other member is the master");
            let listed = self.listed().await.unwrap_or_default();
            for (_, addr) in listed.iter().filter(|(id, _)| *id == MASTER_ID) {
                why = match self.is_foreign_peer(&client, addr).await {
                    Ok(false) => return Ok(()),
                    Ok(true) => anyhow!("the master {addr} is in another group; check namesrvAddr"),
                    Err(error) => error,
                };
            }
            if runtime.elapsed(began) > STARTUP_TIMEOUT {
                return Err(why);
            }
            runtime.sleep(SCRUB_INTERVAL).await;
        }
    }

    /// Opens the store. If the start finds damage, it waits some time for the other brokers.
    pub(crate) async fn open_store(
        self: &Arc<Self>,
        mut options: StoreOptions,
    ) -> anyhow::Result<Store> {
        let runtime = &self.runtime;
        options.other_copies = Some(self.clone());
        let began = runtime.instant();
        loop {
            let attempt = options.clone();
            let open = move |runtime: &Runtime| {
                Store::open(attempt, runtime.disk().clone(), runtime.now())
            };
            match runtime.spawn_blocking(open).await? {
                Err(error)
                    if error.waits_for_copy() && runtime.elapsed(began) < STARTUP_TIMEOUT =>
                {
                    runtime.sleep(SCRUB_INTERVAL).await
                }
                Err(error) if error.waits_for_copy() => bail!(
                    "{error}. Start the other brokers, {self:?}. If they cannot start either, see \
                     `skua store verify --help`. If they are gone for good, delete {}",
                    options.root.join(MEMBERS_FILE).display()
                ),
                opened => return Ok(opened?),
            }
        }
    }

    /// Runs the store's scrub from the time when its log is first replicated. Updates the members
    /// after a change of the master, of the slaves, or of the Raft `group`.
    pub(crate) async fn scrub(
        self: Arc<Self>,
        broker: Arc<Broker>,
        store: Arc<Store>,
        group: Option<Arc<RaftAdmin>>,
    ) {
        let runtime = &self.runtime;
        let slaves = || broker.slaves().0.len();
        while !(store.is_replicated() || slaves() > 0) {
            runtime.sleep(SCRUB_INTERVAL).await;
        }
        let mut said = String::new();
        let (mut seen, mut changed_in) = (None, 0);
        let _copying = runtime.spawn(copy_compacted_files(runtime.clone(), store.clone()));
        for round in 0_u64.. {
            let links = Vec::from_iter(broker.slaves().0.iter().map(|slave| slave.addr));
            let peers: Vec<_> = group
                .iter()
                .flat_map(|it| Vec::from_iter(it.status().peers.iter().map(|peer| peer.id)))
                .collect();
            let expected = links.len().max(peers.len().saturating_sub(1));
            let view = (broker.leadership(), links, peers);
            if seen.as_ref() != Some(&view) {
                (seen, changed_in) = (Some(view), round);
            }
            let is_due = {
                let members = lock(&self.members);
                let lacks_one = members.len() < expected
                    || members.values().any(|it| it.missing_since.is_some());
                round - changed_in < ROUNDS_PER_MEMBER_REFRESH
                    || lacks_one && round.is_multiple_of(ROUNDS_PER_MEMBER_REFRESH)
            };
            let bytes = broker.current_settings().store.scrub_bytes_per_second;
            let (copies, store) = (self.clone(), store.clone());
            let done = runtime.spawn_blocking(move |_| {
                if is_due {
                    copies.refresh_members();
                }
                store.scrub(u64::try_from(bytes).unwrap_or(0))
            });
            if let Ok(Err(cause)) = done.await
                && std::mem::replace(&mut said, cause.to_string()) != said
            {
                skua_coverage::warn!(%cause, "a part of the commit log is not checked");
            }
            runtime.sleep(SCRUB_INTERVAL).await;
        }
    }
}

/// Runs beside the scrub, because a large file would delay the checksums of new records. Never ends.
async fn copy_compacted_files(runtime: Runtime, store: Arc<Store>) {
    let mut has_failed = false;
    loop {
        if store.may_lack_compacted_files() {
            let store = store.clone();
            let copied = runtime.spawn_blocking(move |_| store.copy_compacted_files()).await;
            let error = copied.ok().and_then(Result::err);
            if let (false, Some(cause)) =
                (std::mem::replace(&mut has_failed, error.is_some()), error)
            {
                skua_coverage::warn!(%cause, "compacted files are not copied from other brokers");
            }
        }
        runtime.sleep(SCRUB_INTERVAL).await;
    }
}

impl RepairSource for RepairPeers {
    fn members(&self) -> Vec<String> {
        self.refresh_members();
        let members = lock(&self.members);
        let mut addresses: Vec<_> = members.keys().cloned().collect();
        // A member that does not answer would delay every healing.
        addresses.sort_by_key(|addr| members[addr].failed);
        addresses
    }

    fn read(&self, member: &str, request: CopyRequest) -> ReplicaFetchResult {
        self.read_with(member, || self.ask(member, request))
    }

    fn read_compacted(
        &self,
        member: &str,
        request: CompactedFileRequest<'_>,
    ) -> ReplicaFetchResult {
        self.read_with(member, || self.runtime.block_on(self.fetch_compacted(member, request))?)
    }
}

impl RepairPeers {
    /// Calls `ask`, unless the member has just failed.
    fn read_with(
        &self,
        member: &str,
        ask: impl FnOnce() -> anyhow::Result<Bytes>,
    ) -> ReplicaFetchResult {
        let runtime = &self.runtime;
        let failed = lock(&self.members).get(member).and_then(|member| member.failed);
        if failed.is_some_and(|at| runtime.elapsed(at) < SCRUB_INTERVAL) {
            let _ = runtime.block_on(runtime.sleep(RETRY_DELAY));
            return ReplicaFetchResult::Unavailable;
        }
        let note = |failed: bool| {
            if let Some(member) = lock(&self.members).get_mut(member) {
                member.failed = failed.then(|| runtime.instant());
            }
        };
        // Only one reader per round waits for a member that has failed before.
        note(failed.is_some());
        let answer = ask();
        note(answer.is_err());
        match answer {
            Ok(bytes) if bytes.is_empty() => ReplicaFetchResult::Missing,
            Ok(bytes) => ReplicaFetchResult::Bytes(bytes),
            Err(error) => {
                if failed.is_none() {
                    skua_coverage::warn!(member, %error, "a broker does not send its copy of damaged or missing bytes");
                }
                ReplicaFetchResult::Unavailable
            }
        }
    }
}
