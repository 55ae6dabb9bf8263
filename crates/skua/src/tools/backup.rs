//! `skua backup`: lists, verifies and restores the copy of a broker in its object store.

use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use serde_json::json;
use skua_admin::table::{bytes, table};
use skua_admin::time::with_millis;
use skua_config::Settings;
use skua_node::{
    DrillReport, Runtime, missing_in_backup, open_backup, restore_target, with_causes,
};
use skua_protocol::Millis;
use skua_remoting::ClientOptions;
use skua_tiered::{
    Backup, BackupGeneration, RestorePlan, RestoreStep, RestoreTarget, TieredError, ToolOptions,
};

use crate::{clock, runtime};

#[derive(clap::Subcommand)]
pub(crate) enum BackupCommand {
    /// List the generations of the backup, with the times that can be restored
    List {
        #[command(flatten)]
        broker: BrokerConfigArgs,
        /// Print JSON for scripts
        #[arg(long)]
        json: bool,
    },
    /// Read every object, and plan restores. Exits with 1 if an object is missing or damaged, or if a
    /// restore would be refused
    Verify(VerifyArgs),
    /// Make the store of a broker from the backup. Its folder must be empty, or have a restore that has
    /// failed. Exits with 1 if the store is made, but lacks messages of its moment
    Restore(RestoreArgs),
    /// Restore into a scratch folder, start a broker there, read each queue, and report the times. Writes
    /// nothing to the object store. Exits with 1 if something is missing
    Drill(DrillArgs),
    /// End the backup of a stopped master for a planned move. That broker does not start again, and a
    /// restore is then known to lack nothing
    Seal(BrokerConfigArgs),
}

#[derive(clap::Args)]
pub(crate) struct BrokerConfigArgs {
    /// The broker's configuration file, which has tieredStoreUrl and the names of cluster and broker
    #[arg(short = 'c', long = "configFile", value_name = "FILE")]
    config: PathBuf,
    /// Repeat a call to the object store for this long if it fails
    #[arg(long, value_name = "SECONDS", default_value_t = (ToolOptions::default().retry_ms / 1000) as u32)]
    retry_seconds: u32,
    /// Download this many objects at a time. Each needs up to 32 MiB of memory
    #[arg(long, value_name = "N", default_value_t = ToolOptions::default().parallel as u8,
          value_parser = clap::value_parser!(u8).range(1..))]
    parallel: u8,
}

#[derive(clap::Args)]
pub(crate) struct VerifyArgs {
    #[command(flatten)]
    broker: BrokerConfigArgs,
    /// Leave out the log files that were full before this time: "YYYY-MM-DD HH:MM:SS", or milliseconds
    /// since 1970
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    from: Option<Millis>,
    /// Leave out the log files that start after this time
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    to: Option<Millis>,
}

#[derive(clap::Args)]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    plan: PlanArgs,
    /// Make a store for a trial. It replaces no broker, and writes nothing to the object store
    #[arg(long)]
    read_only: bool,
}

#[derive(clap::Args)]
pub(crate) struct DrillArgs {
    #[command(flatten)]
    plan: PlanArgs,
    /// The drill uses and empties the subfolder skua-drill of this folder
    #[arg(long, value_name = "FOLDER")]
    folder: PathBuf,
    /// Print JSON for scripts
    #[arg(long)]
    json: bool,
}

#[derive(clap::Args)]
struct PlanArgs {
    #[command(flatten)]
    broker: BrokerConfigArgs,
    /// Restore only what was stored up to this time: "YYYY-MM-DD HH:MM:SS", or milliseconds since 1970
    /// [default: everything]
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    time: Option<Millis>,
    /// A number from `skua backup list` [default: the generation that was in use at that time]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    generation: Option<u32>,
    /// Leave out a part of the log if one of its objects is missing or damaged, and say what is lost
    #[arg(long)]
    skip_damaged: bool,
}

fn parse_time(text: &str) -> Result<Millis, String> {
    let time = skua_admin::time::parse(text, clock::now());
    time.ok_or_else(|| "write YYYY-MM-DD HH:MM:SS, or milliseconds since 1970".to_owned())
}

impl BackupCommand {
    pub(crate) fn config_file(&self) -> &PathBuf {
        &self.broker().config
    }

    fn broker(&self) -> &BrokerConfigArgs {
        match self {
            Self::List { broker, .. }
            | Self::Verify(VerifyArgs { broker, .. })
            | Self::Seal(broker) => broker,
            Self::Restore(RestoreArgs { plan, .. }) | Self::Drill(DrillArgs { plan, .. }) => {
                &plan.broker
            }
        }
    }
}

