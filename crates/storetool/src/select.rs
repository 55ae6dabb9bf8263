//! Selects messages from the whole log, or from a topic's queues in the order in which they were
//! stored.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use skua_protocol::properties::UNIQ_KEY;
use skua_protocol::record::Record;
use skua_protocol::{Millis, QueueId};
use skua_store::DiskError;
use skua_store::inspect::{LogReader, LogScanItem, QueueEntry, QueueFiles, StoreDirectory};

use crate::StoreToolError;
use crate::format::parse_moment;

/// The number of queue entries that are read at a time.
const ENTRIES_PER_READ: usize = 1024;

#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct MessageSelection {
    /// Only this queue (with --topic).
    #[arg(short = 'q', long = "queue", value_name = "ID")]
    pub queue: Option<u32>,
    /// Start at this queue offset (with --topic), or at this physical offset (without --topic),
    /// where a record must start.
    #[arg(short, long, value_name = "OFFSET")]
    pub offset: Option<u64>,
    /// Only messages stored at this time or later: milliseconds since 1970, or a date and time.
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    pub begin: Option<Millis>,
    /// Only messages stored at this time or earlier.
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    pub end: Option<Millis>,
    /// Only messages with this key or unique id.
    #[arg(short, long)]
    pub key: Option<String>,
    /// Only messages with this tag.
    #[arg(long)]
    pub tag: Option<String>,
    /// At most this many messages.
    #[arg(short = 'n', long, value_name = "N")]
    pub count: Option<u64>,
}

/// A message, or an offset that should have one.
pub(crate) enum SelectedMessage<'a> {
    Message(&'a Record<'a>),
    /// An offset that has no intact message.
    Damage {
        offset: u64,
        reason: String,
    },
}

type MessageVisitor<'v> = &'v mut dyn FnMut(SelectedMessage<'_>) -> Result<(), StoreToolError>;

impl MessageSelection {
    /// Passes all selected messages to `visit`, from `topic` or from the whole log.
    pub(crate) fn walk(
        &self,
        directory: &StoreDirectory,
        topic: Option<&str>,
        visit: MessageVisitor<'_>,
    ) -> Result<(), StoreToolError> {
        let mut left = self.count.unwrap_or(u64::MAX);
        let mut failed = Ok(());
        let mut show = |shown: SelectedMessage<'_>| {
            if let SelectedMessage::Message(record) = &shown {
                if !self.takes(record) {
                    return ControlFlow::Continue(());
                }
                left = left.saturating_sub(1);
            }
            failed = visit(shown);
            if failed.is_err() || left == 0 {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        };
        if self.count == Some(0) {
            return Ok(());
        }
        match topic {
            Some(topic) => self.walk_topic(directory, topic, &mut show)?,
            None => self.walk_log(directory, &mut show)?,
        }
        failed
    }

    fn takes(&self, record: &Record<'_>) -> bool {
        let time = record.store_timestamp();
        let properties = record.properties();
        let has_key = |key: &String| {
            properties.get(UNIQ_KEY) == Some(key) || properties.keys().any(|own| own == key)
        };
        self.begin.is_none_or(|begin| time >= begin)
            && self.end.is_none_or(|end| time <= end)
            && self.key.as_ref().is_none_or(has_key)
            && self.tag.as_ref().is_none_or(|tag| record.tags() == Some(tag))
    }

    fn walk_log(
        &self,
        directory: &StoreDirectory,
        show: &mut dyn FnMut(SelectedMessage<'_>) -> ControlFlow<()>,
    ) -> Result<(), StoreToolError> {
        if self.queue.is_some() {
            return Err(StoreToolError::Usage("--queue needs --topic".to_owned()));
        }
        let start = match (self.offset, self.begin) {
            (Some(offset), _) => offset,
            (None, Some(begin)) => directory.log_start_before(begin)?,
            (None, None) => directory.log_start(),
        };
        Ok(directory.walk_log(start, &mut |offset, piece| match piece {
            LogScanItem::Message(record) => {
                if self.end.is_some_and(|end| record.store_timestamp() > end) {
                    return ControlFlow::Break(());
                }
                show(SelectedMessage::Message(&record))
            }
            LogScanItem::Damage { reason, .. } => show(SelectedMessage::Damage { offset, reason }),
            LogScanItem::EndOfFile | LogScanItem::End { .. } => ControlFlow::Continue(()),
        })?)
    }

    fn walk_topic(
        &self,
        directory: &StoreDirectory,
        topic: &str,
        show: &mut dyn FnMut(SelectedMessage<'_>) -> ControlFlow<()>,
    ) -> Result<(), StoreToolError> {
        let mut queues = Vec::new();
        for files in directory.queues_of(topic)? {
            if self.queue.is_none_or(|queue| files.queue_id == QueueId(queue)) {
                let (min, _) = directory.bounds(&files)?;
                let next = self.offset.map_or(min, |offset| offset.max(min));
                queues.push(QueueCursor { files, next, entries: VecDeque::new(), is_done: false });
            }
        }
        if queues.is_empty() {
            let queue = self.queue.map_or_else(String::new, |queue| format!(", queue {queue}"));
            return Err(StoreToolError::Usage(format!(
                "there is no topic {topic}{queue} in the store"
            )));
        }
        let mut reader = LogReader::new(directory);
        loop {
            let mut first: Option<(usize, QueueEntry)> = None;
            for (nth, queue) in queues.iter_mut().enumerate() {
                if let Some(entry) = queue.peek(directory)?
                    && first.is_none_or(|(_, first)| entry.physical_offset < first.physical_offset)
                {
                    first = Some((nth, entry));
                }
            }
            let Some((nth, entry)) = first else { return Ok(()) };
            queues[nth].entries.pop_front();
            let offset = entry.physical_offset;
            let shown =
                reader.record_at(offset, |record| show(SelectedMessage::Message(record)))?;
            let shown = shown.unwrap_or_else(|| {
                let (topic, queue) = (&queues[nth].files.topic, queues[nth].files.queue_id);
                let at = entry.queue_offset;
                let reason = format!("offset {at} of {topic}, queue {queue}, has no intact record");
                show(SelectedMessage::Damage { offset, reason })
            });
            if shown.is_break() {
                return Ok(());
            }
        }
    }
}

/// The position in one queue.
struct QueueCursor {
    files: QueueFiles,
    next: u64,
    entries: VecDeque<QueueEntry>,
    is_done: bool,
}

impl QueueCursor {
    fn peek(&mut self, directory: &StoreDirectory) -> Result<Option<QueueEntry>, DiskError> {
        if self.entries.is_empty() && !self.is_done {
            let (next, entries) = (&mut self.next, &mut self.entries);
            directory.walk_queue(&self.files, *next, &mut |entry| {
                *next = entry.next();
                if !entry.is_blank {
                    entries.push_back(entry);
                }
                if entries.len() >= ENTRIES_PER_READ {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            })?;
            self.is_done = self.entries.is_empty();
        }
        Ok(self.entries.front().copied())
    }
}
