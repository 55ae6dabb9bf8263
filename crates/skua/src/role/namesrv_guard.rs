//! Access control of a name server: only brokers may register, and only administrators may change
//! anything else or read the configuration. A user who may delete a topic may also remove its route.
//!
//! With `innerClientAuthenticationCredentials` in its file, the name server checks signatures itself.
//! Without it, the name server accepts everything until it lists a broker with access control. From
//! then on it asks that broker about the signature of each change.
//!
//! A broker signs its answer with the key pair of the brokers' account ([`skua_acl::AttestationSigner`]). The name
//! server accepts only this key: the key of its own account, or else the first that it has seen.
//!
//! Everybody can send changes. So whoever brings wrong signatures waits for the next check, as at a broker
//! ([`AuthThrottle`]), and [`AuthCheckLimiter`] shares the questions to brokers.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::{Bytes, BytesMut};
use skua_acl::binding::BINDING_FIELD;
use skua_acl::{
    ACCESS_KEY, AuthCheckKind, AuthThrottle, Authorizer, AuthorizerOptions, DenialCounts, Signer,
    SignerAttestation, ThrottleDecision,
};
use skua_broker::{broker_account_is_admin, configured_users, inner_credentials};
use skua_config::Settings;
use skua_namesrv::PendingRegistrations;
use skua_protocol::permission::RequiredPermission;
use skua_protocol::request::{RegisterBroker, Vouch, VouchResponse};
use skua_protocol::request_code::RequestEffect;
use skua_protocol::service::{ConnectionId, Peer, Service, ServiceOutcome};
use skua_protocol::sync::lock;
use skua_protocol::{Command, Millis, RequestCode, ResponseCode, frame};
use skua_remoting::{CallError, Client};
use tokio::net::lookup_host;

use super::authorizing::answer_of;
use super::namesrv_checks::{AuthCheckLimiter, SenderKey};
use crate::clock;
use crate::memory::MemoryLimits;
use crate::security::nonce;

/// How long a broker may take to answer.
const RPC_TIMEOUT_MS: u64 = 2_000;
/// Questions to a new broker that is late, before it is listed without an answer.
const NEW_BROKER_ATTEMPTS: usize = 3;
/// Maximum number of brokers that are asked. Several are asked in turn, because each has its own users.
const ATTESTING_BROKERS_MAX: usize = 8;
/// Maximum number of brokers whose registrations are remembered.
const REGISTERED_BROKERS_MAX: usize = 10_000;
/// Bytes of the longest host name with a port.
const ADDRESS_LEN_MAX: usize = 260;
/// The longest change that fits into a question to a broker.
const REQUEST_LEN_MAX: usize = frame::FRAME_LEN_MAX - 4096;

/// The accounts in the name server's configuration file.
pub(crate) enum Accounts {
    /// None. If there are brokers with access control, they check the signatures.
    NotConfigured,
    /// `authenticationEnabled=false`: like in RocketMQ, everybody may change everything.
    Open,
    Known(Box<Authorizer>),
}

impl Accounts {
    pub(crate) fn of(settings: &Settings) -> anyhow::Result<Self> {
        let auth = &settings.auth;
        let said = settings.given("authenticationEnabled");
        if said.is_some() && !auth.authentication_enabled {
            return Ok(Self::Open);
        }
        let Some(brokers) = inner_credentials(auth)? else { return Ok(Self::NotConfigured) };
        let acl_table = configured_users(auth)?;
        let rules = AuthorizerOptions {
            authentication: true,
            brokers: Some(brokers),
            // Without a first user, brokers check the signatures of administrators.
            broker_account_is_admin: auth.init_authentication_user.is_some()
                && broker_account_is_admin(auth, &acl_table)?,
            ..AuthorizerOptions::default()
        };
        Ok(Self::Known(Box::new(Authorizer::new(
            rules,
            Arc::new(ArcSwap::from_pointee(acl_table)),
        ))))
    }
}

/// Returns `service` itself if everybody may change everything. `serves` names the requests of the
/// service, which is a name server or a controller.
pub(crate) fn guarded(
    service: Arc<dyn Service>,
    serves: fn(RequestCode) -> bool,
    accounts: Accounts,
    client: Client,
) -> anyhow::Result<Arc<dyn Service>> {
    let accounts = match accounts {
        Accounts::Open => return Ok(service),
        Accounts::NotConfigured => None,
        Accounts::Known(authorizer) => Some(authorizer),
    };
    Ok(Arc::new(NamesrvAuthorizer {
        service,
        serves,
        accounts,
        client,
        brokers: Mutex::default(),
        checks: AuthCheckLimiter::new(MemoryLimits::get().budget),
        trials: AuthThrottle::default(),
        denials: DenialCounts::default(),
        waiting: Mutex::default(),
    }))
}

