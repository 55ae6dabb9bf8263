//! `skua message resend`.

use std::collections::BTreeSet;
use std::ops::Range;

use serde_json::{Value, json};
use skua_cluster::client::consumer::Consumer;
use skua_cluster::client::producer::SendStatus;
use skua_cluster::client::route::require_masters;
use skua_cluster::dead_letters::{self, DeadLetterRange};
use skua_cluster::failure::AdminError;
use skua_cluster::stored::{self, FoundMessages, MessageResender};
use skua_cluster::table::{counted, joined, number, one_line};
use skua_protocol::body::BrokerData;
use skua_protocol::names::{DLQ_PREFIX, dlq_topic};
use skua_protocol::record::Message;

use super::{MessageQueryArgs, id, list};
use crate::verbs::lookup::addr;
use crate::verbs::{CliContext, ConfirmArgs, ConfirmationKind};

/// Maximum number of messages that a search may find, and most that a preview or the JSON answer lists.
const SEARCH_RESULTS_MAX: u32 = 1000;
const PREVIEW_MESSAGES_MAX: usize = 10;
/// Dead letters that are in memory at one time.
const RESEND_BATCH_SIZE: i64 = 32;
/// The mark moves after this many letters, because a command that is killed cannot move it.
const MESSAGES_PER_OFFSET_COMMIT: i64 = 1000;
const FILTER_OPTIONS: [&str; 9] =
    ["topic", "topic_option", "key", "id", "since", "until", "broker", "queue", "offset"];

#[derive(Debug, clap::Args)]
pub struct ResendArgs {
    #[command(flatten)]
    wanted: MessageQueryArgs,
    /// Only this consumer group gets the copies
    #[arg(short, long, conflicts_with = "to")]
    group: Option<String>,
    /// Where dead letters go. With `topic`, all groups get them; an ordered group of gRPC clients
    /// can get them only there [default: group]
    #[arg(long, value_parser = ["group", "topic"])]
    to: Option<String>,
    /// Send dead letters and retries that name this topic, even if it does not have their originals
    #[arg(long, value_name = "TOPIC")]
    trust_topic: Option<String>,
    /// Also send the dead letters that were sent again or dismissed before
    #[arg(short, long, conflicts_with_all = FILTER_OPTIONS)]
    all: bool,
    /// Send nothing, but mark the new dead letters as handled
    #[arg(long, conflicts_with_all = FILTER_OPTIONS, conflicts_with_all = ["all", "group", "limit"])]
    dismiss: bool,
    /// Like --dismiss, but only for the oldest new dead letter on this broker
    #[arg(long, value_name = "BROKER", conflicts_with_all = FILTER_OPTIONS)]
    #[arg(conflicts_with_all = ["all", "group", "limit", "dismiss"])]
    dismiss_first: Option<String>,
    /// Send nothing if more messages match [default: 1000 for a search, else no limit]
    #[arg(short, long, value_name = "COUNT")]
    limit: Option<u32>,
    #[command(flatten)]
    consent: ConfirmArgs,
}

pub(super) async fn run(tool: &CliContext, args: &ResendArgs) -> Result<(), AdminError> {
    let topic = args.wanted.topic();
    let owner = topic.strip_prefix(DLQ_PREFIX);
    let group = args.group.as_deref().or(owner.filter(|_| args.to.as_deref() != Some("topic")));
    if group.is_none() && args.to.as_deref() == Some("group") {
        return Err(AdminError::other("name the group with --group in place of --to"));
    }
    let brokers = tool.brokers().await?;
    if let Some(group) = group.or(owner) {
        tool.group_config(&brokers, group).await?;
    }
    let copier = MessageResender::new(&tool.cluster, group).trusting(args.trust_topic.as_deref());
    let resend = ResendJob { tool, args, brokers, group, copier, sent: Vec::new() };
    // Only the owner's own letters count as handled, and only if none is left out.
    match owner.filter(|it| !args.wanted.is_filtered() && group.is_none_or(|group| group == *it)) {
        Some(owner) if args.dismiss || args.dismiss_first.is_some() => resend.dismiss(owner).await,
        Some(owner) => resend.dead_letters(owner).await,
        None => resend.matches().await,
    }
}

