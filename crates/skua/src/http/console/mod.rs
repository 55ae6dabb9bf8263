//! The web console: a page, and the JSON for it. It has its own port, and runs only if the operator
//! asks for it.
//!
//! Each request calls the cluster with the account of its visitor, never with the account of this
//! process. Visitors log in with HTTP Basic; user and password are those of the cluster's access
//! control. If the cluster checks nobody, the console does not either. A broker checks the visitor
//! first, because name servers do not. Behind a trusted proxy, the console signs in the name of the user
//! that the proxy names, and the brokers apply that user's rules.
//!
//! Another site can let its own name point to this address (DNS rebinding), and a browser would
//! then let that site read the answers. So the console answers only under addresses, `localhost`
//! and the configured names.

mod permits;

use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use axum::body::Body;
use axum::extract::{DefaultBodyLimit, Path, Query, Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::stream;
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use skua_acl::{ACCESS_KEY, Credentials, IpNetwork, is_placeholder};
use skua_admin::console::{Account, ClusterMonitors, Console, QueryParams};
use skua_cluster::failure::AdminError;
use skua_protocol::names::shown;
use skua_protocol::quota::{FairQuota, QuotaOwner, keeping, may_take};
use skua_remoting::tls::{KeyFiles, ServerTls, ServerTlsOptions};
use skua_remoting::{ClientOptions, ProxiedClient, RpcHook};
use tokio::net::TcpListener;

use super::{HealthRegistry, MetricFamily, MetricsSource, metric};
use crate::memory::MemoryLimits;
use crate::security::{self, signing, tool_credentials};
use permits::CallPermits;

const BODY_LEN_MAX: usize = 64 * 1024;
/// Pause before a refusal, so that nobody can try many passwords.
const AUTH_FAILURE_DELAY: Duration = Duration::from_millis(500);
const CONTENT_SECURITY_POLICY: &str = "default-src 'self'; base-uri 'none'; form-action 'none'; object-src 'none'; frame-ancestors 'none'";
/// A header in every request of the page that changes something. Another site cannot send it.
const CSRF_HEADER: &str = "x-skua-console";

// Vite builds these files from the folder `console` at the top of the repository.
const INDEX_HTML: &str = include_str!("built/index.html");
const CONSOLE_JS: &str = include_str!("built/console.js");
const CONSOLE_CSS: &str = include_str!("built/console.css");
const ICON_SVG: &str = include_str!("built/icon.svg");

struct ConsoleServer {
    watches: Arc<ClusterMonitors>,
    options: ClientOptions,
    permits: CallPermits,
    /// The bytes of the answers that visitors have not read yet.
    unread: FairQuota,
    login: Option<LoginProxy>,
}

/// The options of `skua console` for a company's network. The default has none of them.
#[derive(Default, clap::Args)]
pub(crate) struct ConsoleAccess {
    /// PEM file with the certificate for HTTPS; it is read again when it changes
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<PathBuf>,
    /// PEM file with the key of that certificate
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// Address or network of a proxy that logs visitors in, such as oauth2-proxy; can be repeated.
    /// Nobody else is served then. The console needs the account of a super user for this
    #[arg(long, value_name = "IP", value_parser = IpNetwork::parse)]
    trusted_proxy: Vec<IpNetwork>,
    /// The header in which that proxy names the user [default: X-Forwarded-User]
    #[arg(long, value_name = "NAME", requires = "trusted_proxy")]
    user_header: Option<HeaderName>,
    /// Where to serve the findings as metrics, without a login
    #[arg(long, value_name = "IP:PORT")]
    metrics_listen: Option<SocketAddr>,
}

/// The proxies that log visitors in.
struct LoginProxy {
    networks: Vec<IpNetwork>,
    header: HeaderName,
    /// Signs for the visitors. `None` if the cluster checks nobody.
    account: Option<Credentials>,
}

impl LoginProxy {
    fn visitor(&self, from: IpAddr, headers: &HeaderMap) -> Result<Visitor, String> {
        if !self.networks.iter().any(|network| network.contains(from)) {
            return Err(format!(
                "the console serves only its --trusted-proxy, and {from} is not that"
            ));
        }
        // A proxy that adds its value to the visitor's own would let the visitor choose.
        let values = Vec::from_iter(headers.get_all(&self.header));
        let user = match values[..] {
            [value] => std::str::from_utf8(value.as_bytes()).ok().filter(|it| !it.is_empty()),
            _ => None,
        };
        let user = user
            .ok_or_else(|| format!("the proxy must name the user in one header {}", self.header))?;
        let credentials = self.account.clone().map(|account| account.impersonating(user));
        Ok((Some(Account { user: user.to_owned(), digest: Vec::new() }), credentials))
    }
}

/// A visitor's account, and the signature for its requests.
type Visitor = (Option<Account>, Option<Credentials>);

/// Serves the console until the process ends. Returns its URL. `options` are the options of the
/// process. Its account serves only to measure the cluster, and to sign for the users of a trusted
/// proxy. The findings become metrics of `health`.
pub(crate) async fn start(
    listen: SocketAddr,
    (names, access): (Vec<String>, ConsoleAccess),
    name_servers: Vec<String>,
    options: ClientOptions,
    health: &HealthRegistry,
) -> anyhow::Result<String> {
    let bind = async |addr, what| {
        TcpListener::bind(addr).await.with_context(|| format!("cannot listen on {addr} ({what})"))
    };
    let listener = bind(listen, "console").await?;
    let addr = listener.local_addr()?;
    if !addr.ip().is_loopback() && access.trusted_proxy.is_empty() {
        tracing::warn!(%addr, "the console is on the network: unless the cluster checks users, everybody who reaches it can do what mqadmin can");
    }
    let own = KeyFiles { key: access.tls_key, password: None, cert: access.tls_cert };
    let tls = own.cert.is_some().then(|| serve_tls(own)).transpose()?;
    if let Some(tls) = options.tls.clone() {
        security::reload_periodically("client", move || tls.refresh());
    }
    let header = access.user_header.unwrap_or(HeaderName::from_static("x-forwarded-user"));
    let login = LoginProxy { networks: access.trusted_proxy, header, account: tool_credentials()? };
    skua_cluster::client::check_answers_with(MemoryLimits::reserve_decoding);
    let options = counted_for(QuotaOwner::at(Ipv4Addr::UNSPECIFIED.into()), options);
    let watches = Arc::new(ClusterMonitors::started(name_servers, &options)?);
    let own = Arc::<HealthRegistry>::default();
    own.all_started();
    for health in [health, &own] {
        health.watch(watches.clone());
    }
    if let Some(addr) = access.metrics_listen {
        tokio::spawn(super::accept(
            bind(addr, "--metrics-listen").await?,
            super::routes(own.clone()),
            None,
        ));
    }
    let login = Some(login).filter(|it| !it.networks.is_empty());
    // Without an account or a certificate, the console knows only what everybody can ask the cluster.
    let is_public = options.hook.is_none() && options.tls.is_none() && login.is_none();
    let refusal =
        (StatusCode::FORBIDDEN, "Start the console with --metrics-listen for its metrics\n");
    let metrics =
        if is_public { get(super::metrics).with_state(own.clone()) } else { get(refusal) };
    let more = Router::new().route("/metrics", metrics);
    // The probes need no account, and answer under any host name.
    let routes = watched_routes(names, watches, options, login, more).merge(super::probes(own));
    let url = format!("{}://{addr}/", if tls.is_some() { "https" } else { "http" });
    tokio::spawn(super::accept(listener, routes, tls));
    Ok(url)
}

/// Lets long answers wait until the pool of answers has room for `holder`.
fn counted_for(holder: QuotaOwner, options: ClientOptions) -> ClientOptions {
    let proxied_for = Some(ProxiedClient { holder, pools: MemoryLimits::get().pools.clone() });
    ClientOptions { proxied_for, ..options }
}

/// Reads the certificate, and renewed ones until the process ends.
fn serve_tls(own: KeyFiles) -> anyhow::Result<Arc<ServerTls>> {
    let options = ServerTlsOptions { own, is_http1: true, ..ServerTlsOptions::default() };
    let tls = ServerTls::new(options).context("cannot use --tls-cert and --tls-key")?;
    let renewed = tls.clone();
    security::reload_periodically("console", move || renewed.refresh());
    Ok(tls)
}

impl MetricsSource for ClusterMonitors {
    fn why_not_ready(&self) -> Vec<String> {
        Vec::new()
    }

    fn metrics(&self) -> Vec<MetricFamily> {
        let Some(report) = self.report() else { return Vec::new() };
        let (mut each, mut counts) =
            (MetricFamily::of(metric::FINDING), MetricFamily::of(metric::FINDINGS));
        for (level, code, subject) in &report.findings {
            each.add([("level", *level), ("code", *code), ("subject", subject.as_str())], 1_u8);
        }
        let mut time = MetricFamily::of(metric::SURVEY_TIME);
        if let Some(at) = report.time {
            time.add([], at as f64 / 1000.0);
            report
                .counts
                .into_iter()
                .for_each(|(level, count)| counts.add([("level", level)], count));
        }
        vec![
            each,
            counts,
            time,
            MetricFamily::of(metric::SURVEY_SUCCESS).with([], u8::from(report.is_success)),
        ]
    }
}

/// The page and its JSON. Nothing is measured before the first visit.
pub fn routes(names: Vec<String>, name_servers: Vec<String>, options: ClientOptions) -> Router {
    watched_routes(
        names,
        Arc::new(ClusterMonitors::new(name_servers)),
        options,
        None,
        Router::new(),
    )
}

fn watched_routes(
    names: Vec<String>,
    watches: Arc<ClusterMonitors>,
    options: ClientOptions,
    login: Option<LoginProxy>,
    more: Router<Arc<ConsoleServer>>,
) -> Router {
    let names = Arc::<[String]>::from(names);
    let options = ClientOptions { hook: None, ..options };
    let permits = CallPermits::default();
    let served =
        Arc::new(ConsoleServer { watches, options, permits, unread: FairQuota::default(), login });
    more.route("/", get(|| file("text/html; charset=utf-8", INDEX_HTML)))
        .route("/console.js", get(|| file("text/javascript; charset=utf-8", CONSOLE_JS)))
        .route("/console.css", get(|| file("text/css; charset=utf-8", CONSOLE_CSS)))
        .route("/icon.svg", get(|| file("image/svg+xml", ICON_SVG)))
        .route("/api/{name}", get(show).post(act))
        .layer(DefaultBodyLimit::max(BODY_LEN_MAX))
        .layer(from_fn(move |request, next| guarded(names.clone(), request, next)))
        .with_state(served)
}

async fn file(kind: &'static str, content: &'static str) -> Response {
    ([(header::CONTENT_TYPE, kind)], content).into_response()
}

/// Whether the console has this host name. A client without the header is no browser, and is
/// accepted.
fn is_own(host: Option<&HeaderValue>, names: &[String]) -> bool {
    let Some(host) = host else { return true };
    let Ok(Ok(host)) = host.to_str().map(str::parse::<Authority>) else { return false };
    let host = host.host().trim_end_matches('.');
    let is_address = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    let is_name = |name: &str| name.eq_ignore_ascii_case(host);
    is_address || is_name("localhost") || names.iter().any(|name| is_name(name))
}

/// Refuses other host names, and changes that another site asks a visitor's browser for. Tells
/// browsers to load nothing from other sites.
async fn guarded(names: Arc<[String]>, request: Request, next: Next) -> Response {
    let changes = request.method() != axum::http::Method::GET;
    let (client, path) = (request.extensions().get::<IpAddr>().copied(), request.uri().clone());
    // A browser asks without a password first.
    let has_password = request.headers().contains_key(header::AUTHORIZATION);
    let host = request.headers().get(header::HOST);
    let mut response = if !is_own(host, &names) {
        let cause = "the console does not have this name: start it with --name HOST \
                     (skua standalone: --console-name HOST)";
        refusal(StatusCode::FORBIDDEN, cause.to_owned())
    } else if changes && !request.headers().contains_key(CSRF_HEADER) {
        refusal(StatusCode::FORBIDDEN, format!("a change needs the header {CSRF_HEADER}"))
    } else {
        next.run(request).await
    };
    let status = response.status();
    if let Some(RefusalCause(cause)) = response.extensions().get()
        && (status == StatusCode::FORBIDDEN || status == StatusCode::UNAUTHORIZED && has_password)
    {
        let (client, path) = (client.map(tracing::field::display), shown(path.path()));
        tracing::warn!(client, ?path, cause = ?shown(cause), "the console has refused a request");
    }
    let headers = response.headers_mut();
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::CACHE_CONTROL, "no-store"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Lets [`guarded`] log a refusal.
#[derive(Clone)]
struct RefusalCause(String);

fn refusal(status: StatusCode, cause: String) -> Response {
    let body = super::Json(json!({ "error": cause }));
    (status, Extension(RefusalCause(cause)), body).into_response()
}

/// The visitor's account, if there is one. `Err` if the header cannot be read.
fn credentials(headers: &HeaderMap) -> Result<Option<(Account, Credentials)>, ()> {
    let Some(value) = headers.get(header::AUTHORIZATION) else { return Ok(None) };
    let text = value.to_str().map_err(drop)?;
    let encoded = text.strip_prefix("Basic ").ok_or(())?;
    let decoded = STANDARD.decode(encoded.trim()).map_err(drop)?;
    let pair = String::from_utf8(decoded).map_err(drop)?;
    let (user, password) = pair.split_once(':').ok_or(())?;
    // Beside the console's own certificate, such a password would count as a proof.
    if is_placeholder(password) {
        return Err(());
    }
    let digest = digest(&SHA256, pair.as_bytes()).as_ref().to_vec();
    Ok(Some((Account { user: user.to_owned(), digest }, Credentials::new(user, password))))
}

/// Does `work` with the visitor's account, on a thread that may wait.
async fn answer(
    served: Arc<ConsoleServer>,
    from: Option<Extension<IpAddr>>,
    headers: HeaderMap,
    work: impl FnOnce(&Console) -> Result<Option<Value>, AdminError> + Send + 'static,
) -> Response {
    let ip = from.map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |from| from.0.to_canonical());
    let has_login = served.login.is_some();
    let (account, credentials) = match (&served.login, credentials(&headers)) {
        (Some(login), _) => match login.visitor(ip, &headers) {
            Ok(visitor) => visitor,
            Err(cause) => return refusal(StatusCode::FORBIDDEN, cause),
        },
        (None, Ok(credentials)) => credentials.unzip(),
        (None, Err(())) => {
            return unknown("the Authorization header is not HTTP Basic".to_owned()).await;
        }
    };
    let place = served.permits.take(account.as_ref(), has_login, ip).await;
    // A request without a name would get the user of the console's own certificate.
    let nameless = || RpcHook(Arc::new(|request, _| request.fields.set(ACCESS_KEY, "")));
    let hook = signing(credentials).or_else(|| served.options.tls.is_some().then(nameless));
    let visitor =
        account.as_ref().map_or(QuotaOwner::at(ip), |it| QuotaOwner::User((&*it.user).into()));
    let options = counted_for(visitor.clone(), ClientOptions { hook, ..served.options.clone() });
    let console = Console { watches: served.watches.clone(), options, account };
    // The work keeps its place even if the visitor hangs up.
    let done = tokio::task::spawn_blocking(move || {
        let _place = place;
        let accepted = console.check_read_access();
        if let Some(account) = &console.account {
            served.permits.note(account, accepted.is_ok());
        }
        accepted.map(|()| {
            Ok(work(&console)?.map(|value| counted_page(&served.unread, visitor, &value)))
        })
    });
    match done.await {
        Ok(Ok(Ok(Some(page)))) => page,
        Ok(Ok(Ok(None))) => refusal(StatusCode::NOT_FOUND, "there is no such path".to_owned()),
        Ok(Err(failure)) if failure.is_denied() && !has_login => unknown(failure.to_string()).await,
        Ok(Err(failure) | Ok(Err(failure))) => {
            let status = match failure {
                _ if failure.is_denied() => StatusCode::FORBIDDEN,
                AdminError::Usage(_) | AdminError::BadValue { .. } => StatusCode::BAD_REQUEST,
                AdminError::Refused { .. } | AdminError::Other(_) | AdminError::Unchanged(_) => {
                    StatusCode::UNPROCESSABLE_ENTITY
                }
                _ => StatusCode::BAD_GATEWAY,
            };
            refusal(status, failure.to_string())
        }
        Err(cause) => refusal(StatusCode::INTERNAL_SERVER_ERROR, cause.to_string()),
    }
}

/// An answer that counts for its visitor until it is sent. Short answers always pass, so each change gets
/// its result. So does the only long answer of a visitor.
fn counted_page(unread: &FairQuota, visitor: QuotaOwner, value: &Value) -> Response {
    const PART_LEN: usize = 64 << 10;
    let page = Bytes::from(value.to_string());
    let (len, limit) = (page.len(), MemoryLimits::get().budget.answers() as u64);
    let permit = unread.take(visitor, len as u64);
    let (taken, own) = unread.taken_and_own(permit.holder());
    if len > PART_LEN && own > len as u64 && !may_take(limit, taken, own) {
        let visitor = permit.holder();
        let cause =
            format!("the unread pages of {visitor} have used up their share of {limit} bytes");
        return refusal(StatusCode::SERVICE_UNAVAILABLE, cause);
    }
    let page = keeping(page, permit);
    // The HTTP library may copy each part that it gets.
    let part = move |at: usize| Ok::<_, Infallible>(page.slice(at..len.min(at + PART_LEN)));
    let body = Body::from_stream(stream::iter((0..len).step_by(PART_LEN).map(part)));
    let kind = (header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    ([kind, (header::CONTENT_LENGTH, len.into())], body).into_response()
}

/// Makes the browser ask for user and password.
async fn unknown(cause: String) -> Response {
    tokio::time::sleep(AUTH_FAILURE_DELAY).await;
    let mut response = refusal(StatusCode::UNAUTHORIZED, cause);
    let asks = HeaderValue::from_static("Basic realm=\"Skua\", charset=\"UTF-8\"");
    response.headers_mut().insert(header::WWW_AUTHENTICATE, asks);
    response
}

async fn show(
    State(served): State<Arc<ConsoleServer>>,
    Path(page): Path<String>,
    from: Option<Extension<IpAddr>>,
    headers: HeaderMap,
    Query(asked): Query<QueryParams>,
) -> Response {
    answer(served, from, headers, move |console| console.show(&page, &asked)).await
}

async fn act(
    State(served): State<Arc<ConsoleServer>>,
    Path(action): Path<String>,
    from: Option<Extension<IpAddr>>,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let body: Value = match serde_json::from_slice(&body) {
        Ok(body) => body,
        Err(error) => {
            return refusal(StatusCode::BAD_REQUEST, format!("the body is no JSON: {error}"));
        }
    };
    answer(served, from, headers, move |console| console.act(&action, body)).await
}
