//! Histories made by hand, in pairs: one that the guarantees allow, and a similar one that they forbid.
//!
//! A row has the mode, the expected anomaly and a history. In `[a|b]`, the allowed history has `a` and the
//! forbidden one has `b`. Commas separate the steps. A number before a step sets the time, in seconds.
//! All histories use `ASYNC_FLUSH` and one queue. The broker `a` is the master of a pair.

use skua_checker::Anomaly::*;
use skua_checker::Mode::*;
use skua_checker::*;

#[test]
#[rustfmt::skip]
fn a_loss_needs_a_failure_that_touches_the_message() {
    judge(&[
        (Single, LostMessage, "50 put 1 0, [cut|kill] a, final"),
        (Single, LostMessage, "50 put 1 0, [50.4|51] cut a, final"),
        (Single, LostMessage, "50 put 1 0, [kill|stop] a, 60 cut a, final"),
        (Single, LostMessage, "50 put 1 0, cut a, start a, [|99 read 1 0], final"),
        (Single, LostMessage, "50 put 1 0, 60 restore a [40|55], final"),
        (Single, LostMessage, "send 1, [put 1 0, delete|delete, put 1 0], final"),
        (Single, LostMessage, "clock a [999|1], timer 1 5, 99 final"),
        (Single, LostMessage, "clock [a|ns] 999, timer 1 5, 99 final"),
        (Single, LostMessage, "timer 1 5, [|6 read 1 0], 50 damage-timers a, final"),
        (AsyncPair, LostMessage, "50 put 1 0, cut [a|b], final"),
        (AsyncPair, LostMessage, "[kill b|clock b 1], 50 put 1 0, 99 kill a, promote b, final"),
        (SyncPair, LostMessage, "50 put 1 0, damage-log a, kill a, [kill b|], start a, final"),
        (SyncPair, LostMessage, "50 put 1 0, cut a, kill [b|proxy], start a, final"),
        (SyncPair, LostMessage, "50 put 1 0, cut b, start b, [51|999] promote b, final"),
        (SyncPair, LostMessage, "[51|60] kill b, 70 put 1 0, stale a 50, final"),
        (SyncPair, LostMessage, "49 [isolate|full] b 30, 70 put 1 0, stale a 50, final"),
        (SyncPair, LostMessage, "49 isolate [b|proxy] 30, 70 put 1 0, stale a 50, final"),
        (Raft, LostMessage, "50 put 1 0, cut a, [cut|kill] b, final"),
        (Raft, LostMessage, "50 put 1 0, cut a, start a, [51|999] wipe b, final"),
        (Controller, LostMessage, "in-sync a [|b], 50 put 1 0, cut a, start a, final"),
        (AsyncController, LostMessage, "50 put 1 0, [kill a|handover], elected b, final"),
        (AsyncController, LostMessage, "50 put 1 0, kill b, start b, [51|999] elected b, final"),
        (AsyncController, LostMessage, "50 put 1 0, kill b, start b, 60 [elected b|handover], final"),
        (Single, SkippedMessage, "group, 50 put 1 0, 60 reset [55|45], final 1"),
        (Single, SkippedMessage, "group, 50 put 1 0, [60 reset|], final 1"),
        (Single, SkippedMessage, "group, 50 put 1 0, cut a, start a, final [|1]"),
    ]);
}

#[test]
#[rustfmt::skip]
fn a_later_failure_explains_nothing() {
    judge(&[
        (Single, OffsetConflict, "put 1 0, [cut a|], put 2 0, cut a"),
        (Single, LostChange, "5 [restore a 0|], undone 1, restore a 0"),
        (Single, StaleRead, "put 1 0, [restore a 0|], 9 end 0, restore a 0"),
        (Single, OffsetRewind, "commit 5, [restore a 0|], 9 offset 0, restore a 0"),
        (Single, Redelivery, "put 1 0, pop 1 0, ack 1, [restore a 0|], 20 pop 1, restore a 0"),
        (Single, NeedlessPause, "[cut a|], pause a, cut a"),
    ]);
}

