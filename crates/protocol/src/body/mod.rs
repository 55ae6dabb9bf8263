//! The JSON bodies of requests and answers, with one file per family.
//!
//! Read them with [`crate::json::from_slice`] and write them with [`crate::json::to_vec`]. Members
//! are in alphabetical order, as fastjson writes them. Missing members get Java's default, and
//! unknown members are ignored. Types that have maps with queues as keys have the method `to_json`
//! and do not implement `Serialize`.

mod auth;
mod change;
mod client;
mod group;
mod ha;
mod known;
mod lite;
mod offset;
mod pop;
mod proxy_report;
mod queue;
mod register;
mod route;
mod running;
mod static_topic;
mod stats;
mod status;
mod summaries;
mod topic;
mod version;

pub use auth::*;
pub use change::*;
pub use client::*;
pub use group::*;
pub use ha::*;
pub use known::*;
pub use lite::*;
pub use offset::*;
pub use pop::*;
pub use proxy_report::{ProxyAccess, ProxyReport};
pub use queue::*;
pub use register::*;
pub use route::*;
pub use running::*;
pub use static_topic::*;
pub use stats::*;
pub use status::*;
pub use summaries::*;
pub use topic::*;
pub use version::*;

/// Declares an enum with Java's names. Reading ignores upper and lower case, because clients in
/// other languages differ.
macro_rules! text_enum {
    (
        $(#[$meta:meta])*
        pub enum $name:ident { $($(#[$doc:meta])* $variant:ident = $text:literal,)+ }
    ) => {
        crate::named! {
            $(#[$meta])*
            #[derive(Default, PartialOrd, Ord, Hash)]
            $name { $($(#[$doc])* $variant = $text,)+ }
        }

        impl $name {
            /// The constant at this position of Java's declaration. The C++ client writes the
            /// position.
            pub fn from_ordinal(ordinal: usize) -> Option<Self> {
                [$(Self::$variant),+].get(ordinal).copied()
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.name())
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.name())
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let given = crate::body::NameOrOrdinal::deserialize(deserializer)?;
                let found = match &given {
                    crate::body::NameOrOrdinal::Name(name) => Self::from_name(name),
                    crate::body::NameOrOrdinal::Ordinal(ordinal) => Self::from_ordinal(*ordinal),
                };
                found.ok_or_else(|| {
                    serde::de::Error::unknown_variant(&given.to_string(), &[$($text),+])
                })
            }
        }
    };
}
use text_enum;

/// The form of a Java enum's constant in JSON. fastjson reads both forms.
#[derive(serde::Deserialize)]
#[serde(untagged)]
enum NameOrOrdinal {
    Name(String),
    Ordinal(usize),
}

impl std::fmt::Display for NameOrOrdinal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Name(name) => f.write_str(name),
            Self::Ordinal(ordinal) => ordinal.fmt(f),
        }
    }
}
