//! A small RocketMQ client. It tries name servers in turn; every call has a time limit, and every
//! failure names its cause and the server's address.
//!
//! [`ClusterClient`] makes all calls. Only this crate and a [`RawClient`] can give it an arbitrary request.

mod batches;
mod calls;
pub mod consumer;
pub mod dry_run;
mod name_servers;
pub mod producer;
mod raw;
pub mod route;
mod runtime;
pub mod unique_id;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::de::DeserializeOwned;
use skua_config::Properties;
use skua_protocol::ResponseCode;
use skua_protocol::body::{BrokerStatus, KvTable};
use skua_protocol::record::Message;
use skua_protocol::request::{GetBrokerConfig, GetBrokerRuntimeInfo, GetKvConfig, Request};
use skua_protocol::request_code::ServerKind;
use skua_protocol::{Command, Millis, RequestCode, json};
use skua_remoting::{Client, ClientOptions};

use crate::failure::{AdminError, ServerRole};
use crate::model::Software;

pub(crate) use batches::BatchWriter;
use dry_run::DryRun;
pub use raw::RawClient;
pub use runtime::ClientRuntime;
use runtime::TokioRuntime;

/// Default of the longest wait for one answer, as in Java's mqadmin.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Pause between two requests for the route of a topic that was just created.
pub const ROUTE_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Maximum number of requests that one list or page has under way.
pub const CONCURRENT_REQUESTS_MAX: usize = 16;

static CLIENT_OPTIONS: OnceLock<ClientOptions> = OnceLock::new();

/// Returns the body of an answer if the process has room to decode it, and else the reason.
pub type AnswerCheck = fn(Bytes) -> Result<Bytes, String>;

static ANSWER_CHECK: OnceLock<AnswerCheck> = OnceLock::new();

/// Makes all clients of this process check long answers. A server needs that, because tenants can make the
/// tables of a cluster larger than its memory.
pub fn check_answers_with(check: AnswerCheck) {
    let _ = ANSWER_CHECK.set(check);
}

/// Sets the account and the TLS options for all calls of this process. Only the first call of this
/// function has an effect; make it before the first request.
pub fn connect_with(options: ClientOptions) {
    let _ = CLIENT_OPTIONS.set(options);
}

/// The user that signs the calls of this process.
pub fn account() -> Option<String> {
    let mut request = Command::request(&GetBrokerRuntimeInfo {});
    (CLIENT_OPTIONS.get()?.hook.as_ref()?.0)(&mut request, ([127, 0, 0, 1], 0).into());
    request.fields.get(skua_acl::ACCESS_KEY).map(str::to_owned)
}

/// A cluster as a client sees it: a list of name servers, and a way to call servers.
pub struct ClusterClient {
    runtime: Box<dyn ClientRuntime>,
    has_account: bool,
    name_servers: Vec<String>,
    timeout: Duration,
    rehearsal: Option<DryRun>,
    /// The version in the last answer of each name server.
    versions: RefCell<BTreeMap<String, i32>>,
}

/// The values of `MQVersion` from 4.0.0 to the last one of RocketMQ 4.
const ROCKETMQ_4_VERSIONS: std::ops::Range<i32> = 212..412;

/// A name server of RocketMQ 4 gives no answer at all to these requests. The client refuses them for it,
/// so that callers need not wait, and do not take the server for dead.
fn is_new_to_name_servers(code: RequestCode) -> bool {
    const LAST_OF_VERSION_4: i32 = RequestCode::AddWritePermOfBroker as i32;
    code.server() == ServerKind::NameServer
        && (code == RequestCode::RegisterTopicInNamesrv || code as i32 > LAST_OF_VERSION_4)
}

/// An answer and the address of the server that sent it.
#[derive(Clone, Debug)]
pub struct ServerResponse {
    pub addr: String,
    pub request: RequestCode,
    pub command: Command,
}

