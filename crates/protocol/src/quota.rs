//! Shares scarce resources between clients: waiting pulls, buffered bytes, handshakes, threads.
//!
//! While there is enough, nobody is counted, so this costs ordinary requests nothing. One client alone
//! may use nearly everything. When a resource is used up, [`evict`] selects the parts to free: the
//! oldest parts of the client that holds the most. Some resources cannot be taken back, such as popped
//! messages. For them, [`may_take`] refuses requests early.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::fmt;
use std::hash::Hash;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex};

use bytes::Bytes;

use crate::memory;
use crate::sync::lock;

/// The client that uses a resource: its user if it signs its requests, otherwise its address.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum QuotaOwner {
    User(Arc<str>),
    Address(IpAddr),
}

impl QuotaOwner {
    /// All addresses of an IPv6 network of 64 bits are one holder, because networks of that size are
    /// given to single customers.
    pub fn at(ip: IpAddr) -> Self {
        Self::Address(match ip.to_canonical() {
            IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
            ip => ip,
        })
    }
}

impl fmt::Display for QuotaOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(name) => write!(f, "User:{name}"),
            Self::Address(ip) => ip.fmt(f),
        }
    }
}

/// A part of the resource that a holder uses.
#[derive(Clone, Debug)]
pub struct QuotaUsage<K, I> {
    pub holder: K,
    pub amount: u64,
    /// Any clock: the smallest goes first.
    pub since: u64,
    pub id: I,
}

/// Returns how much to free at a time. Searching the whole table for each single part would be slow.
pub fn room(whole: u64) -> u64 {
    (whole / 16).max(1)
}

/// Returns the parts to free so that `wanted` becomes free. The largest holder loses parts first.
pub fn evict<K: Clone + Eq + Hash, I>(
    parts: impl IntoIterator<Item = QuotaUsage<K, I>>,
    wanted: u64,
) -> Vec<QuotaUsage<K, I>> {
    let mut holders: HashMap<K, (u64, Vec<QuotaUsage<K, I>>)> = HashMap::new();
    for part in parts {
        let (amount, held) = holders.entry(part.holder.clone()).or_default();
        *amount += part.amount;
        held.push(part);
    }
    let mut holders: Vec<_> = holders.into_values().collect();
    for (_, held) in &mut holders {
        held.sort_by_key(|part| Reverse(part.since));
    }
    let amounts = holders.iter().enumerate().map(|(at, (amount, _))| (*amount, at));
    let mut largest: BinaryHeap<(u64, usize)> = amounts.collect();
    let (mut gone, mut free) = (Vec::new(), 0);
    while free < wanted
        && let Some((amount, at)) = largest.pop()
    {
        if let Some(oldest) = holders[at].1.pop() {
            free += oldest.amount;
            largest.push((amount - oldest.amount, at));
            gone.push(oldest);
        }
    }
    gone
}

/// A holder may have this many times the free part.
const FAIR_SHARE_FACTOR: u64 = 7;

/// Returns true if a holder with `own` parts may take one more. `taken` parts of `whole` are in use.
///
/// A single holder gets up to seven eighths. Two holders get less than half each. Something always
/// remains for the next client.
pub fn may_take(whole: u64, taken: u64, own: u64) -> bool {
    own < whole.saturating_sub(taken).saturating_mul(FAIR_SHARE_FACTOR)
}

/// Under memory pressure, only this part of a table counts as free.
const RESERVE_SHARE: u64 = 128;

/// The present limit of a table in memory, for [`may_take`]. `taken` parts of `whole` are in use.
///
/// Under [memory pressure](memory::is_under_pressure), each table is nearly full. A holder with less than
/// a twentieth of `whole` still gets more, so that the one who has filled the memory stops nobody else.
pub fn table_limit(whole: u64, taken: u64) -> u64 {
    if memory::is_under_pressure() { whole.min(taken + whole / RESERVE_SHARE) } else { whole }
}

/// Counts how much of a resource each holder has, for [`may_take`].
#[derive(Clone, Debug, Default)]
pub struct FairQuota(Arc<Mutex<QuotaCounts>>);

#[derive(Debug, Default)]
struct QuotaCounts {
    taken: u64,
    by_holder: HashMap<QuotaOwner, u64>,
}

impl FairQuota {
    /// Returns true if `holder` may take `more` parts of `whole`.
    pub fn has_room(&self, whole: u64, holder: &QuotaOwner, more: u64) -> bool {
        let (taken, own) = self.taken_and_own(holder);
        more.checked_sub(1).is_none_or(|rest| may_take(whole, taken + rest, own + rest))
    }

    /// Like [`has_room`](Self::has_room), for a table in memory. See [`table_limit`].
    pub fn may_grow(&self, whole: u64, holder: &QuotaOwner, more: u64) -> bool {
        let (taken, _) = self.taken_and_own(holder);
        more == 0 || self.has_room(table_limit(whole, taken + more), holder, more)
    }