struct NamesrvAuthorizer {
    service: Arc<dyn Service>,
    serves: fn(RequestCode) -> bool,
    accounts: Option<Box<Authorizer>>,
    client: Client,
    brokers: Mutex<TrustedBrokers>,
    checks: AuthCheckLimiter,
    trials: AuthThrottle,
    denials: DenialCounts,
    /// Requests that wait for a broker's answer, by connection. If the connection has ended
    /// meanwhile, its broker is not registered.
    waiting: Mutex<PendingRegistrations>,
}

#[derive(Default)]
struct TrustedBrokers {
    /// The public key of the brokers' account. Once there is one, brokers check every change.
    key: Option<Vec<u8>>,
    /// The addresses of brokers that have this account.
    vouchers: Vec<String>,
    /// Brokers of RocketMQ whose signature was confirmed, by the sender's address and the registered
    /// one. They may stay registered when no broker is left that can confirm their signature.
    registered: HashMap<(IpAddr, String), BrokerIdentity>,
    /// The addresses of brokers that did not offer to check signatures before they were listed.
    unconfirmed: HashSet<String>,
}

/// The registering broker: its cluster, name and id, and its account.
#[derive(Clone, PartialEq, Eq)]
struct BrokerIdentity {
    cluster: String,
    name: String,
    id: i64,
    user: Option<String>,
}

/// A request that changes something.
struct MutatingRequest {
    code: RequestCode,
    is_from_brokers: bool,
    sender: SenderKey,
    /// The frame of the request.
    frame: Bytes,
    /// The broker that the request registers, and its address.
    registers: Option<(String, BrokerIdentity)>,
    is_bound: bool,
}

/// Why a change is refused.
struct NamesrvAuthError {
    why: String,
    /// The signature is wrong.
    is_foreign_peer: bool,
}

impl From<String> for NamesrvAuthError {
    fn from(why: String) -> Self {
        Self { why, is_foreign_peer: false }
    }
}

/// A broker's answer about a signature.
enum SignatureVerdict {
    Allowed,
    Refused(NamesrvAuthError),
    /// The broker did not answer in time. It may be busy.
    Timeout,
    /// The broker cannot be reached, or has another account.
    NoAnswer,
}

fn is_from_brokers(code: RequestCode, request: &Command) -> bool {
    let is_skuas = || request.fields.get("namespace") == Some(skua_protocol::names::SKUA_NAMESPACE);
    code.is_from_brokers() || code == RequestCode::PutKvConfig && is_skuas()
}

fn may(signer: Signer, is_from_brokers: bool) -> bool {
    match signer {
        Signer::Administrator => true,
        Signer::Brokers => is_from_brokers,
        Signer::Other => false,
    }
}

impl MutatingRequest {
    fn of(code: RequestCode, request: &Command, from: IpAddr) -> Self {
        let mut frame = BytesMut::new();
        frame::encode(request, &mut frame);
        let header =
            (code == RequestCode::RegisterBroker).then(|| request.header::<RegisterBroker>());
        let registers = header.and_then(Result::ok).map(|header| {
            let identity = BrokerIdentity {
                cluster: header.cluster_name.to_string(),
                name: header.broker_name.to_string(),
                id: header.broker_id,
                user: request.fields.get(ACCESS_KEY).map(ToOwned::to_owned),
            };
            (header.broker_addr.to_string(), identity)
        });
        let is_bound = request.fields.get(BINDING_FIELD).is_some();
        let sender = (from, request.fields.get(ACCESS_KEY).unwrap_or_default().to_owned());
        Self {
            code,
            is_from_brokers: is_from_brokers(code, request),
            sender,
            frame: frame.freeze(),
            registers,
            is_bound,
        }
    }

    /// The address of the broker that registers, if it signs as Skua's brokers do.
    fn possible_voucher(&self) -> Option<&str> {
        let (addr, _) = self.registers.as_ref()?;
        (self.is_bound && addr.len() <= ADDRESS_LEN_MAX).then_some(addr.as_str())
    }
}

