//! The changes of tables, as the log of a group holds them. Each table implements [`LoggedTable`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use serde::{Deserialize, Serialize};
use skua_protocol::PhysicalOffset;
use skua_protocol::body::{DataVersion, SubscriptionGroupConfig, TopicConfig};

/// Most entries in one record, for each table.
pub const OFFSETS_MAX: usize = 2000;
pub const CONFIGS_MAX: usize = 200;
pub const ORDERS_MAX: usize = 200;
pub const HOLDERS_MAX: usize = 500;

/// A table that a group agrees on. It reads and writes only its own part of a [`Change`].
pub trait LoggedTable {
    /// This broker leads, so the table notes its changes from now on. A table with a [`Journal`]
    /// also notes all its entries, because it is unknown which of them the group has agreed on.
    fn begin_journal(&self);
    /// Another broker leads. The group has agreed on the log up to `confirmed`.
    fn end_journal(&self, confirmed: PhysicalOffset);
    fn has_changes(&self) -> bool;
    /// Moves as many noted changes to `change` as one record may have.
    fn take_changes(&self, change: &mut Change);
    /// Notes changes again that could not be written to the log.
    fn put_back(&self, change: &mut Change);
    /// Applies changes that the group has agreed on.
    fn apply_logged(&self, change: &mut Change);
}

/// The body of a record.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Change {
    /// The queue offset that the writer expected for this record. If the record got another offset,
    /// it is ignored, because its writer did not know the records of a leader in between.
    pub at: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topics: Option<TableChanges<TopicConfig>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub groups: Option<TableChanges<SubscriptionGroupConfig>>,
    /// Everything that is forbidden to groups. Only set if groups have changed.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub forbidden: Forbidden,
    #[serde(skip_serializing_if = "OffsetChanges::is_empty")]
    pub offsets: OffsetChanges,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub orders: Option<TableChanges<OrderInfo>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub locks: Option<TableChanges<String>>,
    /// Where the log ended when the leader began after a loss.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub loss: Option<Loss>,
    /// Not in the record. Applying `topics` sets it to the topics that were deleted.
    #[serde(skip)]
    pub deleted_topics: Option<Vec<String>>,
}

/// The forbidden operations as bits, by group and topic.
pub type Forbidden = BTreeMap<String, BTreeMap<String, i32>>;

/// Changes in one record of the log. Topics and groups were removed before the offsets were
/// committed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct OffsetChanges {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub removed_topics: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub removed_groups: Vec<String>,
    /// By `topic@group` and queue id.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub offset_table: BTreeMap<String, BTreeMap<i32, i64>>,
    /// Entries of `offset_table` that are smaller than before. They replace larger offsets of
    /// followers.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub set_back: BTreeMap<String, BTreeSet<i32>>,
}

impl OffsetChanges {
    pub fn sets_back(&self) -> bool {
        !self.set_back.is_empty()
    }

    pub fn is_empty(&self) -> bool {
        self.removed_topics.is_empty()
            && self.removed_groups.is_empty()
            && self.offset_table.is_empty()
    }
}

/// Java: `ConsumerOrderInfoManager.OrderInfo`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct OrderInfo {
    /// The client's id of the attempt. The client may repeat the attempt and gets the same
    /// messages.
    #[serde(rename = "a", skip_serializing_if = "Option::is_none")]
    pub attempt_id: Option<String>,
    /// Bit `i`: message `i` is acknowledged.
    #[serde(rename = "cm")]
    pub acked: i64,
    #[serde(rename = "i", skip_serializing_if = "Option::is_none")]
    pub invisible_time: Option<i64>,
    #[serde(rename = "l")]
    pub last_popped: i64,
    /// The first queue offset, then the differences from it.
    #[serde(rename = "o")]
    pub offsets: Vec<i64>,
    /// How often each message was delivered before, by queue offset.
    #[serde(rename = "oc", skip_serializing_if = "Option::is_none")]
    pub counts: Option<BTreeMap<i64, i32>>,
    /// When each message becomes visible again, by queue offset. Only for messages whose time was
    /// changed.
    #[serde(rename = "ot", skip_serializing_if = "Option::is_none")]
    pub visible_at: Option<BTreeMap<i64, i64>>,
    #[serde(rename = "popTime")]
    pub pop_time: i64,
}

