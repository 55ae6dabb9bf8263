//! TLS with the configuration keys of RocketMQ. One port serves plain and TLS connections; the
//! first byte tells which it is. Certificates come from PEM files and are loaded again when the
//! files change.
//!
//! [`ServerTls`] accepts connections and [`ClientTls`] makes them. Both return a [`MaybeTlsStream`]. Access
//! rights are not decided here.

mod files;
mod stream;
mod verify;

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use skua_protocol::Millis;
use skua_protocol::quota::QuotaOwner;
use skua_protocol::sync::lock;
use skua_protocol::tolerated::{AccessReport, Tolerance, ToleratedUses};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use files::{CertificateField, WatchedFiles, common_name};
use stream::{ClientSession, ServerSession};
use verify::{
    AcceptAnyClientCert, AcceptAnyServerCert, TrustedClientVerifier, TrustedServerVerifier,
};

use crate::WorkerTime;

pub use files::TlsFileError;
pub use stream::MaybeTlsStream;

/// The first byte of a TLS handshake. No PROXY preamble begins with it, and no frame, because the
/// frame would be too long.
pub const TLS_HANDSHAKE_BYTE: u8 = 0x16;

/// `tls.server.mode`
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TlsMode {
    /// TLS is refused.
    Disabled,
    /// Plain connections and TLS are served.
    #[default]
    Permissive,
    /// Only TLS is served.
    Enforcing,
}

/// `tls.server.need.client.auth`
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientAuth {
    /// Clients are not asked for a certificate.
    #[default]
    None,
    Optional,
    Require,
}

/// A key and its certificates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyFiles {
    pub key: Option<PathBuf>,
    pub password: Option<String>,
    pub cert: Option<PathBuf>,
}

#[derive(Clone, Debug, Default)]
pub struct ServerTlsOptions {
    pub mode: TlsMode,
    /// Test mode (`tls.test.mode.enable`): the server makes its own certificate and accepts any
    /// client.
    pub test: bool,
    pub own: KeyFiles,
    pub client_auth: ClientAuth,
    /// True if clients' certificates must come from `trust` (`tls.server.authClient`).
    pub check_clients: bool,
    pub trust: Option<PathBuf>,
    /// A checked certificate names the client's user (`tls.server.userFromCertificate`).
    pub names_users: bool,
    /// The port speaks HTTP/1.1, and not gRPC.
    pub is_http1: bool,
}

#[derive(Clone, Debug, Default)]
pub struct ClientTlsOptions {
    pub test: bool,
    pub own: KeyFiles,
    /// True if servers' certificates must come from `trust` (`tls.client.authServer`).
    pub check_servers: bool,
    pub trust: Option<PathBuf>,
    /// A name that a server's certificate may have instead of its own (`tls.client.serverName`).
    pub server_name: Option<String>,
}

