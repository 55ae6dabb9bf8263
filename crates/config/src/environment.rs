//! The facts about the machine that defaults depend on. The binary finds them; tests set their own.

use std::fmt;
use std::sync::Arc;

/// Returns the value of a variable if it is set.
pub(crate) type EnvLookup = dyn Fn(&str) -> Option<String> + Send + Sync;

#[derive(Clone)]
pub struct Environment {
    /// The default of `brokerName`.
    pub host_name: String,
    /// The address that the broker advertises if `brokerIP1` is not set.
    pub ip: String,
    /// The folder that contains RocketMQ's default paths.
    pub home: String,
    /// The number of processors. Only displayed defaults for numbers of threads depend on it.
    pub cores: i32,
    /// The variable `ROCKETMQ_HOME`; empty if it is not set.
    pub rocketmq_home: String,
    /// The variable `NAMESRV_ADDR`; empty if it is not set.
    pub namesrv_addr: String,
    /// Finds the values for `${NAME}` and `$HOME`.
    pub lookup: Arc<EnvLookup>,
}

impl Environment {
    pub(crate) fn under_home(&self, path: &str) -> String {
        format!("{}/{path}", self.home.trim_end_matches('/'))
    }

    /// `ROCKETMQ_HOME` if it is set.
    pub(crate) fn installation(&self) -> Option<String> {
        (!self.rocketmq_home.is_empty()).then(|| self.rocketmq_home.clone())
    }

    /// Replaces `$HOME`, `${NAME}` and Java's `${user.home}`. Unknown names stay unchanged.
    pub fn expand(&self, text: &str) -> String {
        self.expand_noting(text, |_| ())
    }

    /// Like [`expand`](Self::expand), but also calls `note` for each variable without a usable value.
    pub(crate) fn expand_noting(
        &self,
        text: &str,
        mut note: impl FnMut(EnvVariableError),
    ) -> String {
        let mut out = String::with_capacity(text.len());
        let mut rest = text;
        while let Some(at) = rest.find('$') {
            out.push_str(&rest[..at]);
            let tail = &rest[at..];
            let (name, len) = match tail.strip_prefix("${").and_then(|t| t.split_once('}')) {
                Some((name, _)) => (name, name.len() + 3),
                None if is_home(tail) => ("HOME", "$HOME".len()),
                None => ("", 1),
            };
            let value = match name {
                "" => None,
                "user.home" | "HOME" => Some(self.home.clone()),
                name => (self.lookup)(name),
            };
            match value {
                Some(value) if value.trim().is_empty() => {
                    note(EnvVariableError::Empty(name.into()))
                }
                Some(value) if out.starts_with('{') && ends_in_json_string(&out) => {
                    if value.contains(char::is_control) {
                        note(EnvVariableError::LineBreak(name.into()));
                    }
                    out.push_str(&value.replace('\\', "\\\\").replace('"', "\\\""));
                }
                Some(value) => out.push_str(&value),
                None => {
                    // The text after a name may be a password, as in `${NAME:-password}`.
                    match leading_name(name) {
                        _ if name.is_empty() => {}
                        start if start == name => note(EnvVariableError::Unset(name.into())),
                        start => note(EnvVariableError::Syntax(format!("${{{start}…}}"))),
                    }
                    out.push_str(&tail[..len]);
                }
            }
            rest = &tail[len..];
        }
        out.push_str(rest);
        // Kubernetes leaves `$(NAME)` as it is if it has no such variable, also in other variables.
        for after in out.split("$(").skip(1) {
            let name = leading_name(after);
            if !name.is_empty() && after[name.len()..].starts_with(')') {
                note(EnvVariableError::Syntax(format!("$({name})")));
            }
        }
        out.trim().to_owned()
    }
}

/// Why a variable in a value cannot be used. No text shows the variable's value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EnvVariableError {
    #[error("${{{0}}}, which is not set. Set the variable {0}, or write the value itself")]
    Unset(String),
    #[error("${{{0}}}, which is empty. Give the variable {0} a value, or remove it from the line")]
    Empty(String),
    #[error(
        "${{{0}}}, which has a line break or another control character. Remove it from the variable \
         {0}: `echo` adds a line break, `printf %s` does not"
    )]
    LineBreak(String),
    #[error("{0}, which nothing has replaced. Write ${{NAME}}, and set the variable NAME")]
    Syntax(String),
}

fn leading_name(text: &str) -> &str {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_' && c != '.').next().unwrap_or("")
}

fn ends_in_json_string(text: &str) -> bool {
    text.replace("\\\\", "").replace("\\\"", "").matches('"').count() % 2 == 1
}

fn is_home(tail: &str) -> bool {
    tail.strip_prefix("$HOME")
        .is_some_and(|after| !after.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_'))
}

/// For tests in all crates: a machine named `host` with 4 cores at 10.0.0.1.
impl Default for Environment {
    fn default() -> Self {
        Self {
            host_name: "host".into(),
            ip: "10.0.0.1".into(),
            home: "/root".into(),
            cores: 4,
            rocketmq_home: String::new(),
            namesrv_addr: String::new(),
            lookup: Arc::new(|_| None),
        }
    }
}

impl fmt::Debug for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Environment")
            .field("host_name", &self.host_name)
            .field("ip", &self.ip)
            .field("home", &self.home)
            .finish_non_exhaustive()
    }
}
