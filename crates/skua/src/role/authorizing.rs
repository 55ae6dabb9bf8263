//! Puts access control in front of a server role. The role never gets a refused request.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::task::Poll;

use bytes::BytesMut;
use skua_acl::{
    ACCESS_KEY, AttestationSigner, AuthError, AuthorizedRequest, Authorizer, IMPERSONATOR_FIELD,
    Principal, RequestOrigin, Signer, SignerAttestation, ThrottleDecision, ThrottleTicket,
    forwarded,
};
use skua_broker::{Broker, deny, has_replica_at};
use skua_node::JavaSlaves;
use skua_protocol::names::SKUA_NAMESPACE;
use skua_protocol::permission::RequiredPermission;
use skua_protocol::quota::QuotaOwner;
use skua_protocol::request::{Vouch, VouchResponse};
use skua_protocol::service::{BoxFuture, ConnectionId, Peer, Prefetch, Service, ServiceOutcome};
use skua_protocol::{Command, Millis, RequestCode, ResponseCode, frame};
use skua_remoting::{FairSemaphore, WorkerTime};
use smol_str::SmolStr;

use super::user_peer::{HeartbeatPasswords, UserPeer};
use crate::clock;

/// Limits how many requests that had to wait here use the disk at the same time.
pub(super) static BLOCKING_PERMITS: LazyLock<FairSemaphore> =
    LazyLock::new(|| FairSemaphore::new(2, 1));

pub(crate) struct AuthorizingService {
    broker: Arc<Broker>,
    authorizer: Arc<Authorizer>,
    service: Arc<dyn Service>,
    java_slaves: Arc<JavaSlaves>,
    passwords: Arc<HeartbeatPasswords>,
}

/// Returns `service` itself if access control is off, so that it costs nothing.
pub(crate) fn guarded(
    service: Arc<dyn Service>,
    broker: &Arc<Broker>,
    java_slaves: &Arc<JavaSlaves>,
) -> Arc<dyn Service> {
    let authorizer = broker.authorizer();
    if authorizer.is_enabled() {
        Arc::new(AuthorizingService {
            broker: broker.clone(),
            authorizer: authorizer.clone(),
            service,
            java_slaves: java_slaves.clone(),
            passwords: HeartbeatPasswords::new(authorizer.clone()),
        })
    } else {
        service
    }
}

