//! Reads the members of a YAML table with their types. Every mistake names its line.

use std::ops::RangeInclusive;

use skua_acl::yaml::{YamlError, YamlNode, YamlValue};
use skua_protocol::names::shown;

/// A table that has only known keys.
pub(crate) struct YamlMapping<'a>(&'a YamlNode);

/// The mistake of a word that is none of the `known` ones.
pub(crate) fn unknown(line: usize, noun: &str, word: &str, known: &[&str]) -> YamlError {
    let hint = match skua_config::nearest(word, known.iter().copied()) {
        Some(meant) => format!("Did you mean `{meant}`?"),
        None => format!("Known are: {}", known.join(", ")),
    };
    YamlError::new(line, format!("unknown {noun} `{}`. {hint}", shown(word)))
}

pub(crate) fn text(key: &str, node: &YamlNode) -> Result<String, YamlError> {
    let text = node.text().map(str::to_owned);
    text.ok_or_else(|| YamlError::new(node.line, format!("`{key}` needs a value in this line")))
}

pub(crate) fn number<T>(
    key: &str,
    node: &YamlNode,
    range: RangeInclusive<T>,
) -> Result<T, YamlError>
where
    T: std::str::FromStr + std::fmt::Display + PartialOrd,
{
    let given = text(key, node)?;
    given.parse().ok().filter(|number| range.contains(number)).ok_or_else(|| {
        let (given, first, last) = (shown(&given), range.start(), range.end());
        YamlError::new(
            node.line,
            format!("{key}: `{given}` is not a number from {first} to {last}"),
        )
    })
}

/// The one of the `known` words that a node has, in upper or lower case.
pub(crate) fn word<'k>(
    key: &str,
    node: &YamlNode,
    known: &[&'k str],
) -> Result<&'k str, YamlError> {
    let given = text(key, node)?;
    let found = known.iter().copied().find(|word| word.eq_ignore_ascii_case(&given));
    found.ok_or_else(|| unknown(node.line, &format!("value of {key}"), &given, known))
}

pub(crate) fn pairs(node: &YamlNode) -> Result<impl Iterator<Item = (&str, &YamlNode)>, YamlError> {
    match &node.value {
        YamlValue::Table(members) => Ok(members.iter().map(|(key, node)| (&**key, node))),
        _ => Err(YamlError::new(node.line.max(1), "expected lines of the form `key: value`")),
    }
}

impl<'a> YamlMapping<'a> {
    pub(crate) fn of(node: &'a YamlNode, keys: &[&str]) -> Result<Self, YamlError> {
        Self::checked(node, keys, |_| false)
    }

    /// Like [`of`](Self::of), but ignores keys that begin with `x-`, so that they can hold anchors.
    pub(crate) fn of_file(node: &'a YamlNode, keys: &[&str]) -> Result<Self, YamlError> {
        Self::checked(node, keys, |key| key.starts_with("x-"))
    }

    fn checked(
        node: &'a YamlNode,
        keys: &[&str],
        is_free: fn(&str) -> bool,
    ) -> Result<Self, YamlError> {
        match pairs(node)?.find(|(key, _)| !keys.contains(key) && !is_free(key)) {
            Some(("password", at)) => Err(YamlError::new(
                at.line,
                "a password must not be in this file: use `passwordEnv` or `passwordFile`",
            )),
            Some((key, at)) => Err(unknown(at.line, "key", key, keys)),
            None => Ok(Self(node)),
        }
    }

    pub(crate) fn get(&self, key: &str) -> Option<&'a YamlNode> {
        self.0.get(key)
    }

    pub(crate) fn line_of(&self, key: &str) -> usize {
        self.get(key).unwrap_or(self.0).line
    }

    pub(crate) fn mistake(&self, key: &str, cause: impl Into<String>) -> YamlError {
        YamlError::new(self.line_of(key), cause)
    }

    pub(crate) fn missing(&self, key: &str) -> YamlError {
        self.mistake(key, format!("the entry needs `{key}`"))
    }

    pub(crate) fn text(&self, key: &str) -> Result<Option<String>, YamlError> {
        self.get(key).map(|node| text(key, node)).transpose()
    }

    pub(crate) fn required(&self, key: &str) -> Result<String, YamlError> {
        self.text(key)?.ok_or_else(|| self.missing(key))
    }

    pub(crate) fn word<'k>(
        &self,
        key: &str,
        known: &[&'k str],
    ) -> Result<Option<&'k str>, YamlError> {
        self.get(key).map(|node| word(key, node, known)).transpose()
    }

    pub(crate) fn flag(&self, key: &str, default: bool) -> Result<bool, YamlError> {
        Ok(self.word(key, &["true", "false"])?.map_or(default, |word| word == "true"))
    }

    pub(crate) fn number<T>(
        &self,
        key: &str,
        default: T,
        range: RangeInclusive<T>,
    ) -> Result<T, YamlError>
    where
        T: std::str::FromStr + std::fmt::Display + PartialOrd,
    {
        self.get(key).map_or(Ok(default), |node| number(key, node, range))
    }

    /// A key without a value is a mistake, because a file that was cut off looks like that.
    pub(crate) fn list<T>(
        &self,
        key: &str,
        item: impl FnMut(&YamlNode) -> Result<T, YamlError>,
    ) -> Result<Option<Vec<T>>, YamlError> {
        match self.get(key).map(|node| &node.value) {
            None => Ok(None),
            Some(YamlValue::List(items)) => {
                items.iter().map(item).collect::<Result<_, _>>().map(Some)
            }
            _ => Err(self.mistake(key, format!("`{key}` needs a list; an empty list is `[]`"))),
        }
    }
}