/// The exit code is 0 for success, 1 if damage or a loss was found, and 2 for any other failure.
pub(crate) fn run(what: &BackupCommand, settings: anyhow::Result<Settings>) -> ExitCode {
    let work = async {
        let (settings, runtime) = (settings?, runtime::of_tool(ClientOptions::default()));
        let options = ToolOptions {
            retry_ms: i64::from(what.broker().retry_seconds) * 1000,
            on_retry: |error| drop(writeln!(std::io::stderr(), "{error}. The call is repeated")),
            parallel: what.broker().parallel.into(),
        };
        let backup = open_backup(&runtime, &settings, options).await?;
        let names = &settings.broker;
        anyhow::ensure!(
            !backup.generations().is_empty() || matches!(what, BackupCommand::List { .. }),
            "{} has no backup of the broker {} in the cluster {}",
            settings.store.tiered_store_url,
            names.broker_name,
            names.broker_cluster_name
        );
        match what {
            BackupCommand::List { json, .. } => list(&backup, *json).await,
            BackupCommand::Verify(args) => verify(&backup, args).await,
            BackupCommand::Restore(args) => restore(&backup, args, &runtime, &settings).await,
            BackupCommand::Drill(args) => drill(&backup, args, &runtime, &settings).await,
            BackupCommand::Seal(_) => {
                backup.seal(runtime.disk(), settings.store.store_path_root_dir.as_ref()).await?;
                tell!("the backup is sealed. Restore it now; this broker does not start again");
                Ok(ExitCode::SUCCESS)
            }
        }
    };
    // The broker of a drill needs workers.
    let tokio = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let result = tokio.map_err(anyhow::Error::from).and_then(|tokio| tokio.block_on(work));
    result.unwrap_or_else(|error| skua_admin::fail("backup", &with_causes(&error), 2))
}

async fn list(backup: &Backup, as_json: bool) -> anyhow::Result<ExitCode> {
    let mut rows = Vec::new();
    for (nth, generation) in backup.generations().iter().enumerate() {
        rows.push(GenerationRow {
            number: nth + 1,
            generation,
            oldest: backup.oldest_moment(nth).await?,
        });
    }
    if as_json {
        tell!("{}", json!({ "generations": Vec::from_iter(rows.iter().map(GenerationRow::json)) }));
        return Ok(ExitCode::SUCCESS);
    }
    let head =
        ["GENERATION", "EPOCH", "OLDEST MOMENT", "NEWEST MOMENT", "OFFSETS", "LOG", "WRITER"];
    skua_admin::say(&table(head, rows.iter().map(GenerationRow::cells)));
    rows.iter().filter_map(|row| row.oldest.as_ref().err()).for_each(|error| tell!("{error}"));
    Ok(ExitCode::SUCCESS)
}

struct GenerationRow<'a> {
    number: usize,
    generation: &'a BackupGeneration,
    /// The oldest moment that can be restored, or why none can.
    oldest: Result<Millis, TieredError>,
}

impl GenerationRow<'_> {
    fn moments(&self) -> [Option<Millis>; 2] {
        let oldest = self.oldest.as_ref().ok().copied();
        [oldest, oldest.map(|_| self.generation.last_stored())]
    }

    fn json(&self) -> serde_json::Value {
        let (it, [first, last]) = (self.generation, self.moments().map(|time| Some(time?.0)));
        json!({
            "generation": self.number, "from": it.from().0, "to": it.to().0, "writer": it.writer,
            "firstStored": first, "lastStored": last, "epoch": it.epoch,
            "error": self.oldest.as_ref().err().map(ToString::to_string),
        })
    }

    fn cells(&self) -> [String; 7] {
        let it = self.generation;
        let [first, last] = self.moments().map(|time| time.map_or_else(|| "-".into(), with_millis));
        [
            self.number.to_string(),
            it.epoch.to_string(),
            first,
            last,
            format!("{}..{}", it.from().0, it.to().0),
            bytes((it.to().0 - it.from().0) as f64),
            it.writer.clone(),
        ]
    }
}

async fn verify(
    backup: &Backup,
    &VerifyArgs { from, to, .. }: &VerifyArgs,
) -> anyhow::Result<ExitCode> {
    let times = from.unwrap_or(Millis(i64::MIN))..=to.unwrap_or(Millis(i64::MAX));
    anyhow::ensure!(!times.is_empty(), "--from is after --to");
    let faults = backup.verify(times, progress_bar("verified")).await?;
    faults.iter().for_each(|fault| tell!("{fault}"));
    if !faults.is_empty() {
        return Ok(ExitCode::from(1));
    }
    tell!("all objects {}are intact", if from.or(to).is_some() { "of that time " } else { "" });
    Ok(ExitCode::SUCCESS)
}

impl PlanArgs {
    async fn plan(&self, backup: &Backup) -> anyhow::Result<RestorePlan> {
        let (generation, count) =
            (self.generation.map(|it| it as usize - 1), backup.generations().len());
        anyhow::ensure!(
            generation < Some(count),
            "the backup has only the generations 1 to {count}"
        );
        backup.plan(generation, self.time, self.skip_damaged).await.map_err(|it| self.advise(it))
    }

    fn advise(&self, error: TieredError) -> anyhow::Error {
        use TieredError::{Archived, Damaged, Failed, Missing, Refused};
        match error {
            Missing(_) | Damaged(_) | Archived(_) if !self.skip_damaged => {
                anyhow::anyhow!("{error}. Put the object back, or add --skip-damaged")
            }
            Failed(_) | Refused(_) => {
                anyhow::anyhow!(
                    "{error}. Run the command again. A restore keeps what it has downloaded"
                )
            }
            error => error.into(),
        }
    }
}