/// The reason why TLS cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("{key} is needed")]
    Missing { key: &'static str },
    #[error(transparent)]
    File(#[from] TlsFileError),
    #[error("{path} and {cert} do not belong together", path = key.display(), cert = cert.display())]
    Mismatch { key: PathBuf, cert: PathBuf },
    #[error("TLS: {0}")]
    Rustls(#[from] rustls::Error),
    #[error("cannot make a certificate: {0}")]
    SelfSigned(#[from] rcgen::Error),
}

fn provider() -> Arc<CryptoProvider> {
    static CRYPTO_PROVIDER: OnceLock<Arc<CryptoProvider>> = OnceLock::new();
    CRYPTO_PROVIDER.get_or_init(|| Arc::new(rustls::crypto::ring::default_provider())).clone()
}

fn now() -> Millis {
    Millis(std::time::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_millis() as i64))
}

/// The TLS configuration of a server, with its certificates.
pub struct ServerTls {
    options: ServerTlsOptions,
    config: ArcSwapOption<ServerConfig>,
    loaded: Mutex<LoadedFiles>,
    /// Grows with each reload, so that connections check their certificates again.
    reloads: AtomicU64,
    watched: Mutex<WatchedFiles>,
    tolerated: ToleratedUses,
    /// The time of the handshakes in [`accept`](Self::accept).
    worker_time: WorkerTime,
}

/// Facts about the files in use.
#[derive(Default)]
struct LoadedFiles {
    certificate_end: Option<Millis>,
    /// The issuer of the server's certificate.
    authority: Option<String>,
    /// Set if clients' certificates are checked, with the number of trusted certificates.
    verifier: Option<(Arc<TrustedClientVerifier>, usize)>,
}

impl ServerTls {
    /// Reads the files. In test mode, the certificate is made for the first TLS client.
    pub fn new(options: ServerTlsOptions) -> Result<Arc<Self>, TlsError> {
        let watched = WatchedFiles::new([&options.own.key, &options.own.cert, &options.trust]);
        let (config, loaded, reloads, tolerated) = <_>::default();
        let tls = Self {
            config,
            loaded,
            reloads,
            watched: Mutex::new(watched),
            tolerated,
            options,
            worker_time: WorkerTime::default(),
        };
        if tls.has_own_certificate() {
            tls.config.store(Some(Arc::new(tls.load()?)));
        }
        Ok(Arc::new(tls))
    }

    pub fn mode(&self) -> TlsMode {
        self.options.mode
    }

    /// When the first certificate of the chain in use expires; `None` without a certificate from a file.
    pub fn certificate_end(&self) -> Option<Millis> {
        lock(&self.loaded).certificate_end
    }

    /// Returns true if the certificate comes from a file.
    pub fn has_own_certificate(&self) -> bool {
        self.options.mode != TlsMode::Disabled && !self.options.test
    }

    /// Adds the state of TLS, and the clients that the next step of a change would refuse.
    pub fn add_to(&self, report: &mut AccessReport) {
        report.tls = format!("{:?}", self.mode()).to_lowercase();
        report.authority.clone_from(&lock(&self.loaded).authority);
        self.tolerated.add_to(report, now());
    }

    /// Takes over a client's connection that is plain, or whose handshake has ended. The connection
    /// fails as soon as its certificate is no longer trusted.
    pub fn admit(self: &Arc<Self>, stream: &mut MaybeTlsStream, client: IpAddr) -> io::Result<()> {
        if !self.has_own_certificate() {
            return Ok(());
        }
        let session = self.session(stream.peer_certificates(), client, UnixTime::now())?;
        stream.set_session(session);
        Ok(())
    }

    /// Checks a connection against the files in use. `chain` is `None` without TLS.
    fn session(
        self: &Arc<Self>,
        chain: Option<&[CertificateDer<'_>]>,
        client: IpAddr,
        opened: UnixTime,
    ) -> io::Result<ClientSession> {
        let reloads = self.reloads();
        let authorities = lock(&self.loaded).verifier.as_ref().map_or(0, |(_, count)| *count);
        self.verify(chain.unwrap_or_default(), opened)?;
        let cert = chain.and_then(<[_]>::first).filter(|_| authorities > 0);
        let name = |of| cert.and_then(|cert| common_name(cert, of));
        let kind = match (chain, cert) {
            (None, _) => Some(Tolerance::PlainText),
            (_, None) => (authorities > 0).then_some(Tolerance::NoCertificate),
            (_, Some(_)) => (authorities > 1).then_some(Tolerance::Authority),
        };
        let user = name(CertificateField::Subject);
        let texts = (user.unwrap_or_default(), name(CertificateField::Issuer).unwrap_or_default());
        let tolerated = kind.and_then(|kind| self.tolerated.record(kind, client, texts, now()));
        let user = user.filter(|_| self.options.names_users).map(Arc::from);
        Ok(ClientSession {
            tls: self.clone(),
            client,
            opened,
            reloads,
            user,
            _tolerated: tolerated,
        })
    }

    fn reloads(&self) -> u64 {
        self.reloads.load(Ordering::Acquire)
    }

    fn verify(&self, chain: &[CertificateDer<'_>], at: UnixTime) -> io::Result<()> {
        let verifier = lock(&self.loaded).verifier.clone();
        let Some(((verifier, _), (cert, between))) = verifier.zip(chain.split_first()) else {
            return Ok(());
        };
        let verified = verifier.verify_client_cert(cert, between, at);
        verified.map(drop).map_err(|error| {
            io::Error::other(format!("the client's certificate is no longer trusted: {error}"))
        })
    }

    /// Loads the files again if one has changed; returns `None` otherwise. After an error, the old
    /// certificates stay in use.
    pub fn refresh(&self) -> Option<Result<(), TlsError>> {
        if !self.has_own_certificate() {
            return None;
        }
        lock(&self.watched).reload(|| {
            let loaded = self.load()?;
            self.config.store(Some(Arc::new(loaded)));
            self.reloads.fetch_add(1, Ordering::Release);
            Ok(())
        })
    }

    /// Returns the configuration for a handshake.
    pub(crate) fn config(&self) -> Result<Arc<ServerConfig>, TlsError> {
        if let Some(config) = self.config.load_full() {
            return Ok(config);
        }
        let made = Arc::new(self.load()?);
        self.config.store(Some(made.clone()));
        Ok(made)
    }

    fn load(&self) -> Result<ServerConfig, TlsError> {
        let ServerTlsOptions { test, own, client_auth, check_clients, trust, .. } = &self.options;
        let own = if *test {
            self_signed()?
        } else {
            files::certified(own, ["tls.server.keyPath", "tls.server.certPath"])?
        };
        let client_auth = if *test { ClientAuth::Optional } else { *client_auth };
        let versions = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?;
        let mandatory = client_auth == ClientAuth::Require;
        if mandatory && !*check_clients {
            skua_coverage::warn!(
                "every certificate of a client is accepted: set tls.server.authClient=true"
            );
        }
        let mut verifier = None;
        let config = match (client_auth, check_clients, test) {
            (ClientAuth::None, ..) => versions.with_no_client_auth(),
            (_, true, false) => {
                let trust =
                    trust.as_ref().ok_or(TlsError::Missing { key: "tls.server.trustCertPath" })?;
                let roots = files::certs(trust)?;
                let count = roots.len();
                let trusted = Arc::new(TrustedClientVerifier::new(roots, mandatory)?);
                verifier = Some((trusted.clone(), count));
                versions.with_client_cert_verifier(trusted)
            }
            _ => versions.with_client_cert_verifier(Arc::new(AcceptAnyClientCert { mandatory })),
        };
        let ends = own.cert.iter().filter_map(|cert| files::not_after(cert));
        let issuer = own.cert.first().and_then(|cert| common_name(cert, CertificateField::Issuer));
        *lock(&self.loaded) = LoadedFiles {
            certificate_end: ends.min().filter(|_| !test),
            authority: issuer.filter(|_| !test).map(str::to_owned),
            verifier,
        };
        let own = Arc::new(rustls::sign::SingleCertAndKey::from(own));
        let mut config = config.with_cert_resolver(own);
        // gRPC clients require ALPN. Remoting clients send no protocol.
        config.alpn_protocols = vec![if self.options.is_http1 { "http/1.1" } else { "h2" }.into()];
        Ok(config)
    }

    /// Accepts a TLS connection. A plain connection is an error.
    pub async fn accept(&self, socket: TcpStream) -> io::Result<MaybeTlsStream> {
        let config = self.config().map_err(io::Error::other)?;
        let client = socket.peer_addr()?.ip();
        let mut stream = MaybeTlsStream::accept(socket, Bytes::new(), config);
        self.worker_time.share(|| QuotaOwner::at(client), pin!(stream.established())).await?;
        Ok(stream)
    }
}

/// The TLS configuration of a client.
pub struct ClientTls {
    options: ClientTlsOptions,
    loaded: ArcSwap<LoadedClientFiles>,
    /// Grows with each reload, so that connections check their servers again.
    reloads: AtomicU64,
    watched: Mutex<WatchedFiles>,
    tolerated: ToleratedUses,
}

struct LoadedClientFiles {
    config: Arc<ClientConfig>,
    verifier: Arc<dyn ServerCertVerifier>,
    /// The number of trusted certificates; 0 if servers are not checked.
    authorities: usize,
}

impl std::fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ClientTls")
    }
}

impl std::fmt::Debug for ServerTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ServerTls")
    }
}

