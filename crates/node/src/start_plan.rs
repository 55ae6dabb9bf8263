//! Decides how a broker starts. The facts are read first, so that the decision needs no disk and no network.
//!
//! Some facts exist only after an earlier step. So [`StorePlan::of`] decides before the store opens,
//! [`StartPlan::of`] after that, and [`EpochClaim::decide`] when the tables are read.

use std::path::Path;

use skua_config::{BrokerRole, Settings};
use skua_protocol::Millis;
use skua_raft::LostWrites;

use crate::last_run::{RunFacts, Verdict};
use crate::refill::StoreRequests;
use crate::replication::from_slaves::{MissingLog, SlaveFacts};
use crate::replication::pair_epoch::{OtherMaster, PeerEpochs};

/// The role in the configuration file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConfiguredRole {
    Master,
    Slave,
    RaftMember,
    Controlled,
}

impl ConfiguredRole {
    pub(crate) fn of(settings: &Settings) -> Self {
        match settings.store.broker_role {
            _ if settings.store.enable_dleger_commit_log => Self::RaftMember,
            _ if settings.broker.enable_controller_mode => Self::Controlled,
            BrokerRole::Slave => Self::Slave,
            BrokerRole::AsyncMaster | BrokerRole::SyncMaster => Self::Master,
        }
    }
}

/// The change of a store before it opens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StorePlan<'a> {
    Keep,
    /// The broker's role has changed since its requests, and its log is the valid one now.
    DropRequests,
    Truncate {
        offset: &'a str,
        why: &'a str,
    },
    SetAside {
        folder: &'a str,
        why: &'a str,
    },
}

impl<'a> StorePlan<'a> {
    pub(crate) fn of(role: ConfiguredRole, requests: &'a StoreRequests) -> Self {
        let is_slave = matches!(role, ConfiguredRole::Slave | ConfiguredRole::Controlled);
        let is_member = role == ConfiguredRole::RaftMember && requests.is_of_member;
        let ends =
            |text: &'a str| (text.lines().next().unwrap_or(""), text.lines().last().unwrap_or(""));
        match (requests.refill.as_deref().map(ends), requests.cut.as_deref().map(ends)) {
            (Some((folder, why)), _) if is_slave || is_member => Self::SetAside { folder, why },
            (_, Some((offset, why))) if is_slave => Self::Truncate { offset, why },
            (None, None) => Self::Keep,
            _ => Self::DropRequests,
        }
    }
}

/// Everything that steers the start of a broker whose store is open.
#[derive(Clone, Debug)]
pub(crate) struct StartFacts {
    pub role: ConfiguredRole,
    pub run: RunFacts,
    pub is_log_empty: bool,
    pub log_file_size: u64,
    /// RocketMQ or Skua 0.2.0 has run on this store after this version.
    pub was_used_by_other: bool,
    /// The store has the files of a Raft group, so RocketMQ cannot open it.
    pub has_raft_state: bool,
    /// An operator has created `config/useFiles`.
    pub asks_for_files: bool,
    /// Only a configured master reads these.
    pub slaves: SlaveFacts,
    pub epochs: PeerEpochs,
}

/// How a broker gets its first role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FirstStep {
    Lead,
    /// The broker completes its log from its slaves, and leads then.
    AskSlaves(MissingLog),
    Follow,
    AwaitElection,
    /// Like `AwaitElection`, but the log of this former master becomes the start of a new group's log.
    FoundGroup,
}

/// The right of a configured master to its role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mandate {
    /// It goes on in the epoch of its log.
    Incumbent,
    /// An operator has made a slave or a restored store of a pair the master.
    Promoted,
    Replaced,
}

/// A configured master, with the epoch that its tables had at the start.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EpochClaim {
    pub mandate: Mandate,
    pub own: i64,
    /// False if the tables are not from the log. A later epoch at a slave may then be this master's own.
    pub is_logged: bool,
}