#[test]
#[rustfmt::skip]
fn reads_show_only_stored_messages_in_their_order() {
    judge(&[
        (Single, AbortedRead, "send 1, fail 1 [10|2], final 1"),
        (Single, AbortedRead, "half 1, [decide 1|], read 1 0, decide 1"),
        (Single, CorruptMessage, "[send 1|], final 1"),
        (Single, EarlyDelivery, "timer 1 5, [6|4] read 1 0"),
        (Single, StaleRead, "put 1 0, [delete|], 9 end 0"),
        (AsyncPair, OffsetConflict, "put 1 0, cut a, start a, 9 put 2 0, 99 read [2|1] 0"),
        (Single, OutOfOrder, "group, send 1, put 1 0, put 2 1, [pull 1 0|], pull 2 1, pull 1 0"),
    ]);
}

#[test]
#[rustfmt::skip]
fn a_repeat_needs_a_cause() {
    judge(&[
        (Single, DuplicateWrite, "[send 1|kill a], put 1 0, read 1 1"),
        (Single, DuplicateWrite, "[send 1|], put 1 0, final 1 1"),
        (Single, DuplicateWrite, "timer 1 900, [900|9] kill a, start a, 901 read 1 0, read 1 1"),
        (Single, DuplicateWrite, "timer 1 5, 5 kill a, start a, read 1 0, read 1 1, [|read 1 2]"),
        (AsyncPair, DuplicateWrite, "timer 1 5, 5 cut [a|b], 6 read 1 0, read 1 1"),
        (Single, DuplicateWrite, "put 1 0, back 1, retry 1 0, [back 1|], retry 1 1"),
        (Single, DuplicateWrite, "put 1 0, back 1, [kill a|], start a, retry 1 0, retry 1 1"),
        (Single, Redelivery, "put 1 0, back 1, retry 1 0, [|retry-commit 1], 9 retry 1 0"),
        (Single, Redelivery, "send 1, put 1 1, pop 1 0, ack 1, pop 1 1, ack 1, [|20 pop 1]"),
        (Single, Redelivery, "put 1 0, cut a, start a, 50 pop 1 0, ack 1, [cut|kill] a, 70 pop 1"),
        (Single, Redelivery, "reset, 9 put 1 0, pop 1 0, ack 1, [reset|], 20 pop 1 0"),
        (Single, Redelivery, "put 1 0, pull 1 0, [|commit 1], 9 pull 1 0"),
        (Single, Redelivery, "put 1 0, put 2 1, 5 pop 1 0, 5 pop 2 1, ack 2, [20 pop 1 0|], 20 pop 2 1"),
        (Single, TwoHolders, "send 1, put 1 1, pop 1 0, pop 1 [1|0]"),
        (Single, TwoHolders, "put 1 0, pop 1 0, full [a|c1] 1, pop 1"),
        (Single, TwoHolders, "clock a 20, [|clock a 0], 99 put 1 0, pop 1 0, pop 1"),
        (Single, OffsetRewind, "put 1 0, commit 1, 50 put 2 1, cut a, start a, moved 2 [1|0]"),
        (Single, OffsetRewind, "put 1 0, 50 put 2 1, cut a, start a, moved [2|1] 0"),
        (Single, OffsetRewind, "put 1 0, [cut|kill] a, start a, 50 commit 1, offset 0"),
        (AsyncPair, OffsetRewind, "50 [isolate b 9|], put 1 0, commit 1, slave-offset 0"),
        (AsyncPair, OffsetRewind, "50 isolate b 9, put 1 0, commit 1, [slave-offset|offset] 0"),
        (AsyncPair, OffsetRewind, "put 1 0, 50 [isolate a 9|], pause-ends a, moved 1 0"),
        (AsyncPair, OffsetRewind, "put 1 0, 50 kill a, pause-ends b, start a, [60|999] moved 1 0"),
        (SyncPair, Redelivery, "put 1 0, 50 [kill b, start b|], pop 1 0, ack 1, cut a, start a, 70 pop 1 0"),
        (SyncPair, Redelivery, "put 1 0, 50 kill b, pop 1 0, ack 1, start b, [|put 2 1], cut a, start a, 70 pop 1 0"),
        (Single, OffsetRewind, "reset, [1|99] put 1 0, commit 1, offset 0"),
    ]);
}

