//! Serves the requests of a controller, and lets the group confirm each decision before anybody
//! learns it.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use skua_config::{ConfigRequester, Properties, Settings};
use skua_controller::request::{self, Handler, HandlerResult};
use skua_controller::{BrokerSetChange, Controller, ControllerError, ControllerLog, LogError};
use skua_protocol::blocking::block_in_place;
use skua_protocol::service::{ConnectionId, Peer, Service, ServiceOutcome};
use skua_protocol::sync::lock;
use skua_protocol::{Command, Millis, PhysicalOffset, RequestCode};
use skua_store::{Epoch, StoreControl};
use tokio::sync::Notify;

use super::counters::ControllerMetrics;
use crate::elector::raft::RaftAdmin;
use crate::runtime::{Instant, RpcClient, Runtime};

/// The time between two searches for silent masters.
const TICK_INTERVAL: Duration = Duration::from_millis(25);
/// The pause after the log could not be read or written.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The longest wait of an answer for the group. A Java broker closes its connection after 3 s, and
/// would then count as dead.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(2500);

pub struct ControllerService {
    runtime: Runtime,
    pub store: StoreControl,
    pub group: Arc<RaftAdmin>,
    pub counters: Mutex<ControllerMetrics>,
    /// Held while the file is written. Taken before `state`.
    settings: Mutex<Settings>,
    state: Mutex<ControllerState>,
    to_brokers: RpcClient,
    started: Instant,
    /// Ends the wait for the next tick.
    wake: Notify,
}

#[derive(Default)]
struct ControllerState {
    controller: Controller,
    /// Set while the controller leads, with the store's epoch in which the table was read.
    log: Option<(ControllerLog, Epoch)>,
    /// `notifyBrokerRoleChanged`.
    notifies: bool,
    /// When and why the log could not be used.
    failure: Option<(Instant, String)>,
}

impl ControllerState {
    fn configure(&mut self, settings: &Settings) {
        self.controller.allows_unclean = settings.controller.enable_elect_unclean_master;
        self.notifies = settings.controller.notify_broker_role_changed;
    }

    fn follow(&mut self) {
        self.controller.follow();
        self.log = None;
    }

    fn fail(&mut self, error: &LogError, now: Instant) {
        skua_coverage::error!(%error, "this controller cannot decide");
        self.failure = Some((now, error.to_string()));
        self.follow();
    }
}

/// The part of the log that a decision depends on.
#[derive(Clone, Copy)]
struct LogDependency {
    end: PhysicalOffset,
    epoch: Epoch,
    has_changes: bool,
}

impl ControllerService {
    pub(super) fn new(
        runtime: &Runtime,
        settings: Settings,
        store: StoreControl,
        group: Arc<RaftAdmin>,
    ) -> Arc<Self> {
        let mut state = ControllerState::default();
        state.configure(&settings);
        Arc::new(Self {
            store,
            group,
            counters: Mutex::default(),
            settings: Mutex::new(settings),
            state: Mutex::new(state),
            to_brokers: runtime.client(),
            runtime: runtime.clone(),
            started: runtime.instant(),
            wake: Notify::new(),
        })
    }

    /// The time since the start, because a step of the wall clock must not cause elections.
    fn now(&self) -> Millis {
        Millis(self.runtime.elapsed(self.started).as_millis() as i64)
    }

    pub fn inspect<T>(&self, look: impl FnOnce(&Controller, Millis) -> T) -> T {
        look(&lock(&self.state).controller, self.now())
    }

    /// The reason why this controller leads but cannot use its log.
    pub fn failure(&self) -> Option<String> {
        let state = lock(&self.state);
        state.failure.as_ref().filter(|_| self.store.epoch().is_some()).map(|(_, why)| why.clone())
    }

    pub(crate) fn follow(&self) {
        lock(&self.state).follow();
    }

    /// Reads the table whenever this controller becomes the leader, and replaces silent masters.
    pub(crate) async fn run(self: Arc<Self>) {
        let runtime = &self.runtime;
        loop {
            if !self.lead_if_elected() {
                self.group.leave().await;
            }
            let _ = self.decide(Controller::run_due);
            let _ = runtime.timeout(TICK_INTERVAL, self.wake.notified()).await;
        }
    }

