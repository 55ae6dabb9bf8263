//! `skua consume`, and the parts that `skua message tail` shares with it.

use std::io::{self, Write};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use skua_cluster::client::consumer::{Consumer, PullResult, PullStatus, StartPosition};
use skua_cluster::client::route::{self, RoutedQueue};
use skua_cluster::failure::AdminError;
use skua_cluster::message::{plain_body, printed};
use skua_cluster::table::counted;
use skua_protocol::Millis;
use skua_protocol::record::Message;

use super::CliContext;
use super::arguments::{TopicName, moment, position};

/// The longest time that a broker waits for a new message before it answers. Java's push consumers
/// use the same time.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug, clap::Args)]
pub(crate) struct ReadArgs {
    #[command(flatten)]
    pub topic: TopicName,
    /// Only messages with one of these tags, `a || b`
    #[arg(long, default_value = "*")]
    pub tag: String,
    /// End after this many messages; `tail` counts only new ones
    #[arg(short, long, value_name = "COUNT")]
    pub max: Option<u64>,
}

#[derive(Debug, clap::Args)]
pub struct ConsumeArgs {
    #[command(flatten)]
    reading: ReadArgs,
    /// Where to start in each queue: beginning, end, an offset, or a time: 15m (ago), 10:00
    /// (today), 2026-01-31T10:00 [default: beginning]
    #[arg(long, value_name = "POSITION", value_parser = position)]
    from: Option<StartPosition>,
    /// The same as --from, but only for a time
    #[arg(long, value_name = "TIME", value_parser = moment, conflicts_with = "from")]
    since: Option<Millis>,
    /// Go on with new messages as they arrive
    #[arg(short, long)]
    follow: bool,
    /// Read with the rights of this consumer group
    #[arg(short, long)]
    group: Option<String>,
    /// Start at the group's offsets, and move them past the printed messages, as its consumers do
    #[arg(long, requires = "group", conflicts_with_all = ["from", "since", "tag"])]
    commit: bool,
    /// The earlier form of --json
    #[arg(long, hide = true, value_parser = ["text", "json"])]
    format: Option<String>,
}

/// Ctrl-C is the usual end of these commands, and so is a reader such as `head` that has enough.
pub(crate) async fn until_ended(
    work: impl Future<Output = Result<(), AdminError>>,
) -> Result<(), AdminError> {
    let done = tokio::select! {
        done = work => done,
        _ = tokio::signal::ctrl_c() => Ok(()),
    };
    match done {
        Err(AdminError::Output(cause)) if cause.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        done => done,
    }
}

pub(super) async fn run(tool: &CliContext, args: &ConsumeArgs) -> Result<(), AdminError> {
    until_ended(consume(tool, args)).await
}

async fn consume(tool: &CliContext, args: &ConsumeArgs) -> Result<(), AdminError> {
    let ReadArgs { topic, tag, max } = &args.reading;
    let topic = topic.alone()?;
    let queues = tool.readable(topic).await?;
    if let Some(group) = args.group.as_ref().filter(|_| args.commit) {
        check_group(tool, topic, group).await?;
    }
    let consumer = &Consumer::new(&tool.cluster, topic, tag).in_group(args.group.as_deref());
    let mut starts = Vec::new();
    for queue in &queues {
        let start = match args.from.or(args.since.map(StartPosition::Time)) {
            None if args.commit => consumer.committed(queue).await?,
            from => consumer.start(queue, from.unwrap_or(StartPosition::Beginning)).await?,
        };
        starts.push((queue, start));
    }
    let json = tool.json || args.format.as_deref() == Some("json");
    let mut out = io::BufWriter::new(io::stdout().lock());
    read(consumer, starts, args.follow, *max, async |queue, messages, next| {
        let done = messages.iter().try_for_each(|message| print(message, queue, json, &mut out));
        done.and_then(|()| out.flush()).map_err(AdminError::Output)?;
        if args.commit { consumer.commit(queue, next).await } else { Ok(()) }
    })
    .await
}

/// Fails if a commit would take messages from consumers, or if the name looks misspelt. A user who
/// may only consume gets no answers here, and can go on.
async fn check_group(tool: &CliContext, topic: &str, group: &str) -> Result<(), AdminError> {
    let route = tool.route(topic).await?;
    route::require_masters(&route.broker_datas)?;
    let mut known = Vec::new();
    for addr in route::broker_addrs(&route) {
        let groups = tool.cluster.groups(&addr).await.unwrap_or_default();
        known.extend(groups.subscription_group_table.into_keys());
        let clients = match tool.cluster.consumers(&addr, group).await {
            Err(failure) if failure.is_denied() => continue,
            clients => clients?.connection_set,
        };
        if !clients.is_empty() {
            return Err(AdminError::other(format!(
                "group {group} has {}, and --commit would take messages from them. Stop them, or \
                 use another group",
                counted(clients.len() as i64, "connected consumer")
            )));
        }
    }
    let way_out = format!("`skua group create {group}` creates it");
    super::lookup::check_spelling("group", group, &known, &way_out)
}

fn print(of: &Message, queue: &RoutedQueue, json: bool, out: &mut impl Write) -> io::Result<()> {
    if json {
        // A body that cannot be decompressed is printed as it is; sysFlag says that it is compressed.
        let body = plain_body(of).unwrap_or_else(|_| of.body.clone());
        serde_json::to_writer(&mut *out, &printed(of, &queue.broker_name, &body))?;
    } else {
        out.write_all(&plain_body(of).map_err(|cause| {
            let RoutedQueue { broker_name, id, .. } = queue;
            let offset = of.queue_offset;
            io::Error::other(format!("message at {broker_name}:{id} offset {offset}: {cause}"))
        })?)?;
    }
    out.write_all(b"\n")
}

/// Gives at most `max` messages to `take`, from each queue's offset in `starts` on. `take` also gets
/// the offset of the first message that it has not got.
pub(crate) async fn read<'a>(
    consumer: &Consumer<'_>,
    starts: impl IntoIterator<Item = (&'a RoutedQueue, i64)>,
    follow: bool,
    max: Option<u64>,
    mut take: impl AsyncFnMut(&RoutedQueue, &[Message], i64) -> Result<(), AdminError>,
) -> Result<(), AdminError> {
    let hold = follow.then_some(LONG_POLL_TIMEOUT);
    let pull = async |queue: &'a RoutedQueue, offset| {
        (queue, offset, consumer.pull_some(queue, offset, hold).await)
    };
    let mut left = max.unwrap_or(u64::MAX);
    // Every queue has one pull under way until its end is reached.
    let mut pulls: FuturesUnordered<_> =
        starts.into_iter().map(|(queue, offset)| pull(queue, offset)).collect();
    while left > 0
        && let Some((queue, offset, pulled)) = pulls.next().await
    {
        let PullResult { status, next_offset, messages, .. } = pulled?;
        let (taken, rest) = messages.split_at(left.min(messages.len() as u64) as usize);
        take(queue, taken, rest.first().map_or(next_offset, |next| next.queue_offset)).await?;
        left -= taken.len() as u64;
        let at_end = status == PullStatus::NoNewMessage && next_offset <= offset;
        // An offset out of range: the broker answers the nearest valid one.
        let stuck = status == PullStatus::OffsetIllegal && next_offset == offset;
        if follow || !(at_end || stuck) {
            pulls.push(pull(queue, next_offset));
        }
    }
    Ok(())
}
