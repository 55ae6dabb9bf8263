//! The handshake of two members, if one has access control or an account.
//!
//! ```text
//! the member that connects: | 8 "SKUAAUTH" | 32 nonce |
//! the member that listens:  | 32 nonce |
//! the member that connects: | 32 proof |
//! the member that listens:  | 32 proof |
//! the member that connects: its greeting
//! ```
//! The proofs show that both have the account in `innerClientAuthenticationCredentials`. They cover both
//! nonces and the member that listens, so that nobody can use a proof at another member.
//! Only a right proof is answered with a proof, because a stranger could try secrets against it.
//! Without an account everybody may connect, and these bytes are optional.

use std::io;

use skua_acl::Credentials;
use skua_raft::PeerId;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::peer_auth::PeerAuth;

const MAGIC: &[u8; 8] = b"SKUAAUTH";
/// The proof of a member that has no account, or that got a wrong proof.
const EMPTY_AUTH_PROOF: [u8; 32] = [0; 32];

/// The member that listens.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HandshakeAcceptor {
    pub group: u64,
    pub id: PeerId,
}

/// The data that both proofs of a handshake cover.
struct Handshake {
    listening: HandshakeAcceptor,
    /// The nonces of the member that connects and of the one that listens.
    nonces: [[u8; 32]; 2],
}

/// The purposes of the two proofs.
const CONNECTS: &str = "member connects";
const LISTENS: &str = "member listens";

impl Handshake {
    fn with_parts<T>(&self, prove: impl FnOnce(&[&[u8]]) -> T) -> T {
        let HandshakeAcceptor { group, id } = self.listening;
        let [connects, listens] = &self.nonces;
        prove(&[&group.to_be_bytes(), &id.0.to_be_bytes(), connects, listens])
    }

    fn proof(&self, account: &Credentials, purpose: &str) -> [u8; 32] {
        self.with_parts(|parts| account.prove(purpose, parts))
    }

    /// The answer to a right proof. It uses the same password.
    fn answer(
        &self,
        account: &Credentials,
        certified: Option<&str>,
        shown: &[u8; 32],
    ) -> Option<[u8; 32]> {
        let [right, answers] = [CONNECTS, LISTENS].map(|purpose| {
            self.with_parts(|parts| account.accepted_proofs(certified, purpose, parts))
        });
        right.iter().zip(answers).find(|(right, _)| is_same(right, shown)).map(|(_, answer)| answer)
    }
}

/// The time that this takes does not depend on the proof.
fn is_same(right: &[u8; 32], shown: &[u8; 32]) -> bool {
    right.iter().zip(shown).fold(0, |differs, (a, b)| differs | (a ^ b)) == 0
}

/// Connects to the member `to`, if this broker has an account: proves it, and with access control asks
/// for the same proof. `own` is a nonce.
pub(crate) async fn show(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    to: HandshakeAcceptor,
    brokers: &PeerAuth,
    own: [u8; 32],
) -> io::Result<()> {
    let Some(account) = &brokers.account else { return Ok(()) };
    stream.write_all(MAGIC).await?;
    stream.write_all(&own).await?;
    stream.flush().await?;
    let (mut theirs, mut proof) = ([0; 32], [0; 32]);
    stream.read_exact(&mut theirs).await?;
    let handshake = Handshake { listening: to, nonces: [own, theirs] };
    stream.write_all(&handshake.proof(account, CONNECTS)).await?;
    stream.flush().await?;
    stream.read_exact(&mut proof).await?;
    if brokers.guarded && !is_same(&handshake.proof(account, LISTENS), &proof) {
        return Err(stranger());
    }
    Ok(())
}

