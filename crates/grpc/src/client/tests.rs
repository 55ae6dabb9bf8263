use std::task::{Context, Poll, Waker};

use skua_protocol::pushes::PushBudget;

use super::*;
use crate::endpoint::tests::{self, Still};

#[test]
fn brokers_get_the_signature_of_the_latest_call() {
    let signed =
        |text: &str| SignedUser { user: "ann".into(), text: text.into(), signature: "s".into() };
    let caller =
        |text: &str| Caller { signed: Some(Arc::new(signed(text))), ..tests::caller(None) };
    let client = Client::new(&caller("in the morning"), 0, Arc::new(Still), ClientMemory::new(0));
    client.called(&caller("in the evening"));
    assert_eq!(client.signed().as_deref(), Some(&signed("in the evening")));
}

#[test]
fn a_client_that_gives_way_loses_its_commands_at_once() {
    let all = Arc::new(PushBudget::new(1000));
    let [deaf, other] = ["eve", "ann"].map(|user| {
        let client =
            Client::new(&tests::caller(Some(user)), 0, Arc::new(Still), ClientMemory::new(0));
        let room = TelemetryBuffer::new(&all, &client);
        client.opened(TelemetrySender(room.clone()), &tests::caller(Some(user)));
        let long = PrintThreadStackTraceCommand { nonce: "7".repeat(900) };
        assert_eq!(client.tell(TelemetryPayload::PrintThreadStackTraceCommand(long)), Ok(()));
        room
    });
    let context = &mut Context::from_waker(Waker::noop());
    assert!(matches!(deaf.poll_next(context), Poll::Ready(None)));
    assert!(matches!(other.poll_next(context), Poll::Ready(Some(Ok(_)))));
}

#[test]
fn the_settings_of_one_user_leave_memory_for_others() {
    let topics = vec![Resource { name: "t".repeat(100), ..Resource::default() }; 100];
    let publishing = crate::proto::Publishing { topics, ..<_>::default() };
    let pub_sub = Some(settings::PubSub::Publishing(publishing));
    let (long, memory) =
        (Arc::new(Settings { pub_sub, ..Settings::default() }), ClientMemory::new(2 << 20));
    let start = |user| {
        let client = Client::new(&tests::caller(Some(user)), 0, Arc::new(Still), memory.clone());
        client.set(long.clone(), Millis(0)).ok().map(|()| client)
    };
    let of_eve: Vec<_> = (0..1000).map_while(|_| start("eve")).collect();
    assert!((20..40).contains(&of_eve.len()), "{} clients of 30 KB", of_eve.len());
    let ann = start("ann").expect("a part is left");
    let queue = RequestedQueue { topic: "T".into(), broker: "a".into(), id: 0 };
    let answer = Arc::new(ReceiveResponse::new(&tests::caller(Some("ann")), queue, None));
    let in_flight = |offset| InFlightMessage {
        group: "G".into(),
        topic: "T".into(),
        handle: ReceiptHandle::parse(&format!("0 1 60000 0 0 a 0 {offset}")).expect("well-formed"),
        lite_topic: None,
        until: Millis(0),
        has_result: false,
        answer: Some(answer.clone()),
    };
    // Messages have memory of their own, with room for 1,433 of one user.
    let messages: Vec<_> = (0..2000).map(in_flight).collect();
    messages.chunks(100).for_each(|messages| assert!(ann.hold(&answer, messages)));
    assert_eq!(ann.end().len(), 1400);
    drop(of_eve);
    assert!(start("eve").is_some());
}

#[test]
fn a_client_without_a_stream_lives_while_it_calls_or_waits_for_messages() {
    let caller = tests::caller(None);
    let client = Arc::new(Client::new(&caller, 0, Arc::new(Still), ClientMemory::new(0)));
    let at = |seconds: i64| Still.now().plus(1000 * seconds);
    let end_stream = |seconds| {
        let number =
            client.opened(TelemetrySender(TelemetryBuffer::new(&Arc::default(), &client)), &caller);
        client.stream_ended(number, at(seconds));
    };
    let is_gone = |seconds| client.is_gone(at(seconds), 10_000, 120_000);
    end_stream(0);
    client.called(&Caller { called_at: at(5), ..caller.clone() });
    assert_eq!([125, 126].map(is_gone), [false, true]);
    let receive = client.open_receive();
    end_stream(10);
    assert!(!is_gone(30));
    drop(receive);
    assert_eq!([40, 41].map(is_gone), [false, true]);
}

#[test]
fn renewals_end_with_the_result_of_the_client_also_if_the_broker_refuses_it() {
    let caller = tests::caller(None);
    let client = Client::new(&caller, 0, Arc::new(Still), ClientMemory::new(2 << 20));
    let queue = RequestedQueue { topic: "T".into(), broker: "a".into(), id: 0 };
    let answer = Arc::new(ReceiveResponse::new(&caller, queue, None));
    let message = InFlightMessage {
        group: "G".into(),
        topic: "T".into(),
        handle: ReceiptHandle::parse("0 1 60000 0 0 a 0 0").expect("well-formed"),
        lite_topic: None,
        until: Millis(i64::MAX),
        has_result: false,
        answer: Some(answer.clone()),
    };
    assert!(client.hold(&answer, &[message]));
    let (receipt, _) = client.ending(Millis(55_000), 10_000).remove(0);
    client.end_renewals(&receipt);
    assert_eq!(client.ending(Millis(55_000), 10_000), []);
    assert!(client.in_flight(&receipt).is_some(), "a repeated call needs the newest receipt");
}
