use super::*;
use crate::front::tests::{self, Still};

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
        let (sender, commands) = mpsc::channel(COMMANDS_MAX);
        let room = Room::new(&all, &client, commands);
        client.opened(Stream::new(sender, room.clone()));
        let long = PrintThreadStackTraceCommand { nonce: "7".repeat(900) };
        assert_eq!(client.tell(Told::PrintThreadStackTraceCommand(long)), Ok(()));
        room
    });
    assert_eq!((deaf.commands().len(), other.commands().len()), (0, 1));
}