impl ServerResponse {
    /// The body as JSON, Java's bare keys included.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, AdminError> {
        json::from_trusted(&self.command.body).map_err(|cause| self.unreadable(cause.to_string()))
    }

    /// The body as a properties file (Java: `MixAll.string2Properties`).
    pub fn properties(&self) -> BTreeMap<String, String> {
        let properties = Properties::parse(&self.command.body, &self.addr);
        properties.iter().map(|entry| (entry.key.clone(), entry.value.clone())).collect()
    }

    /// The body as stored messages.
    pub fn messages(&self) -> Result<Vec<Message>, AdminError> {
        Message::decode_all(&self.command.body).map_err(|cause| self.unreadable(cause.to_string()))
    }

    pub fn header<T: skua_protocol::header::FromFields>(&self) -> Result<T, AdminError> {
        self.command.header().map_err(|cause| self.unreadable(cause.to_string()))
    }

    fn unreadable(&self, cause: String) -> AdminError {
        AdminError::Unreadable { addr: self.addr.clone(), request: self.request.name(), cause }
    }

    /// This answer if its code is success, else the server's refusal as an error.
    pub fn accepted(self, role: ServerRole) -> Result<Self, AdminError> {
        if self.command.code == ResponseCode::Success as i32 {
            Ok(self)
        } else {
            Err(self.refusal(role))
        }
    }

    pub fn refusal(&self, role: ServerRole) -> AdminError {
        AdminError::Refused {
            code: self.command.code,
            remark: self.command.remark.as_deref().unwrap_or_default().to_owned(),
            role,
            addr: self.addr.clone(),
        }
    }
}

/// The name server of `skua standalone`.
pub const LOCAL_NAMESRV_ADDR: &str = "127.0.0.1:9876";

// The option `-n` of every tool. A doc comment here would replace the help of the commands.
#[derive(Debug, clap::Args)]
pub struct NameServerArgs {
    /// Name servers, `host:port` separated by `;`
    #[arg(short, long, alias = "namesrvAddr", global = true, value_name = "ADDRS", env = "NAMESRV_ADDR", default_value = LOCAL_NAMESRV_ADDR)]
    namesrv: String,
}

impl NameServerArgs {
    pub fn as_str(&self) -> &str {
        &self.namesrv
    }

    pub fn list(&self) -> Vec<String> {
        split_addresses(&self.namesrv)
    }
}

// The option of the tools that move clients from one broker to another.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct RouteRefreshArgs {
    /// How long a client can keep an old route: its pollNameServerInterval, and 5 s more
    #[arg(long = "client-refresh", value_name = "SECONDS", default_value_t = Self::DEFAULT.seconds, value_parser = clap::value_parser!(u16).range(1..))]
    pub seconds: u16,
}

impl RouteRefreshArgs {
    /// RocketMQ's clients ask for routes every 30 s (`ClientConfig.pollNameServerInterval`).
    pub(crate) const DEFAULT: Self = Self { seconds: 35 };

    pub fn duration(self) -> Duration {
        Duration::from_secs(self.seconds.into())
    }
}

/// Splits `a:1;b:2` and drops blanks and empty parts.
pub fn split_addresses(list: &str) -> Vec<String> {
    skua_config::addresses::split(list).map(str::to_owned).collect()
}

impl ClusterClient {
    /// `name_servers` may be empty if only brokers are called, by address.
    pub fn new(name_servers: Vec<String>, timeout: Duration) -> Self {
        Self::with(CLIENT_OPTIONS.get().cloned().unwrap_or_default(), name_servers, timeout)
    }

    /// A cluster that is called with these options in place of those of [`connect_with`].
    pub fn with(mut options: ClientOptions, name_servers: Vec<String>, timeout: Duration) -> Self {
        // A whole table of topics or groups can be longer than the frames that servers accept.
        let pool = options.proxied_for.as_ref().map(|it| it.pools.answers.limit() as usize);
        options.limits.frame_len_max = pool.unwrap_or(json::TEXT_LEN_MAX);
        let has_account = options.hook.is_some();
        let runtime = TokioRuntime::new(Client::new(options));
        Self { has_account, ..Self::on(runtime, name_servers, timeout) }
    }

    /// A cluster that is called through another network, such as a simulated one.
    pub fn on(
        runtime: impl ClientRuntime + 'static,
        name_servers: Vec<String>,
        timeout: Duration,
    ) -> Self {
        let (runtime, versions) = (Box::new(runtime), RefCell::default());
        Self { runtime, has_account: false, name_servers, timeout, rehearsal: None, versions }
    }

    pub async fn sleep(&self, duration: Duration) {
        self.runtime.sleep(duration).await;
    }

