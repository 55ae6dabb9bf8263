//! The epochs of a log in controller mode. They say which master wrote which part of the log (Java:
//! `EpochFileCache`).

use std::fmt::Write;

use crate::checksum;

/// The most epochs of a log. A Java master cannot send more.
pub(crate) const EPOCHS_MAX: usize = 1000;

/// The physical offset at which the master of an epoch began to write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochStart {
    pub epoch: i32,
    pub start: u64,
}

/// The epochs of a log, oldest first. An epoch ends where the next one starts, and may be empty.
/// Records from before controller mode lie before the first epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Epochs(Vec<EpochStart>);

impl FromIterator<EpochStart> for Epochs {
    fn from_iter<I: IntoIterator<Item = EpochStart>>(entries: I) -> Self {
        let mut epochs = Self::default();
        entries.into_iter().for_each(|entry| epochs.begin(entry.epoch, entry.start));
        epochs
    }
}

impl Epochs {
    pub fn entries(&self) -> &[EpochStart] {
        &self.0
    }

    pub fn last(&self) -> Option<i32> {
        self.0.last().map(|entry| entry.epoch)
    }

    /// Adds an epoch, and removes the entries that cannot come before it.
    pub fn begin(&mut self, epoch: i32, start: u64) {
        while self.0.pop_if(|last| last.epoch >= epoch || last.start > start).is_some() {}
        if self.0.len() == EPOCHS_MAX {
            self.0.remove(0);
        }
        self.0.push(EpochStart { epoch, start });
        assert!(self.0.len() <= EPOCHS_MAX, "the epochs do not fit into a handshake");
    }

    /// The entries of a copy of this log that ends at `end`.
    pub fn until(&self, end: u64) -> &[EpochStart] {
        &self.0[..self.0.partition_point(|entry| entry.start <= end)]
    }

    /// Removes the epochs that start after `end`.
    pub fn truncate(&mut self, end: u64) {
        self.0.truncate(self.until(end).len());
    }

    /// Removes the epochs that end before `min`, the first offset of the log.
    pub fn expire(&mut self, min: u64) {
        let started = self.0.partition_point(|entry| entry.start < min);
        self.0.drain(..started.saturating_sub(1));
    }

    /// Each epoch with its end, in a log that ends at `end`.
    pub fn with_ends(&self, end: u64) -> impl Iterator<Item = (EpochStart, u64)> {
        let ends = self.0.iter().skip(1).map(move |next| next.start.min(end)).chain([end]);
        self.0.iter().copied().zip(ends)
    }

    /// The offset up to which two logs are equal: the smaller end of their newest common epoch.
    /// `None` if they have no common epoch.
    pub fn common_end(&self, end: u64, other: &Self, other_end: u64) -> Option<u64> {
        let common = self.with_ends(end).filter_map(|(own, own_end)| {
            let (_, end) = other.with_ends(other_end).find(|(entry, _)| *entry == own)?;
            Some(end.min(own_end))
        });
        common.last()
    }

    /// The epoch of the last record, and the end of the log. A log with a greater rank has every
    /// confirmed record of a log with a smaller rank.
    pub fn rank(&self, end: u64) -> (Option<i32>, u64) {
        (self.0.iter().rfind(|entry| entry.start < end).map(|entry| entry.epoch), end)
    }

    /// The content of the epoch file: the number of entries, their CRC, and `epoch-start` for each.
    pub fn to_text(&self) -> String {
        let mut lines = String::new();
        for EpochStart { epoch, start } in &self.0 {
            let _ = writeln!(lines, "{epoch}-{start}");
        }
        format!("{}\n{}\n{lines}", self.0.len(), crc(&lines))
    }

    /// Reads an epoch file. `None` if it is damaged. As in Java, a CRC of 0 is not checked.
    pub fn from_text(text: &str) -> Option<Self> {
        let (count, rest) = text.split_once('\n')?;
        let (sum, lines) = rest.split_once('\n')?;
        let entry = |line: &str| {
            let (epoch, start) = line.split_once('-')?;
            Some(EpochStart { epoch: epoch.parse().ok()?, start: start.parse().ok()? })
        };
        let is_whole = count.trim().parse() == Ok(lines.lines().count())
            && [0, crc(lines)].contains(&sum.trim().parse().ok()?);
        lines.lines().map(entry).collect::<Option<Self>>().filter(|_| is_whole)
    }
}

fn crc(lines: &str) -> u32 {
    checksum(lines.as_bytes()) & 0x7fff_ffff
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epochs(entries: &[(i32, u64)]) -> Epochs {
        entries.iter().map(|&(epoch, start)| EpochStart { epoch, start }).collect()
    }

    #[test]
    fn logs_part_at_the_smaller_end_of_their_newest_common_epoch() {
        let master = epochs(&[(1, 0), (3, 100), (4, 100), (6, 300)]);
        let common = |own: &[_], end| epochs(own).common_end(end, &master, 400);
        assert_eq!(common(&[(1, 0)], 50), Some(50));
        assert_eq!(common(&[(1, 0)], 150), Some(100));
        assert_eq!(common(&[(1, 0), (2, 80)], 500), Some(80));
        assert_eq!(common(&[(1, 0), (3, 100)], 120), Some(100));
        assert_eq!(common(&[(4, 100), (6, 300)], 450), Some(400));
        assert_eq!(common(&[(1, 7)], 50), None);
    }

    #[test]
    fn an_empty_epoch_does_not_raise_the_rank() {
        assert!(epochs(&[(1, 0), (2, 0)]).rank(0) < epochs(&[(1, 0)]).rank(10));
        assert!(epochs(&[(1, 0), (2, 5)]).rank(6) > epochs(&[(1, 0)]).rank(10));
    }

    #[test]
    fn epochs_follow_both_ends_of_the_log() {
        let mut all = epochs(&[(1, 0), (2, 100), (3, 200), (4, 300)]);
        all.expire(150);
        all.truncate(200);
        assert_eq!(all, epochs(&[(2, 100), (3, 200)]));
    }

    #[test]
    fn a_damaged_file_is_noticed() {
        let all = epochs(&[(1, 0), (5, 1829)]);
        let text = all.to_text();
        assert_eq!(Epochs::from_text(&text), Some(all));
        assert_eq!(Epochs::from_text(&text.replace("1829", "1828")), None);
        assert!((0..text.len()).all(|len| Epochs::from_text(&text[..len]).is_none()));
    }
}
