//! `skua bench connect`: opens idle connections, so that one can measure what they cost a server.

use serde::Serialize;
use skua_protocol::body::{ConsumerData, HeartbeatData, ProducerData, SubscriptionData};
use skua_protocol::header::ExtFields;
use skua_protocol::{Command, RequestCode, ResponseCode, frame, json};

use crate::args::ConnectArgs;
use crate::connection::{Connection, ConnectionError};
use crate::socket::Socket;

#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct ConnectReport {
    pub connections: u32,
    pub groups: u32,
    /// Heartbeats that the broker refused.
    pub refused: u32,
}

/// Opens the connections one after another. They stay open until the result is dropped.
pub(crate) async fn run(
    args: &ConnectArgs,
) -> Result<(ConnectReport, Vec<Socket>), ConnectionError> {
    let mut streams = Vec::with_capacity(args.count as usize);
    let mut refused = 0;
    for number in 0..args.count {
        let mut connection = Connection::open(&args.broker, crate::seconds(args.timeout)).await?;
        let mut request = bytes::BytesMut::new();
        frame::encode(&heartbeat(args, number), &mut request);
        connection.output.extend_from_slice(&request);
        connection.flush()?;
        let take = |answer: &crate::frames::ResponseFrame<'_>, _| {
            refused += u32::from(answer.code != ResponseCode::Success as i32);
        };
        connection.answers(take).await?;
        streams.push(connection.into_stream());
    }
    Ok((ConnectReport { connections: args.count, groups: args.groups, refused }, streams))
}

fn heartbeat(args: &ConnectArgs, number: u32) -> Command {
    let consumer = |group: u32| ConsumerData {
        group_name: format!("skua_bench_group_{group}"),
        subscription_data_set: vec![SubscriptionData {
            topic: args.topic.clone(),
            sub_string: "*".to_owned(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let data = HeartbeatData {
        client_id: format!("127.0.0.1@{}-{number}", std::process::id()),
        producer_data_set: vec![ProducerData { group_name: "skua_bench".to_owned() }],
        consumer_data_set: (number..args.groups)
            .step_by(args.count as usize)
            .map(consumer)
            .collect(),
        ..Default::default()
    };
    Command::raw_request(RequestCode::HeartBeat, ExtFields::new()).with_body(json::to_vec(&data))
}