impl EpochClaim {
    /// The epoch that the master begins; `None` if it goes on in its own.
    pub(crate) fn decide(self, peers: PeerEpochs, now: Millis) -> Result<Option<i64>, OtherMaster> {
        let own = Some(self.own);
        // The 2 skips a handover whose first record has not come here. The clock orders two promotions
        // that know nothing of each other.
        let next =
            own.max(peers.of_any).max(peers.listed).map(|last| last.saturating_add(2).max(now.0));
        match self.mandate {
            // The running master may have acknowledged messages which this broker lacks.
            Mandate::Promoted if peers.of_master >= own => Err(OtherMaster::Runs),
            Mandate::Promoted => Ok(next),
            Mandate::Incumbent if peers.listed > own.max(peers.of_any) => {
                Err(OtherMaster::IsListed)
            }
            Mandate::Incumbent if peers.of_any <= own => Ok(None),
            Mandate::Incumbent if peers.of_master <= own && !self.is_logged => Ok(next),
            Mandate::Incumbent | Mandate::Replaced => Err(OtherMaster::IsLater),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StartPlan {
    /// How the last run has ended.
    pub last_run: &'static str,
    pub verdict: Verdict,
    /// The store has all writes of its last run, also the high watermark, which is never synced.
    pub has_all_writes: bool,
    pub tables_from_files: bool,
    pub first_step: FirstStep,
    /// `None` unless the broker is a configured master.
    pub mandate: Option<Mandate>,
    /// The first sends wait for the slaves, which have lost their connections in the crash.
    pub awaits_slaves: bool,
}

impl StartPlan {
    pub(crate) fn of(facts: &StartFacts) -> Self {
        let StartFacts { role, is_log_empty, was_used_by_other, has_raft_state, .. } = *facts;
        let (run, judged) = (&facts.run, facts.run.judge());
        let is_first_start = run.record.is_none() && is_log_empty && !was_used_by_other;
        let is_cut = run.shortest_log_file.is_some_and(|len| len < facts.log_file_size);
        let (verdict, last_run) = match judged.verdict {
            _ if role == ConfiguredRole::Slave => (Verdict::Slave, judged.cause),
            // A start writes `lastRun` before it serves anybody.
            _ if is_first_start => (Verdict::Complete, "none"),
            // The file describes an earlier run than that one.
            _ if was_used_by_other && judged.lost != LostWrites::None => {
                (Verdict::MayHaveLost, "a crash of another server")
            }
            // After a crash, no checksum says how far that file went. The index of a Raft member does.
            Verdict::Complete if is_cut && run.was_killed && !has_raft_state => {
                (Verdict::MayHaveLost, "a crash, and a file of the commit log is too short")
            }
            verdict => (verdict, judged.cause),
        };
        let first_step = match role {
            ConfiguredRole::Master => facts
                .slaves
                .missing_log(is_log_empty, verdict)
                .map_or(FirstStep::Lead, FirstStep::AskSlaves),
            ConfiguredRole::Slave => FirstStep::Follow,
            ConfiguredRole::RaftMember if !has_raft_state && !is_log_empty => FirstStep::FoundGroup,
            ConfiguredRole::RaftMember | ConfiguredRole::Controlled => FirstStep::AwaitElection,
        };
        let is_restored = run.record.as_ref().is_some_and(|text| text.trim() == "restored");
        let mandate = match verdict {
            Verdict::Replaced => Mandate::Replaced,
            Verdict::Slave => Mandate::Promoted,
            _ if is_restored && (facts.slaves.noted.is_some() || facts.slaves.answered > 0) => {
                Mandate::Promoted
            }
            _ => Mandate::Incumbent,
        };
        Self {
            mandate: (role == ConfiguredRole::Master).then_some(mandate),
            last_run,
            verdict,
            has_all_writes: judged.lost == LostWrites::None && !was_used_by_other,
            tables_from_files: facts.asks_for_files || was_used_by_other && !has_raft_state,
            first_step,
            awaits_slaves: run.was_killed && facts.slaves.answered > 0,
        }
    }

    pub(crate) fn missing_log(&self) -> Option<MissingLog> {
        let FirstStep::AskSlaves(missing) = self.first_step else { return None };
        Some(missing)
    }

    pub(crate) fn log(&self, root: &Path) {
        let Self { last_run, verdict, first_step, mandate, .. } = *self;
        let tables = if self.tables_from_files { "files" } else { "log" };
        tracing::info!(last_run, ?verdict, tables, ?first_step, ?mandate, "start plan");
        if verdict == Verdict::MayHaveLost {
            skua_coverage::warn!(
                last_run,
                "the commit log may lack messages that consumers have seen"
            );
        } else if verdict == Verdict::Copied {
            skua_coverage::warn!(
                file = %root.join(skua_store::LAST_RUN_FILE).display(),
                "the store is a copy. Before you start an older copy, write `restored` into this file, \
                 because running consumers can skip messages otherwise"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ConfiguredRole as Role;
    use super::FirstStep::*;
    use super::MissingLog::*;
    use super::Verdict::*;
    use super::*;

    /// Each word changes the facts of a broker with messages that was stopped in order.
    fn plan(role: Role, words: &str) -> StartPlan {
        let has = |word: &str| words.split(' ').any(|it| it == word);
        let verdict = if has("was-slave") {
            "slave"
        } else if has("replaced") {
            "replaced"
        } else {
            "whole"
        };
        let flush = if has("sync") { "flushed" } else { "unflushed" };
        StartPlan::of(&StartFacts {
            role,
            run: RunFacts {
                record: (!has("no-lastRun")).then(|| {
                    if has("restored") {
                        "restored\n".to_owned()
                    } else {
                        format!("1 cache 0 {flush} {verdict}")
                    }
                }),
                identity: has("copy").into(),
                page_cache: Some(if has("boot") { "new" } else { "cache" }.to_owned()),
                was_killed: has("abort"),
                has_sync_failed: has("disk-failed"),
                shortest_log_file: Some(if has("short") { 1 } else { 100 }),
            },
            is_log_empty: has("empty"),
            log_file_size: 100,
            was_used_by_other: has("java"),
            has_raft_state: has("raft"),
            asks_for_files: has("useFiles"),
            epochs: PeerEpochs::default(),
            slaves: SlaveFacts {
                is_filling: has("filling"),
                noted: has("members").then_some(1),
                are_known: (!has("no-namesrv")).then(|| has("hadSlaves")),
                answered: has("answers").into(),
                ahead: has("ahead").into(),
            },
        })
    }

    #[test]
    fn the_facts_decide_the_verdict_and_the_first_step() {
        let cases = [
            (Role::Master, "boot", Complete, Lead),
            (Role::Master, "empty no-lastRun abort", Complete, Lead),
            (Role::Master, "no-lastRun abort", MayHaveLost, Lead),
            (Role::Master, "sync abort boot", Complete, Lead),
            (Role::Master, "sync abort boot java", MayHaveLost, Lead),
            (Role::Master, "disk-failed", MayHaveLost, Lead),
            (Role::Master, "abort members", Complete, Lead),
            (Role::Master, "abort boot members", MayHaveLost, AskSlaves(End { slaves: 1 })),
            (Role::Master, "abort short members", MayHaveLost, AskSlaves(End { slaves: 1 })),
            (Role::Master, "short members", Complete, Lead),
            (Role::Master, "copy members", Copied, Lead),
            (Role::Master, "copy members ahead", Copied, AskSlaves(End { slaves: 1 })),
            (Role::Master, "was-slave abort boot members", Slave, Lead),
            (Role::Master, "filling", Complete, AskSlaves(Everything)),
            (Role::Master, "empty hadSlaves", Complete, AskSlaves(Everything)),
            (Role::Master, "empty no-namesrv", Complete, AskSlaves(Unknown)),
            (Role::Master, "no-namesrv", Complete, Lead),
            (Role::Slave, "abort boot", Slave, Follow),
            (Role::Controlled, "abort boot", MayHaveLost, AwaitElection),
            (Role::RaftMember, "raft abort", Complete, AwaitElection),
            (Role::RaftMember, "empty", Complete, AwaitElection),
            (Role::RaftMember, "java", Complete, FoundGroup),
        ];
        for (role, words, verdict, step) in cases {
            let plan = plan(role, words);
            assert_eq!((plan.verdict, plan.first_step), (verdict, step), "{role:?} {words}");
        }
    }

    #[test]
    fn the_requests_of_the_last_run_count_only_in_their_role() {
        let set_aside = StorePlan::SetAside { folder: "aside-1", why: "why" };
        let truncate = StorePlan::Truncate { offset: "7", why: "why" };
        let cases = [
            (Role::Slave, "", StorePlan::Keep),
            (Role::Slave, "cut", truncate),
            (Role::Slave, "cut refill", set_aside),
            (Role::Controlled, "cut", truncate),
            (Role::Controlled, "refill", set_aside),
            (Role::Master, "cut", StorePlan::DropRequests),
            (Role::Master, "refill raft", StorePlan::DropRequests),
            (Role::RaftMember, "cut", StorePlan::DropRequests),
            (Role::RaftMember, "refill", StorePlan::DropRequests),
            (Role::RaftMember, "refill raft", set_aside),
        ];
        for (role, words, expected) in cases {
            let requests = StoreRequests {
                refill: words.contains("refill").then(|| "aside-1\nwhy\n".to_owned()),
                cut: words.contains("cut").then(|| "7\nfolder\nwhy\n".to_owned()),
                is_of_member: words.contains("raft"),
            };
            assert_eq!(StorePlan::of(role, &requests), expected, "{role:?} {words}");
        }
    }

    /// The own epoch is 5, and the clock shows 100.
    #[test]
    fn the_facts_decide_the_epoch() {
        use OtherMaster::*;
        let cases = [
            ("", None, Some(5), Ok(None)),
            ("", None, Some(6), Err(IsLater)),
            ("abort boot", None, Some(6), Err(IsLater)),
            ("replaced", None, None, Err(IsLater)),
            ("useFiles", None, Some(6), Ok(Some(100))),
            ("useFiles", Some(6), Some(6), Err(IsLater)),
            ("was-slave", None, None, Ok(Some(100))),
            ("was-slave", Some(4), Some(200), Ok(Some(202))),
            ("was-slave", Some(5), Some(5), Err(Runs)),
            ("restored", None, None, Ok(None)),
            ("restored members", None, Some(6), Ok(Some(100))),
            ("restored members", Some(6), Some(6), Err(Runs)),
        ];
        for (words, of_master, of_any, expected) in cases {
            let plan = plan(Role::Master, words);
            let mandate = plan.mandate.expect("a master");
            let claim = EpochClaim { mandate, own: 5, is_logged: !plan.tables_from_files };
            let epoch = claim.decide(PeerEpochs { of_master, of_any, listed: None }, Millis(100));
            assert_eq!(epoch, expected, "{words} {of_master:?} {of_any:?}");
        }
        assert_eq!(plan(Role::Slave, "replaced").mandate, None);
    }

    #[test]
    fn the_facts_decide_which_saved_state_counts() {
        let cases = [
            ("answers", (false, true, false)),
            ("useFiles", (true, true, false)),
            ("java", (true, false, false)),
            ("java raft", (false, false, false)),
            ("abort answers", (false, true, true)),
            ("abort boot", (false, false, false)),
        ];
        for (words, expected) in cases {
            let it = plan(Role::Master, words);
            assert_eq!(
                (it.tables_from_files, it.has_all_writes, it.awaits_slaves),
                expected,
                "{words}"
            );
        }
    }
}