    /// Returns false if another controller should lead, because the log cannot be read.
    fn lead_if_elected(&self) -> bool {
        let runtime = &self.runtime;
        let Some(epoch) = self.store.epoch() else { return true };
        let is_due = {
            let state = lock(&self.state);
            state.log.is_none()
                && state.failure.as_ref().is_none_or(|(at, _)| runtime.elapsed(*at) > RETRY_DELAY)
        };
        if !is_due || self.store.dispatched() != self.store.appended() {
            return true;
        }
        let opened = block_in_place(|| ControllerLog::open(self.store.shared()));
        let mut state = lock(&self.state);
        match opened {
            Ok((log, table)) => {
                tracing::info!(broker_names = table.len(), "this controller leads");
                state.controller.lead(table, self.now());
                (state.log, state.failure) = (Some((log, epoch)), None);
            }
            Err(error) => state.fail(&error, runtime.instant()),
        }
        state.log.is_some()
    }

    /// Runs `work` and appends its changes. Returns an error unless this controller leads.
    fn decide<T>(
        self: &Arc<Self>,
        work: impl FnOnce(&mut Controller, Millis) -> T,
    ) -> Result<(T, LogDependency), ControllerError> {
        let runtime = &self.runtime;
        let mut guard = lock(&self.state);
        let state = &mut *guard;
        if state.log.as_ref().is_some_and(|(_, epoch)| self.store.epoch() != Some(*epoch)) {
            state.follow();
        }
        let result = work(&mut state.controller, self.now());
        let (log, epoch) = state.log.as_mut().ok_or(ControllerError::NotLeader)?;
        let (epoch, changes) = (*epoch, state.controller.changes());
        if changes.is_empty() {
            return Ok((
                result,
                LogDependency { end: self.store.appended(), epoch, has_changes: false },
            ));
        }
        let table = state.controller.table()?;
        let append = || log.append(&changes, table, runtime.now());
        match block_in_place(|| self.group.append_in(epoch, append)) {
            Some(Ok(())) => {}
            Some(Err(error)) => {
                state.fail(&error, runtime.instant());
                return Err(ControllerError::Unconfirmed);
            }
            None => {
                state.follow();
                return Err(ControllerError::NotLeader);
            }
        }
        let basis = LogDependency { end: self.store.appended(), epoch, has_changes: true };
        runtime.detach(self.clone().announce(changes, basis, state.notifies));
        Ok((result, basis))
    }

    /// Logs the changes and tells the brokers, when the group has confirmed them.
    async fn announce(
        self: Arc<Self>,
        changes: Vec<BrokerSetChange>,
        basis: LogDependency,
        notifies: bool,
    ) {
        let runtime = &self.runtime;
        let began = runtime.instant();
        let is_confirmed = self.store.confirmed_when(basis.end, basis.epoch).await.is_ok();
        lock(&self.counters).appended(&changes, is_confirmed, runtime.elapsed(began));
        for BrokerSetChange { name, set, is_election, notify } in
            changes.into_iter().filter(|_| is_confirmed)
        {
            let Some(set) = set else {
                tracing::info!(broker = name, "broker name removed");
                continue;
            };
            let (epoch, in_sync) = (set.master_epoch, &set.in_sync);
            match set.master {
                Some(master) if is_election => {
                    tracing::info!(broker = name, master, epoch, "master elected")
                }
                None if in_sync.is_empty() && (set.is_adopted || epoch > 0) => {
                    skua_coverage::warn!(
                        broker = name,
                        "no replica is known to have all messages; choose the master with `mqadmin electMaster`"
                    )
                }
                None if is_election => {
                    skua_coverage::warn!(
                        broker = name,
                        ?in_sync,
                        "no master until a replica that is in sync is back"
                    );
                }
                _ => tracing::info!(
                    broker = name,
                    ?in_sync,
                    replicas = set.replicas.len(),
                    "replicas changed"
                ),
            }
            for replica in notify.iter().filter_map(|id| set.replicas.get(id)).filter(|_| notifies)
            {
                let (client, to) = (self.to_brokers.clone(), replica.address.clone());
                let notice = request::notice(&set);
                runtime.detach(async move {
                    if let Err(error) = client.one_way(&to, notice).await {
                        skua_coverage::debug!(%error, "notice to a broker not sent");
                    }
                });
            }
        }
    }

