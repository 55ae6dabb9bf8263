//! The account that this process uses for its requests to other servers.

use std::fmt;
use std::net::SocketAddr;
use std::sync::LazyLock;

use serde::Deserialize;
use skua_protocol::{Command, Millis};

use crate::binding::{BINDING_FIELD, BindingPurpose, SignatureBinding};
use crate::sign::{ACCESS_KEY, IMPERSONATOR_FIELD, Mac, Password, SIGNATURE_FIELD};
use crate::{User, UserType, forwarded};

/// The field for the token of accounts that have one.
const SECURITY_TOKEN: &str = "SecurityToken";
/// The password of an account that a certificate proves. All handshakes work as with a password, but
/// it counts only beside that certificate. It is a placeholder, so no release takes it for a password.
const CERTIFICATE_PASSWORD: &str = "${CERTIFICATE}";

/// Signs requests like the official clients (Java: `AclClientRPCHook`).
#[derive(Clone)]
pub struct Credentials {
    access_key: String,
    token: Option<String>,
    /// Signs.
    primary: Password,
    /// Is accepted from others, too.
    secondary: Option<Password>,
    /// The user in whose name the account signs.
    impersonated: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// The parser's own text is left out, because it may quote the secret.
    #[error(
        "accepted is a JSON object with the strings accessKey and secretKey. It may also have \
         secondarySecretKey, securityToken and certificate; see column {0}"
    )]
    Json(usize),
    #[error(
        "secretKey is the name of a variable that nothing has replaced: write ${{NAME}}, and set the variable NAME"
    )]
    Placeholder,
    #[error("accessKey is needed, and either secretKey or \"certificate\":true")]
    Missing,
    #[error("broken YAML: {0}")]
    Yaml(String),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct RawCredentials {
    access_key: Option<String>,
    secret_key: Option<String>,
    security_token: Option<String>,
    secondary_secret_key: Option<String>,
    #[serde(default)]
    certificate: bool,
    /// Java's `SessionCredentials` has this field, but no server uses it.
    #[serde(rename = "signature")]
    _signature: Option<String>,
}

impl Credentials {
    pub fn new(access_key: &str, secret: &str) -> Self {
        Self {
            access_key: access_key.to_owned(),
            token: None,
            primary: Password::new(secret),
            secondary: None,
            impersonated: None,
        }
    }

    /// Signs as a user whom a certificate has proved.
    pub(crate) fn of_user(name: &str, password: &Password) -> Self {
        let (access_key, primary) = (name.to_owned(), password.clone());
        Self { access_key, token: None, primary, secondary: None, impersonated: None }
    }

    /// The same account, which signs in the name of `user`. Only Skua accepts that, and only from a
    /// super user. Other servers take the signature for a wrong one of `user`.
    #[must_use]
    pub fn impersonating(self, user: &str) -> Self {
        Self { impersonated: Some(user.to_owned()), ..self }
    }

