//! The signature of a request: HMAC-SHA1 over its fields and body, in base64.
//!
//! Java: `AclUtils.combineRequestContent` and `AclSigner`. The signature covers the values of all
//! fields except itself, in the order of their names, and then the body.

use std::borrow::Cow;

use ::hmac::{Hmac, Mac as _};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use ring::hmac;
use sha1::Sha1;
use skua_protocol::Command;
use subtle::ConstantTimeEq;

/// The start of a binding's text. The digit is the version.
pub(crate) const BINDING_PREFIX: &str = "skua1 ";

/// The field with the name of the sender.
pub const ACCESS_KEY: &str = "AccessKey";
/// Only in Skua: the super user who signs a request in the name of the user in [`ACCESS_KEY`].
pub const IMPERSONATOR_FIELD: &str = "AccessImpersonator";
/// The field with the signature.
pub const SIGNATURE_FIELD: &str = "Signature";
/// Only in Skua: the field of `AuthGetUser` with a [proof](SigningKey::password_proof) of a password.
/// The answer has the field too, with `true` if the user has this password, else with `false`.
pub const PASSWORD_PROOF_FIELD: &str = "passwordProof";
/// A field that old clients add after signing, to query messages by unique key.
const UNIQUE_KEY_QUERY_FIELD: &str = "_UNIQUE_KEY_QUERY";
/// Java: ordinal of `MQVersion.Version.V4_9_3`, the last version that adds the field after signing.
const VERSION_V4_9_3: i32 = 399;

/// A secret in the form for signing.
#[derive(Clone)]
pub struct SigningKey {
    /// For the signature of all clients. They use this algorithm. `ring` would be slower,
    /// because its SHA-1 does not use the processor's instructions.
    signature: Hmac<Sha1>,
    /// For proofs between Skua's servers and tools.
    mac: hmac::Key,
    pub(crate) id: PasswordId,
}

/// Tells the passwords of one user apart. It must not leave the process, because it helps to guess them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct PasswordId([u8; 8]);

impl std::fmt::Debug for PasswordId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("PasswordId")
    }
}

/// The proved `user` of a request for people, with the super user who has signed for it.
pub fn signer_name(user: &str, request: &Command) -> String {
    match request.fields.get(IMPERSONATOR_FIELD) {
        Some(impersonator) => format!("{user} (by {impersonator})"),
        None => user.to_owned(),
    }
}

/// A password with its key.
#[derive(Clone)]
pub(crate) struct Password {
    pub text: String,
    pub key: SigningKey,
    is_public: bool,
}

impl Password {
    pub(crate) fn new(text: &str) -> Self {
        let is_public = crate::is_placeholder(text);
        Self { text: text.to_owned(), key: SigningKey::new(text), is_public }
    }

    /// Returns true if everybody can guess the password, so that it proves nothing.
    pub(crate) fn is_public(&self) -> bool {
        self.is_public
    }
}

impl PartialEq for Password {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

/// The parts of a request that a correct signature covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignatureCoverage {
    /// The signer sends these values and this body.
    Values,
    /// The signer has added a [binding](crate::binding), which must be valid, too.
    Bound,
}

/// HMAC-SHA256 over several parts. The length of each part is written before the part.
pub(crate) struct Mac(hmac::Context);

impl Mac {
    pub(crate) fn new(key: &SigningKey, purpose: &str) -> Self {
        let mut mac = Self(hmac::Context::with_key(&key.mac));
        mac.add(purpose.as_bytes());
        mac
    }

    pub(crate) fn add(&mut self, part: &[u8]) {
        self.0.update(&(part.len() as u64).to_be_bytes());
        self.0.update(part);
    }

    pub(crate) fn finish(self) -> [u8; 32] {
        let mut bytes = [0; 32];
        bytes.copy_from_slice(self.0.sign().as_ref());
        bytes
    }
}

/// The correct signature of a request.
struct ExpectedSignature {
    signature: String,
    signed: SignatureCoverage,
}

