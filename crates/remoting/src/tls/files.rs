//! Keys and certificates in PEM files.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use pkcs8::EncryptedPrivateKeyInfo;
use pkcs8::der::asn1::{AnyRef, GeneralizedTime, UtcTime};
use pkcs8::der::{Decode, Reader, SliceReader, Tag, Tagged};
use rustls::pki_types::pem::{self, PemObject, SectionKind};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::sign::CertifiedKey;
use skua_protocol::Millis;

use super::{KeyFiles, TlsError, provider};

/// Longest file that is read.
const FILE_LEN_MAX: u64 = 4 << 20;

/// The reason why a file has no usable key or certificate.
#[derive(Debug, thiserror::Error)]
pub enum TlsFileError {
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error("{}: {len} bytes, the most is {FILE_LEN_MAX}", path.display())]
    TooLong { path: PathBuf, len: u64 },
    #[error("{}: broken PEM: {cause}", path.display())]
    Pem { path: PathBuf, cause: String },
    #[error("{}: no certificate in it", path.display())]
    NoCert { path: PathBuf },
    #[error("{}: no private key in it", path.display())]
    NoKey { path: PathBuf },
    #[error("{}: the key is encrypted and no password is given", path.display())]
    NoPassword { path: PathBuf },
    #[error(
        "{}: the key cannot be decrypted ({cause}): a wrong password, or an old cipher; `openssl \
         pkcs8 -topk8 -v2 aes256` makes one that can", path.display()
    )]
    Decrypt { path: PathBuf, cause: String },
    #[error("{}: {source}", path.display())]
    Key { path: PathBuf, source: rustls::Error },
}

fn read(path: &Path) -> Result<Vec<u8>, TlsFileError> {
    let io = |source| TlsFileError::Io { path: path.to_owned(), source };
    let len = fs::metadata(path).map_err(io)?.len();
    if len > FILE_LEN_MAX {
        return Err(TlsFileError::TooLong { path: path.to_owned(), len });
    }
    fs::read(path).map_err(io)
}

/// Does not use the library's error text, because that text quotes
/// the line, which can be a private key.
fn broken(path: &Path, error: &pem::Error) -> TlsFileError {
    let cause = match error {
        pem::Error::MissingSectionEnd { .. } => "a section has no END line of its own",
        pem::Error::IllegalSectionStart { .. } => "a BEGIN line is wrong, or has no line break",
        pem::Error::Base64Decode(_) => "a section is not Base64",
        _ => "no section can be read",
    };
    TlsFileError::Pem { path: path.to_owned(), cause: cause.to_owned() }
}

/// Reads all certificates of a file, in the order of the file.
pub(crate) fn certs(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsFileError> {
    let text = read(path)?;
    let certs: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    let certs = certs.map_err(|error| broken(path, &error))?;
    if certs.is_empty() {
        return Err(TlsFileError::NoCert { path: path.to_owned() });
    }
    Ok(certs)
}

/// The sequences in the signed part of a certificate, by their place after the algorithm (RFC 5280).
#[derive(Clone, Copy)]
pub(crate) enum CertificateField {
    Issuer = 1,
    Validity = 2,
    Subject = 3,
}

fn members(sequence: AnyRef<'_>) -> impl Iterator<Item = AnyRef<'_>> {
    let mut reader = SliceReader::new(sequence.value()).ok();
    std::iter::from_fn(move || reader.as_mut()?.decode().ok())
}

fn field(cert: &[u8], field: CertificateField) -> Option<AnyRef<'_>> {
    let signed = members(AnyRef::from_der(cert).ok()?).next()?;
    members(signed).filter(|member| member.tag() == Tag::Sequence).nth(field as usize)
}

/// `None` if the certificate cannot be parsed.
pub(crate) fn subject(cert: &[u8]) -> Option<&[u8]> {
    field(cert, CertificateField::Subject).map(AnyRef::value)
}

/// The common name of a certificate's subject or issuer. `None` unless there is exactly one.
pub(crate) fn common_name(cert: &[u8], of: CertificateField) -> Option<&str> {
    /// The object identifier 2.5.4.3.
    const COMMON_NAME: [u8; 3] = [0x55, 4, 3];
    let pairs = members(field(cert, of)?).flat_map(members);
    let mut names =
        pairs.filter(|pair| members(*pair).next().is_some_and(|it| it.value() == COMMON_NAME));
    let name = members(names.next().filter(|_| names.next().is_none())?).nth(1)?;
    let is_text = matches!(name.tag(), Tag::Utf8String | Tag::PrintableString | Tag::Ia5String);
    std::str::from_utf8(name.value()).ok().filter(|_| is_text)
}

/// Returns true if a certificate may sign others. As in Java, it needs `CA:TRUE`, or it is self-issued
/// and of version 1, which has no extensions (RFC 5280, 4.2.1.9).
pub(crate) fn is_authority(cert: &[u8]) -> bool {
    /// The object identifier 2.5.29.19.
    const BASIC_CONSTRAINTS: [u8; 3] = [0x55, 0x1d, 0x13];
    let signed = AnyRef::from_der(cert).ok().and_then(|cert| members(cert).next());
    let tagged = signed.into_iter().flat_map(members).filter(|it| it.tag().is_context_specific());
    let Some(extensions) = tagged.last() else {
        return field(cert, CertificateField::Issuer) == field(cert, CertificateField::Subject);
    };
    let constraints = members(extensions)
        .flat_map(members)
        .find(|it| members(*it).next().is_some_and(|id| id.value() == BASIC_CONSTRAINTS));
    let content = constraints.and_then(|it| members(members(it).last()?).next());
    content.and_then(|it| members(it).next()?.decode_as::<bool>().ok()) == Some(true)
}

/// When a certificate expires; `None` if it cannot be parsed.
pub(crate) fn not_after(cert: &[u8]) -> Option<Millis> {
    let end = members(field(cert, CertificateField::Validity)?).nth(1)?;
    let since_1970 = match end.tag() {
        Tag::UtcTime => end.decode_as::<UtcTime>().ok()?.to_unix_duration(),
        _ => end.decode_as::<GeneralizedTime>().ok()?.to_unix_duration(),
    };
    since_1970.as_millis().try_into().ok().map(Millis)
}

fn key(path: &Path, password: Option<&str>) -> Result<PrivateKeyDer<'static>, TlsFileError> {
    let text = read(path)?;
    let no_key = || TlsFileError::NoKey { path: path.to_owned() };
    if let Some(encrypted) = encrypted_key(&text) {
        let encrypted = encrypted.ok_or_else(|| TlsFileError::Pem {
            path: path.to_owned(),
            cause: "the encrypted key is no base64".into(),
        })?;
        let password =
            password.ok_or_else(|| TlsFileError::NoPassword { path: path.to_owned() })?;
        let decrypt = |cause: pkcs8::Error| TlsFileError::Decrypt {
            path: path.to_owned(),
            cause: cause.to_string(),
        };
        let info = EncryptedPrivateKeyInfo::try_from(&encrypted[..]).map_err(decrypt)?;
        let plain = info.decrypt(password).map_err(decrypt)?;
        return Ok(PrivatePkcs8KeyDer::from(plain.as_bytes().to_vec()).into());
    }
    match PrivateKeyDer::from_pem_slice(&text) {
        Ok(key) => Ok(key),
        Err(pem::Error::NoItemsFound) => Err(no_key()),
        Err(error) => Err(broken(path, &error)),
    }
}

