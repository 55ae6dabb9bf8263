//! One command of mqadmin, and what it gets: its options, the cluster, and a place for its answer.

use std::cell::{Cell, RefCell};
use std::fmt::Display;
use std::future::Future;
use std::io::Write;
use std::pin::Pin;
use std::str::FromStr;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use skua_cluster::client::dry_run::DryRun;
use skua_cluster::client::{RawClient, route};
use skua_cluster::deletion::Deletion;
use skua_cluster::failure::AdminError;
use skua_cluster::failure::UsageError;
use skua_protocol::request::Request;

use crate::options::{OptionSpec, ParsedOptions};

/// A row of the table of commands.
pub(crate) struct SubCommand {
    pub name: &'static str,
    pub about: &'static str,
    /// Arguments that work; the help shows them.
    pub example: &'static str,
    /// The fields of the JSON answer, separated by blanks: `a.b`, `list[].c`, `a.{b c}` for `a.b`
    /// and `a.c`, `*` for a name that is data.
    pub answer: &'static [&'static str],
    pub options: &'static [OptionSpec],
    /// Asks the cluster and prints through the context.
    pub run: for<'a> fn(&'a CommandContext<'a>) -> CommandFuture<'a>,
}

pub(crate) type CommandFuture<'a> = Pin<Box<dyn Future<Output = Result<(), AdminError>> + 'a>>;

/// An answer: `Display` gives what Java's tool prints, line end included, `Serialize` the JSON.
pub(crate) trait CommandOutput: Display + Serialize {}
impl<T: Display + Serialize> CommandOutput for T {}

/// Decides whether a command continues with the other brokers after one broker refuses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ErrorPolicy {
    Stop,
    /// Print the refusal and ask the others, if `-c` named a whole cluster.
    Continue,
}

pub(crate) struct CommandContext<'a> {
    pub cluster: RawClient,
    given: ParsedOptions,
    json: bool,
    out: RefCell<&'a mut dyn Write>,
    err: RefCell<&'a mut dyn Write>,
    /// Parts of the work that failed without ending the command.
    failed: Cell<usize>,
}

impl<'a> CommandContext<'a> {
    pub(crate) fn new(
        given: ParsedOptions,
        json: bool,
        cluster: RawClient,
        out: &'a mut dyn Write,
        err: &'a mut dyn Write,
    ) -> Self {
        let (out, err) = (RefCell::new(out), RefCell::new(err));
        Self { cluster, given, json, out, err, failed: Cell::new(0) }
    }

    /// Writes an answer: as text, or with `--json` as one line of JSON.
    pub(crate) fn print(&self, report: &impl CommandOutput) -> Result<(), AdminError> {
        self.show(report, report)
    }

    /// As [`CommandContext::print`], for an answer that has no type of its own. `text` includes line ends.
    pub(crate) fn show(&self, json: impl Serialize, text: impl Display) -> Result<(), AdminError> {
        // A dry run changes nothing, so a command must not print that it succeeded.
        if self.cluster.rehearsal().is_some_and(|rehearsal| !rehearsal.is_empty()) {
            return Ok(());
        }
        self.write(json, text)
    }

    /// Prints the requests that a dry run did not send.
    pub(crate) fn print_rehearsal(&self) -> Result<(), AdminError> {
        let held = self.cluster.rehearsal().map(DryRun::take).unwrap_or_default();
        held.iter().try_for_each(|request| self.write(request, request))
    }

    fn write(&self, json: impl Serialize, text: impl Display) -> Result<(), AdminError> {
        let mut out = self.out.borrow_mut();
        let written = if self.json {
            let text = serde_json::to_string(&json)
                .map_err(|cause| AdminError::other(format!("cannot write JSON: {cause}")))?;
            writeln!(out, "{text}")
        } else {
            write!(out, "{text}")
        };
        written.and_then(|()| out.flush()).map_err(AdminError::Output)
    }

    /// Prints the failure of one part while the command continues. The exit status will be 1.
    pub(crate) fn complain(&self, failure: &AdminError) {
        self.failed.set(self.failed.get() + 1);
        // If even the error output fails, nobody can be told.
        let _ = writeln!(self.err.borrow_mut(), "mqadmin: {failure}");
    }

    /// Prints a warning. The exit status stays 0.
    pub(crate) fn warn(&self, text: &str) {
        let _ = writeln!(self.err.borrow_mut(), "mqadmin: warning: {text}");
    }

    /// Prints a warning for each option that the command has not used.
    pub(crate) fn warn_of_unread(&self) {
        for key in self.given.unread() {
            self.warn(&format!("option -{key} had no effect on this command"));
        }
    }

    /// Prints a warning if a change of `key` does not count at once in a server of Skua.
    pub(crate) fn warn_of_update(&self, role: skua_config::ServerRole, key: &str) {
        let settings = skua_config::Settings::defaults(role, &skua_config::Environment::default());
        if let Some(warning) = settings.warning_of_update(key) {
            self.warn(&warning);
        }
    }