    /// Reads `{"accessKey":"…","secretKey":"…"}`. It can also have `secondarySecretKey`, and
    /// `"certificate":true` in place of `secretKey`.
    pub fn from_json(text: &str) -> Result<Self, CredentialsError> {
        let given: RawCredentials =
            serde_json::from_str(text).map_err(|error| CredentialsError::Json(error.column()))?;
        let secondary = given.secondary_secret_key.filter(|it| !it.trim().is_empty());
        if given.secret_key.iter().chain(&secondary).any(|secret| crate::is_placeholder(secret)) {
            return Err(CredentialsError::Placeholder);
        }
        let secret = match (given.secret_key, given.certificate) {
            (Some(secret), false) if !secret.trim().is_empty() => secret,
            (None, true) => CERTIFICATE_PASSWORD.to_owned(),
            _ => return Err(CredentialsError::Missing),
        };
        let name = given.access_key.filter(|it| !it.is_empty()).ok_or(CredentialsError::Missing)?;
        let (token, secondary) = (given.security_token, secondary.as_deref().map(Password::new));
        Ok(Self { token, secondary, ..Self::new(&name, &secret) })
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

    /// Returns true if the TLS certificate proves the account, and not a password.
    pub fn is_by_certificate(&self) -> bool {
        self.primary.is_public()
    }

    /// The account as a super user.
    pub fn user(&self) -> User {
        let secondary = self.secondary.as_ref().map(|it| &*it.text);
        User::new(&self.access_key, &self.primary.text, UserType::Super).with_secondary(secondary)
    }

    /// The primary password, and the secondary one.
    pub(crate) fn passwords(&self) -> impl Iterator<Item = &Password> {
        [&self.primary].into_iter().chain(&self.secondary)
    }

    /// The passwords that prove this account on a connection whose certificate names `certified`.
    pub(crate) fn accepted(&self, certified: Option<&str>) -> impl Iterator<Item = &Password> {
        static PUBLIC: LazyLock<Password> = LazyLock::new(|| Password::new(CERTIFICATE_PASSWORD));
        let of_certificate = (certified == Some(&self.access_key)).then(|| &*PUBLIC);
        self.passwords().filter(|password| !password.is_public()).chain(of_certificate)
    }

    pub(crate) fn is_secondary(&self, password: &Password) -> bool {
        self.secondary.as_ref() == Some(password)
    }

    /// Returns a proof that this side has the account. The other side compares it with its
    /// [`accepted_proofs`](Self::accepted_proofs). A proof for one `purpose` is not valid for another.
    pub fn prove(&self, purpose: &str, parts: &[&[u8]]) -> [u8; 32] {
        self.proof(&self.primary, purpose, parts)
    }

    /// The right proofs of a peer whose certificate names `certified`, always in the same order.
    pub fn accepted_proofs(
        &self,
        certified: Option<&str>,
        purpose: &str,
        parts: &[&[u8]],
    ) -> Vec<[u8; 32]> {
        self.accepted(certified).map(|password| self.proof(password, purpose, parts)).collect()
    }

    fn proof(&self, password: &Password, purpose: &str, parts: &[&[u8]]) -> [u8; 32] {
        let mut mac = Mac::new(&password.key, purpose);
        mac.add(self.access_key.as_bytes());
        parts.iter().for_each(|part| mac.add(part));
        mac.finish()
    }

    pub fn access_key(&self) -> &str {
        &self.access_key
    }

    pub fn secret(&self) -> &str {
        &self.primary.text
    }

    /// Signs a request for one server and the current time. A forwarded request keeps the client's
    /// signature, and its remark proves that a broker forwards it.
    pub fn sign_for(&self, request: &mut Command, to: SocketAddr, now: Millis) {
        if let Some(client) = forwarded::client(request) {
            let purpose = BindingPurpose::Forwarded { client };
            let binding = SignatureBinding::make(&self.primary.key, purpose, request, to, now);
            request.remark = Some(forwarded::remark(client, &binding).into());
            return;
        }
        while request.fields.remove(BINDING_FIELD).is_some() {}
        self.name_signer(request);
        let binding =
            SignatureBinding::make(&self.primary.key, BindingPurpose::Request, request, to, now);
        request.fields.push(BINDING_FIELD, binding);
        self.sign(request);
    }

    /// Signs the values of the fields and the body, like the official clients.
    pub fn sign(&self, request: &mut Command) {
        self.name_signer(request);
        while request.fields.remove(SIGNATURE_FIELD).is_some() {}
        let signature = self.primary.key.sign(request);
        request.fields.push(SIGNATURE_FIELD, signature);
    }

    fn name_signer(&self, request: &mut Command) {
        // The field may come from a client whose request a server repeats.
        while request.fields.remove(IMPERSONATOR_FIELD).is_some() {}
        request.fields.set(ACCESS_KEY, self.impersonated.as_deref().unwrap_or(&self.access_key));
        if self.impersonated.is_some() {
            request.fields.push(IMPERSONATOR_FIELD, self.access_key.as_str());
        }
        if let Some(token) = &self.token {
            request.fields.set(SECURITY_TOKEN, token.as_str());
        }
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
    use crate::SigningKey;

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
        let misspelt = r#"{"accessKey":"me","secretKey":"x","secondarySecret":"y"}"#;
        for text in
            [r#"{"accessKey":"me"}"#, r#"{"accessKey":"","secretKey":"x"}"#, "{}", "x", misspelt]
        {
            assert!(Credentials::from_json(text).is_err(), "{text}");
        }
    }
}