impl Service for NamesrvAuthorizer {
    fn serve(
        self: Arc<Self>,
        peer: &Arc<dyn Peer>,
        request: Command,
        now: Millis,
    ) -> ServiceOutcome {
        let code = RequestCode::from_i32(request.code);
        let is_guarded = |code: &RequestCode| {
            (self.serves)(*code)
                && (code.effect() == RequestEffect::Changes
                    || matches!(code.right(), RequiredPermission::Cluster(_)))
        };
        let Some(code) = code.filter(is_guarded) else {
            return self.service.clone().serve(peer, request, now);
        };
        let (request, len) = super::authorizing::without_frame(request);
        match self.trials.turn(peer.id(), peer.remote_addr().ip(), len, now) {
            ThrottleDecision::Now => self.change(peer, code, request, now),
            ThrottleDecision::After(wait) => {
                let peer = peer.clone();
                ServiceOutcome::Later(Box::pin(async move {
                    tokio::time::sleep(wait.time()).await;
                    drop(wait);
                    answer_of(self.change(&peer, code, request, clock::now())).await
                }))
            }
            ThrottleDecision::Never => {
                peer.close();
                let remark = "too many wrong signatures from this address";
                ServiceOutcome::Reply(Command::error(ResponseCode::SystemBusy, remark))
            }
        }
    }

    fn round_ended(&self) {
        self.service.round_ended();
    }

    fn closed(&self, peer: ConnectionId, now: Millis) {
        lock(&self.waiting).closed(peer);
        self.trials.closed(peer);
        self.service.closed(peer, now);
    }
}

impl NamesrvAuthorizer {
    /// Serves a request that changes something, if its sender may do that.
    fn change(
        self: Arc<Self>,
        peer: &Arc<dyn Peer>,
        code: RequestCode,
        request: Command,
        now: Millis,
    ) -> ServiceOutcome {
        let from = peer.remote_addr().ip();
        let own = self.accounts.as_ref().map(|authorizer| authorizer.identify(&request, from, now));
        let is_known =
            matches!(own, Some(Ok(signer)) if may(signer, is_from_brokers(code, &request)));
        let is_guarded = lock(&self.brokers).key.is_some();
        if is_known || self.accounts.is_none() && !is_guarded {
            let change = MutatingRequest::of(code, &request, from);
            if !is_known && self.is_new_broker(&change) {
                return self.register_after_asking(peer.clone(), change, request, now);
            }
            self.learn_voucher(change);
            return self.service.clone().serve(peer, request, now);
        }
        let refused = match own {
            Some(Err(refusal)) => NamesrvAuthError {
                why: refusal.to_string(),
                is_foreign_peer: refusal.is_wrong_password(),
            },
            _ => "the account in the signature has no right to do this".to_owned().into(),
        };
        // Brokers can know more administrators than this server, but only one account of brokers.
        if !is_guarded || self.accounts.is_some() && code.is_from_brokers() {
            return ServiceOutcome::Reply(self.refuse(code, &**peer, &refused, now));
        }
        let change = MutatingRequest::of(code, &request, from);
        lock(&self.waiting).begin(peer.id());
        let peer = peer.clone();
        ServiceOutcome::Later(Box::pin(async move {
            let decided = self.decide(&change, refused, now).await;
            let is_there = lock(&self.waiting).end(peer.id());
            match decided {
                Err(refused) => self.refuse(code, &*peer, &refused, clock::now()),
                // The connection has ended, so nobody waits for the answer.
                Ok(()) if !is_there => Command::success(),
                Ok(()) => answer_of(self.service.clone().serve(&peer, request, now)).await,
            }
        }))
    }

    fn refuse(
        &self,
        code: RequestCode,
        peer: &dyn Peer,
        refused: &NamesrvAuthError,
        now: Millis,
    ) -> Command {
        let from = peer.remote_addr().ip();
        if refused.is_foreign_peer {
            self.trials.failed(peer.id(), from, now);
        }
        let mut why: String = refused.why.chars().take(256).collect();
        if code.is_from_brokers() {
            why += " (brokers need the innerClientAuthenticationCredentials of the cluster, or \
                    authenticationEnabled=false in this server's file)";
        }
        if let Some(unlogged) = self.denials.count(AuthCheckKind::Authentication, now) {
            tracing::warn!(what = code.name(), %from, %why, unlogged_before = unlogged, "change refused");
        }
        let remark =
            format!("this server accepts changes only from brokers and administrators: {why}");
        Command::error(ResponseCode::NoPermission, remark)
    }

    fn is_new_broker(&self, change: &MutatingRequest) -> bool {
        change.possible_voucher().is_some_and(|at| !lock(&self.brokers).unconfirmed.contains(at))
    }

