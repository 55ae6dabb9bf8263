//! A hash for files and for other brokers. The hash of the standard library may change with Rust.

use ring::digest::{Context, SHA256};

/// The first 16 bytes of SHA-256 over the parts. Each part follows its length in 4 bytes.
pub(crate) fn fingerprint(parts: &[&[u8]]) -> u128 {
    let mut hash = Context::new(&SHA256);
    for part in parts {
        hash.update(&(part.len() as u32).to_be_bytes());
        hash.update(part);
    }
    u128::from_be_bytes(*hash.finish().as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
}