impl SigningKey {
    pub fn new(secret: &str) -> Self {
        let signature = Hmac::new_from_slice(secret.as_bytes()).expect("HMAC takes any key");
        let (mac, mut id) = (hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), [0; 8]);
        id.copy_from_slice(&hmac::sign(&mac, b"password id").as_ref()[..8]);
        Self { signature, mac, id: PasswordId(id) }
    }

    /// Returns the value of [`SIGNATURE_FIELD`] for this request and secret.
    pub(crate) fn sign(&self, request: &Command) -> String {
        self.over(request, true).signature
    }

    /// A text from which a broker can tell whether `user` has this secret. It is no signature.
    pub fn password_proof(&self, user: &str) -> String {
        let mut mac = Mac::new(self, "password proof");
        mac.add(user.as_bytes());
        BASE64_STANDARD.encode(mac.finish())
    }

    pub fn verify_password_proof(&self, user: &str, proof: &str) -> bool {
        self.password_proof(user).as_bytes().ct_eq(proof.as_bytes()).into()
    }

    /// Checks the signature with this secret. A wrong signature takes as long as a correct one.
    pub(crate) fn verify(&self, request: &Command) -> Option<SignatureCoverage> {
        given(request, self.over(request, request.version > VERSION_V4_9_3))
    }

    /// Returns true if `signature` is the HMAC-SHA1 of `text` in hexadecimal digits.
    pub(crate) fn verify_text(&self, text: &str, signature: &str) -> bool {
        let expected = self.signature.clone().chain_update(text).finalize().into_bytes();
        let expected: String = expected.iter().map(|byte| format!("{byte:02x}")).collect();
        expected.as_bytes().ct_eq(signature.to_ascii_lowercase().as_bytes()).into()
    }

    /// Like [`verify`](Self::verify), but accepts requests whose `_UNIQUE_KEY_QUERY` was added
    /// before or after signing, because clients of ACL 1.0 do both.
    pub(crate) fn verify_either(&self, request: &Command) -> Option<SignatureCoverage> {
        given(request, self.over(request, true)).or_else(|| {
            request.fields.get(UNIQUE_KEY_QUERY_FIELD)?;
            given(request, self.over(request, false))
        })
    }

    fn over(&self, request: &Command, with_unique_key_query: bool) -> ExpectedSignature {
        let mut fields: Vec<(Cow<'_, str>, &str)> = request
            .fields
            .iter()
            .filter(|(name, _)| *name != SIGNATURE_FIELD)
            .filter(|(name, _)| with_unique_key_query || *name != UNIQUE_KEY_QUERY_FIELD)
            .map(|(name, value)| (Cow::Borrowed(name), value))
            .collect();
        // Java compares names by UTF-16 units. For ASCII names this is the same as comparing bytes.
        if fields.iter().all(|(name, _)| name.is_ascii()) {
            fields.sort_by(|(a, _), (b, _)| a.cmp(b));
        } else {
            fields.sort_by_cached_key(|(name, _)| Vec::from_iter(name.encode_utf16()));
        }
        let mut content = self.signature.clone();
        // The rest of the mark that the text must still contain; `None` if the text starts
        // differently.
        let mut mark = Some(BINDING_PREFIX.as_bytes());
        // If a field occurs twice, both values are signed, so that nobody can add a second value.
        for (_, value) in &fields {
            content.update(value.as_bytes());
            mark = mark.and_then(|mark| rest_of(mark, value.as_bytes()));
        }
        content.update(&request.body);
        mark = mark.and_then(|mark| rest_of(mark, &request.body));
        let signed =
            if mark == Some(&[]) { SignatureCoverage::Bound } else { SignatureCoverage::Values };
        let signature = BASE64_STANDARD.encode(content.finalize().into_bytes());
        ExpectedSignature { signature, signed }
    }
}