fn restore_progress() -> impl FnMut(RestoreStep, u64, u64) {
    let (mut downloaded, mut restored) = (progress_bar("downloaded"), progress_bar("restored"));
    move |step, done, all| match step {
        RestoreStep::Download => downloaded(done, all),
        RestoreStep::Write => restored(done, all),
    }
}

async fn drill(
    backup: &Backup,
    args: &DrillArgs,
    runtime: &Runtime,
    settings: &Settings,
) -> anyhow::Result<ExitCode> {
    let (plan, folder) = (args.plan.plan(backup).await?, std::path::absolute(&args.folder)?);
    let (moment, log_bytes) = (plan.last_stored, plan.to.0 - plan.from.0);
    let DrillReport { restore_time, start_time, queues, messages, faults } =
        skua_node::drill(runtime, settings, (backup, plan), &folder, restore_progress()).await?;
    if args.json {
        let report = json!({
            "lastStored": moment.0, "logBytes": log_bytes, "restoreMillis": restore_time.as_millis(),
            "startMillis": start_time.as_millis(), "queues": queues, "messages": messages, "faults": faults,
        });
        tell!("{report}");
    } else {
        tell!(
            "restored {} of the commit log up to {} in {:.1} s, and started the broker in {:.1} s",
            bytes(log_bytes as f64),
            with_millis(moment),
            restore_time.as_secs_f64(),
            start_time.as_secs_f64()
        );
        tell!("read both ends of {queues} queues, which have {messages} messages");
        faults.iter().for_each(|fault| tell!("{fault}"));
        tell!("the drill has {}", if faults.is_empty() { "passed" } else { "failed" });
    }
    Ok(ExitCode::from(u8::from(!faults.is_empty())))
}

async fn restore(
    backup: &Backup,
    args: &RestoreArgs,
    runtime: &Runtime,
    settings: &Settings,
) -> anyhow::Result<ExitCode> {
    let (mut plan, count) = (args.plan.plan(backup).await?, backup.generations().len());
    tell!(
        "restores generation {} of {count} up to {}: {} of the commit log, from physical offset {} to {}",
        plan.generation + 1,
        with_millis(plan.last_stored),
        bytes((plan.to.0 - plan.from.0) as f64),
        plan.from.0,
        plan.to.0
    );
    let root = &settings.store.store_path_root_dir;
    let target =
        RestoreTarget { is_read_only: args.read_only, ..restore_target(runtime, settings)? };
    let result = backup.restore(&mut plan, target, restore_progress()).await;
    let result = result.map_err(|error| args.plan.advise(error));
    if let Some(refusal) = result.with_context(|| format!("{root} is not restored"))? {
        tell!("the old brokers of this name are not fenced until the new one may write: {refusal}");
    }
    missing_in_backup(settings).into_iter().for_each(|warning| tell!("{warning}"));
    if let Some(time) = plan.expired_until {
        tell!("the messages up to {} have expired, and are not restored", with_millis(time));
    }
    if let Some(offset) = plan.unchecked_until {
        tell!(
            "only `skua backup verify` looks for all objects before physical offset {}",
            offset.0
        );
    }
    if plan.is_sealed {
        tell!("the backup ends at a seal, so no later message is missing");
    }
    if plan.may_lack_end {
        tell!(
            "the backup ends at {}. Later messages may be missing, if the broker was killed or could \
             not reach the object store",
            with_millis(plan.last_stored)
        );
    }
    if !plan.losses.is_empty() {
        plan.losses.iter().for_each(|loss| tell!("{loss}"));
        tell!("{root} is restored, but lacks these messages. The broker can start without them");
        return Ok(ExitCode::from(1));
    }
    tell!("{root} is restored. Start the broker now; it reads older messages in the object store");
    Ok(ExitCode::SUCCESS)
}

/// Draws a bar on a terminal. Elsewhere it prints a line for each tenth.
fn progress_bar(verb: &'static str) -> impl FnMut(u64, u64) {
    const PROGRESS_BAR_WIDTH: usize = 40;
    let (is_terminal, mut shown) = (std::io::stderr().is_terminal(), 0);
    move |done, all| {
        let percent = (u128::from(done) * 100 / u128::from(all.max(1))) as usize;
        let text = format!("{percent:3} % {verb}, {} of {}", bytes(done as f64), bytes(all as f64));
        let mut out = std::io::stderr();
        if is_terminal {
            let (bar, end) = (
                "#".repeat(percent * PROGRESS_BAR_WIDTH / 100),
                if done < all { "" } else { "\n" },
            );
            let _ = write!(out, "\r[{bar:PROGRESS_BAR_WIDTH$}] {text}\x1b[K{end}");
        } else if percent / 10 > std::mem::replace(&mut shown, percent / 10) {
            let _ = writeln!(out, "{text}");
        }
    }
}
