//! `skua bench namesrv`: simulated brokers register again and again, then clients ask for routes.

use skua_protocol::body::{
    DataVersion, PERM_READ, PERM_WRITE, RegisterBrokerBody, TopicConfig,
    TopicConfigSerializeWrapper,
};
use skua_protocol::header::ToFields;
use skua_protocol::request::{GetRouteInfoByTopic, RegisterBroker};
use skua_protocol::{Command, RequestCode, ResponseCode, json};

use crate::args::NamesrvArgs;
use crate::connection::Connection;
use crate::drive::{self, ConnectionWorkload, JobStep, Workload};
use crate::frames::{RequestTemplate, ResponseFrame, digits};
use crate::report::{BenchReport, RunCounters};
use crate::{BenchError, RunLength, seconds};

/// Placeholder of a registration's version. Each registration says that its topics have changed.
const VERSION_PLACEHOLDER: i64 = 1_987_654_320;
const FIRST_VERSION: u64 = 1_000_000_000;
/// Placeholder of the number of a topic.
const TOPIC_PLACEHOLDER: &str = "99999987";
const QUEUES_PER_TOPIC: i32 = 8;
/// Maximum number of requests for routes in flight on one connection.
const IN_FLIGHT_MAX: u32 = 64;

impl NamesrvArgs {
    fn pace(&self) -> RunLength {
        RunLength {
            warm_up: seconds(self.warm_up),
            duration: Some(seconds(self.duration)),
            count: None,
            cpu_of: Vec::new(),
        }
    }

    fn what(&self) -> String {
        format!("{} topics of {} brokers", self.topics, self.brokers)
    }
}

/// Registers the brokers. They stay registered until the connections are dropped, because a name
/// server forgets a broker that closes its connection.
pub(crate) async fn register(
    args: &NamesrvArgs,
) -> Result<(BenchReport, Vec<Connection>), BenchError> {
    let mut brokers = Vec::with_capacity(args.brokers as usize);
    for number in 0..args.brokers {
        let mut versions = FIRST_VERSION..;
        let next = move || versions.next().unwrap_or_default();
        let jobs = NumberedRequests::<_, 10> { template: registration(args, number)?, next };
        let connection = Connection::open(&args.namesrv, seconds(args.timeout)).await?;
        brokers.push(ConnectionWorkload { connection, jobs, slots: 1 });
    }
    drive::run(brokers, &args.pace(), None, "register", args.what()).await
}

/// Asks for the routes of the topics that [`register`] has registered.
pub(crate) async fn routes(args: &NamesrvArgs) -> Result<BenchReport, BenchError> {
    let mut clients = Vec::new();
    for index in 0..args.in_flight.div_ceil(IN_FLIGHT_MAX) {
        let slots = (args.in_flight - index * IN_FLIGHT_MAX).min(IN_FLIGHT_MAX) as usize;
        let header =
            GetRouteInfoByTopic { topic: topic(TOPIC_PLACEHOLDER).into(), ..Default::default() };
        let request = Command::raw_request(RequestCode::GetRouteInfoByTopic, header.to_fields());
        let template = RequestTemplate::new(request, &[TOPIC_PLACEHOLDER])?;
        let (topics, mut state) = (u64::from(args.topics), u64::from(index));
        let next = move || (crate::numbers::random(&mut state) >> 33) % topics;
        let jobs = NumberedRequests::<_, { TOPIC_PLACEHOLDER.len() }> { template, next };
        let connection = Connection::open(&args.namesrv, seconds(args.timeout)).await?;
        clients.push(ConnectionWorkload { connection, jobs, slots });
    }
    Ok(drive::run(clients, &args.pace(), None, "routes", args.what()).await?.0)
}

fn topic(number: &str) -> String {
    format!("bench-{number}")
}

fn registration(args: &NamesrvArgs, number: u32) -> Result<RequestTemplate, BenchError> {
    let address = |port: u32| {
        let [_, high, middle, low] = number.to_be_bytes();
        format!("10.{high}.{middle}.{low}:{port}")
    };
    let header = RegisterBroker {
        broker_name: format!("bench-broker-{number}").into(),
        broker_addr: address(10911).into(),
        cluster_name: "bench".into(),
        ha_server_addr: address(10912).into(),
        broker_id: 0,
        ..Default::default()
    };
    let config = |number: u32| {
        let name = topic(&format!("{number:08}"));
        (name.clone(), TopicConfig::new(name, QUEUES_PER_TOPIC, PERM_READ | PERM_WRITE))
    };
    let body = RegisterBrokerBody {
        topic_config_serialize_wrapper: TopicConfigSerializeWrapper {
            data_version: DataVersion {
                counter: VERSION_PLACEHOLDER,
                state_version: 0,
                timestamp: 1,
            },
            topic_config_table: (number..args.topics)
                .step_by(args.brokers as usize)
                .map(config)
                .collect(),
            ..Default::default()
        },
        ..Default::default()
    };
    let request = Command::raw_request(RequestCode::RegisterBroker, header.to_fields());
    let request = request.with_body(json::to_vec(&body));
    Ok(RequestTemplate::new(request, &[&VERSION_PLACEHOLDER.to_string()])?)
}

/// Requests that differ only in a number of `DIGITS` digits.
struct NumberedRequests<F, const DIGITS: usize> {
    template: RequestTemplate,
    next: F,
}

impl<F: FnMut() -> u64, const DIGITS: usize> Workload for NumberedRequests<F, DIGITS> {
    fn messages(&self) -> u64 {
        1
    }

    fn begin(&mut self, slot: u32, _: i128, out: &mut Vec<u8>) {
        let mut number = [0; DIGITS];
        digits((self.next)(), &mut number);
        self.template.write(slot, &[&number], out);
    }

    fn answered(
        &mut self,
        _: u32,
        answer: &ResponseFrame<'_>,
        _: Option<&mut RunCounters>,
        _: &mut Vec<u8>,
    ) -> JobStep {
        if answer.code == ResponseCode::Success as i32 {
            JobStep::Done { messages: 1, bytes: answer.body.len() as u64 }
        } else {
            JobStep::Refused { messages: 1 }
        }
    }
}
