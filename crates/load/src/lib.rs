//! `skua bench`: puts load on a server or on the store, and reports rates and times.
//!
//! The load comes from one thread, because it often shares a machine with the server. `drive`
//! keeps the requests in flight; `frames` makes each of them cheap.

mod args;
mod connect;
mod connection;
mod consume;
mod drive;
mod echo;
mod frames;
mod grpc;
pub mod installation;
pub mod memory;
mod message;
pub mod meter;
mod namesrv;
mod numbers;
mod pop;
mod produce;
mod report;
mod schedule;
mod socket;
mod store;
mod target;
mod timestamp;
pub mod usage;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use skua_cluster::client::route;
use skua_cluster::failure::AdminError;
use skua_remoting::tls::ClientTls;

use args::{BenchCommand, CommonArgs, ConnectArgs, ConsumeArgs, NamesrvArgs, ProduceArgs};
use connection::ConnectionError;
use numbers::seconds;
use report::BenchReport;
use target::TargetTopic;

pub use args::BenchArgs;

/// The length of a run.
#[derive(Clone, Debug)]
pub struct RunLength {
    warm_up: Duration,
    /// `None` if the run ends after a number of messages.
    duration: Option<Duration>,
    count: Option<u64>,
    /// Processes whose CPU time is reported.
    cpu_of: Vec<u32>,
}

#[derive(Debug, thiserror::Error)]
enum BenchError {
    #[error(transparent)]
    Failure(#[from] AdminError),
    #[error(transparent)]
    Connection(#[from] ConnectionError),
    #[error(transparent)]
    Template(#[from] frames::TemplateError),
    #[error("a client failed: {0}")]
    Client(#[from] std::io::Error),
    #[error("cannot use TLS: {0}")]
    Tls(#[from] skua_remoting::tls::TlsError),
    #[error("gRPC: {0}")]
    Grpc(String),
    #[error("cannot encode a batch: {0}")]
    Batch(String),
    #[error("cannot create a timer: {0}")]
    Timer(std::io::Error),
    #[error("cannot read the standard input: {0}")]
    Input(std::io::Error),
    #[error("cannot write the report: {0}")]
    Report(#[from] serde_json::Error),
    #[error("the task of a connection stopped: {0}")]
    Task(String),
}

/// Runs the benchmark and prints its report. `tls` is set if the settings of the tools ask for TLS.
pub fn run(mut args: BenchArgs, tls: Option<Arc<ClientTls>>) -> ExitCode {
    match &mut args.what {
        BenchCommand::Produce(ProduceArgs { common, grpc: None, .. })
        | BenchCommand::Consume(ConsumeArgs { common, grpc: None, .. }) => {
            common.configured_tls = tls
        }
        BenchCommand::Echo(_) | BenchCommand::Store(_) => {}
        _ if tls.is_some() => {
            let why = "the context or tls.enable asks for TLS, but only `produce` and `consume` without \
                       --grpc can use it. Run this benchmark without that setting";
            return skua_admin::fail("bench", why, 1);
        }
        _ => {}
    }
    let result = match &args.what {
        BenchCommand::Produce(produce) => {
            print(&produce.common, on_this_thread(measure_produce(produce)))
        }
        BenchCommand::Consume(consume) => {
            print(&consume.common, on_this_thread(measure_consume(consume)))
        }
        BenchCommand::Echo(echo) => {
            let Err(cause) = echo::run(echo);
            return skua_admin::fail("bench", &format!("{}: {cause}", echo.listen), 1);
        }
        BenchCommand::Connect(connect) => on_this_thread(hold_connections(connect)),
        BenchCommand::Namesrv(namesrv) => on_this_thread(measure_namesrv(namesrv)),
        BenchCommand::Installation(args) => on_this_thread(installation::run(args)),
        BenchCommand::Store(store) => return store::run(store),
    };
    match result {
        Ok(code) => code,
        Err(BenchError::Failure(failure)) => {
            skua_admin::fail("bench", &failure.to_string(), failure.exit_status())
        }
        Err(cause) => skua_admin::fail("bench", &cause.to_string(), 1),
    }
}

fn print(
    common: &CommonArgs,
    report: Result<BenchReport, BenchError>,
) -> Result<ExitCode, BenchError> {
    let report = report?;
    if common.json {
        print_json(&report)?
    } else {
        skua_admin::say(&report.to_string())
    }
    Ok(ExitCode::from(u8::from(report.messages == 0)))
}

fn print_json(report: &impl Serialize) -> Result<(), BenchError> {
    skua_admin::say(&format!("{}\n", serde_json::to_string(report)?));
    Ok(())
}

fn on_this_thread<T>(work: impl Future<Output = Result<T, BenchError>>) -> Result<T, BenchError> {
    skua_admin::block_on(tokio::task::LocalSet::new().run_until(work))
}

/// Blocks the thread.
fn wait_for_end_of_input() -> Result<(), BenchError> {
    std::io::copy(&mut std::io::stdin(), &mut std::io::sink()).map_err(BenchError::Input)?;
    Ok(())
}

async fn hold_connections(args: &ConnectArgs) -> Result<ExitCode, BenchError> {
    if args.grpc {
        hold(grpc::connect(args).await?).await
    } else {
        hold(connect::run(args).await?).await
    }
}

async fn hold<T>((connected, _open): (connect::ConnectReport, T)) -> Result<ExitCode, BenchError> {
    print_json(&connected)?;
    // Another thread waits, because gRPC connections have to answer pings.
    let ended = tokio::task::spawn_blocking(wait_for_end_of_input).await;
    ended.map_err(|cause| BenchError::Task(cause.to_string()))??;
    Ok(ExitCode::from(u8::from(connected.refused > 0)))
}

async fn measure_namesrv(args: &NamesrvArgs) -> Result<ExitCode, BenchError> {
    let (registered, _brokers) = namesrv::register(args).await?;
    print_json(&registered)?;
    print_json(&namesrv::routes(args).await?)?;
    wait_for_end_of_input()?;
    Ok(ExitCode::SUCCESS)
}

async fn measure_produce(args: &ProduceArgs) -> Result<BenchReport, BenchError> {
    let CommonArgs { topic, broker, queues, .. } = &args.common;
    let topics: Vec<String> = match args.topics {
        1 => vec![topic.clone()],
        several => (0..several).map(|number| format!("{topic}{number}")).collect(),
    };
    let (cluster, broker) = (args.common.cluster()?, broker.as_deref());
    let targets =
        TargetTopic::find_all(&cluster, &topics, broker, *queues, route::writable).await?;
    match &args.grpc {
        Some(endpoint) => grpc::produce(endpoint, args).await,
        None => produce::run(args, &targets).await,
    }
}

async fn measure_consume(args: &ConsumeArgs) -> Result<BenchReport, BenchError> {
    let CommonArgs { topic, broker, queues, .. } = &args.common;
    let (cluster, broker) = (args.common.cluster()?, broker.as_deref());
    let topics = std::slice::from_ref(topic);
    let target =
        TargetTopic::find_all(&cluster, topics, broker, *queues, route::readable).await?.remove(0);
    match &args.grpc {
        Some(endpoint) => grpc::consume(endpoint, args, &target).await,
        None if args.pop => pop::run(args, &target).await,
        None => consume::run(args, &target).await,
    }
}