impl AuthorizingService {
    fn decide(
        &self,
        peer: &Arc<dyn Peer>,
        mut request: Command,
        is_suspect: bool,
        now: Millis,
    ) -> ServiceOutcome {
        let from = peer.remote_addr();
        // Name servers have no account. The signature to check is in the body.
        if request.code == RequestCode::Vouch as i32 {
            let (authorizer, peer) = (self.authorizer.clone(), peer.clone());
            return ServiceOutcome::Blocking(Box::new(move || {
                let answer = vouch(&authorizer, &request, &*peer, now);
                // After a wait for its turn, this job runs in `answer_of`, unknown to the connection.
                if peer.has_ended() {
                    authorizer.trials.closed(peer.id());
                }
                ServiceOutcome::Reply(answer)
            }));
        }
        match forwarded::demand(&request) {
            Some(demand) if !self.authorizer.meets(demand) => {
                return ServiceOutcome::Reply(forwarded::unmet());
            }
            // A proxy only asks whether this broker makes the checks.
            Some(_) if !forwarded::is_forwarded(&request) => {
                return ServiceOutcome::Reply(Command::success());
            }
            _ => {}
        }
        let is_from_replica =
            forwarded::is_forwarded(&request) && has_replica_at(&self.broker, from.ip());
        let (certified, is_shared) = (peer.certified_user(), forwarded::is_shared(&request));
        let arrival =
            RequestOrigin { certified, from, to: peer.local_addr(), now, is_from_replica };
        match self.authorizer.admit(&mut request, arrival) {
            Ok(visitor) => {
                let mut holder = None;
                if let Some(user) = self.authorizer.user_of(&request) {
                    if !is_shared {
                        peer.signed_by(user);
                    } else if let Some(brokers) = self.authorizer.brokers() {
                        peer.signed_by(brokers.access_key());
                    }
                    // Each forwarded request counts for its own user.
                    holder =
                        forwarded::is_forwarded(&request).then(|| QuotaOwner::User(user.into()));
                    if is_suspect {
                        self.authorizer.trials.passed(peer.id(), user);
                    }
                }
                let brokers = self.authorizer.brokers().map(|account| account.access_key());
                // An address in the white list can name any account. It needs no entry while it is there.
                if brokers.is_some()
                    && brokers == self.authorizer.user_of(&request)
                    && !self.authorizer.is_white(from.ip())
                {
                    self.java_slaves.note(request.code, visitor, from.ip(), now);
                }
                let client = forwarded::client(&request).unwrap_or(from);
                let let_in = self.authorizer.let_in(&request, visitor, client.ip());
                let heartbeat =
                    let_in.as_ref().filter(|_| request.code == RequestCode::HeartBeat as i32);
                let heartbeat = heartbeat.filter(|_| self.authorizer.user_of(&request).is_some());
                let password = heartbeat.and_then(AuthorizedRequest::signed_with);
                let password = password.map(|it| self.passwords.record(peer.id(), it));
                let of_user = (holder.is_some() || password.is_some()).then(|| {
                    let holder = holder.unwrap_or_else(|| peer.holder());
                    Arc::new(UserPeer { connection: peer.clone(), holder, password })
                        as Arc<dyn Peer>
                });
                let send = let_in.is_none().then(|| AcceptedSend::of(&request)).flatten();
                let outcome =
                    self.service.clone().serve(of_user.as_ref().unwrap_or(peer), request, now);
                match (let_in, send, outcome) {
                    (Some(let_in), _, outcome) => {
                        while_allowed(outcome, self.authorizer.clone(), let_in, client)
                    }
                    (None, Some(send), ServiceOutcome::Blocking(work)) => {
                        send.if_still_allowed(work, &self.authorizer, visitor, client)
                    }
                    (None, _, outcome) => outcome,
                }
            }
            Err(refusal) => {
                // Brokers and proxies bring the signatures of others.
                let client = forwarded::client(&request);
                if refusal.is_wrong_password() && client.is_none() {
                    self.authorizer.trials.failed(peer.id(), from.ip(), now);
                }
                let answer =
                    deny(&self.authorizer, &request, client.unwrap_or(from), &refusal, now);
                self.broker.record_denial(&request, &**peer, &answer);
                ServiceOutcome::Reply(answer)
            }
        }
    }
}

