//! Java's system properties (`-Dname=value`) in the variables that RocketMQ's start scripts read.

use anyhow::Context;

/// Later variables win.
const JAVA_OPTION_ENV_VARS: [&str; 3] = ["JAVA_TOOL_OPTIONS", "JAVA_OPT", "JAVA_OPT_EXT"];

/// Properties that replace an environment variable.
const PROPERTY_TO_ENV_VAR: [(&str, &str); 4] = [
    ("rocketmq.namesrv.addr", "NAMESRV_ADDR"),
    ("rocketmq.home.dir", "ROCKETMQ_HOME"),
    ("user.home", "HOME"),
    ("user.timezone", "TZ"),
];

/// Properties that replace a key of a broker.
const PROPERTY_TO_CONFIG_KEY: [(&str, &str); 4] = [
    ("rocketmq.namesrv.domain", "rmqAddressServerDomain"),
    ("rocketmq.namesrv.domain.subgroup", "rmqAddressServerSubGroup"),
    ("rocketmq.broker.diskSpaceWarningLevelRatio", "diskSpaceWarningLevelRatio"),
    ("rocketmq.broker.diskSpaceCleanForciblyRatio", "diskSpaceCleanForciblyRatio"),
];

pub struct JavaSystemProperty {
    /// The environment variable that contains the property.
    pub variable: &'static str,
    pub name: String,
    pub value: String,
}

impl JavaSystemProperty {
    fn target(&self, table: &[(&str, &'static str)]) -> Option<&'static str> {
        table.iter().find(|(name, _)| *name == self.name).map(|(_, target)| *target)
    }
}

pub(crate) fn properties() -> Vec<JavaSystemProperty> {
    let mut found = Vec::new();
    for variable in JAVA_OPTION_ENV_VARS {
        for option in std::env::var(variable).unwrap_or_default().split_whitespace() {
            if let Some((name, value)) =
                option.strip_prefix("-D").and_then(|rest| rest.split_once('='))
            {
                let (name, value) = (name.to_owned(), value.trim_matches(['"', '\'']).to_owned());
                found.push(JavaSystemProperty { variable, name, value });
            }
        }
    }
    found
}

/// The environment variables that properties replace, with their new values.
pub fn variables() -> Vec<(&'static str, String)> {
    let variable = |property: JavaSystemProperty| match property.target(&PROPERTY_TO_ENV_VAR)? {
        "TZ" => Some(("TZ", posix_zone(&property.value))),
        name => Some((name, property.value)),
    };
    properties().into_iter().filter_map(variable).collect()
}

/// Java's `GMT+8` is east of Greenwich, but in `TZ` the sign means the opposite.
fn posix_zone(zone: &str) -> String {
    match zone.split_at_checked(4) {
        Some(("GMT+", hours)) => format!("GMT-{hours}"),
        Some(("GMT-", hours)) => format!("GMT+{hours}"),
        _ => zone.to_owned(),
    }
}

/// The keys of a broker that properties replace, with their new values.
pub(crate) fn broker_keys() -> anyhow::Result<Vec<(&'static str, String)>> {
    let mut keys = Vec::new();
    for property in properties() {
        let Some(key) = property.target(&PROPERTY_TO_CONFIG_KEY) else { continue };
        let JavaSystemProperty { variable, name, mut value } = property;
        // The property is a fraction, the key a percentage.
        if key.ends_with("Ratio") {
            let part = value.parse::<f64>().ok().filter(|part| (0.0..=1.0).contains(part));
            let part = part.with_context(|| {
                format!("{variable}: -D{name}={value} is not a number from 0 to 1")
            })?;
            value = format!("{:.0}", part * 100.0);
        }
        keys.push((key, value));
    }
    Ok(keys)
}

/// Logs a warning for each property of RocketMQ that Skua does not read.
pub(crate) fn warn_of_unread() {
    for property in properties() {
        let is_read = property
            .target(&PROPERTY_TO_ENV_VAR)
            .or(property.target(&PROPERTY_TO_CONFIG_KEY))
            .is_some();
        if property.name.contains("rocketmq.") && !is_read {
            tracing::warn!("{}: -D{} has no effect in Skua", property.variable, property.name);
        }
    }
}