#[test]
#[rustfmt::skip]
fn a_pause_or_an_outage_needs_a_cause() {
    judge(&[
        (Single, NeedlessPause, "[cut|kill] a, start a, pause a"),
        (Single, NeedlessPause, "clock a 1, cut a, start a, [9|999] pause a"),
        (Single, NeedlessPause, "damage-last-run a, [|kill a, start a], 999 kill a, start a, pause a"),
        (AsyncController, NeedlessPause, "[kill a|handover], pause b"),
        (Controller, NeedlessPause, "in-sync a [|b], stop a, move a, start a, pause b"),
        (Single, NeedlessPause, "cut a, start a, pause a, [36|50] pause-ends a"),
        (Single, NeedlessPause, "cut a, start a, pause a, 30 [kill a, start a|handover], 66 pause-ends a"),
        (Single, NeedlessPause, "cut a, start a, pause a, [30|90] isolate a 60, 130 pause-ends a"),
        (Single, Unavailable, "50 kill a, start a, [54|59] outage 50"),
        (AsyncPair, Unavailable, "50 kill [a|b], 99 outage 50"),
        (Raft, Unavailable, "50 kill a, [kill b|], 99 outage 50"),
        (Controller, Unavailable, "in-sync a b, 50 kill c1, [kill c2|], 99 outage 50"),
        (Single, NoRecovery, "calm, [put 1 0|send 1], final 1"),
        (Single, NoConvergence, "calm, put 1 0, [final 1|]"),
    ]);
}