    /// Refusals and reads wait too, because masters take any answer of a leader as the truth.
    fn when_confirmed(&self, answer: Command, basis: LogDependency) -> ServiceOutcome {
        let written = self.store.confirmed_when(basis.end, basis.epoch);
        let leads = self.store.confirm_leadership(basis.epoch);
        self.store.dispatch_inline();
        let runtime = self.runtime.clone();
        ServiceOutcome::Later(Box::pin(async move {
            let confirmed = async { leads.await.is_ok() && written.await.is_ok() };
            match runtime.timeout(CONFIRM_TIMEOUT, confirmed).await {
                Ok(true) => answer,
                _ if basis.has_changes => ControllerError::Unconfirmed.answer(),
                _ => ControllerError::NotLeader.answer(),
            }
        }))
    }

    fn handle(
        self: &Arc<Self>,
        handler: Handler,
        on: ConnectionId,
        request: Command,
    ) -> Result<ServiceOutcome, ControllerError> {
        Ok(match handler {
            Handler::Leader(serve) => {
                let (answer, basis) =
                    self.decide(|controller, now| serve(controller, &request, now))?;
                self.when_confirmed(or_refusal(answer), basis)
            }
            Handler::Heartbeat => {
                lock(&self.state).controller.heartbeat(on, &request.header()?, self.now())?;
                ServiceOutcome::Reply(Command::success().with_remark("Heart beat success"))
            }
            Handler::Metadata => {
                let status = self.group.status();
                let peers =
                    status.peers.into_iter().map(|peer| (peer.id.to_string(), peer.address));
                let (peers, own) = (peers.collect::<Vec<_>>(), status.id.to_string());
                // A leader names itself only when it can answer.
                let can = |id: &String| *id != own || lock(&self.state).log.is_some();
                let leader = status.leader.map(|id| id.to_string()).filter(can);
                ServiceOutcome::Reply(request::metadata(
                    &status.group,
                    &peers,
                    &own,
                    leader.as_deref(),
                ))
            }
            Handler::GetConfig => self.blocking(|service| {
                Ok(Command::success().with_body(lock(&service.settings).to_text()))
            }),
            Handler::UpdateConfig => self.blocking(move |service| service.update_config(&request)),
            Handler::Group => {
                let (group, asked) = (self.group.clone(), request.header()?);
                ServiceOutcome::Later(Box::pin(async move {
                    or_refusal(group.handle(asked).await.map_err(ControllerError::Failed))
                }))
            }
        })
    }

    fn blocking(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> HandlerResult + Send + 'static,
    ) -> ServiceOutcome {
        let service = self.clone();
        ServiceOutcome::Blocking(Box::new(move || {
            ServiceOutcome::Reply(or_refusal(work(&service)))
        }))
    }

    /// Changes keys and writes them into the file. If one key is refused, none changes.
    fn update_config(&self, request: &Command) -> HandlerResult {
        let changes = Properties::parse(&request.body, "the request");
        let mut settings = lock(&self.settings);
        let changed = settings.updated(&changes, ConfigRequester::Operator).map_err(|error| {
            if error.is_forbidden() {
                ControllerError::Forbidden(error.to_string())
            } else {
                ControllerError::Failed(error.to_string())
            }
        })?;
        self.runtime.system().save_settings(&changed).map_err(|error| {
            let path = &changed.controller.config_store_path;
            ControllerError::Failed(format!("cannot write {path}: {error}"))
        })?;
        lock(&self.state).configure(&changed);
        *settings = changed;
        Ok(Command::success())
    }
}

fn or_refusal(answer: HandlerResult) -> Command {
    answer.unwrap_or_else(|refusal| refusal.answer())
}

impl Service for ControllerService {
    fn serve(self: Arc<Self>, peer: &Arc<dyn Peer>, request: Command, _: Millis) -> ServiceOutcome {
        let code = RequestCode::from_i32(request.code);
        let Some((code, handler)) = code.zip(code.and_then(request::handler)) else {
            return ServiceOutcome::Reply(ControllerError::NotSupported(request.code).answer());
        };
        let began = self.runtime.instant();
        let outcome = self.handle(handler, peer.id(), request);
        outcome.unwrap_or_else(|refusal| ServiceOutcome::Reply(refusal.answer())).inspect(
            move |answer| {
                lock(&self.counters).answered(code, answer.code == 0, self.runtime.elapsed(began));
            },
        )
    }

    fn closed(&self, peer: ConnectionId, _: Millis) {
        // The changes wait in the controller until the next decision appends them.
        lock(&self.state).controller.closed(peer, self.now());
        self.wake.notify_one();
    }
}
