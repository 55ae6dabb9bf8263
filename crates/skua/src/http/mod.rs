//! The HTTP port for operators: `/health` (the process runs), `/ready` (with reasons if not),
//! `/master` (for load balancers) and `/metrics` in the OpenMetrics text format. The port answers
//! from the start, even while a role is recovering its store.

pub mod console;
mod exposition;
pub mod metric;
pub mod process;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use anyhow::Context;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use bytes::Bytes;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use serde_json::json;
use skua_config::{MetricsExporterType, ServerRole, Settings};
use skua_protocol::quota::{QuotaOwner, QuotaUsage, evict, keeping, room};
use skua_protocol::sync::lock;
use skua_remoting::tls::{ServerTls, TLS_HANDSHAKE_BYTE};
use skua_remoting::wrong_port::Protocol;
use skua_remoting::{BindOptions, Listener, descriptors};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::AbortHandle;
use tokio::time::timeout;

pub(crate) use exposition::Distribution;
pub use exposition::MetricFamily;

/// Maximum number of connections at the same time. Beyond this, the oldest connections of the client with the
/// most are closed, so that a probe always gets its answer.
const CONNECTIONS_MAX: usize = 512;
/// Maximum number of pages of metrics that are built or sent at the same time.
const CONCURRENT_SCRAPES_MAX: usize = 4;
/// Longest wait for the head of a request.
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest head of a request.
const HEADER_LEN_MAX: usize = 16 * 1024;
/// A connection accepts no more requests after this time, and is closed after twice this time. A
/// client that reads or sends only a byte now and then must not block a connection forever.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(60);
/// The value of `httpPort` for no port.
const HTTP_PORT_NONE: i32 = -1;
/// The default HTTP port is the listening port plus this.
pub(crate) const HTTP_PORT_OFFSET: u16 = 3;

/// The health and the metrics of a role, for the HTTP port.
pub trait MetricsSource: Send + Sync + 'static {
    /// Why the role cannot do its work now. Empty if it can.
    fn why_not_ready(&self) -> Vec<String>;

    /// Faults with which the role should stay in service, because it still does a part of its work.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }

    /// Whether the role is a broker to which clients should send their messages.
    fn is_master(&self) -> bool {
        false
    }

    /// The role's metrics. May wait for the disk.
    fn metrics(&self) -> Vec<MetricFamily>;
}

/// The roles of this process that have started.
pub struct HealthRegistry {
    roles: Mutex<Vec<Arc<dyn MetricsSource>>>,
    started: std::sync::atomic::AtomicBool,
    /// A page of metrics has a permit until it is sent.
    pages: Arc<Semaphore>,
    newest_page: Mutex<Weak<MetricsPage>>,
}

impl Default for HealthRegistry {
    fn default() -> Self {
        Self {
            roles: Mutex::default(),
            started: std::sync::atomic::AtomicBool::new(false),
            pages: Arc::new(Semaphore::new(CONCURRENT_SCRAPES_MAX)),
            newest_page: Mutex::default(),
        }
    }
}

impl HealthRegistry {
    pub fn watch(&self, role: Arc<dyn MetricsSource>) {
        lock(&self.roles).push(role);
    }

    /// Notes that every role was added.
    pub(crate) fn all_started(&self) {
        self.started.store(true, std::sync::atomic::Ordering::SeqCst);
    }

    /// Answers `/ready` with yes while `work` runs, although the roles have not started.
    pub(crate) async fn ready_during<T>(&self, work: impl Future<Output = T>) -> T {
        self.all_started();
        let done = work.await;
        self.started.store(false, std::sync::atomic::Ordering::SeqCst);
        done
    }

    fn roles(&self) -> Vec<Arc<dyn MetricsSource>> {
        lock(&self.roles).clone()
    }

    fn with_warnings(&self, mut body: serde_json::Value) -> Json {
        let warnings: Vec<_> = self.roles().iter().flat_map(|role| role.warnings()).collect();
        if !warnings.is_empty() {
            body["warnings"] = warnings.into();
        }
        Json(body)
    }

    fn why_not_ready(&self) -> Vec<String> {
        let mut reasons: Vec<_> =
            self.roles().iter().flat_map(|role| role.why_not_ready()).collect();
        if !self.started.load(std::sync::atomic::Ordering::SeqCst) {
            reasons.push("starting".into());
        }
        reasons
    }
}