    /// Lists a broker only after it was asked to check signatures, so that strangers cannot change
    /// its routes meanwhile.
    fn register_after_asking(
        self: Arc<Self>,
        peer: Arc<dyn Peer>,
        change: MutatingRequest,
        request: Command,
        now: Millis,
    ) -> ServiceOutcome {
        lock(&self.waiting).begin(peer.id());
        ServiceOutcome::Later(Box::pin(async move {
            let is_confirmed = self.ask_new_broker(&change, now).await;
            let is_there = lock(&self.waiting).end(peer.id());
            let outcome = match is_confirmed {
                Err(refused) => return self.refuse(change.code, &*peer, &refused, clock::now()),
                Ok(_) if !is_there => return Command::success(),
                Ok(true) => self.service.clone().serve(&peer, request, clock::now()),
                // Another broker may check signatures by now.
                Ok(false) => self.change(&peer, change.code, request, clock::now()),
            };
            answer_of(outcome).await
        }))
    }

    /// Returns true if the broker checks signatures from now on.
    async fn ask_new_broker(
        &self,
        change: &MutatingRequest,
        now: Millis,
    ) -> Result<bool, NamesrvAuthError> {
        let addr = change.possible_voucher().unwrap_or_default();
        let _turn = self.checks.turn(&change.sender, change.frame.len(), now).await?;
        for _ in 0..NEW_BROKER_ATTEMPTS {
            match self.ask(addr, change).await {
                SignatureVerdict::Allowed => {
                    self.trust(change);
                    return Ok(true);
                }
                SignatureVerdict::Timeout => {}
                SignatureVerdict::Refused(_) | SignatureVerdict::NoAnswer => break,
            }
        }
        let mut brokers = lock(&self.brokers);
        if brokers.unconfirmed.len() >= REGISTERED_BROKERS_MAX {
            brokers.unconfirmed.clear();
        }
        if brokers.unconfirmed.insert(addr.to_owned()) && brokers.key.is_none() {
            tracing::warn!(
                broker = addr,
                "everybody can change this name server, because the broker has no access control \
                 or cannot be reached at this address. Set the brokers' \
                 innerClientAuthenticationCredentials in this server's file, or \
                 authenticationEnabled=false if it may stay open"
            );
        }
        Ok(false)
    }

    /// Asks a broker that has registered whether it can check signatures.
    fn learn_voucher(self: &Arc<Self>, change: MutatingRequest) {
        let Some(addr) = change.possible_voucher().map(str::to_owned) else { return };
        if lock(&self.brokers).vouchers.contains(&addr) {
            return;
        }
        let guard = self.clone();
        tokio::spawn(async move {
            // The change is answered already, so only its turn counts the copy of its frame.
            let turn = guard.checks.turn(&change.sender, change.frame.len(), clock::now()).await;
            let Ok(_turn) = turn else { return };
            if let SignatureVerdict::Allowed = guard.ask(&addr, &change).await {
                guard.trust(&change);
            }
        });
    }

    fn trust(&self, change: &MutatingRequest) {
        let Some((addr, identity)) = change.registers.clone() else { return };
        let mut brokers = lock(&self.brokers);
        if !change.is_bound {
            // Real names are short, and the number of entries alone does not bound their memory.
            if addr.len() + identity.cluster.len() + identity.name.len() > 3 * ADDRESS_LEN_MAX {
                return;
            }
            if brokers.registered.len() >= REGISTERED_BROKERS_MAX {
                brokers.registered.clear();
            }
            brokers.registered.insert((change.sender.0, addr), identity);
        } else if !brokers.vouchers.contains(&addr) {
            if brokers.vouchers.len() >= ATTESTING_BROKERS_MAX {
                brokers.vouchers.remove(0);
            }
            tracing::info!(
                broker = addr,
                "from now on this broker checks the signatures of changes"
            );
            brokers.vouchers.push(addr);
        }
    }

    /// Decides about a change when its turn comes. `refused` is the reason if no broker has another.
    async fn decide(
        &self,
        change: &MutatingRequest,
        refused: NamesrvAuthError,
        now: Millis,
    ) -> Result<(), NamesrvAuthError> {
        let _turn = self.checks.turn(&change.sender, change.frame.len(), now).await?;
        // A broker that cannot read the question would look as if it were gone.
        let len = change.frame.len();
        if len > REQUEST_LEN_MAX
            || !matches!(frame::decode(&mut BytesMut::from(&change.frame[..])), Ok(Some(_)))
        {
            let why =
                format!("this request of {len} bytes cannot be sent to a broker for its check");
            return Err(why.into());
        }
        let decided = self.ask_all(change, refused).await;
        let is_foreign_peer = decided.as_ref().is_err_and(|refused| refused.is_foreign_peer);
        if decided.is_ok() || is_foreign_peer {
            self.checks.answered(change.sender.clone(), decided.is_ok(), now);
        }
        decided
    }

