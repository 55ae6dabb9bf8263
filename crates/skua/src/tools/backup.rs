//! `skua backup`: lists, verifies and restores the copy of a broker in its object store.

use std::cell::RefCell;
use std::io::{IsTerminal, Write};
use std::ops::{Range, RangeInclusive};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use serde_json::json;
use skua_broker::{Broker, topic_changes};
use skua_cluster::client::{ClusterClient, split_addresses};
use skua_cluster::failure::AdminError;
use skua_cluster::table::{bytes, table};
use skua_cluster::time::with_millis;
use skua_cluster::topic_copy::{TopicCopy, TopicSource};
use skua_config::{BrokerRole, Settings};
use skua_node::{
    DrillReport, Runtime, ScratchBroker, missing_in_backup, open_backup, restore_target,
    with_causes, with_scratch_broker,
};
use skua_protocol::{Millis, QueueId};
use skua_remoting::ClientOptions;
use skua_tiered::{
    Backup, BackupGeneration, ErasureReport, RestorePlan, RestoreStep, RestoreTarget, TieredError,
    ToolOptions, TopicDeletion,
};

use crate::security::tool_options;
use crate::{clock, runtime};

/// The longest wait for an answer of the broker that gets a topic back.
const RESTORE_CALL_TIMEOUT: Duration = Duration::from_secs(30);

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
    /// Send the messages that a deleted topic had to the running broker again, with the offsets of its groups.
    /// Other topics do not change. Exits with 1 if the backup lacks messages
    RestoreTopic(RestoreTopicArgs),
    /// Overwrite the messages of a deleted topic in the object store. Nothing can undo that. Exits with 1 if
    /// an object may still have some
    EraseTopic(EraseTopicArgs),
    /// Give up the objects that are missing or damaged for good, so that consumers go on after them. Deletes
    /// nothing
    AcceptLoss(AcceptLossArgs),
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

impl VerifyArgs {
    fn times(&self) -> anyhow::Result<RangeInclusive<Millis>> {
        let times = self.from.unwrap_or(Millis(i64::MIN))..=self.to.unwrap_or(Millis(i64::MAX));
        anyhow::ensure!(!times.is_empty(), "--from is after --to");
        Ok(times)
    }
}

#[derive(clap::Args)]
pub(crate) struct AcceptLossArgs {
    #[command(flatten)]
    objects: VerifyArgs,
    /// Accept the losses [default: only show them]
    #[arg(short, long)]
    yes: bool,
}

#[derive(clap::Args)]
pub(crate) struct EraseTopicArgs {
    #[command(flatten)]
    broker: BrokerConfigArgs,
    /// A topic that was deleted. If it was created again, its new messages stay
    #[arg(short, long, value_name = "NAME")]
    topic: String,
    /// Erase the messages [default: only show when the topic was deleted]
    #[arg(short, long)]
    yes: bool,
}

