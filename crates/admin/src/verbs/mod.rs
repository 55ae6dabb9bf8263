//! The commands for daily work: `skua topic`, `group`, `message`, `user`, `export`, `apply`,
//! `produce`, `consume`, `cluster`, `top`, `changes` and `security`.
//!
//! All of them print tables for people and JSON for scripts. Only the answer goes to standard
//! output; questions, notes and errors go to the error output.

mod apply;
mod arguments;
mod changes;
pub mod cluster;
mod consume;
pub mod drain;
mod group;
mod lookup;
mod message;
mod produce;
pub mod scale;
mod security;
mod top;
mod topic;
mod user;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde::Serialize;
use skua_cluster::client::{ClusterClient, NameServerArgs, split_addresses};
use skua_cluster::failure::AdminError;
use skua_cluster::findings::why::{Diagnosis, StepState};
use skua_cluster::language::Language;
use skua_cluster::survey::{
    ClusterSnapshot, QueryKind, SnapshotCollector, SnapshotScope, is_found,
};
use skua_cluster::table::one_line;

use crate::mqadmin::defaults::seconds_or_why;
pub(crate) use arguments::duration;
use arguments::moment;
pub use arguments::read_password;
pub use lookup::{ResourceKind, names};

#[derive(Debug, Subcommand)]
pub enum AdminCommand {
    /// List, describe, create, alter and delete topics
    Topic(CommandGroup<topic::TopicCommand>),
    /// List, describe, create, alter and delete consumer groups, and move their offsets
    Group(CommandGroup<group::GroupCommand>),
    /// Send and find messages, follow a topic, and send messages again
    Message(CommandGroup<message::MessageCommand>),
    /// List, create, alter and delete users, and give them rights
    User(LeafCommand<user::UserArgs>),
    /// Write the topics, groups, users and rules of a cluster as YAML
    Export(LeafCommand<apply::ExportArgs>),
    /// Make topics, groups, users and rules match a YAML file; shows the difference first
    Apply(LeafCommand<apply::ApplyArgs>),
    /// Send each line of a file, or of the standard input, as a message
    Produce(LeafCommand<produce::ProduceArgs>),
    /// Print the messages of a topic
    Consume(LeafCommand<consume::ConsumeArgs>),
    /// Watch brokers, rates and lag in the terminal
    Top(LeafCommand<top::TopArgs>),
    /// Show who changed what: the audit log of all brokers and name servers
    Changes(LeafCommand<changes::AuditLogArgs>),
    /// Show the state of TLS, access control and keys, and who still uses an old secret
    Security(LeafCommand<security::SecurityArgs>),
}

#[derive(Debug, Args)]
pub struct CommandGroup<T: Subcommand> {
    #[command(subcommand)]
    what: T,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Args)]
pub struct LeafCommand<T: Args> {
    #[command(flatten)]
    args: T,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Common options")]
struct CommonArgs {
    #[command(flatten)]
    namesrv: NameServerArgs,
    /// Print JSON for scripts
    #[arg(long, global = true)]
    json: bool,
    /// Longest wait for one answer
    #[arg(long, global = true, value_name = "SECONDS", default_value = "5", value_parser = seconds_or_why)]
    timeout: Duration,
}

/// Runs a command. The exit status is 1 if it failed or its answer is incomplete.
pub fn run(verb: &AdminCommand) -> ExitCode {
    match verb {
        AdminCommand::Topic(it) => {
            it.common.run("topic", async |tool| topic::run(tool, &it.what).await)
        }
        AdminCommand::Group(it) => {
            it.common.run("group", async |tool| group::run(tool, &it.what).await)
        }
        AdminCommand::Message(it) => {
            it.common.run("message", async |tool| message::run(tool, &it.what).await)
        }
        AdminCommand::User(it) => it.run("user", user::run),
        AdminCommand::Export(it) => it.run("export", apply::export),
        AdminCommand::Apply(it) => it.run("apply", apply::apply),
        AdminCommand::Produce(it) => it.run("produce", produce::run),
        AdminCommand::Consume(it) => it.run("consume", consume::run),
        AdminCommand::Top(it) => it.run("top", top::run),
        AdminCommand::Changes(it) => it.run("changes", changes::run),
        AdminCommand::Security(it) => it.run("security", security::run),
    }
}

impl<T: Args> LeafCommand<T> {
    fn run(
        &self,
        name: &str,
        work: impl AsyncFnOnce(&CliContext, &T) -> Result<(), AdminError>,
    ) -> ExitCode {
        self.common.run(name, async |tool| work(tool, &self.args).await)
    }
}

impl CommonArgs {
    fn run(
        &self,
        name: &str,
        work: impl AsyncFnOnce(&CliContext) -> Result<(), AdminError>,
    ) -> ExitCode {
        let (mut failures, mut has_found_fault) = (Vec::new(), false);
        let done = crate::block_on(async {
            let tool = &CliContext::new(self.namesrv.as_str(), self.timeout, self.json);
            let done = work(tool).await;
            let gaps = tool.gaps.take().into_iter();
            failures.extend(gaps.map(|gap| format!("the answer is incomplete: {gap}")));
            has_found_fault = tool.has_found_fault.get();
            done
        });
        failures.extend(done.as_ref().err().map(AdminError::plain));
        for failure in &failures {
            crate::fail(name, &one_line(failure), 1);
        }
        let status = done.err().map(|failure| failure.exit_status());
        ExitCode::from(status.unwrap_or(u8::from(has_found_fault || !failures.is_empty())))
    }
}

/// The cluster and the output of one command.
struct CliContext {
    cluster: ClusterClient,
    json: bool,
    /// The failures after which the command went on.
    gaps: RefCell<BTreeSet<String>>,
    /// The output names a fault of the cluster, so the exit status is 1.
    has_found_fault: Cell<bool>,
}

impl CliContext {
    fn new(name_servers: &str, timeout: Duration, json: bool) -> Self {
        let cluster = ClusterClient::new(split_addresses(name_servers), timeout);
        Self { cluster, json, gaps: RefCell::default(), has_found_fault: Cell::new(false) }
    }

