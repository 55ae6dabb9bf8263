use std::task::{Context, Poll, Waker};

use skua_protocol::pushes::Pushes;

use super::*;
use crate::endpoint::tests::{self, Still};

#[test]
fn brokers_get_the_signature_of_the_latest_call() {
    let signed =
        |text: &str| Signed { user: "ann".into(), text: text.into(), signature: "s".into() };
    let caller =
        |text: &str| Caller { signed: Some(Arc::new(signed(text))), ..tests::caller(None) };
    let client = Client::new(&caller("in the morning"), 0, Arc::new(Still));
    client.called(&caller("in the evening"), Millis(1));
    assert_eq!(client.signed().as_deref(), Some(&signed("in the evening")));
}

#[test]
fn a_client_that_gives_way_loses_its_commands_at_once() {
    let all = Arc::new(Pushes::new(1000));
    let [deaf, other] = ["eve", "ann"].map(|user| {
        let client = Client::new(&tests::caller(Some(user)), 0, Arc::new(Still));
        let room = Room::new(&all, &client);
        client.opened(Stream(room.clone()));
        let long = PrintThreadStackTraceCommand { nonce: "7".repeat(900) };
        assert_eq!(client.tell(Told::PrintThreadStackTraceCommand(long)), Ok(()));
        room
    });
    let context = &mut Context::from_waker(Waker::noop());
    assert!(matches!(deaf.poll_next(context), Poll::Ready(None)));
    assert!(matches!(other.poll_next(context), Poll::Ready(Some(Ok(_)))));
}