/// Returns the part of `mark` after `text`, or `None` if `text` differs from it.
fn rest_of<'a>(mark: &'a [u8], text: &[u8]) -> Option<&'a [u8]> {
    let (common, rest) = mark.split_at(mark.len().min(text.len()));
    text.starts_with(common).then_some(rest)
}

fn given(request: &Command, expected: ExpectedSignature) -> Option<SignatureCoverage> {
    let given = request.fields.get(SIGNATURE_FIELD).unwrap_or_default();
    let is_same: bool = expected.signature.as_bytes().ct_eq(given.as_bytes()).into();
    is_same.then_some(expected.signed)
}

#[cfg(test)]
mod tests {
    use skua_protocol::RequestCode;
    use skua_protocol::header::ExtFields;

    use super::*;

    fn request() -> Command {
        let fields = ExtFields::from_iter([("b", "b"), ("AccessKey", "a"), ("Signature", "old")]);
        Command::raw_request(RequestCode::SendMessageV2, fields).with_body(&b"c"[..])
    }

    #[test]
    fn the_signature_is_javas() {
        // The result of Java's `AclSigner` for the values in the order of their names, then the
        // body.
        let key = SigningKey::new("secretkey1");
        assert_eq!(key.sign(&request()), "lMMhcC5ty3Uvl5yqBtOv032nv8o=");
    }

    #[test]
    fn what_was_changed_after_signing_is_found() {
        let key = SigningKey::new("secretkey1");
        let mut signed = request();
        signed.fields.set(SIGNATURE_FIELD, key.sign(&signed));
        assert_eq!(key.verify(&signed), Some(SignatureCoverage::Values));
        assert_eq!(SigningKey::new("secretkey2").verify(&signed), None);
        let mut changed = signed.clone().with_body(&b"d"[..]);
        assert_eq!(key.verify(&changed), None, "another body");
        changed = signed.clone();
        changed.fields.set("b", "x");
        assert_eq!(key.verify(&changed), None, "another field");
        changed = signed.clone();
        changed.fields.push("z", "z");
        assert_eq!(key.verify(&changed), None, "one more field");
        changed = signed.clone();
        changed.fields.push("b", "b");
        assert_eq!(key.verify(&changed), None, "a field twice");
        changed = signed.clone();
        changed.fields.remove(SIGNATURE_FIELD);
        assert_eq!(key.verify(&changed), None, "no signature");
    }

    #[test]
    fn old_clients_add_the_mark_of_unique_keys_after_signing() {
        let key = SigningKey::new("secretkey1");
        let mut signed = request();
        signed.fields.set(SIGNATURE_FIELD, key.sign(&signed));
        signed.fields.push(UNIQUE_KEY_QUERY_FIELD, "true");
        assert!(key.verify(&signed).is_none() && key.verify_either(&signed).is_some());
        signed.version = VERSION_V4_9_3;
        assert!(key.verify(&signed).is_some());
    }

    #[test]
    fn the_mark_of_a_binding_is_found_under_whatever_names_it_is_sent() {
        let key = SigningKey::new("secretkey1");
        let signed = |fields: &[(&'static str, &'static str)]| {
            let fields = ExtFields::from_iter(fields.iter().copied());
            let mut request = Command::raw_request(RequestCode::AuthListUser, fields);
            request.fields.set(SIGNATURE_FIELD, key.sign(&request));
            key.verify(&request).expect("signed")
        };
        assert_eq!(
            signed(&[("AccessBinding", "skua1 1 2 3"), ("AccessKey", "me")]),
            SignatureCoverage::Bound
        );
        assert_eq!(
            signed(&[("A", "sku"), ("B", "a1 "), ("a", "1 2 3me")]),
            SignatureCoverage::Bound
        );
        assert_eq!(
            signed(&[("A", "sku"), ("B", "b1 "), ("a", "1 2 3me")]),
            SignatureCoverage::Values
        );
        assert_eq!(signed(&[("AccessKey", "me"), ("a", "skua1 ")]), SignatureCoverage::Values);
        assert_eq!(signed(&[("a", "skua")]), SignatureCoverage::Values);
    }
}