    /// Asks the known brokers. If none can be reached, asks the broker that registers.
    async fn ask_all(
        &self,
        change: &MutatingRequest,
        mut refused: NamesrvAuthError,
    ) -> Result<(), NamesrvAuthError> {
        let vouchers = lock(&self.brokers).vouchers.clone();
        let mut answered = false;
        for addr in vouchers {
            match self.ask(&addr, change).await {
                SignatureVerdict::Allowed => {
                    self.trust(change);
                    return Ok(());
                }
                SignatureVerdict::Refused(cause) => (answered, refused) = (true, cause),
                SignatureVerdict::Timeout => {
                    // Others are asked first from now on.
                    lock(&self.brokers).vouchers.sort_by_key(|known| *known == addr);
                }
                SignatureVerdict::NoAnswer => {
                    lock(&self.brokers).vouchers.retain(|known| *known != addr)
                }
            }
        }
        if answered {
            return Err(refused);
        }
        let Some((addr, identity)) = &change.registers else {
            return Err("no broker can be reached to check the signature".to_owned().into());
        };
        if change.is_bound && matches!(self.ask(addr, change).await, SignatureVerdict::Allowed) {
            self.trust(change);
            return Ok(());
        }
        let known = lock(&self.brokers).registered.get(&(change.sender.0, addr.clone())).cloned();
        if known.is_some_and(|known| known == *identity) {
            Ok(())
        } else {
            Err("no known broker confirms the signature".to_owned().into())
        }
    }

    /// Whether it is the public key of the brokers' account.
    fn is_of_brokers(&self, key: Vec<u8>) -> bool {
        let own = self.accounts.as_ref().and_then(|authorizer| authorizer.voucher());
        if own.is_some_and(|own| own.public_key() != key) {
            return false;
        }
        *lock(&self.brokers).key.get_or_insert_with(|| key.clone()) == key
    }

    async fn ask(&self, addr: &str, change: &MutatingRequest) -> SignatureVerdict {
        // A stranger may have chosen any other address.
        let key = {
            let brokers = lock(&self.brokers);
            brokers.key.clone().filter(|_| brokers.vouchers.iter().any(|known| known == addr))
        };
        let addr = lookup_host(addr).await.ok().and_then(|mut found| found.next());
        let (Some(addr), Ok(nonce)) = (addr, nonce()) else { return SignatureVerdict::NoAnswer };
        let (to, challenge) = (addr.to_string(), BASE64_STANDARD.encode(nonce));
        let asked = Vouch {
            from: change.sender.0.to_string().into(),
            challenge: challenge.as_str().into(),
            to: to.as_str().into(),
            key: key.map(|key| BASE64_STANDARD.encode(key).into()),
        };
        let told =
            self.client.request_with_body(&to, &asked, change.frame.clone(), RPC_TIMEOUT_MS).await;
        let VouchResponse { signer, cause, key, proof } = match told {
            Ok((told, _)) => told,
            Err(CallError::Timeout { .. } | CallError::Full { .. } | CallError::Closed { .. }) => {
                return SignatureVerdict::Timeout;
            }
            Err(CallError::Refused { code, .. }) if code == ResponseCode::SystemBusy as i32 => {
                return SignatureVerdict::Timeout;
            }
            // This also happens if the broker has no access control any more.
            Err(error) => {
                tracing::debug!(%error, "a broker vouches for nobody");
                return SignatureVerdict::NoAnswer;
            }
        };
        let said = SignerAttestation {
            challenge: &challenge,
            to: &to,
            frame: &change.frame,
            signer: &signer,
        };
        let decode = |text: &str| BASE64_STANDARD.decode(text).unwrap_or_default();
        let key = decode(&key);
        if !said.holds(&key, &decode(&proof)) || !self.is_of_brokers(key) {
            return SignatureVerdict::NoAnswer;
        }
        let (signer, is_foreign_peer) = match &*signer {
            "brokers" => (Signer::Brokers, false),
            "administrator" => (Signer::Administrator, false),
            "owner" => return SignatureVerdict::Allowed,
            "other" => (Signer::Other, false),
            _ => (Signer::Other, true),
        };
        if may(signer, change.is_from_brokers) {
            return SignatureVerdict::Allowed;
        }
        let why = cause.map_or_else(
            || format!("{} is not for this account", change.code.name()),
            |cause| cause.to_string(),
        );
        SignatureVerdict::Refused(NamesrvAuthError { why, is_foreign_peer })
    }
}