impl ClientTls {
    pub fn new(options: ClientTlsOptions) -> Result<Arc<Self>, TlsError> {
        let watched = WatchedFiles::new([&options.own.key, &options.own.cert, &options.trust]);
        let (loaded, reloads) = (ArcSwap::from_pointee(Self::load(&options)?), AtomicU64::new(0));
        let (watched, tolerated) = (Mutex::new(watched), ToleratedUses::default());
        Ok(Arc::new(Self { loaded, reloads, watched, tolerated, options }))
    }

    /// Adds the authorities of the servers that were called while several authorities were trusted.
    pub fn add_to(&self, report: &mut AccessReport) {
        self.tolerated.add_to(report, now());
    }

    /// Whether servers get a certificate, which may name a user.
    pub fn has_certificate(&self) -> bool {
        self.options.own.cert.is_some()
    }

    /// Like [`ServerTls::refresh`].
    pub fn refresh(&self) -> Option<Result<(), TlsError>> {
        if self.options.test {
            return None;
        }
        lock(&self.watched).reload(|| {
            self.loaded.store(Arc::new(Self::load(&self.options)?));
            self.reloads.fetch_add(1, Ordering::Release);
            Ok(())
        })
    }

    fn reloads(&self) -> u64 {
        self.reloads.load(Ordering::Acquire)
    }