    /// An error if [`CommandContext::complain`] was called.
    pub(crate) fn finish(&self) -> Result<(), AdminError> {
        match self.failed.get() {
            0 => Ok(()),
            1 => Err(AdminError::other("one part failed, see above")),
            parts => Err(AdminError::other(format!("{parts} parts failed, see above"))),
        }
    }

    /// True if answers are printed as JSON.
    pub(crate) fn json(&self) -> bool {
        self.json
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        self.given.has(key)
    }

    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.given.get(key)
    }

    /// The value of an option that the syntax requires.
    pub(crate) fn required(&self, key: &'static str) -> Result<&str, AdminError> {
        self.get(key).ok_or(AdminError::Usage(UsageError::MissingValue(key)))
    }

    /// The value of an option after `read`; `accepted` tells the user what is valid.
    pub(crate) fn parsed<T>(
        &self,
        key: &'static str,
        accepted: &'static str,
        read: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, AdminError> {
        let value =
            |text: &str| read(text).ok_or_else(|| AdminError::bad_value(key, text, accepted));
        self.get(key).map(value).transpose()
    }

    /// The value of a numeric option.
    pub(crate) fn number<T: FromStr>(&self, key: &'static str) -> Result<Option<T>, AdminError> {
        self.parsed(key, "a whole number in range", |text| text.parse().ok())
    }

    /// `true` or `false`. Java reads every other word as false, which hides mistakes.
    pub(crate) fn truth(&self, key: &'static str) -> Result<Option<bool>, AdminError> {
        self.parsed(key, "true or false", |text| text.to_ascii_lowercase().parse().ok())
    }

    /// Waits as many seconds as option `key` says before the next round; false if it is not given.
    pub(crate) async fn again(&self, key: &'static str) -> Result<bool, AdminError> {
        let Some(seconds) = self.number::<u64>(key)? else { return Ok(false) };
        tokio::time::sleep(Duration::from_secs(seconds.max(1))).await;
        Ok(true)
    }

    /// The contents of the JSON file that an option names.
    pub(crate) fn json_file<T: DeserializeOwned>(
        &self,
        key: &'static str,
    ) -> Result<T, AdminError> {
        let path = self.required(key)?;
        let text = std::fs::read(path)
            .map_err(|cause| AdminError::File { path: path.to_owned(), cause })?;
        skua_protocol::json::from_trusted(&text)
            .map_err(|cause| AdminError::other(format!("{path}: {cause}")))
    }

    /// The broker of `-b` (an address), or the masters of `-c` (a cluster).
    pub(crate) async fn masters(&self) -> Result<Vec<String>, AdminError> {
        match self.get("b") {
            Some(addr) => Ok(vec![addr.to_owned()]),
            None => route::masters_of(&self.cluster.info().await?, self.required("c")?),
        }
    }

    /// The broker of `-b` (an address), or all brokers of `-c` (a cluster), slaves included.
    pub(crate) async fn members(&self) -> Result<Vec<String>, AdminError> {
        match self.get("b") {
            Some(addr) => Ok(vec![addr.to_owned()]),
            None => route::members_of(&self.cluster.info().await?, self.required("c")?),
        }
    }

    /// Fails unless a deletion in this cluster can be whole.
    pub(crate) async fn deletion(&self, cluster: &str) -> Result<Deletion<'_>, AdminError> {
        let brokers = self.cluster.brokers_of(cluster).await?;
        Deletion::in_clusters(&self.cluster, &brokers).await
    }

    /// Sends one request to each of `addrs` and prints `sentence` for each that accepted it.
    pub(crate) async fn change<H: Request>(
        &self,
        addrs: Vec<String>,
        on_refusal: ErrorPolicy,
        header: &H,
        body: impl Into<Bytes>,
        sentence: impl Fn(&str) -> String,
    ) -> Result<(), AdminError> {
        let body = body.into();
        for addr in addrs {
            match self.cluster.broker_with(&addr, header, body.clone()).await {
                Ok(_) => {
                    self.print(&SuccessMessage::new(sentence(&addr)).with("brokerAddr", addr))?
                }
                Err(failure) if on_refusal == ErrorPolicy::Continue && self.has("c") => {
                    self.complain(&failure);
                }
                Err(failure) => return Err(failure),
            }
        }
        Ok(())
    }
}

/// A sentence that says what was done. The names in it are JSON fields too.
#[derive(Debug, Serialize)]
pub(crate) struct SuccessMessage {
    #[serde(rename = "done")]
    pub sentence: String,
    #[serde(flatten)]
    pub facts: serde_json::Map<String, serde_json::Value>,
}

impl SuccessMessage {
    pub(crate) fn new(sentence: impl Into<String>) -> Self {
        Self { sentence: sentence.into(), facts: serde_json::Map::new() }
    }

    pub(crate) fn with(mut self, name: &str, value: impl Into<serde_json::Value>) -> Self {
        self.facts.insert(name.to_owned(), value.into());
        self
    }
}

impl Display for SuccessMessage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(f, "{}", self.sentence)
    }
}
