//! The identity of the brokers that share one commit log.

use std::fmt;
use std::num::NonZeroU64;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The random id of a replica set: a master with its slaves. Two installations can have the same
/// names and addresses, but not the same id. Only Skua knows it. Its text has 16 hex digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaSetId(NonZeroU64);

impl ReplicaSetId {
    /// The ext field with the id, in requests to a controller and in its answers.
    pub const FIELD: &str = "replicaSetId";

    pub fn from_random(bytes: [u8; 32]) -> Self {
        let word = u64::from_be_bytes(std::array::from_fn(|nth| bytes[nth]));
        Self(NonZeroU64::new(word).unwrap_or(NonZeroU64::MIN))
    }

    /// Reads the result of [`to_word`](Self::to_word).
    pub fn from_word(word: u64) -> Option<Self> {
        NonZeroU64::new(word).map(Self)
    }

    /// The id as a number, or 0 for no id.
    pub fn to_word(id: Option<Self>) -> u64 {
        id.map_or(0, |id| id.0.get())
    }

    /// Returns both ids if both exist and differ. A peer without an id may belong to any replica set.
    pub fn conflict(one: Option<Self>, other: Option<Self>) -> Option<(Self, Self)> {
        one.zip(other).filter(|(one, other)| one != other)
    }
}

impl fmt::Display for ReplicaSetId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for ReplicaSetId {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        u64::from_str_radix(text, 16).ok().and_then(Self::from_word).ok_or(())
    }
}
