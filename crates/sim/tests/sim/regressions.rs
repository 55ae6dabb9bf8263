//! Faults that were found with real processes, each in the smallest history that shows it. They
//! must not come back.

use skua_checker::MessageKind;
use skua_sim::plan::{
    BrokerTopology, ConsumeMode, Fault, Feature, FlushMode, MetadataTable, SimulationPlan,
};

/// The number of histories for each fault.
const SEEDS: u64 = 8;

/// These keys make the broker flush the log every 500 ms, even if little has changed.
const FLUSHES_OFTEN: &str = "flushCommitLogLeastPages=0\nflushCommitLogThoroughInterval=500\n";

fn check(plan: impl Fn(u64) -> SimulationPlan + Sync) {
    skua_seeds::each(SEEDS, |seed| crate::seeds::judge(&plan(seed)));
}

/// The delivered copies were only in the page cache, but the progress was already saved.
#[test]
fn delayed_messages_outlive_a_power_cut_after_they_came_due() {
    check(|seed| SimulationPlan {
        kinds: vec![MessageKind::Delayed(5000)],
        faults: vec![Fault::PowerCut],
        conf: format!("{FLUSHES_OFTEN}flushDelayOffsetInterval=100\n"),
        ..SimulationPlan::plain(seed, FlushMode::Async)
    });
}

#[test]
fn delayed_messages_outlive_a_stall_and_a_power_cut_with_sync_flush() {
    check(|seed| SimulationPlan {
        kinds: vec![MessageKind::Delayed(5000)],
        faults: vec![Fault::StallThenCut],
        conf: "flushDelayOffsetInterval=100\n".to_owned(),
        ..SimulationPlan::plain(seed, FlushMode::Sync)
    });
}

#[test]
fn messages_given_back_outlive_a_stall_and_a_power_cut() {
    check(|seed| {
        let mut plan = SimulationPlan::plain(seed, FlushMode::Sync);
        plan.groups[0].fails_one_in = 3;
        SimulationPlan { faults: vec![Fault::StallThenCut], ..plan }
    });
}

#[test]
fn popped_messages_outlive_a_stall_and_a_power_cut() {
    check(|seed| {
        let mut plan = SimulationPlan::plain(seed, FlushMode::Sync);
        plan.groups[0].mode = ConsumeMode::Pop;
        plan.groups[0].fails_one_in = 3;
        SimulationPlan { faults: vec![Fault::StallThenCut], ..plan }
    });
}

/// The consumer had read messages that were not on the disk, and new messages got the same offsets.
#[test]
fn a_push_consumer_skips_nothing_after_a_power_cut() {
    check(|seed| SimulationPlan {
        faults: vec![Fault::StallThenCut],
        ..SimulationPlan::plain(seed, FlushMode::Sync)
    });
    check(|seed| SimulationPlan {
        faults: vec![Fault::PowerCut],
        conf: FLUSHES_OFTEN.to_owned(),
        ..SimulationPlan::plain(seed, FlushMode::Async)
    });
}

/// The consumer dropped the messages that it had pulled when the broker sent it back, and its group
/// had no offset to go back to.
#[test]
fn a_slow_push_consumer_skips_nothing_when_it_is_sent_back() {
    check(|seed| {
        let mut plan = SimulationPlan::plain(seed, FlushMode::Async);
        plan.groups[0].waits_ms = 150_000;
        let faults = vec![Fault::PowerCut];
        SimulationPlan { faults, pause_ms: 600, fault_every_ms: 1000, faulty_ms: 2000, ..plan }
    });
}

#[test]
fn a_pop_consumer_skips_nothing_after_a_power_cut() {
    let pops = |seed, flush| {
        let mut plan = SimulationPlan::plain(seed, flush);
        plan.groups[0].mode = ConsumeMode::Pop;
        plan
    };
    check(|seed| SimulationPlan {
        faults: vec![Fault::StallThenCut],
        ..pops(seed, FlushMode::Sync)
    });
    check(|seed| SimulationPlan {
        faults: vec![Fault::PowerCut],
        conf: FLUSHES_OFTEN.to_owned(),
        ..pops(seed, FlushMode::Async)
    });
}

/// `flushCommitLogLeastPages` delayed the flush of a few bytes for up to ten seconds.
#[test]
fn async_flush_loses_half_a_second_at_most() {
    check(|seed| SimulationPlan {
        pause_ms: 2000,
        faults: vec![Fault::PowerCut],
        ..SimulationPlan::plain(seed, FlushMode::Async)
    });
}

/// All members lost messages that consumers had seen, and then lost power again. The next leader did
/// not know of the first loss.
#[test]
fn a_group_skips_nothing_after_it_has_lost_power_twice() {
    check(|seed| SimulationPlan {
        brokers: BrokerTopology::Group,
        faults: vec![Fault::AllCrash],
        fault_every_ms: 2000,
        faulty_ms: 10_000,
        pause_ms: 100,
        ..SimulationPlan::plain(seed, FlushMode::Async)
    });
}

