//! The keys of a cluster, which encrypt the users in the log.
//!
//! Each line of the file has a number, a space, and 32 random bytes in Base64. Empty lines and lines
//! that begin with `#` are ignored.

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

/// Each entry of the log is written once for each key.
const KEYS_MAX: usize = 4;

/// The keys by their numbers. The default has none.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ClusterKeys(BTreeMap<u32, [u8; 32]>);

/// No text quotes the file, because it is secret.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClusterKeysError {
    #[error(
        "line {0} is not a number from 1, a space, and 32 bytes in Base64; \
         `echo \"1 $(openssl rand -base64 32)\"` prints such a line"
    )]
    Line(usize),
    #[error("two keys have the number {0}; give the new key the next number")]
    Twice(u32),
    #[error("the file has {0} keys; accepted are 1 to {KEYS_MAX}")]
    Count(usize),
}

impl ClusterKeys {
    pub fn parse(text: &str) -> Result<Self, ClusterKeysError> {
        let mut keys = BTreeMap::new();
        for (nth, line) in text.lines().map(str::trim).enumerate() {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let parse = || {
                let (number, key) = line.split_once(' ')?;
                let key = BASE64_STANDARD.decode(key.trim()).ok()?.try_into().ok()?;
                Some((number.parse().ok().filter(|number| *number > 0)?, key))
            };
            let (number, key) = parse().ok_or(ClusterKeysError::Line(nth + 1))?;
            if keys.insert(number, key).is_some() {
                return Err(ClusterKeysError::Twice(number));
            }
        }
        match keys.len() {
            1..=KEYS_MAX => Ok(Self(keys)),
            count => Err(ClusterKeysError::Count(count)),
        }
    }

    /// The keys in the order of their numbers.
    pub fn iter(&self) -> impl Iterator<Item = (u32, &[u8; 32])> {
        self.0.iter().map(|(number, key)| (*number, key))
    }
}

/// Prints only the numbers.
impl fmt::Debug for ClusterKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.keys()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_with_one_wrong_line_has_no_keys() {
        let key = BASE64_STANDARD.encode([7; 32]);
        let parse = |text: &str| ClusterKeys::parse(&text.replace("KEY", &key));
        assert_eq!(
            parse("# old\n2 KEY\r\n\n1 KEY").map(|it| format!("{it:?}")),
            Ok("[1, 2]".into())
        );
        for text in ["1 KEY\nKEY", "1 KEY\n0 KEY", "1 KEY\n2 password", "1 KEY\n2 AAAA"] {
            assert_eq!(parse(text), Err(ClusterKeysError::Line(2)), "{text}");
        }
        assert_eq!(parse("1 KEY\n1 KEY"), Err(ClusterKeysError::Twice(1)));
        assert_eq!(parse(""), Err(ClusterKeysError::Count(0)));
    }
}
