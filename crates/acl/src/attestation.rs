//! Brokers tell name servers who signed a request. Name servers without the account need this.
//!
//! The brokers' account has a key pair for each of its passwords. It proves that password to a server
//! which must not learn it, and it encrypts nothing. A name server that knows the account knows the public
//! keys too. Others remember the keys of the first broker, and learn a new key from an answer that an old
//! one has signed.

use std::num::NonZeroU32;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use ring::pbkdf2;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};

use crate::credentials::Credentials;
use crate::sign::Password;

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
    /// Both public keys, while the account has two passwords.
    pub keys: Option<&'a str>,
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
        parts.into_iter().chain(self.keys.map(str::as_bytes)).flat_map(with_len).collect()
    }

    /// Returns true if the owner of `public_key` has signed this statement. Both texts are in Base64.
    pub fn holds(&self, public_key: &str, proof: &str) -> bool {
        let [public_key, proof] =
            [public_key, proof].map(|text| BASE64_STANDARD.decode(text).unwrap_or_default());
        UnparsedPublicKey::new(&ED25519, public_key).verify(&self.bytes(), &proof).is_ok()
    }
}

/// Signs statements.
pub struct AttestationSigner {
    pair: Ed25519KeyPair,
    /// False for an account that a certificate proves, because everybody can make its key pair.
    pub is_secret: bool,
}

impl AttestationSigner {
    /// Takes about 20 ms. Never returns `None`, because every seed of 32 bytes is valid.
    pub(crate) fn of(account: &Credentials, password: &Password) -> Option<Self> {
        let salt = [b"skua voucher ", account.access_key().as_bytes()].concat();
        let mut seed = [0; 32];
        let secret = password.text.as_bytes();
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, PBKDF2_ITERATIONS, &salt, secret, &mut seed);
        let pair = Ed25519KeyPair::from_seed_unchecked(&seed).ok()?;
        Some(Self { pair, is_secret: !password.is_public() })
    }

    /// In Base64.
    pub fn public_key(&self) -> String {
        BASE64_STANDARD.encode(self.pair.public_key())
    }

    pub fn sign(&self, statement: &SignerAttestation<'_>) -> String {
        BASE64_STANDARD.encode(self.pair.sign(&statement.bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_counts_for_one_question_at_one_address() {
        let account = Credentials::new("inner", "");
        let voucher =
            |secret| AttestationSigner::of(&account, &Password::new(secret)).expect("valid");
        let (one, other) = (voucher("one"), voucher("two"));
        assert_eq!(voucher("one").public_key(), one.public_key());
        let said = SignerAttestation {
            challenge: "7",
            to: "192.0.2.1:10911",
            frame: b"frame",
            signer: "brokers",
            keys: None,
        };
        let proof = one.sign(&said);
        assert!(said.holds(&one.public_key(), &proof));
        assert!(!said.holds(&other.public_key(), &proof));
        let others = [
            SignerAttestation { keys: Some("more"), ..said },
            SignerAttestation { challenge: "8", ..said },
            SignerAttestation { to: "192.0.2.9:10911", ..said },
            SignerAttestation { frame: b"other", ..said },
            SignerAttestation { signer: "administrator", ..said },
        ];
        assert!(!others.iter().any(|other| other.holds(&one.public_key(), &proof)));
    }
}
