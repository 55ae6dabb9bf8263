//! Access control: RocketMQ's users and access rules (ACL 2.0), and the access control lists of
//! RocketMQ 4 (ACL 1.0).
//!
//! This crate opens no sockets or files and reads no clock. [`Authorizer`] decides about the requests of
//! one role. [`AclTable`] contains the rules that administrators change with requests, and
//! [`plain::PlainAcl`] the rules from `plain_acl.yml`. [`access`] finds the rights that a request
//! needs.

pub mod access;
mod acl_table;
mod attestation;
mod authorizer;
pub mod binding;
mod cluster_keys;
mod credentials;
mod denials;
pub mod forwarded;
mod ip;
mod placeholder;
pub mod plain;
mod resource;
mod sign;
mod throttle;
pub mod yaml;

pub use acl_table::{
    AclTable, AclTableError, Decision, Policy, PolicyEntry, PolicyType, User, UserStatus, UserType,
};
pub use attestation::{AttestationSigner, SignerAttestation};
pub use authorizer::{
    AuthCheckKind, AuthError, AuthorizedRequest, Authorizer, AuthorizerOptions,
    BrokerAccountIsAdmin, Principal, RequestOrigin, Signer, WhiteList,
};
pub use cluster_keys::{ClusterKeys, ClusterKeysError};
pub use credentials::{Credentials, CredentialsError};
pub use denials::DenialCounts;
pub use ip::{IpNetwork, IpNetworkError};
pub use placeholder::is_placeholder;
pub use resource::{Action, Resource, ResourcePattern, ResourceType};
pub use sign::{
    ACCESS_KEY, IMPERSONATOR_FIELD, PASSWORD_PROOF_FIELD, PasswordId, SIGNATURE_FIELD, SigningKey,
    signer_name,
};
pub use throttle::{AuthThrottle, ThrottleDecision, ThrottleTicket};
