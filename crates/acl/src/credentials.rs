//! The account that this process uses for its requests to other servers.

use std::fmt;
use std::net::SocketAddr;

use serde::Deserialize;
use skua_protocol::{Command, Millis};

use crate::binding::{BINDING_FIELD, BindingPurpose, SignatureBinding};
use crate::forwarded;
use crate::sign::{ACCESS_KEY, Mac, SIGNATURE_FIELD, SigningKey};

/// The field for the token of accounts that have one.
const SECURITY_TOKEN: &str = "SecurityToken";

/// Signs requests like the official clients (Java: `AclClientRPCHook`).
#[derive(Clone)]
pub struct Credentials {
    access_key: String,
    token: Option<String>,
    key: SigningKey,
    /// The secret as text, because a broker creates a user with it.
    secret: String,
}

#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// The parser's own text is left out, because it may quote the secret.
    #[error("accepted is a JSON object with the strings accessKey and secretKey; see column {0}")]
    Json(usize),
    #[error(
        "secretKey is the name of a variable that nothing has replaced: write ${{NAME}}, and set the variable NAME"
    )]
    Placeholder,
    #[error("accessKey and secretKey are needed")]
    Missing,
    #[error("broken YAML: {0}")]
    Yaml(String),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RawCredentials {
    access_key: Option<String>,
    secret_key: Option<String>,
    security_token: Option<String>,
}

impl Credentials {
    pub fn new(access_key: &str, secret: &str) -> Self {
        Self {
            access_key: access_key.to_owned(),
            token: None,
            key: SigningKey::new(secret),
            secret: secret.to_owned(),
        }
    }

    /// Reads `{"accessKey":"…","secretKey":"…"}`.
    pub fn from_json(text: &str) -> Result<Self, CredentialsError> {
        let given: RawCredentials =
            serde_json::from_str(text).map_err(|error| CredentialsError::Json(error.column()))?;
        match (given.access_key, given.secret_key) {
            (_, Some(secret)) if crate::is_placeholder(&secret) => {
                Err(CredentialsError::Placeholder)
            }
            (Some(access_key), Some(secret))
                if !access_key.is_empty() && !secret.trim().is_empty() =>
            {
                let token = given.security_token;
                Ok(Self { token, ..Self::new(&access_key, &secret) })
            }
            _ => Err(CredentialsError::Missing),
        }
    }

    /// Reads the format of `tools.yml`, for mqadmin.
    pub fn from_yaml(text: &str) -> Result<Self, CredentialsError> {
        let (access_key, secret) =
            crate::plain::file::account(text).map_err(CredentialsError::Yaml)?;
        match (access_key, secret) {
            (Some(access_key), Some(secret)) => Ok(Self::new(&access_key, &secret)),
            _ => Err(CredentialsError::Missing),
        }
    }

    pub(crate) fn key(&self) -> &SigningKey {
        &self.key
    }

    /// Returns a proof that this side has the account. The other side makes the same proof and
    /// compares them. A proof for one `purpose` is not valid for another.
    pub fn prove(&self, purpose: &str, parts: &[&[u8]]) -> [u8; 32] {
        let mut mac = Mac::new(&self.key, purpose);
        mac.add(self.access_key.as_bytes());
        parts.iter().for_each(|part| mac.add(part));
        mac.finish()
    }

    pub fn access_key(&self) -> &str {
        &self.access_key
    }

    pub fn secret(&self) -> &str {
        &self.secret
    }

    /// Signs a request for one server and the current time. A forwarded request keeps the client's
    /// signature, and its remark proves that a broker forwards it.
    pub fn sign_for(&self, request: &mut Command, to: SocketAddr, now: Millis) {
        if let Some(client) = forwarded::client(request) {
            let purpose = BindingPurpose::Forwarded { client };
            let binding = SignatureBinding::make(&self.key, purpose, request, to, now);
            request.remark = Some(forwarded::remark(client, &binding).into());
            return;
        }
        while request.fields.remove(BINDING_FIELD).is_some() {}
        request.fields.set(ACCESS_KEY, self.access_key.as_str());
        if let Some(token) = &self.token {
            request.fields.set(SECURITY_TOKEN, token.as_str());
        }
        let binding = SignatureBinding::make(&self.key, BindingPurpose::Request, request, to, now);
        request.fields.push(BINDING_FIELD, binding);
        self.sign(request);
    }

    /// Signs the values of the fields and the body, like the official clients.
    pub fn sign(&self, request: &mut Command) {
        request.fields.set(ACCESS_KEY, self.access_key.as_str());
        if let Some(token) = &self.token {
            request.fields.set(SECURITY_TOKEN, token.as_str());
        }
        while request.fields.remove(SIGNATURE_FIELD).is_some() {}
        let signature = self.key.sign(request);
        request.fields.push(SIGNATURE_FIELD, signature);
    }
}

/// Does not print the secret.
impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("access_key", &self.access_key).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use skua_protocol::RequestCode;
    use skua_protocol::header::ExtFields;

    use super::*;

    #[test]
    fn a_request_signed_twice_is_signed_once() {
        let credentials =
            Credentials::from_json(r#"{"accessKey":"me","secretKey":"12345678"}"#).expect("valid");
        let mut request = Command::raw_request(RequestCode::HeartBeat, ExtFields::new());
        credentials.sign(&mut request);
        let once = request.fields.clone();
        credentials.sign(&mut request);
        assert_eq!(request.fields, once);
        assert!(SigningKey::new("12345678").verify(&request).is_some());
    }

    #[test]
    fn half_an_account_is_none() {
        for text in [r#"{"accessKey":"me"}"#, r#"{"accessKey":"","secretKey":"x"}"#, "{}", "x"] {
            assert!(Credentials::from_json(text).is_err(), "{text}");
        }
    }
}
