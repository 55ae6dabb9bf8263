//! The arguments of `skua bench`.

use std::sync::Arc;
use std::time::Duration;

use clap::{Parser, Subcommand, ValueEnum};
use skua_acl::Credentials;
use skua_cluster::client::{RawClient, connect_with, split_addresses};
use skua_protocol::command::HeaderCodec;
use skua_remoting::tls::{ClientTls, ClientTlsOptions, TlsError};
use skua_remoting::{ClientOptions, RpcHook};

use crate::connection::Connection;
use crate::numbers::parse_seconds;
use crate::{BenchError, RunLength, installation, store};

/// Measure a server, or the store on a disk.
#[derive(Debug, Parser)]
pub struct BenchArgs {
    #[command(subcommand)]
    pub what: BenchCommand,
}

#[derive(Debug, Subcommand)]
pub enum BenchCommand {
    /// Send messages: a fixed number in flight, or a fixed number each second.
    Produce(ProduceArgs),
    /// Fetch the messages of a topic.
    Consume(ConsumeArgs),
    /// Answer every request at once and do nothing else: the upper limit for servers.
    Echo(EchoArgs),
    /// Open idle connections and keep them until the standard input ends.
    Connect(ConnectArgs),
    /// Register simulated brokers with a name server, then ask it for routes.
    Namesrv(NamesrvArgs),
    /// Act as the clients of the benchmark's large installation.
    Installation(installation::InstallationArgs),
    /// Measure the store on a disk, without a server, beside bare write and fdatasync loops.
    Store(store::StoreBenchArgs),
}

#[derive(Debug, clap::Args)]
pub struct EchoArgs {
    /// The address to listen at, which is printed; port 0 takes a free port.
    #[arg(short, long, default_value = "127.0.0.1:0")]
    pub listen: String,
    /// Threads that answer.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=64))]
    pub threads: u32,
    /// Use the connections of Skua's own servers, to measure what these cost.
    #[arg(long)]
    pub remoting: bool,
}

#[derive(Debug, clap::Args)]
pub struct ConnectArgs {
    /// The broker's address.
    #[arg(short, long)]
    pub broker: String,
    /// Connect as gRPC producers; --broker is their endpoint.
    #[arg(long, conflicts_with = "groups")]
    pub grpc: bool,
    /// Number of connections, each with its own client id.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=60_000))]
    pub count: u32,
    /// Consumer groups, spread over the connections.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=1_000_000))]
    pub groups: u32,
    /// The topic that the groups subscribe to.
    #[arg(short, long, default_value = "SkuaBench")]
    pub topic: String,
    /// Longest wait for an answer, in seconds.
    #[arg(long, default_value_t = 10.0, value_parser = parse_seconds)]
    pub timeout: f64,
}

/// The connections stay open until the standard input ends, because a name server forgets a broker
/// that closes its connection.
#[derive(Debug, clap::Args)]
pub struct NamesrvArgs {
    /// The name server, `host:port`.
    #[arg(short = 'n', long, env = "NAMESRV_ADDR", default_value = "127.0.0.1:9876")]
    pub namesrv: String,
    /// Simulated brokers. Each registers again as soon as the last registration is answered.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=60_000))]
    pub brokers: u32,
    /// Topics of all brokers together.
    #[arg(long, default_value_t = 60_000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    pub topics: u32,
    /// Requests for routes in flight.
    #[arg(short = 'i', long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub in_flight: u32,
    /// Measured seconds of each of the two runs, after the warm-up.
    #[arg(short, long, default_value_t = 10.0, value_parser = parse_seconds)]
    pub duration: f64,
    /// Seconds of load before the measurement.
    #[arg(short, long, default_value_t = 2.0, value_parser = parse_seconds)]
    pub warm_up: f64,
    /// Longest wait for an answer, in seconds.
    #[arg(long, default_value_t = 10.0, value_parser = parse_seconds)]
    pub timeout: f64,
}

