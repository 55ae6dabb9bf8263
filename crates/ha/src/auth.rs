//! Decides who gets a master's log: everybody, or only brokers that have the master's account.
//!
//! RocketMQ's slaves cannot prove their account here. The owner of a
//! [`MasterLink`](crate::MasterLink) may recognize them by their address, and then uses
//! [`AdmissionPolicy::Anyone`].

use std::fmt;

use ring::hmac;

/// Random words. A master never sends the same ones twice.
pub type Nonce = [u64; 4];

/// A secret that a master and its slaves share.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ReplicationKey(pub [u8; 32]);

impl fmt::Debug for ReplicationKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key")
    }
}

impl ReplicationKey {
    fn mac(self, nonce: &Nonce, group: u64) -> hmac::Tag {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.0);
        let words = nonce.iter().chain([&group]);
        hmac::sign(&key, &words.flat_map(|word| word.to_be_bytes()).collect::<Vec<_>>())
    }

    /// The slave's answer to a nonce, which proves that the slave has the key.
    pub(crate) fn answer(self, nonce: &Nonce, group: u64) -> [u64; 4] {
        let tag = self.mac(nonce, group);
        let (words, _) = tag.as_ref().as_chunks::<8>();
        [0, 1, 2, 3].map(|nth| u64::from_be_bytes(words[nth]))
    }
}

/// The brokers that may get the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdmissionPolicy {
    Anyone,
    /// Slaves that prove with their answer to this nonce that they have one of the keys.
    Authenticated(Vec<ReplicationKey>, Nonce),
    Nobody,
}

impl AdmissionPolicy {
    pub(crate) fn nonce(&self) -> Option<Nonce> {
        match self {
            Self::Authenticated(_, nonce) => Some(*nonce),
            Self::Anyone | Self::Nobody => None,
        }
    }

    /// True if the answer is correct. The time that this takes does not depend on the answer.
    pub(crate) fn accepts(&self, answer: &[u64; 4], group: u64) -> bool {
        let Self::Authenticated(keys, nonce) = self else { return false };
        let is_right = |key: &ReplicationKey| {
            let right = key.answer(nonce, group);
            right.iter().zip(answer).fold(0, |differs, (a, b)| differs | (a ^ b)) == 0
        };
        keys.iter().any(is_right)
    }
}
