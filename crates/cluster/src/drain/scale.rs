//! Makes a cluster have the wanted brokers and members, while something else starts and stops their
//! processes, for example Kubernetes.
//!
//! [`ClusterScaler::prepare`] runs before the processes change. It drains the broker names that go away, and
//! changes the members of the others. [`ClusterScaler::finish`] runs afterwards, and gives new broker names the
//! topics. Both can be repeated, because the name servers keep what is done.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use skua_protocol::body::{BrokerMemberGroupResponse, RaftMember, RaftStatus};
use skua_protocol::names::SKUA_NAMESPACE;
use skua_protocol::request::{GetBrokerMemberGroup, HandOver, RaftControl};
use skua_protocol::{Millis, json};

use super::plan::{self, listed};
use super::users::BrokerUsers;
use super::{BrokerDrain, DrainOptions, DrainStatus, POLL_INTERVAL_MS_MIN, duration};
use crate::client::ClusterClient;
use crate::failure::AdminError;
use crate::model::BrokerMetadata;
use crate::table::counted;

/// A member of a Raft group counts as running if its leader has heard it within this time.
const LAST_CONTACT_MS_MAX: u64 = 3000;

/// The hosts of the members of each broker name. The first host is that of the member `n0`.
pub type ClusterLayout = BTreeMap<String, Vec<String>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum BrokerScaleState {
    /// The broker may run and take messages, but it may still lack topics.
    New,
    Serving,
    Draining,
    Drained,
}

/// The value of the key `scale/CLUSTER` at the name servers.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct ScaleRecord {
    revision: u64,
    states: BTreeMap<String, BrokerScaleState>,
    /// A broker name is missing here while its members change.
    members: ClusterLayout,
}

/// Something for the operator.
pub enum ScaleProgress<'a> {
    Sentence(&'a str),
    Drain { broker: &'a str, status: &'a DrainStatus },
}

pub struct ClusterScaler<'a> {
    servers: &'a ClusterClient,
    cluster: &'a str,
    layout: &'a ClusterLayout,
    /// The options of each drain. Their time limit is that of the whole command.
    options: &'a DrainOptions,
    start: Millis,
    report: &'a dyn Fn(ScaleProgress<'_>),
}

fn host_of(addr: &str) -> &str {
    addr.rsplit_once(':').map_or(addr, |(host, _)| host)
}