#[derive(Debug, clap::Args)]
pub struct CommonArgs {
    /// Name servers, `host:port` separated by `;`.
    #[arg(short = 'n', long, env = "NAMESRV_ADDR", default_value = "127.0.0.1:9876")]
    pub namesrv: String,
    /// The address of a broker, to do without name servers.
    #[arg(short, long)]
    pub broker: Option<String>,
    /// The topic; it is created if it does not exist.
    #[arg(short, long, default_value = "SkuaBench")]
    pub topic: String,
    /// Queues of a topic that is created; with --broker also the queues that are used.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(i32).range(1..=65535))]
    pub queues: i32,
    /// Requests in flight.
    #[arg(short = 'i', long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub in_flight: u32,
    /// Connections that share them [default: one for each 64 in flight].
    #[arg(short, long, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub connections: Option<u32>,
    /// Measured seconds, after the warm-up.
    #[arg(short, long, default_value_t = 10.0, value_parser = parse_seconds)]
    pub duration: f64,
    /// Number of messages to measure, in place of a duration.
    #[arg(long)]
    pub count: Option<u64>,
    /// Seconds of load before the measurement.
    #[arg(short, long, default_value_t = 2.0, value_parser = parse_seconds)]
    pub warm_up: f64,
    /// Encoding of request headers.
    #[arg(long, value_enum, default_value_t = HeaderFormat::Json)]
    pub header: HeaderFormat,
    /// Longest wait for an answer, in seconds.
    #[arg(long, default_value_t = 10.0, value_parser = parse_seconds)]
    pub timeout: f64,
    /// Connect by TLS without a check of the servers, if neither the context nor tls.properties asks for TLS.
    #[arg(long, conflicts_with = "grpc")]
    pub tls: bool,
    /// The TLS that all tools use.
    #[arg(skip)]
    pub(crate) configured_tls: Option<Arc<ClientTls>>,
    /// The user that signs each request. Calls by gRPC are not signed.
    #[arg(long, env = "SKUA_ACCESS_KEY", requires = "secret_key")]
    pub access_key: Option<String>,
    /// The user's password. Prefer the variable, because others can read a command line.
    #[arg(long, env = "SKUA_SECRET_KEY", hide_env_values = true)]
    pub secret_key: Option<String>,
    /// Process whose CPU time is reported, including the warm-up; may be given several times.
    #[arg(long = "cpu-of", value_name = "PID")]
    pub cpu_of: Vec<u32>,
    /// Print the report as JSON.
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, clap::Args)]
pub struct ProduceArgs {
    #[command(flatten)]
    pub common: CommonArgs,
    /// Bytes of each message.
    #[arg(short, long, default_value_t = 1024, value_parser = clap::value_parser!(u32).range(1..=4 * 1024 * 1024))]
    pub size: u32,
    /// Different bodies that each connection sends in turn, so that a bucket cannot compress them away.
    #[arg(long, default_value_t = 1, conflicts_with = "grpc", value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub bodies: u32,
    /// The tag of each message.
    #[arg(long)]
    pub tag: Option<String>,
    /// A property for each message; may be given several times.
    #[arg(long = "property", value_name = "NAME=VALUE", value_parser = property)]
    pub properties: Vec<(String, String)>,
    /// Only one of this many messages has the tag and the properties.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    pub one_in: u32,
    /// Messages in each request; more than one are sent as a batch.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub batch: u32,
    /// Number of topics to send to in turn; their names are that of --topic and a number.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub topics: u32,
    /// Requests a second, whether earlier ones are answered or not. Times are measured from when a
    /// request was due. Without this option a request is sent as soon as another is answered.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    pub rate: Option<u32>,
    /// Send transactions: a half message, then its commit.
    #[arg(long, conflicts_with_all = ["rate", "tag", "properties", "batch"])]
    pub transaction: bool,
    /// Send by gRPC to this endpoint, `host:port`.
    #[arg(long, value_name = "ENDPOINT", conflicts_with_all = ["rate", "batch", "topics", "one_in", "transaction"])]
    pub grpc: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct ConsumeArgs {
    #[command(flatten)]
    pub common: CommonArgs,
    /// Most messages of one answer.
    #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(i32).range(1..=1024))]
    pub batch: i32,
    /// Start at the end of each queue and wait for new messages. When the ends are known, the
    /// program prints `following` on the error output.
    #[arg(short, long)]
    pub follow: bool,
    /// Only messages with this tag (`A || B` for several).
    #[arg(long, default_value = "*")]
    pub tag: String,
    /// Only messages that match this SQL expression.
    #[arg(long, conflicts_with = "tag")]
    pub sql: Option<String>,
    /// Pop and acknowledge each message, with a new consumer group.
    #[arg(long, conflicts_with_all = ["follow", "tag", "sql", "rate"])]
    pub pop: bool,
    /// With --pop: acknowledge nothing, and keep the messages invisible for an hour.
    #[arg(long, requires = "pop")]
    pub no_ack: bool,
    /// Receive and acknowledge by gRPC at this endpoint, `host:port`, with a new consumer group.
    #[arg(long, value_name = "ENDPOINT", conflicts_with_all = ["follow", "sql", "rate", "pop"])]
    pub grpc: Option<String>,
    /// Pulls a second. Without this option a pull is sent as soon as another is answered.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    pub rate: Option<u32>,
}

impl CommonArgs {
    pub(crate) fn pace(&self) -> RunLength {
        RunLength {
            warm_up: crate::seconds(self.warm_up),
            duration: self.count.is_none().then(|| crate::seconds(self.duration)),
            count: self.count,
            cpu_of: self.cpu_of.clone(),
        }
    }