struct ResendJob<'a> {
    tool: &'a CliContext,
    args: &'a ResendArgs,
    brokers: Vec<BrokerData>,
    /// The only group that gets the copies.
    group: Option<&'a str>,
    copier: MessageResender<'a>,
    /// The old and the new ids of the first copies.
    sent: Vec<Value>,
}

fn len(offsets: &Range<i64>) -> i64 {
    offsets.end.saturating_sub(offsets.start)
}

/// Names the dead letter that stops the command, and the way to pass it.
fn stopped_at(letters: &DeadLetterRange, offset: i64, failure: &AdminError) -> AdminError {
    let (broker, cause) = (&letters.queue.broker_name, failure.plain());
    let mut text = format!("stopped at the dead letter at offset {offset} on {broker}: {cause}");
    if letters.first_new.is_some_and(|first| offset >= first) {
        text += &format!(". To give up this letter alone, use --dismiss-first {broker}");
    }
    AdminError::other(text)
}

impl ResendJob<'_> {
    fn addr(&self, broker: &str) -> String {
        self.brokers.iter().find(|of| of.broker_name == broker).map_or("", addr).to_owned()
    }

    /// Prepares the copies of `found`, so that a bad one stops the command before any is sent.
    /// Returns who will get them.
    async fn receivers(&mut self, found: &FoundMessages) -> Result<String, AdminError> {
        let mut topics = BTreeSet::new();
        for (broker, message) in found {
            topics.insert(self.copier.prepare(&self.addr(broker), message).await?.1);
        }
        let all = || format!("all groups of {}", joined(topics));
        Ok(self.group.map_or_else(all, |group| format!("group {group}")))
    }

    async fn send(&mut self, addr: &str, message: &Message) -> Result<SendStatus, AdminError> {
        let sent = self.copier.send(addr, message).await?;
        if self.sent.len() < SEARCH_RESULTS_MAX as usize {
            self.sent.push(json!({"id": id(message), "newId": sent.unique_ids.first()}));
        }
        Ok(sent.status)
    }

    fn print(&self, count: i64, is_done: bool, done: &str) {
        let (topic, group, sent) = (self.args.wanted.topic(), self.group, &self.sent);
        let plan = json!({"topic": topic, "group": group, "messages": count, "sent": sent});
        self.tool.print_change(plan, is_done, done);
    }

    /// Sends the messages that a search finds, and marks none.
    async fn matches(mut self) -> Result<(), AdminError> {
        let ResendArgs { wanted, limit, consent, .. } = self.args;
        let (found, more) = wanted.find(self.tool, limit.unwrap_or(SEARCH_RESULTS_MAX)).await?;
        let why = match found.len() {
            0 => Some("no message matches".to_owned()),
            2.. if wanted.position.offset.is_some() => {
                Some("several brokers have this offset: name a --broker".to_owned())
            }
            _ => None,
        };
        if let Some(why) = more.or(why) {
            return Err(AdminError::other(format!("nothing was sent, because {why}")));
        }
        let (to, count) = (self.receivers(&found).await?, counted(found.len() as i64, "message"));
        let sample = list(&found[..found.len().min(PREVIEW_MESSAGES_MAX)]);
        let effect = format!("{sample}{count} will be sent again to {to}. The originals stay.\n");
        let goes = consent.ask(self.tool, &effect, ConfirmationKind::Yes)?;
        for (sent, (broker, message)) in found.iter().enumerate().filter(|_| goes) {
            let status = self.send(&self.addr(broker), message).await.map_err(|failure| {
                let (at, cause) = (message.store_timestamp, failure.plain());
                AdminError::other(format!(
                    "sent {sent} of {count}; go on with --since @{at}: {cause}"
                ))
            })?;
            if status != SendStatus::Ok {
                eprintln!(
                    "The copy of {} is stored with {}.",
                    one_line(&id(message)),
                    status.name()
                );
            }
        }
        let mut done = format!("Sent {count} to {to}.");
        if wanted.dead_letters.is_some() {
            done += " No dead letter was marked as handled, because you chose only some.";
        }
        self.print(found.len() as i64, goes, &done);
        Ok(())
    }

    /// The queues with letters to handle, each with their offsets. Prints the answer if there is none.
    async fn chosen(&self, owner: &str) -> Result<Vec<(DeadLetterRange, Range<i64>)>, AdminError> {
        // Only masters know which letters are new.
        require_masters(&self.brokers)?;
        let all = DeadLetterRange::of(&self.tool.cluster, owner).await?;
        let kept: i64 = all.iter().map(|it| len(&it.kept)).sum();
        let chosen = all.into_iter().filter_map(|letters| {
            let offsets = if self.args.all { letters.kept.clone() } else { letters.unhandled() };
            (!offsets.is_empty()).then_some((letters, offsets))
        });
        let chosen = Vec::from_iter(chosen);
        if chosen.is_empty() {
            let again = format!(" --all sends the {} older ones again.", number(kept));
            eprintln!(
                "Group {owner} has no new dead letters.{}",
                if kept > 0 { &again } else { "" }
            );
            self.print(0, false, "");
        }
        Ok(chosen)
    }

    async fn dismiss(self, owner: &str) -> Result<(), AdminError> {
        let mut chosen = self.chosen(owner).await?;
        if chosen.is_empty() {
            return Ok(());
        }
        let mut location = String::new();
        if let Some(broker) = &self.args.dismiss_first {
            chosen.retain(|(letters, _)| letters.queue.broker_name == *broker);
            let Some((_, offsets)) = chosen.first_mut() else {
                return Err(AdminError::other(format!(
                    "{owner} has no new dead letter on {broker}"
                )));
            };
            offsets.end = offsets.start + 1;
            location = format!(" at offset {} on {broker}", offsets.start);
        }
        if let Some((letters, _)) = chosen.iter().find(|(it, _)| it.first_new.is_none()) {
            let broker = &letters.queue.broker_name;
            let why = format!("{broker} does not remember which dead letters are handled");
            return Err(AdminError::other(format!("nothing was changed, because {why}")));
        }
        let count = chosen.iter().map(|(_, offsets)| len(offsets)).sum();
        let letters = counted(count, "new dead letter");
        let effect = format!(
            "{letters} of {owner}{location} will be marked as handled, and not sent. Dead letters stay \
             until they expire.\n"
        );
        let goes = self.args.consent.ask(self.tool, &effect, ConfirmationKind::Yes)?;
        for (at, (letters, offsets)) in chosen.iter().enumerate().filter(|_| goes) {
            let done = chosen[..at].iter().map(|(it, _)| &it.queue.broker_name);
            dead_letters::mark(&self.tool.cluster, &letters.queue.addr, owner, offsets.end, 0)
                .await
                .map_err(|failure| failure.after(done))?;
        }
        self.print(count, goes, &format!("Dismissed {letters} of {owner}."));
        Ok(())
    }

    /// Sends all new dead letters, and marks them. After a failure it marks those that were sent.
    async fn dead_letters(mut self, owner: &str) -> Result<(), AdminError> {
        let (tool, chosen) = (self.tool, self.chosen(owner).await?);
        if chosen.is_empty() {
            return Ok(());
        }
        let count: i64 = chosen.iter().map(|(_, offsets)| len(offsets)).sum();
        if let Some(limit) = self.args.limit.filter(|limit| count > i64::from(*limit)) {
            let why = format!("more than {limit} messages match: raise --limit");
            return Err(AdminError::other(format!("nothing was sent, because {why}")));
        }
        let consumer = Consumer::new(&tool.cluster, &dlq_topic(owner), "*");
        let (mut sample, mut notes) = (Vec::new(), BTreeSet::new());
        for (letters @ DeadLetterRange { queue, first_new, .. }, offsets) in &chosen {
            let first = offsets.start
                ..offsets.end.min(offsets.start.saturating_add(PREVIEW_MESSAGES_MAX as i64));
            let read = stored::read(&consumer, queue, first).await?;
            for (nth, letter) in read.into_iter().enumerate() {
                match self.copier.prepare(&queue.addr, &letter).await.map(drop) {
                    Ok(()) => sample.push((queue.broker_name.clone(), letter)),
                    Err(it) if nth == 0 => {
                        return Err(stopped_at(letters, letter.queue_offset, &it));
                    }
                    // The letters before a bad one must go first, because the mark is one offset.
                    Err(_) => break,
                }
            }
            if first_new.is_none() {
                let broker = &queue.broker_name;
                notes.insert(format!("{broker} does not remember which ones were sent before.\n"));
                notes.extend(self.group.map(|_| {
                    format!(
                        "{broker} makes the copies dead letters while an ordered consumer runs.\n"
                    )
                }));
            }
        }
        let (to, messages) = (self.receivers(&sample).await?, counted(count, "message"));
        let mut effect = list(&sample[..sample.len().min(PREVIEW_MESSAGES_MAX)]);
        effect += &format!("{messages} will be sent again to {to}. The dead letters stay.\n");
        effect.extend(notes);
        let goes = self.args.consent.ask(tool, &effect, ConfirmationKind::Yes)?;
        let mut sent = 0;
        for (letters, offsets) in chosen.iter().filter(|_| goes) {
            let (mut rest, mut own) = (offsets.clone(), 0);
            let done = tokio::select! {
                done = self.send_all(&consumer, owner, letters, &mut rest, &mut own) => done,
                _ = tokio::signal::ctrl_c() => Err(AdminError::other("you have stopped the command")),
            };
            sent += own;
            let mut marked = Ok(());
            if letters.first_new.is_some() && rest.start > offsets.start {
                marked =
                    dead_letters::mark(&tool.cluster, &letters.queue.addr, owner, rest.start, own)
                        .await;
            }
            let failed = |what: &str, failure: AdminError| {
                AdminError::other(format!("sent {sent} of {messages}{what}: {}", failure.plain()))
            };
            marked.map_err(|it| {
                failed(", but could not mark them, so they still count as new", it)
            })?;
            done.map_err(|it| failed("", it))?;
        }
        self.print(count, goes, &format!("Sent {} to {to}.", counted(sent, "message")));
        Ok(())
    }

    /// Sends the letters in `rest`. `rest` and `sent` are correct even after a failure or a
    /// cancellation.
    async fn send_all(
        &mut self,
        consumer: &Consumer<'_>,
        owner: &str,
        letters: &DeadLetterRange,
        rest: &mut Range<i64>,
        sent: &mut i64,
    ) -> Result<(), AdminError> {
        let DeadLetterRange { queue, first_new, .. } = letters;
        while !rest.is_empty() {
            let end = rest.end.min(rest.start.saturating_add(RESEND_BATCH_SIZE));
            let read = stored::read(consumer, queue, rest.start..end).await?;
            if read.is_empty() {
                // Only expired letters may be passed. A broker holds others back after a failover.
                let first = consumer.min_offset(queue).await?;
                if first <= rest.start {
                    let why = "the broker does not give it now. Try again in a minute";
                    return Err(stopped_at(letters, rest.start, &AdminError::other(why)));
                }
                rest.start = first.min(rest.end);
            }
            for letter in read {
                rest.start = letter.queue_offset;
                let status = self.send(&queue.addr, &letter).await;
                let status = status.map_err(|failure| stopped_at(letters, rest.start, &failure))?;
                // A copy that the broker may lose must not count as handled.
                if status != SendStatus::Ok {
                    let status = status.name();
                    return Err(AdminError::other(format!(
                        "a copy got {status}. Run `skua doctor`"
                    )));
                }
                (rest.start, *sent) = (letter.queue_offset + 1, *sent + 1);
                if *sent % MESSAGES_PER_OFFSET_COMMIT == 0 {
                    if first_new.is_some() {
                        let cluster = &self.tool.cluster;
                        dead_letters::mark(cluster, &queue.addr, owner, rest.start, *sent).await?;
                    }
                    let [sent, left] = [*sent, len(rest)].map(number);
                    eprintln!("{}: {sent} sent, {left} left.", queue.broker_name);
                }
            }
        }
        Ok(())
    }
}
