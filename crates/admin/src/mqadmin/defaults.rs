//! The file with default options for all commands.
//!
//! Its path is `$SKUA_MQADMIN_CONF`, else `$XDG_CONFIG_HOME/skua/mqadmin.conf` (by default in
//! `~/.config`), else `/etc/skua/mqadmin.conf`. Its lines are `key=value`; `#` begins a comment.

use std::path::{Path, PathBuf};
use std::time::Duration;

use skua_cluster::failure::AdminError;

const SYSTEM_CONFIG_PATH: &str = "/etc/skua/mqadmin.conf";
const KNOWN_KEYS_TEXT: &str = "namesrvAddr, timeoutSeconds or json";
/// Largest time limit in seconds, because a longer one is a typing error.
const TIMEOUT_MAX: f64 = 3600.0;

#[derive(Debug, Default, PartialEq)]
pub(crate) struct MqadminDefaults {
    pub name_servers: Option<String>,
    pub timeout: Option<Duration>,
    pub json: bool,
}

fn variable(name: &str) -> Option<std::ffi::OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// The folder with the user's own settings for all tools.
pub fn folder() -> Option<PathBuf> {
    let home = || Some(PathBuf::from(variable("HOME")?).join(".config"));
    Some(variable("XDG_CONFIG_HOME").map(PathBuf::from).or_else(home)?.join("skua"))
}

/// The path of the file. `SKUA_MQADMIN_CONF` counts even if the file does not exist, so that
/// reading it fails.
pub(crate) fn path() -> Option<PathBuf> {
    if let Some(named) = variable("SKUA_MQADMIN_CONF") {
        return Some(named.into());
    }
    let own = folder().map(|folder| folder.join("mqadmin.conf"));
    own.into_iter().chain([PathBuf::from(SYSTEM_CONFIG_PATH)]).find(|path| path.is_file())
}

/// Reads a time limit such as `5` or `0.5`.
pub(crate) fn seconds(text: &str) -> Option<Duration> {
    let seconds: f64 = text.trim().parse().ok()?;
    (seconds > 0.0 && seconds <= TIMEOUT_MAX).then(|| Duration::from_secs_f64(seconds))
}

/// [`seconds`] for clap.
pub(crate) fn seconds_or_why(text: &str) -> Result<Duration, String> {
    seconds(text).ok_or_else(|| "not a number of seconds above 0 and up to 3600".to_owned())
}

impl MqadminDefaults {
    pub(crate) fn read(path: &Path) -> Result<Self, AdminError> {
        let shown = path.display().to_string();
        let text = std::fs::read_to_string(path)
            .map_err(|cause| AdminError::File { path: shown.clone(), cause })?;
        Self::parse(&text).map_err(|(line, cause)| AdminError::Setting { path: shown, line, cause })
    }

    /// An error has the number of the wrong line.
    fn parse(text: &str) -> Result<Self, (usize, String)> {
        let mut defaults = Self::default();
        for (index, line) in text.lines().enumerate() {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let number = index + 1;
            let (key, value) = line
                .split_once('=')
                .map(|(key, value)| (key.trim(), value.trim()))
                .ok_or_else(|| (number, format!("`{line}` is not key=value")))?;
            match key {
                "namesrvAddr" => defaults.name_servers = Some(value.to_owned()),
                "timeoutSeconds" => {
                    let timeout = seconds(value);
                    defaults.timeout = Some(timeout.ok_or_else(|| {
                        (number, format!("`{value}` is not a number of seconds up to 3600"))
                    })?);
                }
                "json" => {
                    defaults.json = value
                        .parse()
                        .map_err(|_| (number, format!("`{value}` is not true or false")))?;
                }
                _ => return Err((number, format!("`{key}` is not {KNOWN_KEYS_TEXT}"))),
            }
        }
        Ok(defaults)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_is_read() {
        let text = "# ours\nnamesrvAddr = a:1;b:2\n\ntimeoutSeconds=0.5\njson=true\n";
        let expected = MqadminDefaults {
            name_servers: Some("a:1;b:2".into()),
            timeout: Some(Duration::from_millis(500)),
            json: true,
        };
        assert_eq!(MqadminDefaults::parse(text), Ok(expected));
    }

    #[test]
    fn an_error_names_the_line() {
        let wrong = |text: &str| MqadminDefaults::parse(text).unwrap_err();
        assert_eq!(wrong("\nnamesrv=a").0, 2);
        assert!(wrong("namesrv=a").1.contains("namesrvAddr"));
        assert_eq!(wrong("namesrvAddr").1, "`namesrvAddr` is not key=value");
        for bad in ["0", "-1", "x", "1e9", "NaN"] {
            assert!(wrong(&format!("timeoutSeconds={bad}")).1.contains(bad));
        }
        assert!(wrong("json=yes").1.contains("yes"));
    }
}