/// Checks the account of the member that connects, if necessary. Returns the first 8 bytes of its
/// greeting.
pub(crate) async fn first_word(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    own: HandshakeAcceptor,
    (brokers, certified): (&PeerAuth, Option<&str>),
    nonce: [u8; 32],
) -> io::Result<[u8; 8]> {
    let mut word = [0; 8];
    stream.read_exact(&mut word).await?;
    let must_prove = brokers.guarded && brokers.account.is_some();
    if word != *MAGIC {
        return if must_prove { Err(stranger()) } else { Ok(word) };
    }
    let mut theirs = [0; 32];
    stream.read_exact(&mut theirs).await?;
    let handshake = Handshake { listening: own, nonces: [theirs, nonce] };
    stream.write_all(&nonce).await?;
    stream.flush().await?;
    let mut shown = [0; 32];
    stream.read_exact(&mut shown).await?;
    let answer = brokers.account.as_ref().and_then(|it| handshake.answer(it, certified, &shown));
    stream.write_all(&answer.unwrap_or(EMPTY_AUTH_PROOF)).await?;
    stream.flush().await?;
    if must_prove && answer.is_none() {
        return Err(stranger());
    }
    stream.read_exact(&mut word).await?;
    Ok(word)
}

fn stranger() -> io::Error {
    io::Error::other(
        "the other side does not have this member's innerClientAuthenticationCredentials; with \
         access control, all members need the same",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn brokers(secret: Option<&str>, guarded: bool) -> PeerAuth {
        let account = secret.map(|secret| Credentials::new("inner", secret));
        PeerAuth { account, guarded, ..PeerAuth::default() }
    }

    const FIRST: HandshakeAcceptor = HandshakeAcceptor { group: 7, id: PeerId(1) };

    async fn speaks(from: PeerAuth, to: PeerAuth) -> bool {
        let (mut near, mut far) = tokio::io::duplex(1024);
        let speaking = async move {
            show(&mut near, FIRST, &from, [1; 32]).await?;
            near.write_all(b"SKUAPEER").await
        };
        let hearing = async move { first_word(&mut far, FIRST, (&to, None), [2; 32]).await };
        let (spoken, heard) = tokio::join!(speaking, hearing);
        spoken.is_ok() && heard.is_ok_and(|word| word == *b"SKUAPEER")
    }

    #[tokio::test]
    async fn with_access_control_only_who_has_the_account_speaks() {
        let guarded = || brokers(Some("one"), true);
        assert!(speaks(guarded(), guarded()).await);
        assert!(!speaks(brokers(None, false), guarded()).await);
        assert!(!speaks(brokers(Some("two"), true), guarded()).await);
        assert!(!speaks(guarded(), brokers(None, false)).await, "a stranger listens");
        // The members get the account first, and then access control, one after the other.
        assert!(speaks(guarded(), brokers(Some("one"), false)).await);
        assert!(speaks(brokers(Some("one"), false), guarded()).await);
        assert!(speaks(brokers(Some("one"), false), brokers(None, false)).await);
        assert!(speaks(brokers(None, true), brokers(None, true)).await);
    }

    #[tokio::test]
    async fn neighbouring_steps_of_a_change_speak_and_an_account_without_its_certificate_does_not()
    {
        let step = |keys: &str| {
            let account = Credentials::from_json(&format!(r#"{{"accessKey":"inner",{keys}}}"#));
            PeerAuth {
                account: Some(account.expect("valid")),
                guarded: true,
                ..PeerAuth::default()
            }
        };
        let steps = [
            r#""secretKey":"old""#,
            r#""secretKey":"old","secondarySecretKey":"new""#,
            r#""secretKey":"new","secondarySecretKey":"old""#,
            r#""secretKey":"new""#,
        ];
        for [one, next] in steps.array_windows() {
            assert!(speaks(step(one), step(next)).await && speaks(step(next), step(one)).await);
        }
        assert!(!speaks(step(steps[0]), step(steps[3])).await);
        assert!(!speaks(step(r#""certificate":true"#), step(r#""certificate":true"#)).await);
    }

    #[tokio::test]
    async fn a_stranger_between_two_members_cannot_pass_their_proofs_on() {
        // The first member connects to the address of the second, where a stranger listens and passes
        // every byte on to the third.
        let guarded = || brokers(Some("one"), true);
        let (mut near, mut far) = tokio::io::duplex(1024);
        let member = |id| HandshakeAcceptor { group: 7, id: PeerId(id) };
        let (from, to) = (guarded(), guarded());
        let connecting = async move { show(&mut near, member(2), &from, [1; 32]).await };
        let listening = async move { first_word(&mut far, member(3), (&to, None), [2; 32]).await };
        let (connected, heard) = tokio::join!(connecting, listening);
        assert!(connected.is_err() && heard.is_err());
    }
}