/// Serves the port until the process ends, and returns its address; `None` if the configuration has no
/// port. If the port is in use, this is an error only if the port is configured, because several brokers
/// may run on one machine.
pub(crate) fn start(
    settings: &Settings,
    health: Arc<HealthRegistry>,
) -> anyhow::Result<Option<SocketAddr>> {
    let Some((host, port, given)) = address(settings)? else { return Ok(None) };
    let key = if settings.server.http_port == 0 { "metricsPromExporterPort" } else { "httpPort" };
    let listener = match Listener::bind(&host, port, &BindOptions::default()) {
        Ok(listener) => listener.into_socket(),
        Err(cause) if given => return Err(cause).context(key),
        Err(cause) => {
            tracing::warn!(cause = %cause.source, "/health and /metrics are not available, because {host}:{port} is in use. Set httpPort to another port");
            return Ok(None);
        }
    };
    let addr = listener.local_addr()?;
    tokio::spawn(accept(listener, routes(health), None));
    Ok(Some(addr))
}

/// The host, the port, and whether the configuration has the port.
fn address(settings: &Settings) -> anyhow::Result<Option<(String, u16, bool)>> {
    let (server, broker, proxy) = (&settings.server, &settings.broker, &settings.proxy);
    let (exporter, prom_host, prom_port) = match settings.role {
        ServerRole::Proxy => (
            proxy.metrics_exporter_type,
            &proxy.metrics_prom_exporter_host,
            proxy.metrics_prom_exporter_port,
        ),
        _ if settings.has_controller() => (
            settings.controller.metrics_exporter_type,
            &settings.controller.metrics_prom_exporter_host,
            settings.controller.metrics_prom_exporter_port,
        ),
        ServerRole::Broker | ServerRole::NameServer | ServerRole::Controller => (
            broker.metrics_exporter_type,
            &broker.metrics_prom_exporter_host,
            broker.metrics_prom_exporter_port,
        ),
    };
    let (host, given) = match (server.http_port, exporter) {
        (HTTP_PORT_NONE, _) => return Ok(None),
        (0, MetricsExporterType::Prom) => {
            let host = if prom_host.is_empty() { &server.bind_address } else { prom_host };
            (host, prom_port)
        }
        (0, _) => {
            let port = server.listen_port.checked_add(HTTP_PORT_OFFSET);
            return Ok(port.map(|port| (server.bind_address.clone(), port, false)));
        }
        (port, MetricsExporterType::Prom) if !prom_host.is_empty() => (prom_host, port),
        (port, _) => (&server.bind_address, port),
    };
    let port = u16::try_from(given).with_context(|| format!("{given} is not a port (HTTP)"))?;
    Ok(Some((host.clone(), port, true)))
}

/// An answer in JSON. That of axum needs a feature of serde_json that `deny.toml` forbids.
struct Json(serde_json::Value);

impl IntoResponse for Json {
    fn into_response(self) -> Response {
        ([(header::CONTENT_TYPE, "application/json")], self.0.to_string()).into_response()
    }
}

/// The paths of the port.
pub fn routes(health: Arc<HealthRegistry>) -> Router {
    let own = Router::new().route("/metrics", get(metrics)).route("/master", get(master));
    own.with_state(health.clone()).merge(probes(health))
}

fn probes(health: Arc<HealthRegistry>) -> Router {
    Router::new().route("/health", get(live)).route("/ready", get(ready)).with_state(health)
}