fn judge(rows: &[(Mode, Anomaly, &str)]) {
    let mut wrong = Vec::new();
    for &(mode, anomaly, row) in rows {
        let config = ClusterConfig {
            mode,
            is_sync_flush: false,
            name_servers: vec!["ns".into()],
            controllers: ["c1", "c2", "c3"].map(String::from).into(),
            proxies: vec!["proxy".into()],
            ordered_groups: ["G".into()].into(),
            flush_interval_ms: 500,
            pause_ms: 35_000,
            replica_wait_ms: 600_000,
            bucket_wait_ms: 0,
        };
        let parts = Vec::from_iter(row.split(['[', '|', ']']));
        for (choice, expected) in [(parts[1], None), (parts[2], Some(anomaly))] {
            let text = [parts[0], choice, parts[3]].concat();
            let found = check(&history(mode, &text), &config);
            if !found.iter().map(|violation| violation.anomaly).eq(expected) {
                wrong.push(format!("{mode:?} `{text}`: expected {expected:?}, found {found:?}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

fn history(mode: Mode, text: &str) -> Vec<Event> {
    let (mut events, mut at) = (Vec::new(), 0);
    if matches!(mode, AsyncPair | SyncPair) {
        events.push(Event {
            at,
            what: EventKind::RoleSaved { machine: "a".into(), is_master: true },
        });
    }
    for step in text.split(',') {
        let mut words = Vec::from_iter(step.split_whitespace());
        if let Some(Ok(seconds)) = words.first().map(|word| word.parse::<f64>()) {
            at = (seconds * 1000.0) as i64;
            words.remove(0);
        }
        at += 1;
        if let [verb, arguments @ ..] = &words[..] {
            events
                .extend(events_of(verb, arguments, at).into_iter().map(|what| Event { at, what }));
        }
    }
    events
}

/// The arguments are a message and its offset, a machine and seconds, or offsets.
#[rustfmt::skip]
fn events_of(verb: &str, arguments: &[&str], at: i64) -> Vec<EventKind> {
    use EventKind::*;
    let number = |nth: usize| arguments.get(nth).and_then(|word| word.parse::<i64>().ok());
    let [first, second] = [0, 1].map(|nth| number(nth).unwrap_or(0));
    let place = |offset| Position { replica_set: 0, queue: 0, offset };
    let (message, position, ms) = (MessageId(first as u32), number(1).map(place), second * 1000);
    let machine = arguments.first().unwrap_or(&"").to_string();
    let (topic, group, queue) = ("T".to_owned(), "G".to_owned(), ("T".to_owned(), 0));
    let sends = |kind| Sends { message, topic: "T".into(), order_key: Some(0), kind };
    let stores = |kind, position| vec![sends(kind), Acknowledged { message, position }];
    let pulled = Delivery { message, group: "G".into(), client: 1, position, retry_offset: None, invisible: None };
    let whole = |event: &dyn Fn(bool) -> EventKind| vec![event(false), event(true)];
    let commits = |queue: Queue| vec![
        Commits { group: "G".into(), queue: queue.clone(), offset: first },
        CommitConfirmed { group: "G".into(), queue, offset: first, sent: at },
    ];
    vec![match verb {
        "put" => return stores(MessageKind::Plain, position),
        "timer" => return stores(MessageKind::Timer(ms), None),
        "half" => return stores(MessageKind::Transaction, None),
        "pull" => return vec![Delivered(pulled), Consumed { message, group }],
        "delete" => return whole(&|is_done| TopicDeletion { topic: "T".into(), is_done }),
        "reset" => return whole(&|is_done| OffsetsReset { group: "G".into(), topic: "T".into(), to: number(0).map(|it| it * 1000), is_done }),
        "handover" => {
            let mut events = whole(&|is_done| Operator { operation: Operation::Handover, is_done });
            events.insert(1, Promoted { machine: "b".into() });
            return events;
        }
        "send" => sends(MessageKind::Plain),
        "fail" => NotAcknowledged { message, outcome: SendOutcome::of_code(second as i32), why: String::new() },
        "decide" => Decided { message, commits: true },
        "group" => GroupBegins { group, topic },
        "pop" => Delivered(Delivery { invisible: Some(Interval(at, at + 10_000)), ..pulled }),
        "back" => SendsBack { message, group },
        "retry" => Delivered(Delivery { position: None, retry_offset: Some(second), ..pulled }),
        "ack" => AckConfirmed { message, group },
        "commit" => return commits(queue),
        "retry-commit" => return commits(("%RETRY%G".into(), 0)),
        "offset" | "slave-offset" => OffsetRead { group, queue, offset: first, sent: at, at_slave: verb != "offset" },
        "moved" => OffsetMoved { group, queue, from: first, to: second },
        "read" => Read { machine: "a".into(), messages: vec![(message, place(second))] },
        "end" => EndOfQueue { topic, position: place(first), sent: at },
        "final" => FinalRead { topic, messages: (0..).map_while(number).map(|id| MessageId(id as u32)).collect() },
        "undone" => ChangeUndone { change: topic, made: Interval(first * 1000, first * 1000) },
        "outage" => Outage { since: first * 1000 },
        "elected" => Promoted { machine },
        "pause" => PauseBegins { machine },
        "pause-ends" => PauseEnds { machine },
        "in-sync" => SyncStateSet { machines: arguments.iter().map(|it| it.to_string()).collect() },
        "start" => Started { machine },
        "stop" => WentDown { machine, how: ShutdownKind::Stopped },
        "kill" => WentDown { machine, how: ShutdownKind::Killed },
        "cut" => WentDown { machine, how: ShutdownKind::PowerCut },
        "full" => Impaired { machine, how: Impairment::DiskFull, ms },
        "isolate" => Impaired { machine, how: Impairment::Network, ms },
        "clock" => ClockSet { machine, error_ms: ms },
        "wipe" => StoreLost { machine },
        "move" => StoreMoved { machine },
        "promote" => ManualFailover { machine },
        "stale" => StaleMasterRan { machine, since: ms, had_successor: true },
        "restore" => Restored { machine, lacks_since: Some(ms) },
        "damage-log" => Damaged { machine, data: DamagedData::CommitLog },
        "damage-timers" => Damaged { machine, data: DamagedData::TimerFiles },
        "damage-last-run" => Damaged { machine, data: DamagedData::LastRun },
        "calm" => FaultsEnd,
        _ => panic!("unknown step: {verb}"),
    }]
}
