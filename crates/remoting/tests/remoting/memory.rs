//! Connections that share little memory, and the cost of a connection among many.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use bytes::BytesMut;
use skua_protocol::memory::MemoryBudget;
use skua_protocol::{RequestCode, frame};
use skua_remoting::pool::MemoryPools;
use skua_remoting::{BindOptions, Listener, Server, ServerOptions, TransportLimits};
use tokio::runtime::Builder;

use crate::common::*;
use crate::counting::peak_of;

const MIB: usize = 1 << 20;
/// Each pool has 8 MiB.
const BUDGET: MemoryBudget = MemoryBudget(64 << 20);
/// No connection is closed, however busy the machine is.
const NEVER: Duration = Duration::from_secs(3600);

fn start_small(patience: Duration) -> (Running, MemoryPools) {
    let pools = MemoryPools::with_patience(BUDGET, patience);
    let limits = TransportLimits { pools: pools.clone(), ..TransportLimits::new(BUDGET) };
    let listener = Listener::bind("127.0.0.1", 0, &BindOptions::new(BUDGET)).expect("a free port");
    let service = Arc::new(TestService::default());
    let options = ServerOptions { limits, ..ServerOptions::default() };
    let server = Server::start(listener, service.clone(), options).expect("a bound socket");
    (Running { service, server }, pools)
}

