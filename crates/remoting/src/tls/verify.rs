//! Checks of certificates.
//!
//! A certificate is accepted if its chain ends at a trusted authority, or if it is itself trusted.
//! In the first case, a server's certificate must also have the right name. Java compares no names.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    SignatureScheme,
};

use super::files::{CertificateField, common_name, is_authority, subject};
use super::{TlsError, provider, roots};

/// Checks the signature of a handshake, which proves that the other side has the certificate's key.
macro_rules! signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &provider().signature_verification_algorithms;
            rustls::crypto::verify_tls12_signature(message, cert, signed, algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &provider().signature_verification_algorithms;
            rustls::crypto::verify_tls13_signature(message, cert, signed, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            provider().signature_verification_algorithms.supported_schemes()
        }
    };
}

/// Returns true if `cert` is itself trusted and the only error is that it is an authority or has no
/// known issuer. Most self-signed certificates are authorities. Their dates were checked before.
fn is_trusted_itself(
    error: &Error,
    cert: &CertificateDer<'_>,
    trusted: &[CertificateDer<'_>],
) -> bool {
    let as_end = match error {
        Error::InvalidCertificate(CertificateError::Other(OtherError(cause))) => {
            cause.to_string().contains("CaUsedAsEndEntity")
        }
        Error::InvalidCertificate(CertificateError::UnknownIssuer) => true,
        _ => false,
    };
    as_end && trusted.iter().any(|of| of.as_ref() == cert.as_ref())
}

/// The search for a path tries each order of certificates with equal names, and no time limit can interrupt
/// it. Two of them are allowed, because an authority can have a second, cross-signed certificate.
fn check_chain(between: &[CertificateDer<'_>]) -> Result<(), Error> {
    const INTERMEDIATES_MAX: usize = 5;
    if between.len() > INTERMEDIATES_MAX {
        return Err(Error::General(format!(
            "the peer sends {} further certificates with its own: accepted are {INTERMEDIATES_MAX}",
            between.len()
        )));
    }
    let subjects = BTreeSet::from_iter(between.iter().map(|cert| subject(cert)));
    if subjects.len() + 1 < between.len() {
        let why =
            "the peer's chain repeats the names of its authorities: accepted is one repetition";
        return Err(Error::General(why.to_owned()));
    }
    Ok(())
}

/// The verifier of chains would let each root sign for others, also the trusted certificate of a client.
fn authorities(trusted: &[CertificateDer<'static>]) -> RootCertStore {
    roots(&Vec::from_iter(trusted.iter().filter(|cert| is_authority(cert)).cloned()))
}

#[derive(Debug)]
pub(crate) struct AcceptAnyServerCert;

impl ServerCertVerifier for AcceptAnyServerCert {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    signatures!();
}

#[derive(Debug)]
pub(crate) struct TrustedServerVerifier {
    trusted: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    /// A name that every server may have instead of its own.
    shared_name: Option<String>,
}

impl TrustedServerVerifier {
    pub(crate) fn new(trusted: Vec<CertificateDer<'static>>, shared_name: Option<String>) -> Self {
        Self { roots: authorities(&trusted), trusted, shared_name }
    }

    /// Certificates from RocketMQ's guide have only a common name, so the shared name may be that.
    fn has_shared_name(&self, cert: &CertificateDer<'_>, parsed: &ParsedCertificate<'_>) -> bool {
        self.shared_name.as_deref().is_some_and(|name| {
            ServerName::try_from(name).is_ok_and(|name| verify_server_name(parsed, &name).is_ok())
                || common_name(cert, CertificateField::Subject) == Some(name)
        })
    }
}

impl ServerCertVerifier for TrustedServerVerifier {
    fn verify_server_cert(
        &self,
        cert: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        check_chain(between)?;
        let parsed = ParsedCertificate::try_from(cert)?;
        let algorithms = provider().signature_verification_algorithms.all;
        match verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.roots,
            between,
            now,
            algorithms,
        ) {
            Err(error) if !is_trusted_itself(&error, cert, &self.trusted) => return Err(error),
            _ if self.trusted.contains(cert) || self.has_shared_name(cert, &parsed) => {}
            _ => verify_server_name(&parsed, name).map_err(|error| {
                Error::General(format!(
                    "{error}. Add this name to the server's certificate, or set tls.client.serverName \
                     to a name in it"
                ))
            })?,
        }
        Ok(ServerCertVerified::assertion())
    }

    signatures!();
}

#[derive(Debug)]
pub(crate) struct AcceptAnyClientCert {
    pub mandatory: bool,
}

impl ClientCertVerifier for AcceptAnyClientCert {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn client_auth_mandatory(&self) -> bool {
        self.mandatory
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    signatures!();
}

#[derive(Debug)]
pub(crate) struct TrustedClientVerifier {
    trusted: Vec<CertificateDer<'static>>,
    /// For the certificates in `trusted`.
    pinned: Arc<dyn ClientCertVerifier>,
    /// For all others. `None` if no authority is trusted.
    chain: Option<Arc<dyn ClientCertVerifier>>,
    mandatory: bool,
}

impl TrustedClientVerifier {
    pub(crate) fn new(
        trusted: Vec<CertificateDer<'static>>,
        mandatory: bool,
    ) -> Result<Self, TlsError> {
        let verifier = |roots: RootCertStore| {
            WebPkiClientVerifier::builder_with_provider(roots.into(), provider()).build()
        };
        let pinned = verifier(roots(&trusted))
            .map_err(|error| Error::General(format!("trusted certificates: {error}")))?;
        Ok(Self { pinned, chain: verifier(authorities(&trusted)).ok(), trusted, mandatory })
    }
}

impl ClientCertVerifier for TrustedClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.pinned.root_hint_subjects()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.mandatory
    }

    fn verify_client_cert(
        &self,
        cert: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        check_chain(between)?;
        let verifier =
            if self.trusted.contains(cert) { Some(&self.pinned) } else { self.chain.as_ref() };
        match verifier
            .ok_or(CertificateError::UnknownIssuer)?
            .verify_client_cert(cert, between, now)
        {
            Err(error) if is_trusted_itself(&error, cert, &self.trusted) => {
                Ok(ClientCertVerified::assertion())
            }
            other => other,
        }
    }

    signatures!();
}
