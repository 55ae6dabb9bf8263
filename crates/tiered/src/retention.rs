//! The retention times of a folder: how long its masters want the objects to stay.
//!
//! They are in the bucket, so that no single process can shorten them at once. A topic can be deleted by
//! mistake, a key can be wrong, and a copy of a store can run with other settings.
//!
//! ```text
//! retention/MILLIS-0.keep        a master wants or has wanted this time
//! retention/MILLIS-TIME.ending   at TIME, a master has wanted a shorter one
//! ```

use skua_coverage::PastBug;
use skua_protocol::Millis;

use crate::bucket::ListedObject;
use crate::error::Result;
use crate::objects::ObjectClient;

const RETENTION_FOLDER: &str = "retention";
/// The retention time of a broker without `tieredStoreFileReservedTime`.
pub(crate) const UNLIMITED_RETENTION_MS: i64 = i64::MAX;
/// A retention time ends this long after a master has first wanted a shorter one. Then a mistake on Friday
/// can still be undone on Monday.
const RETENTION_GRACE_MS: i64 = 4 * 24 * 3_600_000;

struct RetentionEntry {
    name: String,
    keep_ms: i64,
    /// When the grace period began, by the later one of two clocks. `None` for a `.keep` object.
    ending_since: Option<Millis>,
}

impl RetentionEntry {
    fn parse(ListedObject { name, modified, .. }: ListedObject) -> Option<Self> {
        let (keep_ms, rest) = name.split_once('-')?;
        let ending_since = match rest.split_once('.')? {
            ("0", "keep") => None,
            (since, "ending") => Some(Millis(since.parse().ok()?).max(modified)),
            _ => return None,
        };
        Some(Self { keep_ms: keep_ms.parse().ok()?, ending_since, name })
    }
}

pub(crate) struct AgreedRetention {
    /// The time that this master wants.
    pub wanted_ms: i64,
    /// The time that counts now, which is the longest one in the folder.
    pub keep_ms: i64,
    /// When the longer times have ended, if there are any.
    pub grace_end: Option<Millis>,
}

/// Records that this master wants objects to stay for `wanted_ms`. `has_indexes`: the folder has objects that
/// could expire.
pub(crate) async fn agree(
    objects: &ObjectClient,
    writer: &str,
    wanted_ms: i64,
    has_indexes: bool,
) -> Result<AgreedRetention> {
    let listed = objects.list_folder(RETENTION_FOLDER).await?;
    let (endings, mut keeps): (Vec<_>, Vec<_>) = listed
        .into_iter()
        .filter_map(RetentionEntry::parse)
        .partition(|it| it.ending_since.is_some());
    // The times are lost, and a master may have wanted any.
    if keeps.is_empty() && has_indexes {
        let name = format!("{UNLIMITED_RETENTION_MS}-0.keep");
        objects.put_empty(RETENTION_FOLDER, &name).await?;
        keeps.push(RetentionEntry { name, keep_ms: UNLIMITED_RETENTION_MS, ending_since: None });
    }
    let is_longer = |ms: i64| ms > wanted_ms && keeps.iter().any(|it| it.keep_ms == ms);
    for ending in endings.iter().filter(|it| !is_longer(it.keep_ms)) {
        objects.delete_in(RETENTION_FOLDER, &ending.name).await?;
    }
    if keeps.iter().all(|it| it.keep_ms != wanted_ms) {
        objects.put_empty(RETENTION_FOLDER, &format!("{wanted_ms}-0.keep")).await?;
    }
    let mut agreed = AgreedRetention { wanted_ms, keep_ms: wanted_ms, grace_end: None };
    let now = objects.host.now();
    for RetentionEntry { name, keep_ms, .. } in keeps.iter().filter(|it| it.keep_ms != wanted_ms) {
        let own = endings.iter().filter(|it| it.keep_ms == *keep_ms);
        let since = own.filter_map(|it| it.ending_since).max();
        let has_ended = match since {
            _ if *keep_ms < wanted_ms || PastBug::NoRetentionGrace.is_planted() => true,
            // Both clocks must agree, so that one wrong clock cannot end the grace period.
            Some(since) => {
                now.since(since) > RETENTION_GRACE_MS
                    && objects.probe(writer).await?.since(since) > RETENTION_GRACE_MS
            }
            None => {
                objects.put_empty(RETENTION_FOLDER, &format!("{keep_ms}-{}.ending", now.0)).await?;
                skua_coverage::warn!(
                    from = in_hours(*keep_ms),
                    to = in_hours(wanted_ms),
                    "the time to keep messages has become shorter. The object store deletes by the new \
                     time only after {} hours. If that is a mistake, undo it or restore before then",
                    in_hours(RETENTION_GRACE_MS)
                );
                false
            }
        };
        if has_ended {
            objects.delete_in(RETENTION_FOLDER, name).await?;
        } else {
            agreed.keep_ms = agreed.keep_ms.max(*keep_ms);
            agreed.grace_end =
                agreed.grace_end.max(Some(since.unwrap_or(now).plus(RETENTION_GRACE_MS)));
        }
    }
    Ok(agreed)
}

fn in_hours(ms: i64) -> String {
    if ms == UNLIMITED_RETENTION_MS { "for ever".to_owned() } else { (ms / 3_600_000).to_string() }
}