impl<'a> ClusterScaler<'a> {
    pub fn new(
        servers: &'a ClusterClient,
        (cluster, layout): (&'a str, &'a ClusterLayout),
        options: &'a DrainOptions,
        report: &'a dyn Fn(ScaleProgress<'_>),
    ) -> Self {
        let start = servers.monotonic();
        Self { servers, cluster, layout, options, start, report }
    }

    /// Afterwards all brokers that are not in the layout can be switched off. If the layout has not
    /// changed, this needs no broker.
    pub async fn prepare(&self) -> Result<(), AdminError> {
        let registry = self.retry(async || self.servers.registry().await).await?;
        let mut record = self.retry(async || self.load().await).await?;
        if record.revision == 0 {
            let names = registry.iter().filter(|(_, broker)| broker.cluster == self.cluster);
            record.states =
                names.map(|(name, _)| (name.clone(), BrokerScaleState::Serving)).collect();
        }
        for (name, hosts) in self.layout {
            match (record.states.get(name), record.members.get(name)) {
                (None, _) => self.set_state(&mut record, name, BrokerScaleState::New).await?,
                // Its stores still name the old members, so it might never elect a master.
                (Some(BrokerScaleState::Drained), Some(old)) if old.len() != hosts.len() => {
                    let members = counted(old.len() as i64, "member");
                    return Err(AdminError::other(format!(
                        "{name} had {members} when it was drained. Add it with {members}, and change \
                         that number afterwards"
                    )));
                }
                _ => {}
            }
        }
        for (name, state) in record.states.clone() {
            let may_be_off = matches!(state, BrokerScaleState::New | BrokerScaleState::Drained);
            if may_be_off && !registry.contains_key(&name) {
                continue;
            }
            if let Some(hosts) = self.layout.get(&name) {
                self.set_members(&mut record, &name, hosts).await?;
                continue;
            }
            let options = self.drain_options(&name, false);
            let mut drain = BrokerDrain::new(self.servers, &options);
            let must_stay =
                |it: AdminError| AdminError::other(format!("{name} must stay: {}", it.plain()));
            drain.preview().await.map_err(must_stay)?.notes.iter().for_each(|it| self.tell(it));
            self.set_state(&mut record, &name, BrokerScaleState::Draining).await?;
            drain
                .run(|status| (self.report)(ScaleProgress::Drain { broker: &name, status }))
                .await?;
            self.set_state(&mut record, &name, BrokerScaleState::Drained).await?;
            self.tell(&format!("{name} is drained."));
        }
        Ok(())
    }

    /// Waits for the brokers of the layout, and opens those that are new or were drained.
    pub async fn finish(&self) -> Result<(), AdminError> {
        let mut record = self.retry(async || self.load().await).await?;
        let is_serving =
            |name: &&String| record.states.get(*name) == Some(&BrokerScaleState::Serving);
        let (serving, new): (Vec<_>, Vec<_>) = self.layout.keys().partition(is_serving);
        for name in new {
            if let (Some(BrokerScaleState::Drained), Some(source)) =
                (record.states.get(name), serving.first())
            {
                self.retry(async || self.delete_former_users(name, source).await).await?;
            }
            self.retry(async || self.undo_drain(name).await).await?;
            for source in &serving {
                self.retry(async || self.fill(name, source).await).await?;
            }
            self.set_state(&mut record, name, BrokerScaleState::Serving).await?;
            self.tell(&format!("{name} takes messages."));
        }
        for (name, hosts) in self.layout {
            self.set_members(&mut record, name, hosts).await?;
            self.retry(async || self.forget_former_members(name, hosts).await).await?;
        }
        for (name, state) in &record.states {
            if matches!(state, BrokerScaleState::Serving | BrokerScaleState::Draining)
                && !self.layout.contains_key(name)
            {
                return Err(AdminError::other(format!(
                    "{name} has not been drained, so it may have messages. Add it again. If it is \
                     lost, run `mqadmin deleteKvConfig -s {SKUA_NAMESPACE} -k {}`",
                    self.key()
                )));
            }
        }
        Ok(())
    }

    fn tell(&self, sentence: &str) {
        (self.report)(ScaleProgress::Sentence(sentence));
    }

    fn time_left_ms(&self) -> Option<i64> {
        self.options.limit_ms.map(|limit| limit - self.servers.monotonic().since(self.start))
    }

    fn drain_options(&self, broker: &str, is_undo: bool) -> DrainOptions {
        let (broker, limit_ms) = (broker.to_owned(), self.time_left_ms());
        DrainOptions { broker, is_undo, limit_ms, ..self.options.clone() }
    }

    /// Repeats a step, because servers restart during a change. Tells each new reason.
    async fn retry<T>(
        &self,
        step: impl AsyncFn() -> Result<T, AdminError>,
    ) -> Result<T, AdminError> {
        let mut told = String::new();
        loop {
            let failure = match step().await {
                Err(failure) if !failure.is_denied() => failure.plain(),
                result => return result,
            };
            if self.time_left_ms().is_some_and(|ms| ms <= 0) {
                let text = format!("the time is over: {failure}. Repeat the command to go on");
                return Err(AdminError::other(text));
            }
            if failure != told {
                self.tell(&format!("Waiting: {failure}."));
                told = failure;
            }
            self.servers.sleep(duration(POLL_INTERVAL_MS_MIN)).await;
        }
    }

    fn key(&self) -> String {
        format!("scale/{}", self.cluster)
    }

    /// The newest record of all name servers.
    async fn load(&self) -> Result<ScaleRecord, AdminError> {
        let records: Vec<ScaleRecord> =
            self.servers.records(SKUA_NAMESPACE, &self.key(), "the record").await?;
        Ok(records.into_iter().max_by_key(|record| record.revision).unwrap_or_default())
    }

    async fn save(&self, record: &mut ScaleRecord) -> Result<(), AdminError> {
        record.revision += 1;
        let (key, value) = (self.key(), json::to_string(record));
        self.retry(async || self.servers.put_value(SKUA_NAMESPACE, &key, &value).await).await
    }

    async fn set_state(
        &self,
        record: &mut ScaleRecord,
        name: &str,
        to: BrokerScaleState,
    ) -> Result<(), AdminError> {
        record.states.insert(name.to_owned(), to);
        self.save(record).await
    }

    async fn broker(&self, name: &str) -> Result<BrokerMetadata, AdminError> {
        self.servers.master(&self.servers.registry().await?, name).await
    }

    async fn undo_drain(&self, name: &str) -> Result<(), AdminError> {
        let options = self.drain_options(name, true);
        let mut undo = BrokerDrain::new(self.servers, &options);
        if !undo.preview().await?.done {
            let done =
                undo.run(|status| (self.report)(ScaleProgress::Drain { broker: name, status }));
            done.await?.notes.iter().for_each(|note| self.tell(note));
        }
        Ok(())
    }

    /// Users and rules may have been deleted or changed while the broker was off.
    async fn delete_former_users(&self, name: &str, source: &str) -> Result<(), AdminError> {
        let (target, source) = (self.broker(name).await?, self.broker(source).await?);
        if let Some(current) = BrokerUsers::read(self.servers, &source, &source.addr).await?
            && let Some(old) = BrokerUsers::read(self.servers, &target, &target.addr).await?
        {
            old.delete_unless_in(&current, self.servers, &target.addr).await?;
        }
        Ok(())
    }

    async fn fill(&self, name: &str, source: &str) -> Result<(), AdminError> {
        let (target, source) = (self.broker(name).await?, self.broker(source).await?);
        let left_out = plan::fill(self.servers, &source, target).await?;
        if !left_out.is_empty() {
            self.tell(&format!(
                "{name} does not get these topics of {}, because new queues would break their order \
                 or let broadcast consumers skip messages: {}.",
                source.name,
                listed(&left_out)
            ));
        }
        Ok(())
    }

    async fn set_members(
        &self,
        record: &mut ScaleRecord,
        name: &str,
        hosts: &[String],
    ) -> Result<(), AdminError> {
        if record.members.get(name).is_some_and(|known| known == hosts) {
            return Ok(());
        }
        if record.members.remove(name).is_some() {
            self.save(record).await?;
        }
        let step = async || {
            let broker = self.broker(name).await?;
            if broker.state.is_on("enableDLegerCommitLog") {
                self.set_raft_members(&broker, hosts).await
            } else {
                self.keep_master(&broker, hosts).await
            }
        };
        self.retry(step).await?;
        record.members.insert(name.to_owned(), hosts.to_vec());
        self.save(record).await
    }

    async fn wait_for_clients(&self, name: &str, master: &str) {
        let ms = self.options.client_refresh_ms;
        self.tell(&format!(
            "{master} is the master of {name}. Clients get {} s to move.",
            ms / 1000
        ));
        self.servers.sleep(duration(ms)).await;
    }

    /// New members are only announced. The leader gives them their vote when they have the log.
    async fn set_raft_members(
        &self,
        broker: &BrokerMetadata,
        hosts: &[String],
    ) -> Result<(), AdminError> {
        let ask = async |addr: &str, action: &str, id: Option<usize>, address: Option<String>| {
            let (id, address) = (id.map(|id| id as i64), address.map(Into::into));
            let header = RaftControl { action: action.into(), id, address };
            self.servers.broker_json::<RaftStatus>(addr, &header).await
        };
        let (name, mut master) = (&broker.name, broker.addr.clone());
        let status = ask(&master, "status", None, None).await?;
        let numbered = |member| Some((number_of(member)?, member));
        let members = BTreeMap::from_iter(status.members.iter().filter_map(numbered));
        let mut leaving = Vec::from_iter(members.range(hosts.len()..).map(|(number, _)| *number));
        let voters = Vec::from_iter(members.range(..hosts.len()).filter(|(_, it)| it.votes));
        let runs = |it: &RaftMember| {
            it.is_leader || it.heard_millis.is_some_and(|ms| ms < LAST_CONTACT_MS_MAX)
        };
        let running = Vec::from_iter(voters.iter().filter(|(_, it)| runs(it)));
        if !leaving.is_empty() && running.len() <= voters.len() / 2 {
            let text = format!("most members of {name} that should stay do not run");
            return Err(AdminError::other(text));
        }
        if leaving.iter().any(|number| members[number].is_leader)
            && let Some((successor, _)) = running.iter().min_by_key(|(_, it)| it.lag_bytes)
        {
            ask(&master, "transfer", Some(**successor), None).await?;
            self.wait_for_clients(name, &hosts[**successor]).await;
            master = self.broker(name).await?.addr;
        }
        // Silent members leave first, so that the running ones stay a majority.
        leaving.sort_by_key(|number| runs(members[number]));
        for number in leaving {
            ask(&master, "remove", Some(number), None).await?;
            self.tell(&format!("n{number} has left {name}."));
        }
        let port = members.values().find_map(|it| Some(it.address.rsplit_once(':')?.1));
        for (number, host) in hosts.iter().enumerate().filter(|(it, _)| !members.contains_key(it)) {
            let address = port.map(|port| format!("{host}:{port}"));
            ask(&master, "add-learner", Some(number), address).await?;
            self.tell(&format!("n{number} joins {name} when it has the log."));
        }
        Ok(())
    }

    /// Moves the role of master away from a host that leaves. Slaves come and go by themselves.
    async fn keep_master(
        &self,
        broker: &BrokerMetadata,
        hosts: &[String],
    ) -> Result<(), AdminError> {
        let stays = |addr: &str| hosts.iter().any(|host| host == host_of(addr));
        if stays(&broker.addr) {
            return Ok(());
        }
        let (cluster_name, broker_name) = (self.cluster.into(), broker.name.as_str().into());
        let header = GetBrokerMemberGroup { cluster_name, broker_name };
        let group: BrokerMemberGroupResponse = self.servers.namesrv(&header).await?.json()?;
        let mut failure =
            AdminError::other(format!("no broker of {} is at these hosts", broker.name));
        for (id, addr) in group.broker_member_group.broker_addrs.iter().filter(|it| stays(it.1)) {
            let slave_address = addr.as_str().into();
            let header = HandOver { broker_id: *id, slave_address, ..HandOver::default() };
            match self.servers.broker(&broker.addr, &header).await {
                Ok(_) => {
                    self.wait_for_clients(&broker.name, addr).await;
                    return Ok(());
                }
                Err(refused) => failure = refused,
            }
        }
        Err(failure)
    }

    /// Keeps the name servers from reporting the removed members as lost.
    async fn forget_former_members(&self, name: &str, hosts: &[String]) -> Result<(), AdminError> {
        let is_former = |addr: &&String| hosts.iter().all(|host| host != host_of(addr));
        let registry = self.servers.registry().await?;
        let members = registry.get(name).map(|broker| &broker.members);
        if let Some(addr) = members.into_iter().flatten().find(is_former) {
            return Err(AdminError::other(format!("the former member {addr} still runs")));
        }
        for server in self.servers.new_name_servers().await? {
            let lost = self.servers.known_brokers(server).await?.unwrap_or_default().lost;
            let of_name = lost.iter().filter(|it| it.broker_name == name && !it.address.is_empty());
            for addr in BTreeSet::from_iter(of_name.map(|it| &it.address).filter(is_former)) {
                self.servers.forget_broker(server, name, Some(addr)).await?;
            }
        }
        Ok(())
    }
}

fn number_of(member: &RaftMember) -> Option<usize> {
    member.id.strip_prefix('n')?.parse().ok()
}
