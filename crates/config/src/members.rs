//! The members of a group that elects its master, as `dLegerPeers` lists them.

use crate::addresses;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftPeer {
    /// 1 for `n1`.
    pub number: u64,
    pub address: String,
}

/// Reads the number of an id such as `n0`.
pub fn number(id: &str) -> Result<u64, String> {
    let digits = id.strip_prefix(|first: char| first.is_ascii_alphabetic());
    let number = digits.and_then(|digits| digits.parse().ok()).filter(|number| *number < 1000);
    number.ok_or_else(|| format!("`{id}` is not a letter and a number, such as n0"))
}

/// Reads `n0-host:port;n1-host:port`.
pub fn parse(list: &str) -> Result<Vec<RaftPeer>, String> {
    let mut members = Vec::<RaftPeer>::new();
    for part in addresses::split(list) {
        let split = part.split_once('-').filter(|(_, address)| addresses::is_valid(address));
        let (id, address) = split.ok_or_else(|| format!("`{part}` is not id-host:port"))?;
        let number = number(id)?;
        if members.iter().any(|other| other.number == number) {
            return Err(format!("two members are n{number}"));
        }
        if members.iter().any(|other| other.address == address) {
            return Err(format!("two members are at {address}"));
        }
        members.push(RaftPeer { number, address: address.to_owned() });
    }
    Ok(members)
}

/// A difference between `dLegerPeers` and the real members. After the first start, the key sets
/// only their addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembershipDiff {
    pub problem: String,
    pub advice: String,
}

/// Compares the `listed` members with the `real` ones. `options` are the options with which
/// `skua raft` finds the group.
pub fn differences(listed: &[RaftPeer], real: &[RaftPeer], options: &str) -> Vec<MembershipDiff> {
    let mut found = Vec::new();
    for RaftPeer { number, address } in listed {
        let add = format!("`skua raft add {options} n{number} {address}`");
        match real.iter().find(|member| member.number == *number) {
            None => found.push(MembershipDiff {
                problem: format!(
                    "n{number} is in dLegerPeers but not in the group, so it has no copy"
                ),
                advice: format!("run {add}, or take n{number} out of dLegerPeers"),
            }),
            Some(RaftPeer { address: used, .. }) if used != address => found.push(MembershipDiff {
                problem: format!(
                    "dLegerPeers has {address} for n{number}, but the group uses {used}"
                ),
                advice: format!(
                    "write the address of n{number} into dLegerPeers of all members, and restart \
                     those whose file has changed"
                ),
            }),
            Some(_) => {}
        }
    }
    for RaftPeer { number, address } in real {
        if listed.iter().all(|member| member.number != *number) {
            found.push(MembershipDiff {
                problem: format!("n{number} is in the group but not in dLegerPeers"),
                advice: format!(
                    "add n{number}-{address} to dLegerPeers, or run `skua raft remove {options} n{number}`"
                ),
            });
        }
    }
    found
}