/// The end of the log when the broker began to serve after a possible loss, at a start or a change
/// of roles.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Loss {
    pub log_end: u64,
    pub began: i64,
}

/// The names of the entries that have changed.
#[derive(Debug, Default)]
pub struct Journal {
    is_kept: bool,
    names: BTreeSet<String>,
    /// Every entry whose name sorts after this one also counts as changed.
    rest: Option<String>,
}

/// A range of a table, by name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Span {
    after: String,
    /// `None`: to the end of the table.
    until: Option<String>,
}

impl Span {
    pub fn has(&self, name: &str) -> bool {
        *name > *self.after && self.until.as_deref().is_none_or(|until| name <= until)
    }
}

impl Journal {
    /// The caller notes all names of the table next. Followers delete the other entries.
    pub fn of_whole_table() -> Self {
        Self { is_kept: true, names: BTreeSet::new(), rest: Some(String::new()) }
    }

    pub fn is_kept(&self) -> bool {
        self.is_kept
    }

    /// Returns false if changes are not recorded.
    pub fn note(&mut self, name: &str) -> bool {
        if self.is_kept {
            self.names.insert(name.to_owned());
        }
        self.is_kept
    }

    /// Whether an entry whose name has this prefix, and for which `holds` returns true, may have
    /// changed.
    pub fn has_any(&self, prefix: &str, holds: impl Fn(&str) -> bool) -> bool {
        let from = self.names.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        let mut here = from.take_while(|name| name.starts_with(prefix));
        self.rest.is_some() || here.any(|name| holds(name))
    }

    pub fn is_empty(&self) -> bool {
        self.names.is_empty() && self.rest.is_none()
    }

    /// Takes the first `most` names, and the range of the table in which these are all the entries.
    fn take(&mut self, most: usize) -> (Vec<String>, Option<Span>) {
        let names: Vec<String> = self.names.iter().take(most).cloned().collect();
        self.names.retain(|name| names.binary_search(name).is_err());
        let Some(after) = self.rest.take() else { return (names, None) };
        let until = if self.names.is_empty() { None } else { names.last().cloned() };
        if until.as_ref().is_some_and(|until| *until <= after) {
            // These names were taken before, and have changed again since.
            self.rest = Some(after);
            return (names, None);
        }
        self.rest.clone_from(&until);
        (names, Some(Span { after, until }))
    }

    /// Notes changes again that could not be written to the log.
    pub fn put_back<C>(&mut self, taken: &TableChanges<C>) {
        for name in taken.entries.keys() {
            self.note(name);
        }
        if let Some(span) = taken.all_of.as_ref().filter(|_| self.is_kept) {
            self.rest = Some(span.after.clone());
        }
    }
}

/// Changed entries of a table, with the table's version; `None`: deleted.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TableChanges<C> {
    /// The default for tables without versions.
    #[serde(default, skip_serializing_if = "is_default")]
    pub version: DataVersion,
    pub entries: BTreeMap<String, Option<C>>,
    /// The range in which `entries` are all the entries. A new leader sets this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub all_of: Option<Span>,
}

fn is_default(version: &DataVersion) -> bool {
    *version == DataVersion::default()
}

impl<C> TableChanges<C> {
    /// Takes at most `most` of the changes.
    pub fn take(
        version: DataVersion,
        journal: &mut Journal,
        most: usize,
        entry: impl Fn(&str) -> Option<C>,
    ) -> Self {
        let (names, all_of) = journal.take(most);
        let entries = names.into_iter().map(|name| (entry(&name), name));
        Self { version, entries: entries.map(|(entry, name)| (name, entry)).collect(), all_of }
    }

    /// Whether these changes delete the entry.
    pub fn drops(&self, name: &str) -> bool {
        self.all_of.as_ref().is_some_and(|span| span.has(name)) && !self.entries.contains_key(name)
    }

    pub fn if_any(self) -> Option<Self> {
        (!self.entries.is_empty() || self.all_of.is_some()).then_some(self)
    }
}
