use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

/// One line of a driver's output: a word and its values.
#[derive(Clone, Debug)]
pub struct Event {
    /// `sent`, `lost`, `got`, `refused`, `range`, `end` or `fail`.
    pub word: String,
    /// Words without a key, such as the command's id after `end`.
    pub plain: Vec<String>,
    /// Shared, because a waiting test copies thousands of events many times.
    values: Arc<HashMap<String, String>>,
    /// When the line was read.
    pub at: Instant,
}

impl Event {
    /// Parses the rest of a line after the prefix `@ `.
    pub(crate) fn parse(line: &str) -> Self {
        let mut words = line.split(' ');
        let word = words.next().unwrap_or_default().to_owned();
        let (mut plain, mut values) = (Vec::new(), HashMap::new());
        for word in words {
            match word.split_once('=') {
                Some((key, value)) => drop(values.insert(key.to_owned(), value.to_owned())),
                None => plain.push(word.to_owned()),
            }
        }
        Self { word, plain, values: Arc::new(values), at: Instant::now() }
    }

    pub fn get(&self, key: &str) -> &str {
        self.values.get(key).unwrap_or_else(|| panic!("no {key} in {self:?}"))
    }

    pub fn has(&self, key: &str) -> bool {
        self.values.contains_key(key)
    }

    pub fn number(&self, key: &str) -> i64 {
        self.get(key).parse().unwrap_or_else(|e| panic!("{key} in {self:?}: {e}"))
    }

    /// Identifies the message: first word, length and checksum of the body, and the tag.
    pub fn message(&self) -> [&str; 4] {
        // Java prints an absent tag as `null`, Go as an empty text.
        let tag = self.get("tag");
        let tag = if tag == "null" { "" } else { tag };
        [self.get("body"), self.get("size"), self.get("crc"), tag]
    }
}
