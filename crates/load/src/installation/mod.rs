//! `skua bench installation`: the clients of a broker with many topics and groups. The benchmark
//! creates the topics and groups of a [`WorkloadShape`], and runs these loads against them.

mod client;
mod consumer;
mod exporter;
mod sends;
mod shape;
mod traffic;

use std::process::ExitCode;
use std::time::Duration;

use clap::Subcommand;
use serde_json::json;
use skua_cluster::client::{ClusterClient, route, split_addresses};
use skua_cluster::failure::AdminError;

use crate::{BenchError, print_json};
pub use shape::WorkloadShape;

/// Longest wait for an answer. It is long, because a slow answer is a result.
const RPC_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, clap::Args)]
pub struct InstallationArgs {
    /// Name servers, `host:port` separated by `;`. They must know one master.
    #[arg(short = 'n', long, env = "NAMESRV_ADDR", default_value = "127.0.0.1:9876")]
    namesrv: String,
    #[command(flatten)]
    shape: WorkloadShape,
    #[command(subcommand)]
    load: LoadCommand,
}

#[derive(Debug, Subcommand)]
enum LoadCommand {
    /// Send one message to each queue, and commit it for the queue's group.
    Fill,
    /// Send messages without consumers.
    Send(sends::SendArgs),
    /// Run producers, consumers and the exporter, and measure the time from producer to consumer.
    Traffic(traffic::TrafficArgs),
    /// Connect all clients, and send only heartbeats until the standard input ends.
    Connect,
    /// Measure the times of requests 300 and 208.
    Ask {
        /// Ask this server instead of the master.
        #[arg(long)]
        broker: Option<String>,
    },
    /// Let consumers join one group, and count the notices that they get.
    Join {
        #[arg(long, default_value_t = 1000)]
        consumers: u32,
    },
}

pub(crate) async fn run(args: &InstallationArgs) -> Result<ExitCode, BenchError> {
    let (cluster, shape) =
        (ClusterClient::new(split_addresses(&args.namesrv), RPC_TIMEOUT), args.shape);
    let master = master(&cluster).await?;
    match &args.load {
        LoadCommand::Fill => print_json(&sends::fill(&master, shape).await?)?,
        LoadCommand::Send(sends) => print_json(&sends::send(&master, shape, sends).await?)?,
        LoadCommand::Traffic(traffic) => {
            let follow = async || self::master(&cluster).await.ok();
            print_json(&traffic::run(master, follow, shape, traffic).await?)?;
        }
        LoadCommand::Connect => {
            traffic::connect(master, shape).await?;
            print_json(&json!({ "connections": shape.connections }))?;
            let ended = tokio::task::spawn_blocking(crate::wait_for_end_of_input).await;
            ended.map_err(|cause| BenchError::Task(cause.to_string()))??;
        }
        LoadCommand::Ask { broker } => {
            print_json(&exporter::measure(broker.as_ref().unwrap_or(&master), shape).await?)?;
        }
        LoadCommand::Join { consumers } => {
            print_json(&consumer::join(&master, shape, *consumers).await?)?
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn master(cluster: &ClusterClient) -> Result<String, AdminError> {
    let info = cluster.info().await?;
    let master = info.broker_addr_table.values().find_map(route::master_addr);
    master.map(str::to_owned).ok_or_else(|| AdminError::other("the name server knows no master"))
}
