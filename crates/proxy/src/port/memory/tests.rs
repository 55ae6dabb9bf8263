use std::task::Waker;

use futures_util::FutureExt;

use super::*;

fn at(last: u8) -> QuotaOwner {
    QuotaOwner::at([10, 0, 0, last].into())
}

/// The pools have 8 MiB each, and three calls of a connection may wait.
fn connections() -> Arc<ConnectionTable> {
    let budget = MemoryBudget(64 << 20);
    ConnectionTable::new(budget, MemoryPools::new(budget))
}

/// A body that has only the length of its message.
struct Begun(Option<u32>);

impl Body for Begun {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Some(len) = self.0.take() else { return Poll::Pending };
        Poll::Ready(Some(Ok(Frame::data([&[0][..], &len.to_be_bytes()].concat().into()))))
    }
}

fn call(of: &OpenConnection) -> Arc<CallReservation> {
    of.0.call(&HeaderMap::new()).expect("there is room")
}

fn request(of: &OpenConnection, len: u32) -> MeteredRequestBody<Begun> {
    MeteredRequestBody::new(Begun(Some(len)), call(of), usize::MAX, false)
}

fn poll(request: &mut MeteredRequestBody<Begun>) -> Poll<Result<(), String>> {
    let polled = Pin::new(request).poll_frame(&mut Context::from_waker(Waker::noop()));
    polled.map(|frame| frame.expect("no end").map(drop).map_err(|error| error.to_string()))
}

#[tokio::test]
async fn requests_wait_for_memory_and_those_that_do_not_end_give_way() {
    let all = connections();
    let [stranger, other, neighbor] = [1, 1, 2].map(|last| all.enter(at(last)).expect("a place"));
    let mut silent = request(&stranger, 8 << 20);
    assert_eq!(poll(&mut silent), Poll::Ready(Ok(())));
    assert_eq!(
        poll(&mut request(&neighbor, 4 << 20)),
        Poll::Ready(Ok(())),
        "another client has room"
    );
    let mut waiting = [(); 3].map(|()| request(&other, 1 << 20));
    assert!(waiting.iter_mut().all(|request| poll(request).is_pending()));
    assert_eq!(poll(&mut request(&other, 100)), Poll::Ready(Ok(())), "short ones pass");
    for (len, why) in [(1 << 20, "8388608 bytes of memory"), (9 << 20, "accepted are 8388608")] {
        let refused = poll(&mut request(&other, len));
        assert!(matches!(&refused, Poll::Ready(Err(text)) if text.contains(why)), "{refused:?}");
    }

    let second = |number| Instant::now() + Duration::from_secs(number);
    let ends_at = |one: &OpenConnection| (0..20).find(|at| one.0.check_paces(second(*at)).is_err());
    assert_eq!((ends_at(&stranger), ends_at(&other)), (Some(3), None));
    drop(silent);
    assert!(waiting.iter_mut().all(|request| poll(request) == Poll::Ready(Ok(()))));
    drop(waiting);
    assert_eq!(all.in_use(), (0, 0));
    assert!(all.pools.all().iter().all(|pool| pool.held() == 0));
}

#[tokio::test]
async fn the_client_with_most_calls_is_refused_and_closed() {
    let all = connections();
    let [other, stranger] = [1, 2].map(|last| all.enter(at(last)).expect("a place"));
    let calls: Vec<_> = std::iter::from_fn(|| stranger.0.call(&HeaderMap::new()).ok()).collect();
    assert_eq!(calls.len() as u64 * CALL_OVERHEAD_BYTES, 8 << 20);
    let _own = [call(&other), call(&other)];
    all.close_unused(u64::MAX);
    assert!(stranger.0.closed().now_or_never().is_some());
    assert!(other.0.closed().now_or_never().is_none());
}

#[tokio::test]
async fn work_that_outlives_its_call_and_its_connection_stays_counted() {
    let all = connections();
    let mut left = Vec::new();
    loop {
        let place = all.enter(at(1)).expect("a place");
        let mut request = request(&place, 5_000);
        assert_eq!(poll(&mut request), Poll::Ready(Ok(())));
        let Ok(work) = request.call.reserve(1 << 20) else { break };
        let kept = request.call.of_request();
        request.call.is_done();
        left.push((work, kept));
    }
    assert_eq!((left.len(), all.pools.long_requests.held()), (7, 7 * 5_000));
    let other = all.enter(at(2)).expect("a place");
    assert!(call(&other).reserve(100_000).is_ok(), "another user has room");
    drop(left);
    assert!(all.pools.all().iter().all(|pool| pool.held() == 0));
}

#[test]
fn messages_count_while_their_answer_waits_for_the_next_one() {
    let all = connections();
    let place = all.enter(at(1)).expect("a place");
    let mut answer =
        StreamingResponseBody::new(Begun(Some(0)), call(&place), 1 << 20).with_messages(true);
    let context = &mut Context::from_waker(Waker::noop());
    while Pin::new(&mut answer).poll_frame(context).is_ready() {}
    assert_eq!(all.pools.answers.held(), 1 << 20);
}

#[test]
fn messages_are_not_read_while_unread_answers_fill_their_pool() {
    let all = connections();
    let [slow, other, neighbor] = [1, 1, 2].map(|last| all.enter(at(last)).expect("a place"));
    let context = &mut Context::from_waker(Waker::noop());
    let answer = UnreadBytes::new(&slow.0, 8 << 20);
    assert!(
        neighbor.0.in_turns(pin!(async {})).now_or_never().is_some(),
        "another client has room"
    );
    let work = pin!(async {});
    let mut receive = pin!(other.0.in_turns(work));
    assert!(receive.as_mut().poll(context).is_pending());
    drop(answer);
    assert!(receive.as_mut().poll(context).is_ready());
    assert_eq!(all.pools.answers.held(), 0);
}

#[test]
fn messages_are_found_in_any_parts_of_a_body() {
    let body = [&[0, 0, 0, 0, 3, 7, 7, 7][..], &[0, 0, 0, 0, 0], &[0, 0, 1, 0, 0, 9]].concat();
    for len in 1..=body.len() {
        let mut messages = MessageFramer::default();
        let read: Vec<_> = body.chunks(len).map(|part| messages.read(part)).collect();
        assert_eq!(read.iter().map(|(all, _)| all).sum::<usize>(), 65_539, "{len}");
        assert_eq!(read.iter().map(|(_, longest)| *longest).max(), Some(65_536), "{len}");
        assert!(!messages.is_between());
    }
}

#[test]
fn calls_wait_while_answers_are_unread() {
    let all = connections();
    let place = all.enter(at(1)).expect("a place");
    let context = &mut Context::from_waker(Waker::noop());
    let answer = UnreadBytes::new(&place.0, 2 << 20);
    let mut waits = pin!(place.0.caught_up());
    assert!(waits.as_mut().poll(context).is_pending());
    drop(answer);
    assert!(waits.as_mut().poll(context).is_ready());
}

#[tokio::test]
async fn the_oldest_handshakes_of_the_client_with_most_give_way() {
    let all = connections();
    let begin = |last| {
        let place = all.enter(at(last)).expect("a place");
        place.0.begin_handshake();
        place
    };
    let is_closed = |one: &OpenConnection| one.0.closed().now_or_never().is_some();
    let (other, finished) = (begin(2), begin(1));
    finished.0.end_handshake();
    let many = Vec::from_iter((0..all.budget.tls_handshakes()).map(|_| begin(1)));
    assert_eq!([&other, &finished, &many[0]].map(is_closed), [false, false, true]);
    drop((other, many));
    assert!(lock(&all.handshakes).is_empty());
}
