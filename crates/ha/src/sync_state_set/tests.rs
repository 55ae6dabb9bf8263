use super::*;

const RULES: SyncStateOptions =
    SyncStateOptions { all_ack: true, lag_max_ms: 15_000, lease_ms: 10_000 };
const NOW: Millis = Millis(2_000);

fn set(ids: &[i64], epoch: i32) -> SyncStateSet {
    SyncStateSet { sync_state_set: ids.iter().copied().collect(), sync_state_set_epoch: epoch }
}

/// Master 1 with these members, which all have the log up to 100.
fn master(ids: &[i64]) -> SyncStateTracker {
    let mut master = SyncStateTracker::new(RULES, 1, set(ids, 1), 100, Millis(0));
    ids.iter().for_each(|id| master.acked(*id, 100, 100, Millis(0)));
    master.confirm(100, Millis(0));
    master
}

#[test]
fn a_member_counts_until_the_controller_has_removed_it() {
    let mut master = master(&[1, 2]);
    master.disconnected(2);
    assert_eq!(master.propose(NOW), Some(set(&[1], 1)));
    master.unanswered();
    assert_eq!(master.confirm(200, Millis(100_000)), 100);
    assert!(!master.has_lease(Millis(100_000)));
    master.heard(set(&[1], 2), Millis(100_000));
    assert_eq!(master.confirm(200, Millis(100_000)), 200);
    assert!(master.has_lease(Millis(100_000)));
}

#[test]
fn a_slave_joins_although_the_log_is_always_ahead() {
    let mut master = master(&[1]);
    master.acked(2, 100, 200, NOW);
    assert_eq!(master.confirm(300, NOW), 300);
    master.acked(2, 200, 400, NOW);
    assert_eq!((master.confirm(400, NOW), master.propose(NOW)), (300, None));
    master.acked(2, 300, 500, NOW);
    assert_eq!((master.confirm(500, NOW), master.propose(NOW)), (300, Some(set(&[1, 2], 1))));
}

#[test]
fn a_proposed_slave_counts_unless_the_controller_has_refused_it() {
    let mut master = master(&[1]);
    master.acked(2, 100, 100, NOW);
    master.confirm(100, NOW);
    master.propose(NOW).unwrap();
    master.disconnected(2);
    let mut refused = master.clone();
    refused.refused(NOW);
    assert_eq!((refused.confirm(200, NOW), refused.needs_election(NOW)), (200, false));
    master.unanswered();
    master.heard(set(&[1], 1), NOW);
    assert_eq!((master.confirm(200, NOW), master.needs_election(NOW)), (100, true));
}

#[test]
fn members_leave_that_lag_or_have_lost_records() {
    let mut master = master(&[1, 2, 3]);
    let mut lagging = master.clone();
    master.acked(3, 50, 100, NOW);
    assert_eq!(master.propose(NOW), Some(set(&[1, 2], 1)));
    master.refused(NOW);
    assert_eq!(master.propose(NOW), Some(set(&[1], 1)));
    let late = Millis(15_001);
    lagging.acked(3, 200, 200, late);
    lagging.confirm(200, late);
    assert_eq!(lagging.propose(late), Some(set(&[1, 3], 1)));
}

#[test]
fn a_new_master_waits_a_moment_for_a_slave() {
    let mut master = master(&[1]);
    assert_eq!(master.confirm(200, Millis(999)), 100);
    assert_eq!(master.clone().confirm(200, Millis(1000)), 200);
    master.stop_waiting_for_slaves();
    assert_eq!(master.confirm(200, Millis(999)), 200);
}
