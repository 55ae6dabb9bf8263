use super::*;

fn at(last: u8) -> Holder {
    Holder::at([10, 0, 0, last].into())
}

#[test]
fn requests_that_do_not_end_give_way_to_others() {
    let all = Connections::new();
    let [stranger, other] = [1, 2].map(|last| all.enter(at(last), false).expect("a place"));
    let calls: Vec<_> = (0..4).map(|_| stranger.0.call(0)).collect();
    assert!(calls.iter().all(|call| call.take(127 << 20)));
    assert!(!stranger.0.call(0).take(8 << 20), "its bytes move, and nobody has more");
    all.no_room_until.store(0, Relaxed);
    assert!(other.0.call(0).take(8 << 20));
    assert_eq!(all.bytes.load(Relaxed), other.0.bytes.load(Relaxed));
    drop(calls);
    assert_eq!(all.bytes.load(Relaxed), 0);
}

#[test]
fn messages_are_found_in_any_parts_of_a_body() {
    let body = [&[0, 0, 0, 0, 3, 7, 7, 7][..], &[0, 0, 0, 0, 0], &[0, 0, 1, 0, 0, 9]].concat();
    for len in 1..=body.len() {
        let mut messages = Messages::default();
        let read: Vec<_> = body.chunks(len).map(|part| messages.read(part)).collect();
        assert_eq!(read.iter().map(|(all, _)| all).sum::<usize>(), 65_539, "{len}");
        assert_eq!(read.iter().map(|(_, longest)| *longest).max(), Some(65_536), "{len}");
        assert!(!messages.is_between());
    }
}

#[test]
fn calls_wait_while_answers_are_unread() {
    let all = Connections::new();
    let place = all.enter(at(1), false).expect("a place");
    let context = &mut Context::from_waker(std::task::Waker::noop());
    let answer = Unread::new(&place.0, 2 << 20);
    let mut waits = pin!(place.0.caught_up());
    assert!(waits.as_mut().poll(context).is_pending());
    drop(answer);
    assert!(waits.as_mut().poll(context).is_ready());
}