async fn until_free(pools: &MemoryPools) {
    until("empty pools", || pools.all().iter().all(|pool| pool.held() == 0)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_connections_of_a_proxy_count_for_its_clients() {
    use skua_protocol::quota::QuotaOwner;
    use skua_remoting::{Client, ClientOptions, ProxiedClient};

    // An eighth of this is guaranteed, which is room for four connections.
    let (running, pools) = (start(<_>::default()), MemoryPools::new(MemoryBudget(256 << 10)));
    let addr = running.server.local_addr().to_string();
    let mut clients = Vec::new();
    for user in ["ann"].into_iter().chain(["eve"; 11]) {
        let proxied = ProxiedClient { holder: QuotaOwner::User(user.into()), pools: pools.clone() };
        let client = Client::new(ClientOptions { proxied_for: Some(proxied), ..<_>::default() });
        client.call(&addr, raw(ECHO, ""), 60_000).await.expect("an answer");
        clients.push(client);
    }
    tokio::task::block_in_place(|| pools.connections.shed());
    let open = |it: &Client| it.metrics().connections_now.load(SeqCst);
    until("closed connections", || clients.iter().map(open).sum::<u64>() == 8).await;
    assert_eq!(open(&clients[0]), 1);
}

#[tokio::test]
async fn long_requests_of_all_connections_wait_for_room_and_short_ones_pass() {
    let (running, pools) = start_small(NEVER);
    let mut senders = Vec::new();
    for opaque in 0..32 {
        let mut client = running.client().await;
        let send =
            async move { client.ask(opaque, raw(PARK, vec![1; MIB - 1000])).await.body.len() };
        senders.push(tokio::spawn(send));
    }
    let pool = &pools.long_requests;
    until("a full pool", || running.service.parked() == 8 && pool.waiting() == 24).await;
    assert_eq!(running.metrics().connections_paused_now.load(SeqCst), 24);
    assert_eq!(running.client().await.ask(1, raw(ECHO, "short")).await.body, "short");
    until("all answers", || {
        assert!(pool.held() <= pool.limit());
        running.service.release_all();
        senders.iter().all(|sender| sender.is_finished())
    })
    .await;
    for sender in senders {
        assert_eq!(sender.await.expect("an answer"), MIB - 1000);
    }
    until_free(&pools).await;
}

#[tokio::test]
async fn a_silent_client_loses_its_reservation_to_one_that_waits() {
    let (running, pools) = start_small(Duration::from_millis(100));
    let mut silent = running.client().await;
    silent.send_bytes(&(8u32 << 20).to_be_bytes()).await;
    silent.send_bytes(&[0; 5000]).await;
    until("the reservation", || pools.long_requests.held() > 0).await;
    assert_eq!(running.client().await.ask(1, raw(ECHO, vec![1; MIB])).await.body.len(), MIB);
    assert!(silent.receive().await.is_none());
    assert_eq!(pools.long_requests.stalls(), 1);
    until_free(&pools).await;
}

#[tokio::test]
async fn answers_for_slow_readers_are_bounded_and_do_not_delay_sends() {
    for code in [BIG, BIG_BLOCKING] {
        let (running, pools) = start_small(NEVER);
        let mut readers = Vec::new();
        for _ in 0..24 {
            let (mut client, mut requests) = (running.client().await, BytesMut::new());
            (0..3).for_each(|_| frame::encode(&raw(code, MIB.to_string()), &mut requests));
            client.send_bytes(&requests).await;
            readers.push(client);
        }
        let (pool, metrics) = (&pools.answers, running.metrics());
        until("a full pool", || {
            pool.waiting() > 0 && metrics.requests_queued_now.load(SeqCst) == 0
        })
        .await;
        running.client().await.ask(1, raw(RequestCode::SendMessageV2 as i32, "")).await;
        let read = |mut client: Raw| async move {
            for _ in 0..3 {
                assert_eq!(client.answer().await.body.len(), MIB);
            }
        };
        let readers: Vec<_> = readers.into_iter().map(read).map(tokio::spawn).collect();
        until("all answers", || {
            // Each thread may make one answer too many.
            let buffered = metrics.buffered_bytes_now.load(SeqCst);
            assert!(buffered <= pool.limit() + 6 * MIB as u64, "{buffered}");
            readers.iter().all(|reader| reader.is_finished())
        })
        .await;
        for reader in readers {
            reader.await.expect("all its answers");
        }
        until_free(&pools).await;
    }
}

#[tokio::test]
async fn a_client_that_does_not_read_loses_its_answers_to_one_that_waits() {
    let (running, pools) = start_small(Duration::from_millis(100));
    let mut deaf = running.client().await;
    deaf.send(1, raw(BIG, (15 * MIB).to_string())).await;
    until("a full pool", || pools.answers.is_full()).await;
    assert_eq!(running.client().await.ask(1, raw(ECHO, "next")).await.body, "next");
    assert_eq!(pools.answers.stalls(), 1);
    until_free(&pools).await;
}

#[tokio::test]
async fn answers_that_their_callers_do_not_take_are_bounded() {
    use futures_util::FutureExt;
    use skua_remoting::{CallError, Client, ClientOptions};
    let running = start(TransportLimits::default());
    let limits = TransportLimits { pools: MemoryPools::new(BUDGET), ..TransportLimits::default() };
    let client = Client::new(ClientOptions { limits, ..ClientOptions::default() });
    let addr = running.addr().to_string();
    let call = |code| Box::pin(client.call(&addr, raw(code, (3 * MIB).to_string()), 60_000));
    call(ECHO).await.expect("a connection");
    let mut calls = [BIG; 3].map(call);
    assert!(calls.iter_mut().all(|call| call.now_or_never().is_none()));
    call(ECHO).await.expect("it comes after the others");
    let [first, second, third] = calls;
    assert!(matches!(first.await, Err(CallError::Dropped { .. })));
    assert!(second.await.is_ok() && third.await.is_ok());
}

#[tokio::test]
async fn a_notice_does_not_cost_a_connection_its_turn() {
    let (running, pools) = start_small(NEVER);
    let mut client = running.client().await;
    client.ask(1, raw(WHO, "")).await;
    let mut others = pools.answers.lease();
    others.set(pools.answers.limit());
    client.send(2, raw(ECHO, "late")).await;
    until("the wait for a turn", || pools.answers.waiting() == 1).await;
    let peer = running.service.peers.lock().expect("no panic").remove(0);
    assert!(peer.notify(raw(CALL_BACK, "notice")));
    assert_eq!(client.receive().await.expect("the notice").body, "notice");
    drop(others);
    assert_eq!(client.answer().await.body, "late");
}

#[tokio::test]
async fn a_long_poll_with_a_long_filter_does_not_count_as_a_long_request() {
    let (running, pools) = start_small(NEVER);
    let mut client = running.client().await;
    client.send(1, raw(PARK, vec![1; 60_000])).await;
    until("the poll", || pools.short_requests.held() > 60_000).await;
    assert_eq!(pools.long_requests.held(), 0);
}

#[tokio::test]
async fn large_polls_of_one_client_have_a_share_however_many_connections_it_has() {
    let (running, pools) = start_small(NEVER);
    let mut clients = Vec::new();
    for opaque in 10..110 {
        let mut client = running.client().await;
        client.send(opaque, raw(PARK, vec![1; 60_000])).await;
        // The refusal, or else the answer to the next request.
        client.send(2, raw(ECHO, "")).await;
        client.answer().await;
        clients.push(client);
    }
    assert!((40..70).contains(&running.service.parked()));
    assert!(pools.short_requests.held() <= pools.short_requests.limit() / 2);
}

#[tokio::test]
async fn a_connection_with_more_than_its_share_of_waiting_requests_is_not_read() {
    let (running, pools) = start_small(Duration::from_millis(100));
    let mut others = pools.short_requests.lease();
    others.set(pools.short_requests.limit());
    let (mut greedy, mut modest) = (running.client().await, running.client().await);
    modest.ask(0, raw(ECHO, "")).await;
    let sending = tokio::spawn(async move {
        for opaque in 1..=1400 {
            greedy.send(opaque, raw(PARK, vec![0; 2500])).await;
        }
        greedy
    });
    let metrics = running.metrics();
    until("the pause", || metrics.connections_paused_now.load(SeqCst) == 1).await;
    assert!(running.service.parked() < 1250);
    modest.send(5000, raw(PARK, "")).await;
    modest.ask(0, raw(ECHO, "")).await;
    drop(others);
    until("the other requests", || running.service.parked() == 1401).await;
    drop(sending);
}

#[test]
fn a_connection_costs_the_same_among_few_and_many() {
    let cost = |others: usize| {
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
        let (running, _others) = runtime.block_on(async {
            let (running, _) = start_small(NEVER);
            let mut clients = Vec::new();
            for _ in 0..others {
                let mut client = running.client().await;
                client.ask(0, raw(ECHO, "")).await;
                clients.push(client);
            }
            (running, clients)
        });
        let metrics = running.metrics();
        let one = async || {
            let mut client = running.client().await;
            client.ask(1, raw(ECHO, vec![0; 5000])).await;
            client.ask(2, raw(BIG_BLOCKING, "1")).await;
            drop(client);
            until("its end", || metrics.connections_now.load(SeqCst) == others as u64).await;
        };
        // The least of several, because a table may just have to grow.
        (0..5).map(|_| peak_of(|| runtime.block_on(one()))).min().expect("five")
    };
    let (few, many) = (cost(4), cost(400));
    assert!(many <= few + 1024, "{few} and {many} bytes");
}