    /// Checks the server of a connection against the files in use.
    fn session(
        self: &Arc<Self>,
        chain: Option<&[CertificateDer<'_>]>,
        (name, server): (ServerName<'static>, IpAddr),
        opened: UnixTime,
    ) -> io::Result<ServerSession> {
        let (reloads, loaded) = (self.reloads(), self.loaded.load());
        if let Some((cert, between)) = chain.and_then(<[_]>::split_first) {
            loaded.verifier.verify_server_cert(cert, between, &name, &[], opened).map_err(
                |error| {
                    io::Error::other(format!(
                        "the server's certificate is no longer trusted: {error}"
                    ))
                },
            )?;
        }
        let _tolerated = self.record_authority(chain, server);
        Ok(ServerSession { tls: self.clone(), name, server, opened, reloads, _tolerated })
    }

    fn record_authority(
        &self,
        chain: Option<&[CertificateDer<'_>]>,
        server: IpAddr,
    ) -> Option<Arc<()>> {
        let cert = chain?.first().filter(|_| self.loaded.load().authorities > 1)?;
        let name = |of| common_name(cert, of).unwrap_or_default();
        let texts = (name(CertificateField::Subject), name(CertificateField::Issuer));
        self.tolerated.record(Tolerance::Authority, server, texts, now())
    }

    fn load(options: &ClientTlsOptions) -> Result<LoadedClientFiles, TlsError> {
        let ClientTlsOptions { test, own, check_servers, trust, server_name } = options;
        let versions = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?;
        let mut authorities = 0;
        let verifier: Arc<dyn ServerCertVerifier> = if check_servers & !test {
            let trust =
                trust.as_ref().ok_or(TlsError::Missing { key: "tls.client.trustCertPath" })?;
            let trusted = files::certs(trust)?;
            authorities = trusted.len();
            Arc::new(TrustedServerVerifier::new(trusted, server_name.clone()))
        } else {
            Arc::new(AcceptAnyServerCert)
        };
        let config = versions.dangerous().with_custom_certificate_verifier(verifier.clone());
        let config = if *test || *own == KeyFiles::default() {
            config.with_no_client_auth()
        } else {
            let own = files::certified(own, ["tls.client.keyPath", "tls.client.certPath"])?;
            config.with_client_cert_resolver(Arc::new(rustls::sign::SingleCertAndKey::from(own)))
        };
        Ok(LoadedClientFiles { config: Arc::new(config), verifier, authorities })
    }

    /// Connects by TLS. `addr` is the `host:port` of the server. The connection fails as soon as the
    /// server's certificate is no longer trusted.
    pub async fn connect(
        self: &Arc<Self>,
        socket: TcpStream,
        addr: &str,
    ) -> io::Result<MaybeTlsStream> {
        let host = addr.rsplit_once(':').map_or(addr, |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        let name = ServerName::try_from(host).map_err(io::Error::other)?;
        let (reloads, server) = (self.reloads(), socket.peer_addr()?.ip());
        let connector = TlsConnector::from(self.loaded.load().config.clone());
        let stream = connector.connect(name.clone(), stream::PrefixedStream::new(socket)).await?;
        let _tolerated = self.record_authority(stream.get_ref().1.peer_certificates(), server);
        let (tls, opened) = (self.clone(), UnixTime::now());
        let session = ServerSession { tls, name, server, opened, reloads, _tolerated };
        Ok(MaybeTlsStream::connected(stream.into(), session))
    }
}

/// Makes a certificate that nobody has signed, for tests. Like Netty's `SelfSignedCertificate`.
fn self_signed() -> Result<CertifiedKey, TlsError> {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
    let key = PrivateKeyDer::try_from(made.signing_key.serialize_der())
        .map_err(|cause| rustls::Error::General(cause.to_owned()))?;
    let key = provider().key_provider.load_private_key(key)?;
    Ok(CertifiedKey::new(vec![made.cert.der().clone()], key))
}

fn roots(certs: &[rustls::pki_types::CertificateDer<'static>]) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    // Ignores certificates that cannot be roots. They may still be trusted as the server's own
    // certificate.
    roots.add_parsable_certificates(certs.iter().cloned());
    roots
}