async fn accept(listener: TcpListener, routes: Router, tls: Option<Arc<ServerTls>>) {
    let open = Arc::new(Mutex::new(BTreeMap::<u64, (QuotaOwner, AbortHandle)>::new()));
    for number in 0.. {
        let (socket, addr) = match descriptors::accept(&listener).await {
            Ok(accepted) => accepted,
            Err(cause) => {
                tracing::warn!(%cause, "cannot accept on the HTTP port");
                tokio::time::sleep(Duration::from_secs(1)).await;
                continue;
            }
        };
        let (routes, places) = (routes.clone().layer(Extension(addr.ip())), open.clone());
        let (mut open, tls) = (lock(&open), tls.clone());
        let limit = descriptors::share_of_reserve(&socket)
            .map_or(CONNECTIONS_MAX, |it| it.min(CONNECTIONS_MAX));
        if let Some(excess) = open.len().checked_sub(limit) {
            let part = |(&id, (holder, _)): (&u64, &(QuotaOwner, AbortHandle))| QuotaUsage {
                holder: holder.clone(),
                amount: 1,
                since: id,
                id,
            };
            for gone in evict(open.iter().map(part), excess as u64 + room(limit as u64)) {
                if let Some((_, task)) = open.remove(&gone.id) {
                    task.abort();
                }
            }
        }
        // The task cannot end before it is in the table, because the table is locked.
        let task = tokio::spawn(async move {
            let mut first = [0];
            match timeout(HEADER_READ_TIMEOUT, socket.peek(&mut first)).await {
                Ok(Ok(1)) if Protocol::of(&first) == Some(Protocol::Remoting) => {
                    Protocol::Remoting.refuse(socket, addr).await;
                }
                Ok(Ok(1)) => match tls {
                    None => connection(socket, routes, CONNECTION_AGE_MAX).await,
                    Some(tls) if first == [TLS_HANDSHAKE_BYTE] => {
                        if let Ok(Ok(stream)) =
                            timeout(HEADER_READ_TIMEOUT, tls.accept(socket)).await
                        {
                            connection(stream, routes, CONNECTION_AGE_MAX).await;
                        }
                    }
                    Some(_) => {
                        let refusal = (StatusCode::BAD_REQUEST, "This port needs https://\n");
                        connection(socket, Router::new().fallback(refusal), HEADER_READ_TIMEOUT)
                            .await;
                    }
                },
                _ => {}
            }
            lock(&places).remove(&number);
        });
        open.insert(number, (QuotaOwner::at(addr.ip()), task.abort_handle()));
    }
}

/// Serves one connection, for at most twice `kept`.
pub async fn connection(
    socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    routes: Router,
    kept: Duration,
) {
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(HEADER_READ_TIMEOUT)
        .max_buf_size(HEADER_LEN_MAX);
    let service = TowerToHyperService::new(routes);
    let mut served = pin!(http.serve_connection(TokioIo::new(socket), service));
    // A client's mistakes here do not matter to anybody else.
    if timeout(kept, served.as_mut()).await.is_err() {
        served.as_mut().graceful_shutdown();
        let _ = timeout(kept, served).await;
    }
}

async fn live(State(health): State<Arc<HealthRegistry>>) -> Response {
    let reasons = health.why_not_ready();
    let status = if reasons.is_empty() { "up" } else { "degraded" };
    health.with_warnings(json!({ "status": status, "reasons": reasons })).into_response()
}

async fn ready(State(health): State<Arc<HealthRegistry>>) -> Response {
    let reasons = health.why_not_ready();
    let code = if reasons.is_empty() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let body = json!({ "ready": reasons.is_empty(), "reasons": reasons });
    (code, health.with_warnings(body)).into_response()
}

async fn master(State(health): State<Arc<HealthRegistry>>) -> Response {
    let is_master = health.roles().iter().any(|role| role.is_master());
    let code = if is_master { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (code, Json(json!({ "master": is_master }))).into_response()
}

struct MetricsPage {
    text: Bytes,
    _permit: Option<OwnedSemaphorePermit>,
}

async fn metrics(State(health): State<Arc<HealthRegistry>>) -> Response {
    let answer = |page: Arc<MetricsPage>| {
        let body = keeping(page.text.clone(), page);
        ([(header::CONTENT_TYPE, exposition::CONTENT_TYPE)], body).into_response()
    };
    // Clients that do not read must cost no further memory, and must not stop the monitoring.
    let unsent = lock(&health.newest_page).upgrade();
    if let Some(page) = unsent.filter(|_| health.pages.available_permits() == 0) {
        return answer(page);
    }
    // This semaphore is never closed.
    let _permit = health.pages.clone().acquire_owned().await.ok();
    let page = tokio::task::spawn_blocking(move || {
        let mut families = process::metrics();
        families.extend(health.roles().iter().flat_map(|role| role.metrics()));
        let page = Arc::new(MetricsPage { text: exposition::page(families).into(), _permit });
        *lock(&health.newest_page) = Arc::downgrade(&page);
        page
    });
    match page.await {
        Ok(page) => answer(page),
        Err(cause) => (StatusCode::INTERNAL_SERVER_ERROR, cause.to_string()).into_response(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn clients_that_do_not_read_their_metrics_share_a_few_pages() {
        let (health, mut unsent) = (Arc::<HealthRegistry>::default(), Vec::new());
        for _ in 0..20 {
            let body = metrics(State(health.clone())).await.into_body();
            unsent.push(axum::body::to_bytes(body, usize::MAX).await.expect("a page"));
        }
        let pages = std::collections::HashSet::<_>::from_iter(unsent.iter().map(|it| it.as_ptr()));
        assert_eq!(pages.len(), CONCURRENT_SCRAPES_MAX);
    }
}