    /// Notes a failure and goes on, so that one broker does not hide the answers of the others.
    fn or_gap<T>(&self, result: Result<T, AdminError>) -> Option<T> {
        const PRINTED_FAILURES_MAX: usize = 10;
        let mut gaps = self.gaps.borrow_mut();
        result
            .map_err(|failure| gaps.len() < PRINTED_FAILURES_MAX && gaps.insert(failure.plain()))
            .ok()
    }

    /// Takes a snapshot. Topics and groups that are missing in it make the answer incomplete.
    async fn survey(
        &self,
        survey: &mut SnapshotCollector,
        scope: SnapshotScope<'_>,
    ) -> Result<ClusterSnapshot, AdminError> {
        let snapshot = survey.take(&self.cluster, scope).await?;
        for gap in snapshot
            .gaps
            .iter()
            .filter(|it| matches!(it.check, QueryKind::Groups | QueryKind::Topics))
        {
            self.or_gap::<()>(Err(AdminError::other(&gap.cause)));
        }
        Ok(snapshot)
    }

    /// Fails after a gap, because nobody must confirm a change whose effect is known only in part.
    fn require_complete(&self) -> Result<(), AdminError> {
        let gap = self.gaps.take().pop_first();
        gap.map_or(Ok(()), |gap| Err(AdminError::Unchanged(gap)))
    }

    fn print(&self, value: &impl Serialize, text: &str) {
        if self.json {
            crate::say(&(skua_protocol::json::to_string(value) + "\n"))
        } else {
            crate::say(text)
        }
    }

    fn print_diagnosis(&self, diagnosis: &Diagnosis) {
        self.print(&diagnosis.json(), &diagnosis.text(Language::of_locale()));
        self.has_found_fault.set(diagnosis.state() == StepState::Wrong);
    }

    /// Prints the end of a change. `plan` is a JSON object.
    fn print_change(&self, mut plan: serde_json::Value, is_done: bool, done: &str) {
        plan["done"] = is_done.into();
        self.print(&plan, &format!("{}\n", if is_done { done } else { "Nothing was changed." }));
    }
}

#[derive(Debug, Args)]
pub struct ConfirmArgs {
    /// Do not ask
    #[arg(short, long)]
    yes: bool,
    /// Show the effect and change nothing
    #[arg(long)]
    dry_run: bool,
}

/// The answer that a change needs.
#[derive(Clone, Copy)]
enum ConfirmationKind<'a> {
    Nothing,
    Yes,
    Name(&'a str),
}

impl ConfirmArgs {
    /// Shows the effect of a change and asks. Returns false in a dry run; "no" is an error.
    fn ask(
        &self,
        tool: &CliContext,
        effect: &str,
        needs: ConfirmationKind<'_>,
    ) -> Result<bool, AdminError> {
        tool.require_complete()?;
        if self.yes || self.dry_run || matches!(needs, ConfirmationKind::Nothing) {
            if !tool.json {
                crate::say(effect);
            }
            return Ok(!self.dry_run);
        }
        effect.lines().for_each(|line| eprintln!("{}", one_line(line)));
        if !std::io::stdin().is_terminal() {
            return Err(AdminError::other("nothing was changed: add --yes to confirm in a script"));
        }
        match needs {
            ConfirmationKind::Name(name) => eprint!("Type {name} to go on: "),
            _ => eprint!("Go on? [y/N] "),
        }
        let mut line = String::new();
        let agrees = std::io::stdin().read_line(&mut line).is_ok()
            && match needs {
                ConfirmationKind::Name(name) => line.trim() == name,
                _ => ["y", "yes"].contains(&&*line.trim().to_lowercase()),
            };
        if agrees { Ok(true) } else { Err(AdminError::other("nothing was changed")) }
    }
}