#[derive(clap::Args)]
#[command(mut_arg("time", |it| it.help(
    "Take the topic as it was at this time: \"YYYY-MM-DD HH:MM:SS\", or milliseconds since 1970 [default: \
     just before its last deletion]"
)))]
pub(crate) struct RestoreTopicArgs {
    #[command(flatten)]
    plan: PlanArgs,
    /// The topic in the backup
    #[arg(short, long, value_name = "NAME")]
    topic: String,
    /// The name of the restored topic [default: the same]
    #[arg(long = "as", value_name = "NAME")]
    new_name: Option<String>,
    /// Name servers, `host:port` separated by `;` [default: namesrvAddr of the configuration file]
    #[arg(short, long, value_name = "ADDRS")]
    namesrv: Option<String>,
    /// The command uses and empties the subfolder skua-drill of this folder
    #[arg(long, value_name = "FOLDER")]
    folder: PathBuf,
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
    let time = skua_cluster::time::parse(text, clock::now());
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
            | Self::AcceptLoss(AcceptLossArgs { objects: VerifyArgs { broker, .. }, .. })
            | Self::EraseTopic(EraseTopicArgs { broker, .. })
            | Self::Seal(broker) => broker,
            Self::Restore(RestoreArgs { plan, .. })
            | Self::Drill(DrillArgs { plan, .. })
            | Self::RestoreTopic(RestoreTopicArgs { plan, .. }) => &plan.broker,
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
            BackupCommand::RestoreTopic(args) => {
                restore_topic(&backup, args, &runtime, &settings).await
            }
            BackupCommand::EraseTopic(args) => erase_topic(&backup, args).await,
            BackupCommand::AcceptLoss(args) => accept_loss(&backup, args).await,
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

async fn verify(backup: &Backup, args: &VerifyArgs) -> anyhow::Result<ExitCode> {
    let faults = backup.verify(args.times()?, progress_bar("verified")).await?;
    backup.generations().last().into_iter().for_each(tell_accepted_losses);
    faults.iter().for_each(|fault| tell!("{fault}"));
    if !faults.is_empty() {
        return Ok(ExitCode::from(1));
    }
    let which = if args.from.or(args.to).is_some() { "of that time " } else { "" };
    tell!("all objects {which}are intact");
    Ok(ExitCode::SUCCESS)
}

fn tell_accepted_losses(generation: &BackupGeneration) {
    for Range { start, end } in generation.accepted_losses() {
        tell!("the loss of the physical offsets {start} to {end} was accepted");
    }
}

async fn accept_loss(backup: &Backup, args: &AcceptLossArgs) -> anyhow::Result<ExitCode> {
    let losses = backup.find_losses(args.objects.times()?, progress_bar("verified")).await?;
    for loss in &losses {
        let (Range { start, end }, (after, until)) = (loss.offsets(), loss.times);
        let after =
            if after.0 > 0 { format!("after {} and ", with_millis(after)) } else { "".into() };
        tell!(
            "{} of the commit log are lost, from physical offset {start} to {end}. They were stored \
             {after}up to {}",
            bytes((end - start) as f64),
            with_millis(until)
        );
        if args.yes {
            backup.accept_loss(loss).await?;
        }
    }
    match (losses.is_empty(), args.yes) {
        (true, _) => {
            tell!("no index and no segment of an index is lost, apart from accepted losses")
        }
        (false, true) => tell!(
            "the losses are accepted. Within tieredStoreCopyMillis, consumers go on after these messages"
        ),
        (false, false) => {
            tell!("nothing was changed. If you cannot put these objects back, add --yes");
            return Ok(ExitCode::from(1));
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn last_deletion(backup: &Backup, topic: &str) -> anyhow::Result<TopicDeletion> {
    let deletion = backup.last_deletion(topic, topic_changes, progress_bar("searched")).await?;
    tell!("the topic {topic} was deleted at {}", with_millis(deletion.time));
    Ok(deletion)
}

async fn erase_topic(backup: &Backup, args: &EraseTopicArgs) -> anyhow::Result<ExitCode> {
    let deletion = last_deletion(backup, &args.topic).await?;
    anyhow::ensure!(args.yes, "nothing was changed. To erase its messages for good, add --yes");
    let ErasureReport { records, objects, faults } =
        backup.erase(&deletion, progress_bar("erased")).await?;
    tell!("erased {records} messages in {objects} objects");
    faults.iter().for_each(|fault| tell!("{fault}. It may still have messages of the topic"));
    tell!(
        "the disks of the brokers have the messages until their files expire. A bucket with versions \
         also keeps the old versions of the objects"
    );
    Ok(ExitCode::from(u8::from(!faults.is_empty())))
}

/// A topic of a scratch broker.
struct RestoredTopic<'a>(&'a Broker, &'a str);

impl TopicSource for RestoredTopic<'_> {
    async fn offsets(&self, queue: i32) -> Result<Range<u64>, String> {
        self.0.readable_offsets(self.1, QueueId(queue as u32)).await
    }

    async fn read(&self, queue: i32, offset: u64) -> Result<(Bytes, u64), String> {
        self.0.read_records(self.1, QueueId(queue as u32), offset).await
    }
}

async fn restore_topic(
    backup: &Backup,
    args: &RestoreTopicArgs,
    runtime: &Runtime,
    settings: &Settings,
) -> anyhow::Result<ExitCode> {
    let RestoreTopicArgs { plan: wanted, topic, new_name, namesrv, folder } = args;
    let (new_name, broker_name) =
        (new_name.as_ref().unwrap_or(topic), &settings.broker.broker_name);
    let name_servers = split_addresses(namesrv.as_ref().unwrap_or(&settings.broker.namesrv_addr));
    let cluster = ClusterClient::with(tool_options()?, name_servers, RESTORE_CALL_TIMEOUT);
    let plain = |error: AdminError| anyhow::anyhow!(error.plain());
    let copy = TopicCopy::prepare(&cluster, broker_name, new_name).await.map_err(plain)?;
    let plan = if wanted.time.is_some() || wanted.generation.is_some() {
        wanted.plan(backup).await?
    } else {
        let deletion = last_deletion(backup, topic).await?;
        backup
            .plan_before(&deletion, topic_changes, wanted.skip_damaged)
            .await
            .map_err(|it| wanted.advise(it))?
    };
    anyhow::ensure!(!plan.erased_topics.contains(topic), "the topic {topic} was erased");
    let send = async |ScratchBroker { broker, plan, .. }: ScratchBroker<'_>| {
        let moment = with_millis(plan.last_stored);
        let config = broker.topic_config(topic);
        let config =
            config.with_context(|| format!("the broker had no topic {topic} at {moment}"))?;
        let offsets = broker.unfinished_offsets(topic).map_err(anyhow::Error::msg)?;
        let bar = RefCell::new(progress_bar_of("sent", |count| format!("{count} messages")));
        let progress = |done, all| bar.borrow_mut()(done, all);
        let sent = copy.run(&RestoredTopic(broker, topic), config, offsets, progress).await;
        let sent = sent.map_err(plain).with_context(|| {
            format!(
                "{new_name} is not complete. The same command goes on where this one has stopped"
            )
        })?;
        tell!("sent {sent} messages. {new_name} at {broker_name} has the messages of {moment}");
        tell_gaps(backup, plan);
        plan.losses.iter().for_each(|loss| tell!("{loss}"));
        Ok(ExitCode::from(u8::from(!plan.losses.is_empty())))
    };
    let place = (&*std::path::absolute(folder)?, BrokerRole::Slave);
    with_scratch_broker((runtime, settings), (backup, plan), place, restore_progress(), send).await
}

/// Says which messages a restore lacks without a fault.
fn tell_gaps(backup: &Backup, plan: &RestorePlan) {
    if let Some(time) = plan.expired_until {
        tell!("the messages up to {} have expired, and are not restored", with_millis(time));
    }
    tell_accepted_losses(&backup.generations()[plan.generation]);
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
    let (place, progress) = ((&*folder, BrokerRole::AsyncMaster), restore_progress());
    let DrillReport { restore_time, start_time, queues, messages, faults } =
        with_scratch_broker((runtime, settings), (backup, plan), place, progress, skua_node::drill)
            .await?;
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
    tell_gaps(backup, &plan);
    for topic in &plan.erased_topics {
        tell!("the topic {topic} was erased, so its messages have no content");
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

/// A progress bar for bytes.
fn progress_bar(verb: &'static str) -> impl FnMut(u64, u64) {
    progress_bar_of(verb, |count| bytes(count as f64))
}

/// Draws a bar on a terminal. Elsewhere it prints a line for each tenth.
fn progress_bar_of(verb: &'static str, amount: fn(u64) -> String) -> impl FnMut(u64, u64) {
    const PROGRESS_BAR_WIDTH: usize = 40;
    let (is_terminal, mut shown) = (std::io::stderr().is_terminal(), 0);
    move |done, all| {
        let percent = (u128::from(done) * 100 / u128::from(all.max(1))) as usize;
        let text = format!("{percent:3} % {verb}, {} of {}", amount(done), amount(all));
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