    pub(crate) fn connections(&self) -> usize {
        let wanted = self.connections.unwrap_or(self.in_flight.div_ceil(64));
        wanted.min(self.in_flight) as usize
    }

    /// The number of requests in flight on each connection.
    pub(crate) fn slots(&self) -> impl Iterator<Item = usize> + use<> {
        let (in_flight, connections) = (self.in_flight as usize, self.connections());
        (0..connections).map(move |index| {
            in_flight / connections + usize::from(index < in_flight % connections)
        })
    }

    pub(crate) fn timeout(&self) -> Duration {
        crate::seconds(self.timeout)
    }

    fn client_tls(&self) -> Result<Option<Arc<ClientTls>>, TlsError> {
        let unchecked = || self.tls.then(|| ClientTls::new(ClientTlsOptions::default()));
        self.configured_tls.clone().map(Ok).or_else(unchecked).transpose()
    }

    fn account(&self) -> Option<Credentials> {
        Some(Credentials::new(self.access_key.as_ref()?, self.secret_key.as_ref()?))
    }

    /// The client that finds and creates topics.
    pub(crate) fn cluster(&self) -> Result<RawClient, TlsError> {
        let hook = self.account().map(|it| RpcHook(Arc::new(move |request, _| it.sign(request))));
        connect_with(ClientOptions { hook, tls: self.client_tls()?, ..ClientOptions::default() });
        Ok(RawClient::new(split_addresses(&self.namesrv), self.timeout()))
    }

    /// Opens a connection for the load.
    pub(crate) async fn connect(&self, addr: &str) -> Result<Connection, BenchError> {
        Ok(Connection::open_with(addr, self.timeout(), self.client_tls()?, self.account()).await?)
    }
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum HeaderFormat {
    Json,
    Binary,
}

impl From<HeaderFormat> for HeaderCodec {
    fn from(header: HeaderFormat) -> Self {
        match header {
            HeaderFormat::Json => Self::Json,
            HeaderFormat::Binary => Self::Binary,
        }
    }
}

fn property(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').filter(|(name, _)| !name.is_empty());
    let (name, value) = pair.ok_or("not NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}
