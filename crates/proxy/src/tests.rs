//! The port in front of a broker that never answers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use skua_grpc::proto::{QueryRouteRequest, Resource, SERVICE_NAME};
use skua_grpc::{Endpoint, EndpointOptions, GrpcRuntime, LocalBroker, MessageLimits};
use skua_protocol::quota::QuotaOwner;
use skua_protocol::service::{BoxFuture, ConnectionId, Peer, Service, ServiceOutcome};
use skua_protocol::{Command, Millis};
use skua_remoting::tls::{ServerTls, ServerTlsOptions, TlsMode};
use skua_remoting::{BindOptions, Listener, TrustedProxies};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::port::{GrpcServer, Transport};

struct Silent;

impl Service for Silent {
    fn serve(self: Arc<Self>, _: &Arc<dyn Peer>, _: Command, _: Millis) -> ServiceOutcome {
        ServiceOutcome::Later(Box::pin(std::future::pending()))
    }

    fn closed(&self, _: ConnectionId, _: Millis) {}
}

impl GrpcRuntime for Silent {
    fn now(&self) -> Millis {
        Millis(0)
    }

    fn spawn(&self, task: BoxFuture<()>) {
        tokio::spawn(task);
    }

    fn blocking(
        &self,
        _: QuotaOwner,
        work: Box<dyn FnOnce() -> ServiceOutcome + Send>,
    ) -> BoxFuture<Option<ServiceOutcome>> {
        Box::pin(std::future::ready(Some(work())))
    }
}

#[tokio::test]
async fn a_call_ends_when_its_time_is_over() {
    const DEADLINE_EXCEEDED: &str = "4";
    let silent = Arc::new(Silent);
    let broker = LocalBroker::new("a", silent.clone(), silent.clone(), None).remote_while(|| true);
    let options = EndpointOptions {
        cluster: "C".into(),
        endpoints: None,
        message: MessageLimits::default(),
        pushes: Arc::default(),
        client_bytes_max: 1 << 20,
    };
    let endpoint = Endpoint::new(Arc::new(broker), silent, None, options);
    let plain = ServerTlsOptions { mode: TlsMode::Disabled, ..ServerTlsOptions::default() };
    let server_tls = ServerTls::new(plain).expect("it needs no keys");
    let budget = skua_protocol::memory::MemoryBudget::UNLIMITED;
    let pools = skua_remoting::pool::MemoryPools::new(budget);
    let transport = Transport { server_tls, proxies: TrustedProxies::Anyone, budget, pools };
    let listener = Listener::bind("127.0.0.1", 0, &BindOptions::default()).expect("a free port");
    let port = GrpcServer::serve(listener.into_socket(), endpoint, &transport, 60_000).await;
    let port = port.expect("it starts");

    let topic = Some(Resource { name: "T".into(), ..Resource::default() });
    let message = QueryRouteRequest { topic, endpoints: None }.encode_to_vec();
    let body = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();
    let socket = TcpStream::connect(port.addr()).await.expect("it listens");
    let (mut client, connection) = h2::client::handshake(socket).await.expect("HTTP/2");
    tokio::spawn(connection);
    let call = http::Request::post(format!("http://proxy/{SERVICE_NAME}/QueryRoute"))
        .header("content-type", "application/grpc")
        .header("x-mq-client-id", "client")
        .header("grpc-timeout", "200m");
    let call = call.body(()).expect("well-formed");
    let (answer, mut stream) = client.send_request(call, false).expect("it is connected");
    stream.send_data(Bytes::from(body), true).expect("it is connected");
    let answer = timeout(Duration::from_secs(30), answer).await.expect("the port answers");
    assert_eq!(answer.expect("an answer").headers()["grpc-status"], DEADLINE_EXCEEDED);
    assert_eq!(port.metrics().in_use(), (0, 0), "the call ends when its answer is written");
}