    /// See [`table_limit`].
    pub fn table_limit(&self, whole: u64) -> u64 {
        let taken = lock(&self.0).taken;
        table_limit(whole, taken)
    }

    /// The parts of all holders, and those of `holder`.
    pub fn taken_and_own(&self, holder: &QuotaOwner) -> (u64, u64) {
        let counts = lock(&self.0);
        (counts.taken, counts.by_holder.get(holder).copied().unwrap_or(0))
    }

    /// The holder with the most parts. This visits all holders.
    pub fn largest(&self) -> Option<QuotaOwner> {
        let counts = lock(&self.0);
        counts.by_holder.iter().max_by_key(|(_, own)| **own).map(|(holder, _)| holder.clone())
    }

    /// Counts `amount` for `holder` until the result is dropped.
    pub fn take(&self, holder: QuotaOwner, amount: u64) -> QuotaPermit {
        let mut share = QuotaPermit { of: self.clone(), holder, amount: 0 };
        share.set(amount);
        share
    }
}

/// An amount that is counted in [`FairQuota`].
#[derive(Debug)]
pub struct QuotaPermit {
    of: FairQuota,
    holder: QuotaOwner,
    amount: u64,
}

impl QuotaPermit {
    pub fn holder(&self) -> &QuotaOwner {
        &self.holder
    }

    pub fn amount(&self) -> u64 {
        self.amount
    }

    pub fn set(&mut self, amount: u64) {
        let before = std::mem::replace(&mut self.amount, amount);
        let mut counts = lock(&self.of.0);
        counts.taken = counts.taken - before + amount;
        let own = counts.by_holder.entry(self.holder.clone()).or_default();
        *own = *own - before + amount;
        if *own == 0 {
            counts.by_holder.remove(&self.holder);
        }
    }
}

impl Drop for QuotaPermit {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// The same bytes, which keep `reservation` until their last part is dropped.
pub fn keeping(bytes: Bytes, reservation: impl Send + 'static) -> Bytes {
    struct ReservedBytes<R> {
        bytes: Bytes,
        _reservation: R,
    }
    impl<R> AsRef<[u8]> for ReservedBytes<R> {
        fn as_ref(&self) -> &[u8] {
            &self.bytes
        }
    }
    Bytes::from_owner(ReservedBytes { bytes, _reservation: reservation })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(held: &[(&'static str, u64)]) -> Vec<QuotaUsage<&'static str, usize>> {
        let part = |(id, &(holder, amount)): (usize, &(&'static str, u64))| QuotaUsage {
            holder,
            amount,
            since: id as u64,
            id,
        };
        held.iter().enumerate().map(part).collect()
    }

    #[test]
    fn the_largest_holder_gives_its_oldest_parts_until_another_is_larger() {
        let held = [("a", 5), ("b", 4), ("a", 5), ("a", 1), ("b", 4), ("c", 1)];
        let gone = |wanted| {
            let gone = evict(parts(&held), wanted);
            gone.iter().map(|part| part.id).collect::<Vec<_>>()
        };
        assert_eq!(gone(1), [0]);
        assert_eq!(gone(6), [0, 1]);
        assert_eq!(gone(10), [0, 1, 2]);
        assert_eq!(gone(100).len(), held.len(), "there is no more");
        assert!(gone(0).is_empty());
    }

    #[test]
    fn one_alone_gets_nearly_everything_and_two_less_than_a_half_each() {
        let fill = |holders: usize| {
            let mut held = vec![0; holders];
            while let Some(at) =
                (0..holders).find(|&at| may_take(1600, held.iter().sum(), held[at]))
            {
                held[at] += 1;
            }
            held
        };
        assert_eq!(fill(1), [1400]);
        let two = fill(2);
        assert!(two.iter().sum::<u64>() < 1600, "{two:?}");
        assert!(may_take(1600, two.iter().sum(), 0), "{two:?}");
    }

    #[test]
    fn a_network_of_a_customer_is_one_holder() {
        let at = |text: &str| QuotaOwner::at(text.parse().expect("an address"));
        assert_eq!(at("2001:db8::1"), at("2001:db8::ffff:0:1"));
        assert_ne!(at("2001:db8::1"), at("2001:db8:0:1::1"));
        assert_eq!(at("::ffff:10.0.0.1"), at("10.0.0.1"));
        assert_ne!(at("10.0.0.2"), at("10.0.0.1"));
    }

    #[test]
    fn a_share_counts_until_it_is_dropped() {
        let shares = FairQuota::default();
        let [ann, eve] = ["ann", "eve"].map(|name| QuotaOwner::User(name.into()));
        assert!(shares.has_room(1600, &eve, 1400) && !shares.has_room(1600, &eve, 1401));
        let share = shares.take(eve.clone(), 1400);
        assert!(!shares.has_room(1600, &eve, 1) && shares.has_room(1600, &ann, 100));
        drop(share);
        assert!(shares.has_room(1600, &eve, 1400) && lock(&shares.0).by_holder.is_empty());
    }
}
