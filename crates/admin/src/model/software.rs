//! The program that a broker runs. No other place decides that.

use std::collections::BTreeMap;

use skua_protocol::names::SKUA_VERSION;

/// Major, minor and patch version.
pub(crate) type Version = (u32, u32, u32);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Software {
    Skua,
    /// The version is `None` if the broker does not name it.
    RocketMq(Option<Version>),
}

impl Default for Software {
    fn default() -> Self {
        Self::RocketMq(None)
    }
}

impl Software {
    /// Only the broker itself writes its runtime information. Its configuration proves nothing, because an
    /// operator can give RocketMQ a file with the keys of Skua.
    pub(crate) fn of(runtime: &BTreeMap<String, String>) -> Self {
        if runtime.contains_key(SKUA_VERSION) {
            return Self::Skua;
        }
        Self::RocketMq(runtime.get("brokerVersionDesc").and_then(|name| parse_version(name)))
    }

    pub(crate) fn is_skua(self) -> bool {
        self == Self::Skua
    }

    /// Such a broker may leave a request of RocketMQ 5 without an answer.
    pub(crate) fn is_rocketmq_4(self) -> bool {
        self.is_rocketmq_before((5, 0, 0))
    }

    pub(crate) fn is_rocketmq_before(self, version: Version) -> bool {
        matches!(self, Self::RocketMq(Some(own)) if own < version)
    }

    /// Whether `aclEnable` makes the broker obey `plain_acl.yml`. RocketMQ has ignored the key since 5.3.3.
    pub(crate) fn is_rocketmq_with_plain_acl(self) -> bool {
        self.is_rocketmq_before((5, 3, 3))
    }
}

/// Reads a name such as `V4_9_8`.
pub(crate) fn parse_version(name: &str) -> Option<Version> {
    let mut parts = name.strip_prefix('V')?.split('_').map(|part| part.parse().ok());
    Some((parts.next()??, parts.next()??, parts.next()??))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skua_is_known_although_it_also_names_a_version_of_rocketmq() {
        let of = |pairs: &[(&str, &str)]| {
            Software::of(
                &pairs.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect(),
            )
        };
        let named = |version| ("brokerVersionDesc", version);
        assert_eq!(of(&[named("V5_5_0"), (SKUA_VERSION, "1.0.0")]), Software::Skua);
        assert!(of(&[named("V4_9_8_SNAPSHOT")]).is_rocketmq_4());
        assert_eq!(of(&[named("HIGHER_VERSION")]), Software::RocketMq(None));
        assert!(!Software::RocketMq(None).is_rocketmq_4());
    }
}
