//! The resources and actions in access rules: topics, groups, clusters.

use std::fmt;

pub use skua_protocol::permission::Action;

skua_protocol::named! {
    /// Java: `ResourceType`.
    ResourceType {
        Unknown = "Unknown",
        Any = "Any",
        Cluster = "Cluster",
        Namespace = "Namespace",
        Topic = "Topic",
        Group = "Group",
    }
}

/// Java: `ResourcePattern`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResourcePattern {
    Any,
    Literal,
    Prefixed,
}

/// The resource of a rule: `*`, `Topic:*`, `Topic:orders-*` or `Topic:orders`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resource {
    pub kind: ResourceType,
    /// `None` with [`ResourcePattern::Any`].
    pub name: Option<String>,
    pub pattern: ResourcePattern,
}

impl Resource {
    /// Returns `None` if the text is not a resource (Java: `Resource.of`).
    pub fn parse(key: &str) -> Option<Self> {
        if key.trim().is_empty() {
            return None;
        }
        if key == "*" {
            return Some(Self {
                kind: ResourceType::Any,
                name: None,
                pattern: ResourcePattern::Any,
            });
        }
        let (kind, name) = key.split_once(':').unwrap_or((key, ""));
        let kind = ResourceType::from_name(kind)?;
        let (name, pattern) = match name {
            "*" => (None, ResourcePattern::Any),
            // Java: the prefix is the text before the first asterisk, even if more text follows.
            prefix if prefix.ends_with('*') => {
                (prefix.split('*').next(), ResourcePattern::Prefixed)
            }
            name => (Some(name), ResourcePattern::Literal),
        };
        Some(Self { kind, name: name.map(str::to_owned), pattern })
    }

    pub(crate) fn literal(kind: ResourceType, name: &str) -> Self {
        Self { kind, name: Some(name.to_owned()), pattern: ResourcePattern::Literal }
    }

    pub(crate) fn any(kind: ResourceType) -> Self {
        Self { kind, name: None, pattern: ResourcePattern::Any }
    }

    /// Returns true if this resource of a rule includes the resource of a request.
    pub fn covers(&self, kind: ResourceType, name: &str) -> bool {
        if self.kind == ResourceType::Any {
            return true;
        }
        let own = self.name.as_deref().unwrap_or_default();
        self.kind == kind
            && match self.pattern {
                ResourcePattern::Any => true,
                ResourcePattern::Literal => name == own,
                ResourcePattern::Prefixed => name.starts_with(own),
            }
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.kind == ResourceType::Any {
            return f.write_str("*");
        }
        let name = self.name.as_deref().unwrap_or_default();
        write!(f, "{}:", self.kind.name())?;
        match self.pattern {
            ResourcePattern::Any => f.write_str("*"),
            ResourcePattern::Literal => f.write_str(name),
            ResourcePattern::Prefixed => write!(f, "{name}*"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_read_and_written_back() {
        for key in ["*", "Topic:*", "Group:orders-*", "Topic:a:b", "Cluster:DefaultCluster"] {
            assert_eq!(Resource::parse(key).expect("a resource").to_string(), key);
        }
        assert_eq!(Resource::parse("topic:x").expect("any case").to_string(), "Topic:x");
        for key in ["", "  ", "Topics:x", "x", ":x"] {
            assert_eq!(Resource::parse(key), None, "{key}");
        }
    }

    #[test]
    fn a_resource_covers_what_its_pattern_says() {
        let covers =
            |key: &str, kind, name| Resource::parse(key).expect("valid").covers(kind, name);
        use ResourceType::{Group, Topic};
        assert!(covers("*", Group, "g"));
        assert!(covers("Topic:*", Topic, "t"));
        assert!(!covers("Topic:*", Group, "t"));
        assert!(covers("Topic:ab*", Topic, "abc") && covers("Topic:ab*", Topic, "ab"));
        assert!(!covers("Topic:ab*", Topic, "a"));
        assert!(covers("Topic:ab", Topic, "ab") && !covers("Topic:ab", Topic, "abc"));
        assert!(covers("Topic:a*b*", Topic, "axx"));
    }
}