/// A leader popped a message and lost its place before the group had the check point. It then
/// told the next leader that the message was consumed.
#[test]
fn a_message_that_is_popped_when_the_leader_changes_is_not_lost() {
    let pops = |seed, fault| {
        let mut plan = SimulationPlan::plain(seed, FlushMode::Sync);
        plan.groups[0].mode = ConsumeMode::Pop;
        SimulationPlan {
            brokers: BrokerTopology::Group,
            faults: vec![fault],
            fault_every_ms: 1000,
            faulty_ms: 10_000,
            pause_ms: 100,
            ..plan
        }
    };
    check(|seed| pops(seed, Fault::Restart));
    check(|seed| pops(seed, Fault::CutOff));
}

/// The slave kept the messages of a topic that was deleted and created again at once.
#[test]
fn a_slave_empties_the_queues_of_a_deleted_topic() {
    check(|seed| SimulationPlan {
        brokers: BrokerTopology::Pair,
        features: vec![Feature::ShortLivedTopic],
        faulty_ms: 15_000,
        ..SimulationPlan::plain(seed, FlushMode::Async)
    });
}

/// A message of queue 0 got the receipt of a retry, if both came in one answer. Its acknowledgement
/// then removed another message.
#[test]
fn a_grpc_consumer_loses_no_retry_that_comes_together_with_new_messages() {
    check(|seed| {
        let mut plan = SimulationPlan::plain(seed, FlushMode::Async);
        (plan.groups[0].mode, plan.groups[0].fails_one_in) = (ConsumeMode::Pop, 2);
        SimulationPlan {
            brokers: BrokerTopology::Proxied,
            faults: vec![Fault::Freeze],
            fault_ms_max: 15_000,
            faulty_ms: 25_000,
            ..plan
        }
    });
}

/// The leader lost the record that brought a popped message back, but kept its progress in memory.
#[test]
fn a_popped_message_comes_again_if_its_leader_returns() {
    check(|seed| {
        let mut plan = SimulationPlan::plain(seed, FlushMode::Async);
        (plan.groups[0].mode, plan.groups[0].fails_one_in) = (ConsumeMode::Pop, 2);
        SimulationPlan { brokers: BrokerTopology::Group, faults: vec![Fault::LeadReturns], ..plan }
    });
}

/// The old master granted locks until its lease ended, although an operator had another one elected.
#[test]
fn a_master_that_is_cut_off_grants_no_lock_after_an_election() {
    check(|seed| SimulationPlan {
        brokers: BrokerTopology::Controlled,
        faults: vec![Fault::CutOff, Fault::LeadMoves],
        overlap_max: 2,
        fault_ms_max: 25_000,
        fault_every_ms: 1000,
        ..SimulationPlan::plain(seed, FlushMode::Sync)
    });
}

/// A group in which one member leads whenever it can.
fn group_with(seed: u64, fault: Fault) -> SimulationPlan {
    let (conf, faults) = ("preferredLeaderId=n2\n".to_owned(), vec![fault]);
    SimulationPlan {
        brokers: BrokerTopology::Group,
        conf,
        faults,
        ..SimulationPlan::plain(seed, FlushMode::Sync)
    }
}

#[test]
fn a_member_leads_with_the_newest_users() {
    check(|seed| SimulationPlan {
        tables: vec![MetadataTable::Users],
        fault_ms_max: 30_000,
        ..group_with(seed, Fault::KillProcess)
    });
}

#[test]
fn a_member_that_was_filled_again_repeats_no_old_delayed_message_or_timer() {
    check(|seed| SimulationPlan {
        // The preferred member takes over in the first seconds, which may repeat a delivery.
        kinds: vec![MessageKind::Delayed(5000), MessageKind::Timer(5000)],
        fault_every_ms: 20_000,
        faulty_ms: 50_000,
        ..group_with(seed, Fault::CopyLost)
    });
}

#[test]
fn a_damaged_offset_at_a_follower_does_not_make_the_group_skip_messages() {
    check(|seed| SimulationPlan { conf: String::new(), ..group_with(seed, Fault::OffsetFlips) });
}

#[test]
fn a_planned_election_sends_no_consumer_back() {
    check(|seed| {
        let mut plan = SimulationPlan::plain(seed, FlushMode::Sync);
        plan.groups[0].mode = ConsumeMode::OwnOffsets;
        SimulationPlan {
            brokers: BrokerTopology::Controlled,
            faults: vec![Fault::LeadMoves],
            ..plan
        }
    });
}

#[test]
fn the_old_master_of_a_pair_serves_no_topic_that_was_deleted() {
    check(|seed| SimulationPlan {
        brokers: BrokerTopology::AsyncPair,
        faults: vec![Fault::CrashInMove],
        features: vec![Feature::ShortLivedTopic],
        fault_every_ms: 1000,
        ..SimulationPlan::plain(seed, FlushMode::Sync)
    });
}

#[test]
fn consumers_skip_nothing_after_a_store_was_restored() {
    check(|seed| SimulationPlan {
        faults: vec![Fault::CopyRestored],
        features: Vec::new(),
        fault_ms_max: 10_000,
        faulty_ms: 20_000,
        ..SimulationPlan::of_brokers(BrokerTopology::Single, seed)
    });
}
