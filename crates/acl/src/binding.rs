//! The binding: a second signature that Skua's brokers and tools add to a request.
//!
//! RocketMQ's signature covers only the values of the fields and the body. Somebody who reads a
//! request can send these values again, with other field names, another code, to another server, or
//! later. The binding covers all of this:
//!
//! ```text
//! field AccessBinding = "skua1 " time in ms " " address of the receiver " " MAC in base64
//! MAC = HMAC-SHA256 over: purpose, code, time, receiver, number of fields,
//!       name and value of each field in order, body; a length before each text
//! ```
//! Fields are signed in the order of their names, and `AccessBinding` is the first name. So the signed
//! text of a bound request begins with `BINDING_PREFIX`. Nobody can remove the binding, because the first
//! signature covers this mark and Skua's servers look for it. RocketMQ's servers ignore the field.

use std::net::SocketAddr;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use skua_protocol::{Command, Millis};
use subtle::ConstantTimeEq;

use crate::sign::{ACCESS_KEY, BINDING_PREFIX, Mac, SIGNATURE_FIELD, SigningKey};

/// The field of the binding.
pub const BINDING_FIELD: &str = "AccessBinding";
const _: () = assert!(BINDING_FIELD.as_bytes()[6] < ACCESS_KEY.as_bytes()[6], "the first in order");
/// The longest time between signing and checking. It covers the transfer and differences between
/// clocks.
const SIGNATURE_AGE_MS_MAX: i64 = 120_000;

/// The use of a binding.
#[derive(Clone, Copy, Debug)]
pub(crate) enum BindingPurpose {
    /// A request that the signer sends itself.
    Request,
    /// A client's request that a broker forwards. It keeps the client's own signature.
    Forwarded { client: SocketAddr },
}

/// The reason why a binding is not valid for a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BindingError {
    #[error("the binding of the signature is not readable")]
    Unreadable,
    #[error("the signature is that of another request")]
    OtherRequest,
    #[error(
        "the signature is for {0}, where this server is not; if it is reached there, name the \
         address in ownAddresses"
    )]
    WrongAudience(SocketAddr),
    #[error(
        "the signature was made {0} ms before this server's time; {SIGNATURE_AGE_MS_MAX} ms is the most"
    )]
    OtherTime(i64),
}

/// A binding, read from its text.
pub(crate) struct SignatureBinding<'a> {
    at: Millis,
    pub to: SocketAddr,
    mac: &'a str,
}

impl<'a> SignatureBinding<'a> {
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        let mut words = text.strip_prefix(BINDING_PREFIX)?.split(' ');
        let at = Millis(words.next()?.parse().ok()?);
        let to = words.next()?.parse().ok()?;
        let mac = words.next()?;
        words.next().is_none().then_some(Self { at, to, mac })
    }

    /// Returns the binding for a request in its current form.
    pub(crate) fn make(
        key: &SigningKey,
        purpose: BindingPurpose,
        request: &Command,
        to: SocketAddr,
        now: Millis,
    ) -> String {
        format!("{BINDING_PREFIX}{} {to} {}", now.0, mac(key, purpose, request, to, now))
    }

    /// Checks that the binding was made for this request and is not too old.
    pub(crate) fn check(
        &self,
        key: &SigningKey,
        purpose: BindingPurpose,
        request: &Command,
        now: Millis,
    ) -> Result<(), BindingError> {
        let expected = mac(key, purpose, request, self.to, self.at);
        if !bool::from(expected.as_bytes().ct_eq(self.mac.as_bytes())) {
            return Err(BindingError::OtherRequest);
        }
        let ago = now.since(self.at);
        if ago.unsigned_abs() > SIGNATURE_AGE_MS_MAX as u64 {
            return Err(BindingError::OtherTime(ago));
        }
        Ok(())
    }
}

fn mac(
    key: &SigningKey,
    purpose: BindingPurpose,
    request: &Command,
    to: SocketAddr,
    at: Millis,
) -> String {
    let (purpose, client, skipped): (_, _, &[&str]) = match purpose {
        BindingPurpose::Request => ("request", String::new(), &[SIGNATURE_FIELD, BINDING_FIELD]),
        BindingPurpose::Forwarded { client } => ("forwarded", client.to_string(), &[]),
    };
    let mut fields: Vec<_> =
        request.fields.iter().filter(|(name, _)| !skipped.contains(name)).collect();
    fields.sort();
    let mut mac = Mac::new(key, purpose);
    mac.add(client.as_bytes());
    mac.add(&request.code.to_be_bytes());
    mac.add(&at.0.to_be_bytes());
    mac.add(to.to_string().as_bytes());
    mac.add(&(fields.len() as u64).to_be_bytes());
    for (name, value) in fields {
        mac.add(name.as_bytes());
        mac.add(value.as_bytes());
    }
    mac.add(&request.body);
    BASE64_STANDARD.encode(mac.finish())
}

#[cfg(test)]
mod tests {
    use skua_protocol::RequestCode;
    use skua_protocol::header::ExtFields;

    use super::*;

    const NOW: Millis = Millis(1_700_000_000_000);

    fn request(fields: &[(&'static str, &'static str)]) -> Command {
        let fields = ExtFields::from_iter(fields.iter().copied());
        Command::raw_request(RequestCode::GetMinOffset, fields).with_body(&b"body"[..])
    }

    #[test]
    fn a_binding_holds_for_one_request_at_one_place_and_time() {
        let key = SigningKey::new("secretkey1");
        let to = "192.0.2.1:10911".parse().expect("an address");
        let bound = request(&[("topic", "t"), ("queueId", "0")]);
        let text = SignatureBinding::make(&key, BindingPurpose::Request, &bound, to, NOW);
        let binding = SignatureBinding::parse(&text).expect("as it was written");
        let check =
            |request: &Command, now| binding.check(&key, BindingPurpose::Request, request, now);
        assert_eq!(check(&bound, NOW.plus(1000)), Ok(()));
        assert_eq!(check(&request(&[("queueId", "0"), ("topic", "t")]), NOW), Ok(()), "any order");
        let others = [
            request(&[("topic", "t0"), ("queueId", "")]),
            request(&[("topic", "t"), ("queueIe", "0")]),
            request(&[("topic", "t"), ("queueId", "0"), ("more", "")]),
            request(&[("topic", "t"), ("queueId", "0")]).with_body(&b"other"[..]),
            Command { code: RequestCode::GetMaxOffset as i32, ..bound.clone() },
        ];
        for other in others {
            assert_eq!(check(&other, NOW), Err(BindingError::OtherRequest), "{other:?}");
        }
        for late in [-SIGNATURE_AGE_MS_MAX - 1, SIGNATURE_AGE_MS_MAX + 1] {
            assert_eq!(check(&bound, NOW.plus(late)), Err(BindingError::OtherTime(late)));
        }
        let moved = text.replace("192.0.2.1", "192.0.2.2");
        let moved = SignatureBinding::parse(&moved).expect("readable");
        assert_eq!(
            moved.check(&key, BindingPurpose::Request, &bound, NOW),
            Err(BindingError::OtherRequest)
        );
        let client = "192.0.2.9:1".parse().expect("an address");
        let forwarded = binding.check(&key, BindingPurpose::Forwarded { client }, &bound, NOW);
        assert_eq!(forwarded, Err(BindingError::OtherRequest), "made for something else");
        assert!(
            SignatureBinding::parse("skua1 1 2").is_none()
                && SignatureBinding::parse("x").is_none()
        );
    }
}