/// Returns the content of an encrypted PKCS #8 key; `None` if there is none. The PEM reader ignores
/// such keys.
fn encrypted_key(text: &[u8]) -> Option<Option<Vec<u8>>> {
    const ENCRYPTED_PEM_BEGIN: &str = "-----BEGIN ENCRYPTED PRIVATE KEY-----";
    const ENCRYPTED_PEM_END: &str = "-----END ENCRYPTED PRIVATE KEY-----";
    let text = std::str::from_utf8(text).ok()?;
    let (_, rest) = text.split_once(ENCRYPTED_PEM_BEGIN)?;
    let (body, _) = rest.split_once(ENCRYPTED_PEM_END)?;
    // The PEM reader knows the label of unencrypted keys.
    let relabelled = format!("-----BEGIN PRIVATE KEY-----{body}-----END PRIVATE KEY-----\n");
    let mut input = relabelled.as_bytes();
    let section = pem::from_buf(&mut input).ok().flatten();
    Some(section.filter(|(kind, _)| *kind == SectionKind::PrivateKey).map(|(_, der)| der))
}

/// Reads a key and its certificates. `keys` are the names of the two configuration keys, for
/// errors.
pub(crate) fn certified(own: &KeyFiles, keys: [&'static str; 2]) -> Result<CertifiedKey, TlsError> {
    let [key_name, cert_name] = keys;
    let key_path = own.key.as_ref().ok_or(TlsError::Missing { key: key_name })?;
    let cert_path = own.cert.as_ref().ok_or(TlsError::Missing { key: cert_name })?;
    let certs = certs(cert_path)?;
    let der = key(key_path, own.password.as_deref())?;
    let key = provider()
        .key_provider
        .load_private_key(der)
        .map_err(|source| TlsFileError::Key { path: key_path.clone(), source })?;
    let certified = CertifiedKey::new(certs, key);
    match certified.keys_match() {
        Err(rustls::Error::InconsistentKeys(rustls::InconsistentKeys::KeyMismatch)) => {
            Err(TlsError::Mismatch { key: key_path.clone(), cert: cert_path.clone() })
        }
        // Clients decide about certificates that cannot be parsed here.
        _ => Ok(certified),
    }
}

/// Files that are watched for changes of their time and length.
pub(crate) struct WatchedFiles {
    paths: Vec<PathBuf>,
    seen: Vec<Option<(SystemTime, u64)>>,
    /// The error of the last load.
    failure: Option<String>,
}

impl WatchedFiles {
    pub(crate) fn new<'a>(paths: impl IntoIterator<Item = &'a Option<PathBuf>>) -> Self {
        let paths: Vec<_> = paths.into_iter().flatten().cloned().collect();
        let seen = file_stamps(&paths);
        Self { paths, seen, failure: None }
    }

    /// Calls `load` if a file has changed, or if the last load has failed, because `chmod` changes neither
    /// time nor length. Returns `None` if there is nothing new.
    pub(crate) fn reload(
        &mut self,
        load: impl FnOnce() -> Result<(), TlsError>,
    ) -> Option<Result<(), TlsError>> {
        let stamps = file_stamps(&self.paths);
        let changed = stamps != self.seen;
        self.seen = stamps;
        let loaded = (changed || self.failure.is_some()).then(load)?;
        let failure = loaded.as_ref().err().map(ToString::to_string);
        let is_new = changed || failure != self.failure;
        self.failure = failure;
        is_new.then_some(loaded)
    }
}

fn file_stamps(paths: &[PathBuf]) -> Vec<Option<(SystemTime, u64)>> {
    let state = |path: &PathBuf| {
        let data = fs::metadata(path).ok()?;
        Some((data.modified().ok()?, data.len()))
    };
    paths.iter().map(state).collect()
}
