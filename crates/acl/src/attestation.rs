//! Brokers tell name servers who signed a request. Name servers without the account need this.
//!
//! The brokers' account has a key pair that follows from its secret. Every broker with the account can
//! sign, and everybody can check the signature with the public key. A name server that knows the account
//! knows the public key too. Others remember the key of the first broker.

use std::num::NonZeroU32;

use ring::pbkdf2;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};

use crate::credentials::Credentials;

/// Makes guessing the secret slow for someone who has seen the public key.
const PBKDF2_ITERATIONS: NonZeroU32 = NonZeroU32::new(100_000).unwrap();

/// A broker's answer to the question who signed a request.
#[derive(Clone, Copy, Debug)]
pub struct SignerAttestation<'a> {
    /// Random text from the name server that asks.
    pub challenge: &'a str,
    /// The address at which the name server asks. A broker speaks only for its own addresses, so that
    /// nobody else can pass its answers on.
    pub to: &'a str,
    /// The frame of the request.
    pub frame: &'a [u8],
    /// The user who signed the request.
    pub signer: &'a str,
}

impl SignerAttestation<'_> {
    fn bytes(&self) -> Vec<u8> {
        let parts = [
            b"skua voucher",
            self.challenge.as_bytes(),
            self.to.as_bytes(),
            self.signer.as_bytes(),
            self.frame,
        ];
        let with_len = |part: &[u8]| [&(part.len() as u64).to_be_bytes(), part].concat();
        parts.into_iter().flat_map(with_len).collect()
    }

    /// Returns true if the owner of `public_key` has signed this statement.
    pub fn holds(&self, public_key: &[u8], proof: &[u8]) -> bool {
        UnparsedPublicKey::new(&ED25519, public_key).verify(&self.bytes(), proof).is_ok()
    }
}

/// Signs statements.
pub struct AttestationSigner(Ed25519KeyPair);

impl AttestationSigner {
    /// Takes about 20 ms. Never returns `None`, because every seed of 32 bytes is valid.
    pub(crate) fn of(account: &Credentials) -> Option<Self> {
        let salt = [b"skua voucher ", account.access_key().as_bytes()].concat();
        let mut seed = [0; 32];
        let secret = account.secret().as_bytes();
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, PBKDF2_ITERATIONS, &salt, secret, &mut seed);
        Ed25519KeyPair::from_seed_unchecked(&seed).ok().map(Self)
    }

    pub fn public_key(&self) -> &[u8] {
        self.0.public_key().as_ref()
    }

    pub fn sign(&self, statement: &SignerAttestation<'_>) -> Vec<u8> {
        self.0.sign(&statement.bytes()).as_ref().to_vec()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_counts_for_one_question_at_one_address() {
        let voucher =
            |secret| AttestationSigner::of(&Credentials::new("inner", secret)).expect("valid");
        let (one, other) = (voucher("one"), voucher("two"));
        assert_eq!(voucher("one").public_key(), one.public_key());
        let said = SignerAttestation {
            challenge: "7",
            to: "192.0.2.1:10911",
            frame: b"frame",
            signer: "brokers",
        };
        let proof = one.sign(&said);
        assert!(said.holds(one.public_key(), &proof));
        assert!(!said.holds(other.public_key(), &proof));
        let others = [
            SignerAttestation { challenge: "8", ..said },
            SignerAttestation { to: "192.0.2.9:10911", ..said },
            SignerAttestation { frame: b"other", ..said },
            SignerAttestation { signer: "administrator", ..said },
        ];
        assert!(!others.iter().any(|other| other.holds(one.public_key(), &proof)));
    }
}
