use skua_protocol::Millis;

use super::decide::{DeletionReason, OldestFile, RetentionInputs, RetentionPolicy, deletes, judge};
use super::forecast::GrowthForecast;
use crate::error::DiskFull;

const HOUR: i64 = 3_600_000;
const NOW: Millis = Millis(1_700_000_000_000);

fn rules() -> RetentionPolicy {
    RetentionPolicy { delete_hours: vec![4, 16], ..RetentionPolicy::default() }
}

fn file(age_hours: i64) -> OldestFile {
    OldestFile {
        end: 1000,
        modified: NOW.plus(-age_hours * HOUR),
        deletable_below: 5000,
        needed_from: None,
    }
}

/// Returns the reason to delete, and whether files of 10 and of 80 hours are deleted.
fn verdict(
    rules: &RetentionPolicy,
    situation: RetentionInputs,
) -> (Option<DeletionReason>, bool, bool) {
    let verdict = judge(rules, situation);
    let goes = |age| deletes(rules, verdict, file(age), NOW);
    (verdict.reason, goes(10), goes(80))
}

#[test]
fn hours_and_ratios_decide_what_goes() {
    let quiet = RetentionInputs { hour: 12, used_percent: Some(50), asked: false };
    let unforced = RetentionPolicy { forcible: false, ..rules() };
    let cases = [
        ("nothing is due", quiet, (None, false, false)),
        (
            "its hour",
            RetentionInputs { hour: 4, ..quiet },
            (Some(DeletionReason::Scheduled), false, true),
        ),
        (
            "its other hour",
            RetentionInputs { hour: 16, ..quiet },
            (Some(DeletionReason::Scheduled), false, true),
        ),
        (
            "asked",
            RetentionInputs { asked: true, ..quiet },
            (Some(DeletionReason::Manual), false, true),
        ),
        ("at 75", RetentionInputs { used_percent: Some(75), ..quiet }, (None, false, false)),
        (
            "over 75",
            RetentionInputs { used_percent: Some(76), ..quiet },
            (Some(DeletionReason::DiskUsage), false, true),
        ),
        (
            "at 85",
            RetentionInputs { used_percent: Some(85), ..quiet },
            (Some(DeletionReason::DiskUsage), false, true),
        ),
        (
            "over 85",
            RetentionInputs { used_percent: Some(86), ..quiet },
            (Some(DeletionReason::DiskUsage), true, true),
        ),
        (
            "over 90",
            RetentionInputs { used_percent: Some(91), ..quiet },
            (Some(DeletionReason::DiskUsage), true, true),
        ),
        ("unknown use", RetentionInputs { used_percent: None, ..quiet }, (None, false, false)),
    ];
    for (what, situation, expected) in cases {
        assert_eq!(verdict(&rules(), situation), expected, "{what}");
        let (reason, young, old) = verdict(&unforced, situation);
        assert_eq!((reason, young, old), (expected.0, false, expected.2), "{what}, not forcibly");
    }
}

#[test]
fn appends_are_refused_over_their_limit_only() {
    let full = |used| {
        judge(&rules(), RetentionInputs { hour: 0, used_percent: Some(used), asked: false }).full
    };
    assert_eq!(full(90), None);
    assert_eq!(full(91), Some(DiskFull { used_percent: 91, limit_percent: 90 }));
    assert_eq!(
        full(97).map(|full| full.to_string()).as_deref(),
        Some("the disk is 97 % full, diskSpaceWarningLevelRatio is 90")
    );
}

#[test]
fn a_file_stays_until_its_time_to_the_millisecond_and_while_the_log_needs_it() {
    let rules = rules();
    let verdict = judge(&rules, RetentionInputs { hour: 4, used_percent: Some(10), asked: false });
    let aged = |ms: i64| OldestFile { modified: NOW.plus(-ms), ..file(0) };
    assert!(deletes(&rules, verdict, aged(72 * HOUR), NOW));
    assert!(!deletes(&rules, verdict, aged(72 * HOUR - 1), NOW));
    // If the clock was set back, the file is not old.
    assert!(!deletes(&rules, verdict, aged(-HOUR), NOW));
    // Files with records that are not dispatched, and the file of the last record, are kept.
    for below in [0, 999, 1000] {
        let file = OldestFile { deletable_below: below, ..file(100) };
        assert!(!deletes(&rules, verdict, file, NOW), "{below}");
    }
    let full = judge(&rules, RetentionInputs { hour: 4, used_percent: Some(99), asked: false });
    let active = OldestFile { deletable_below: 1000, ..file(100) };
    assert!(!deletes(&rules, full, active, NOW));
}

#[test]
fn what_a_group_needs_stays_up_to_the_hard_limit() {
    let rules = RetentionPolicy { protect_unconsumed: true, ..rules() };
    let goes = |used, needed_from| {
        let verdict =
            judge(&rules, RetentionInputs { hour: 4, used_percent: Some(used), asked: false });
        deletes(&rules, verdict, OldestFile { needed_from, ..file(100) }, NOW)
    };
    for used in [10, 80, 85] {
        assert!(!goes(used, Some(0)));
        assert!(!goes(used, Some(999)));
        assert!(goes(used, Some(1000)));
        assert!(goes(used, None));
    }
    assert!(goes(86, Some(0)));
    let unprotected = RetentionPolicy { protect_unconsumed: false, ..rules };
    let verdict =
        judge(&unprotected, RetentionInputs { hour: 4, used_percent: None, asked: false });
    assert!(deletes(&unprotected, verdict, OldestFile { needed_from: Some(0), ..file(100) }, NOW));
}

#[test]
fn the_forecast_is_right_one_minute_after_a_load_began() {
    let mut forecast = GrowthForecast::default();
    for second in 0..=662 {
        forecast.note(NOW.plus(second * 1000), 2000 * (second - 602).max(0) as u64);
    }
    assert_eq!(forecast.bytes_per_second(), 2000);
}

#[test]
fn the_forecast_follows_the_rate() {
    let mut forecast = GrowthForecast::default();
    assert_eq!(forecast.seconds_for(1000), None);
    for second in 0..60 {
        forecast.note(NOW.plus(second * 1000), 2000 * second as u64);
    }
    assert_eq!(forecast.bytes_per_second(), 2000);
    assert_eq!(forecast.seconds_for(10_000_000), Some(5000));
    // The log stops growing, so the average rate becomes almost zero.
    for second in 60..2000 {
        forecast.note(NOW.plus(second * 1000), 2000 * 59);
    }
    assert!(forecast.bytes_per_second() < 20, "{forecast:?}");
    // A clock that was set back does not cause a panic or a jump.
    forecast.note(NOW, 1 << 40);
    assert!(forecast.bytes_per_second() < 20);
}