/// The fields of a send that access control checks again. A copy of the whole request would cost too much,
/// because few sends wait before they are stored.
struct AcceptedSend {
    code: RequestCode,
    fields: [(&'static str, Option<SmolStr>); 3],
}

impl AcceptedSend {
    fn of(request: &Command) -> Option<Self> {
        let code = RequestCode::from_i32(request.code)?;
        let RequiredPermission::Send(topic) = code.right() else { return None };
        let field = |name| (name, request.fields.get(name).map(SmolStr::new));
        Some(Self { code, fields: [ACCESS_KEY, IMPERSONATOR_FIELD, topic].map(field) })
    }

    /// Refuses `work` if the sender loses the right before it begins. A stored message gets its answer.
    fn if_still_allowed(
        self,
        work: Box<dyn FnOnce() -> ServiceOutcome + Send>,
        authorizer: &Arc<Authorizer>,
        sender: Principal,
        client: SocketAddr,
    ) -> ServiceOutcome {
        let fields = self.fields.iter().filter_map(|(name, it)| Some((*name, it.as_deref()?)));
        let request = Command::raw_request(self.code, fields.collect());
        let (let_in, authorizer) =
            (authorizer.keep(request, sender, client.ip()), authorizer.clone());
        ServiceOutcome::Blocking(Box::new(move || match authorizer.check_again(&let_in) {
            Ok(()) => work(),
            Err(refusal) => {
                let request = let_in.request();
                ServiceOutcome::Reply(deny(&authorizer, request, client, &refusal, clock::now()))
            }
        }))
    }
}

/// Refuses the work and the answer if the sender loses the right while the request waits. A sender can make
/// its work wait for long, by not reading its answers. A pop ends before its next attempt, because it would
/// hide messages from the other consumers.
fn while_allowed(
    outcome: ServiceOutcome,
    authorizer: Arc<Authorizer>,
    let_in: AuthorizedRequest,
    client: SocketAddr,
) -> ServiceOutcome {
    let refusal = move |authorizer: &Authorizer, let_in: &AuthorizedRequest| {
        let refusal = authorizer.check_again(let_in).err()?;
        Some(deny(authorizer, let_in.request(), client, &refusal, clock::now()))
    };
    match outcome {
        ServiceOutcome::Reply(answer) => {
            ServiceOutcome::Reply(refusal(&authorizer, &let_in).unwrap_or(answer))
        }
        ServiceOutcome::Blocking(work) => {
            ServiceOutcome::Blocking(Box::new(move || match refusal(&authorizer, &let_in) {
                Some(refusal) => ServiceOutcome::Reply(refusal),
                None => while_allowed(work(), authorizer, let_in, client),
            }))
        }
        ServiceOutcome::Later(mut answer) => {
            let code = RequestCode::from_i32(let_in.request().code);
            let is_pop =
                matches!(code, Some(RequestCode::PopMessage | RequestCode::PopLiteMessage));
            ServiceOutcome::Later(Box::pin(std::future::poll_fn(move |context| {
                if is_pop && let Some(refusal) = refusal(&authorizer, &let_in) {
                    return Poll::Ready(refusal);
                }
                answer.as_mut().poll(context).map(|it| refusal(&authorizer, &let_in).unwrap_or(it))
            })))
        }
    }
}

impl Service for AuthorizingService {
    fn serve(
        self: Arc<Self>,
        peer: &Arc<dyn Peer>,
        request: Command,
        now: Millis,
    ) -> ServiceOutcome {
        let from = peer.remote_addr().ip();
        // The question of a name server is about the password of another user.
        let user = || {
            self.authorizer.user_of(&request).filter(|_| request.code != RequestCode::Vouch as i32)
        };
        if !self.authorizer.trials.is_suspect(peer.id(), from, user) {
            return self.decide(peer, request, false, now);
        }
        let (request, len) = request.without_frame();
        match self.authorizer.trials.turn(peer.id(), from, len, now) {
            ThrottleDecision::Now => self.decide(peer, request, true, now),
            ThrottleDecision::After(wait) => {
                let peer = peer.clone();
                ServiceOutcome::Later(Box::pin(async move {
                    let decide = || self.decide(&peer, request, true, clock::now());
                    let outcome = after_throttle(wait, &*peer, decide).await;
                    // This is no round of the connection's.
                    self.service.round_ended();
                    answer_of(&*peer, outcome).await
                }))
            }
            ThrottleDecision::Never => {
                peer.close();
                let remark = "too many wrong signatures from this address";
                ServiceOutcome::Reply(Command::error(ResponseCode::SystemBusy, remark))
            }
        }
    }

    fn prefetch(self: Arc<Self>, request: &Command) -> Option<Prefetch> {
        self.service.clone().prefetch(request)
    }

    fn backpressure(&self, peer: &dyn Peer, request: &Command) -> Option<BoxFuture<()>> {
        self.service.backpressure(peer, request)
    }

    fn round_ended(&self) {
        self.service.round_ended();
    }

    fn closed(&self, peer: ConnectionId, now: Millis) {
        self.authorizer.trials.closed(peer);
        self.service.closed(peer, now);
    }
}

/// Serves a request when its wait is over. Its connection does not count that time, so it is shared here.
pub(super) async fn after_throttle(
    wait: ThrottleTicket,
    peer: &dyn Peer,
    serve: impl FnOnce() -> ServiceOutcome,
) -> ServiceOutcome {
    static WORKER_TIME: LazyLock<WorkerTime> = LazyLock::new(WorkerTime::default);
    tokio::time::sleep(wait.time()).await;
    let work = pin!(async {
        drop(wait);
        serve()
    });
    WORKER_TIME.share(|| peer.holder(), work).await
}

/// Finishes a request that is not served on its connection's turn.
pub(super) async fn answer_of(peer: &dyn Peer, mut outcome: ServiceOutcome) -> Command {
    loop {
        outcome = match outcome {
            ServiceOutcome::Reply(answer) => return answer,
            ServiceOutcome::Later(answer) => return answer.await,
            ServiceOutcome::Blocking(work) => {
                match BLOCKING_PERMITS.run_blocking(peer.holder(), work).await {
                    Ok(outcome) => outcome,
                    Err(error) => {
                        return Command::error(ResponseCode::SystemError, error.to_string());
                    }
                }
            }
        };
    }
}

/// Answers a name server's question: who signed the request in the body?
fn vouch(authorizer: &Authorizer, request: &Command, peer: &dyn Peer, now: Millis) -> Command {
    let refuse = |why: &str| Command::error(ResponseCode::SystemError, why);
    let Ok(asked) = request.header::<Vouch>() else { return refuse("a field is missing") };
    let is_here = |to: SocketAddr| authorizer.is_here(to, peer.local_addr());
    if !asked.to.parse().is_ok_and(is_here) {
        return refuse(&format!(
            "this broker is not at {}; if it is reached there, name the address in ownAddresses",
            asked.to
        ));
    }
    let mut bytes = BytesMut::from(&request.body[..]);
    let (Ok(from), Ok(Some(came))) = (asked.from.parse(), frame::decode(&mut bytes)) else {
        return refuse("no frame of a request to look at");
    };
    let (user, identified) =
        (came.fields.get(ACCESS_KEY), authorizer.identify(&came, (from, None), now));
    let (mut signer, refusal) = match identified {
        Ok(Signer::Brokers) => ("brokers", None),
        Ok(Signer::Administrator) => ("administrator", None),
        Ok(Signer::Other) if authorizer.may_complete_deletion(&came, from) => ("owner", None),
        Ok(Signer::Other) => ("other", None),
        Err(refusal) => ("nobody", Some(refusal)),
    };
    let vouchers = authorizer.vouchers();
    if vouchers.is_empty() {
        return refuse("this broker has no innerClientAuthenticationCredentials");
    }
    // With a key or a proof, a stranger could try secrets without asking a server.
    let account = authorizer.brokers().map(|account| account.access_key());
    let is_known = |it: &&AttestationSigner| {
        let mut keys = asked.key.iter().flat_map(|keys| keys.split(','));
        // Everybody knows the key of an account that a certificate proves.
        keys.any(|key| key == it.public_key()) && (it.is_secret || peer.certified_user() == account)
    };
    let secret = vouchers.iter().filter(|it| it.is_secret);
    // The sender of the question names the address, so a white list proves nothing here.
    let is_proved = || {
        matches!(signer, "brokers" | "administrator") && authorizer.is_proved_without_address(&came)
    };
    let for_new_server = || secret.clone().next().filter(|_| is_proved());
    let Some(voucher) = vouchers.iter().find(is_known).or_else(for_new_server) else {
        authorizer.trials.failed(peer.id(), peer.remote_addr().ip(), now);
        // The answer tells whether the password of an administrator was right.
        refusal.inspect(|refusal| drop(deny(authorizer, &came, peer.remote_addr(), refusal, now)));
        return refuse("this broker answers only name servers at which it has registered");
    };
    let mut cause = None;
    // Tools send new passwords to each registered broker, so a stranger must not register meanwhile.
    let is_protected = RequestCode::from_i32(came.code).is_some_and(|code| {
        code.is_from_brokers()
            || matches!(code.right(), RequiredPermission::Users(_))
            || came.fields.get("namespace") == Some(SKUA_NAMESPACE)
    });
    if authorizer.only_reports() && !is_protected && matches!(signer, "other" | "nobody") {
        let what = RequestCode::from_i32(came.code).map_or("UNKNOWN", RequestCode::name);
        if authorizer.tolerate(Err(AuthError::AtNameServer(what)), user, from).is_ok() {
            signer = "tolerated";
        }
    } else if let Some(refusal) = refusal {
        if refusal.is_wrong_password() {
            authorizer.trials.failed(peer.id(), peer.remote_addr().ip(), now);
        }
        // The sender of the question is not proved, so the address that it names may be a lie.
        cause = deny(authorizer, &came, peer.remote_addr(), &refusal, now).remark;
    }
    let keys = Vec::from_iter(secret.map(AttestationSigner::public_key));
    let keys = (keys.len() > 1 && voucher.is_secret).then(|| keys.join(","));
    let (challenge, to, frame) = (&*asked.challenge, &*asked.to, &request.body[..]);
    let proof =
        voucher.sign(&SignerAttestation { challenge, to, frame, signer, keys: keys.as_deref() });
    Command::success().with_header(&VouchResponse {
        signer: signer.into(),
        cause,
        key: voucher.public_key().into(),
        keys: keys.map(Into::into),
        proof: proof.into(),
    })
}