    pub fn now(&self) -> Millis {
        self.runtime.now()
    }

    /// A clock that never jumps.
    pub fn monotonic(&self) -> Millis {
        self.runtime.monotonic()
    }

    /// Returns true if the requests are signed.
    pub fn has_account(&self) -> bool {
        self.has_account
    }

    /// Starts a dry run: requests that would change something are recorded and not sent.
    pub fn rehearse(&mut self) {
        self.rehearsal = Some(DryRun::default());
    }

    pub fn rehearsal(&self) -> Option<&DryRun> {
        self.rehearsal.as_ref()
    }

    /// Longest wait for one answer.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    pub fn name_servers(&self) -> Result<&[String], AdminError> {
        if self.name_servers.is_empty() {
            return Err(AdminError::NoNameServer);
        }
        Ok(&self.name_servers)
    }

    /// Sends `request` to `addr`. The answer may be a refusal.
    pub(crate) async fn call(
        &self,
        addr: &str,
        request: Command,
    ) -> Result<ServerResponse, AdminError> {
        self.call_within(addr, request, self.timeout).await
    }

    pub(crate) async fn call_within(
        &self,
        addr: &str,
        request: Command,
        timeout: Duration,
    ) -> Result<ServerResponse, AdminError> {
        let code = RequestCode::from_i32(request.code).unwrap_or(RequestCode::GetBrokerClusterInfo);
        if self.rehearsal.as_ref().is_some_and(|rehearsal| rehearsal.records(addr, &request)) {
            let command = Command::success();
            return Ok(ServerResponse { addr: addr.to_owned(), request: code, command });
        }
        let command = if is_new_to_name_servers(code) && self.is_version_4(addr, timeout).await? {
            let remark = ServerKind::NameServer.refusal_of(request.code);
            Command::error(ResponseCode::RequestCodeNotSupported, remark)
        } else {
            self.send(addr, request, timeout).await?
        };
        Ok(ServerResponse { addr: addr.to_owned(), request: code, command })
    }

    async fn is_version_4(&self, addr: &str, timeout: Duration) -> Result<bool, AdminError> {
        let known = self.versions.borrow().get(addr).copied();
        let version = match known {
            Some(version) => version,
            None => {
                let any = GetKvConfig { namespace: "-".into(), key: "-".into() };
                self.send(addr, Command::request(&any), timeout).await?.version
            }
        };
        Ok(ROCKETMQ_4_VERSIONS.contains(&version))
    }

    async fn send(
        &self,
        addr: &str,
        request: Command,
        timeout: Duration,
    ) -> Result<Command, AdminError> {
        const UNCHECKED_LEN_MAX: usize = 4096;
        let code = RequestCode::from_i32(request.code);
        let server = code.map(RequestCode::server);
        let answer = self.runtime.call(addr, request, timeout).await;
        let mut command =
            answer.map_err(|cause| AdminError::Call { addr: addr.to_owned(), cause })?;
        // Each login needs the configuration, and no tenant can make that longer.
        if let Some(check) = ANSWER_CHECK.get()
            && command.body.len() > UNCHECKED_LEN_MAX
            && code != Some(RequestCode::GetBrokerConfig)
        {
            let request = code.map_or("UNKNOWN", RequestCode::name);
            let unread = |cause| AdminError::Unreadable { addr: addr.to_owned(), request, cause };
            command.body = check(command.body).map_err(unread)?;
        }
        if server == Some(ServerKind::NameServer) {
            self.versions.borrow_mut().insert(addr.to_owned(), command.version);
        }
        Ok(command)
    }

    /// Sends a request to a broker; a refusal is an error.
    pub(crate) async fn broker<H: Request>(
        &self,
        addr: &str,
        header: &H,
    ) -> Result<ServerResponse, AdminError> {
        self.broker_with(addr, header, Bytes::new()).await
    }

    pub(crate) async fn broker_with<H: Request>(
        &self,
        addr: &str,
        header: &H,
        body: impl Into<Bytes>,
    ) -> Result<ServerResponse, AdminError> {
        let request = Command::request(header).with_body(body);
        self.call(addr, request).await?.accepted(ServerRole::Broker)
    }

    /// Like [`broker`](Self::broker), for an answer whose body is JSON.
    pub(crate) async fn broker_json<T: DeserializeOwned>(
        &self,
        addr: &str,
        header: &impl Request,
    ) -> Result<T, AdminError> {
        self.broker(addr, header).await?.json()
    }

    /// The answer of the first of `addrs` that accepts the request, else the last failure.
    pub(crate) async fn first_broker<H: Request>(
        &self,
        addrs: &[String],
        header: &H,
    ) -> Result<ServerResponse, AdminError> {
        let mut failed = AdminError::other("the topic has no broker");
        for addr in addrs {
            match self.broker(addr, header).await {
                Ok(answer) => return Ok(answer),
                Err(failure) => failed = failure,
            }
        }
        Err(failed)
    }

    /// The table that a broker tells about its state (Java: `fetchBrokerRuntimeStats`).
    pub async fn runtime(&self, addr: &str) -> Result<BTreeMap<String, String>, AdminError> {
        let table: KvTable = self.broker(addr, &GetBrokerRuntimeInfo {}).await?.json()?;
        Ok(table.table.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect())
    }

    pub async fn status(&self, addr: &str) -> Result<BrokerStatus, AdminError> {
        Ok(BrokerStatus::from_table(&self.runtime(addr).await?))
    }

    pub async fn runs_skua(&self, addr: &str) -> Result<bool, AdminError> {
        Ok(Software::of(&self.status(addr).await?).is_skua())
    }

    pub async fn broker_config(&self, addr: &str) -> Result<BTreeMap<String, String>, AdminError> {
        Ok(self.broker(addr, &GetBrokerConfig {}).await?.properties())
    }

    /// Sends a request to one name server; a refusal is an error.
    pub(crate) async fn namesrv_at<H: Request>(
        &self,
        addr: &str,
        header: &H,
        body: impl Into<Bytes>,
    ) -> Result<ServerResponse, AdminError> {
        let mut request = Command::request(header).with_body(body);
        if H::CODE == skua_protocol::RequestCode::GetRouteInfoByTopic {
            request.fields.push(skua_protocol::names::PROBE_FIELD, "true");
        }
        self.call(addr, request).await?.accepted(ServerRole::NameServer)
    }

    /// Sends a request to the first name server that can be reached. Its refusal is an error, and
    /// no other name server is asked.
    pub(crate) async fn namesrv<H: Request>(
        &self,
        header: &H,
    ) -> Result<ServerResponse, AdminError> {
        let mut failed = None;
        for addr in self.name_servers()? {
            match self.namesrv_at(addr, header, Bytes::new()).await {
                Err(cause @ AdminError::Call { .. }) => failed = Some(cause),
                done => return done,
            }
        }
        Err(failed.unwrap_or(AdminError::NoNameServer))
    }

    /// Sends a request to every name server, also if one fails. The error is the first failure.
    pub(crate) async fn every_namesrv<H: Request>(
        &self,
        header: &H,
    ) -> Result<Vec<ServerResponse>, AdminError> {
        let asked = self.name_servers()?.iter().map(|at| self.namesrv_at(at, header, Bytes::new()));
        several(asked).await.into_iter().collect()
    }
}

/// Runs [`CONCURRENT_REQUESTS_MAX`] futures at a time. The answers are in the order of the futures.
pub async fn several<F: Future>(work: impl IntoIterator<Item = F>) -> Vec<F::Output> {
    stream::iter(work).buffered(CONCURRENT_REQUESTS_MAX).collect().await
}

/// Like [`several`], but stops at the first failure.
pub async fn each<T, F>(work: impl IntoIterator<Item = F>) -> Result<Vec<T>, AdminError>
where
    F: Future<Output = Result<T, AdminError>>,
{
    stream::iter(work).buffered(CONCURRENT_REQUESTS_MAX).try_collect().await
}

/// Turns a refusal with this code into `None`.
pub fn unless<T>(
    code: ResponseCode,
    result: Result<T, AdminError>,
) -> Result<Option<T>, AdminError> {
    match result {
        Err(failure) if failure.is_code(code) => Ok(None),
        result => result.map(Some),
    }
}

/// Runs all futures at the same time. The answers are in the order of the futures.
pub async fn all<F: Future>(work: impl IntoIterator<Item = F>) -> Vec<F::Output> {
    futures_util::future::join_all(work).await
}
