//! Reads the members of a YAML table with their types. Every mistake names its line.

use std::ops::RangeInclusive;

use skua_acl::yaml::{Mistake, Node, Value};
use skua_protocol::names::shown;

/// A table that has only known keys.
pub(crate) struct Members<'a>(&'a Node);

/// The mistake of a word that is none of the `known` ones.
pub(crate) fn unknown(line: usize, noun: &str, word: &str, known: &[&str]) -> Mistake {
    let hint = match skua_config::nearest(word, known.iter().copied()) {
        Some(meant) => format!("Did you mean `{meant}`?"),
        None => format!("Known are: {}", known.join(", ")),
    };
    Mistake::new(line, format!("unknown {noun} `{}`. {hint}", shown(word)))
}

pub(crate) fn text(key: &str, node: &Node) -> Result<String, Mistake> {
    let text = node.text().map(str::to_owned);
    text.ok_or_else(|| Mistake::new(node.line, format!("`{key}` needs a value in this line")))
}

pub(crate) fn number<T>(key: &str, node: &Node, range: RangeInclusive<T>) -> Result<T, Mistake>
where
    T: std::str::FromStr + std::fmt::Display + PartialOrd,
{
    let given = text(key, node)?;
    given.parse().ok().filter(|number| range.contains(number)).ok_or_else(|| {
        let (given, first, last) = (shown(&given), range.start(), range.end());
        Mistake::new(node.line, format!("{key}: `{given}` is not a number from {first} to {last}"))
    })
}

/// The one of the `known` words that a node has, in upper or lower case.
pub(crate) fn word<'k>(key: &str, node: &Node, known: &[&'k str]) -> Result<&'k str, Mistake> {
    let given = text(key, node)?;
    let found = known.iter().copied().find(|word| word.eq_ignore_ascii_case(&given));
    found.ok_or_else(|| unknown(node.line, &format!("value of {key}"), &given, known))
}

pub(crate) fn pairs(node: &Node) -> Result<impl Iterator<Item = (&str, &Node)>, Mistake> {
    match &node.value {
        Value::Table(members) => Ok(members.iter().map(|(key, node)| (&**key, node))),
        _ => Err(Mistake::new(node.line.max(1), "expected lines of the form `key: value`")),
    }
}

impl<'a> Members<'a> {
    pub(crate) fn of(node: &'a Node, keys: &[&str]) -> Result<Self, Mistake> {
        Self::checked(node, keys, |_| false)
    }

    /// Like [`of`](Self::of), but ignores keys that begin with `x-`, so that they can hold anchors.
    pub(crate) fn of_file(node: &'a Node, keys: &[&str]) -> Result<Self, Mistake> {
        Self::checked(node, keys, |key| key.starts_with("x-"))
    }

    fn checked(node: &'a Node, keys: &[&str], is_free: fn(&str) -> bool) -> Result<Self, Mistake> {
        match pairs(node)?.find(|(key, _)| !keys.contains(key) && !is_free(key)) {
            Some(("password", at)) => Err(Mistake::new(
                at.line,
                "a password must not be in this file: use `passwordEnv` or `passwordFile`",
            )),
            Some((key, at)) => Err(unknown(at.line, "key", key, keys)),
            None => Ok(Self(node)),
        }
    }

    pub(crate) fn get(&self, key: &str) -> Option<&'a Node> {
        self.0.get(key)
    }

    pub(crate) fn line_of(&self, key: &str) -> usize {
        self.get(key).unwrap_or(self.0).line
    }

    pub(crate) fn mistake(&self, key: &str, cause: impl Into<String>) -> Mistake {
        Mistake::new(self.line_of(key), cause)
    }

    pub(crate) fn missing(&self, key: &str) -> Mistake {
        self.mistake(key, format!("the entry needs `{key}`"))
    }

    pub(crate) fn text(&self, key: &str) -> Result<Option<String>, Mistake> {
        self.get(key).map(|node| text(key, node)).transpose()
    }

    pub(crate) fn required(&self, key: &str) -> Result<String, Mistake> {
        self.text(key)?.ok_or_else(|| self.missing(key))
    }

    pub(crate) fn word<'k>(
        &self,
        key: &str,
        known: &[&'k str],
    ) -> Result<Option<&'k str>, Mistake> {
        self.get(key).map(|node| word(key, node, known)).transpose()
    }

    pub(crate) fn flag(&self, key: &str, default: bool) -> Result<bool, Mistake> {
        Ok(self.word(key, &["true", "false"])?.map_or(default, |word| word == "true"))
    }

    pub(crate) fn number<T>(
        &self,
        key: &str,
        default: T,
        range: RangeInclusive<T>,
    ) -> Result<T, Mistake>
    where
        T: std::str::FromStr + std::fmt::Display + PartialOrd,
    {
        self.get(key).map_or(Ok(default), |node| number(key, node, range))
    }

    /// A key without a value is a mistake, because a file that was cut off looks like that.
    pub(crate) fn list<T>(
        &self,
        key: &str,
        item: impl FnMut(&Node) -> Result<T, Mistake>,
    ) -> Result<Option<Vec<T>>, Mistake> {
        match self.get(key).map(|node| &node.value) {
            None => Ok(None),
            Some(Value::List(items)) => items.iter().map(item).collect::<Result<_, _>>().map(Some),
            _ => Err(self.mistake(key, format!("`{key}` needs a list; an empty list is `[]`"))),
        }
    }
}
