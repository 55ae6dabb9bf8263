//! A broker's state, configuration and maintenance.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;
use serde_json::json;
use skua_cluster::client::route;
use skua_cluster::failure::{AdminError, ServerRole};
use skua_config::properties;
use skua_protocol::header::ExtFields;
use skua_protocol::request::{AddBroker, RemoveBroker, SwitchTimerEngine, UpdateBrokerConfig};
use skua_protocol::{Command, RequestCode};

use crate::command::{CommandContext, ErrorPolicy, SubCommand, SuccessMessage};
use crate::options::{CliOption, OptionSpec, alternative, required, value};
use crate::text;

const BROKER_OR_CLUSTER_OPTIONS: &[CliOption] = &[
    alternative("b", "brokerAddr", "Broker address"),
    alternative("c", "clusterName", "which cluster"),
];

pub(crate) const BROKER_STATUS: SubCommand = SubCommand {
    name: "brokerStatus",
    about: "Fetch broker runtime status data.",
    example: "-b 192.168.0.1:10911",
    answer: &["addr table.*"],
    options: &[OptionSpec::OneOf(BROKER_OR_CLUSTER_OPTIONS)],
    run: |context| Box::pin(broker_status(context)),
};

pub(crate) const GET_BROKER_CONFIG: SubCommand = SubCommand {
    name: "getBrokerConfig",
    about: "Get broker config by cluster or special broker.",
    example: "-b 192.168.0.1:10911",
    answer: &["addr properties.*"],
    options: &[OptionSpec::OneOf(&[
        alternative("b", "brokerAddr", "get which broker"),
        alternative("c", "clusterName", "get which cluster"),
    ])],
    run: |context| Box::pin(get_config(context)),
};

pub(crate) const UPDATE_BROKER_CONFIG: SubCommand = SubCommand {
    name: "updateBrokerConfig",
    about: "Update broker's config.",
    example: "-b 192.168.0.1:10911 -k fileReservedTime -v 48",
    answer: &["done brokerAddr"],
    options: &[
        OptionSpec::OneOf(&[
            alternative("b", "brokerAddr", "update which broker"),
            alternative("c", "clusterName", "update which cluster"),
        ]),
        value("a", "updateAllBroker", "update all brokers include slave"),
        required("k", "key", "config key"),
        required("v", "value", "config value"),
    ],
    run: |context| Box::pin(update_config(context)),
};

pub(crate) const CLEAN_EXPIRED_CQ: SubCommand = SubCommand {
    name: "cleanExpiredCQ",
    about: "Clean expired ConsumeQueue on broker.",
    example: "-b 192.168.0.1:10911",
    answer: &["done"],
    options: CLEANUP_OPTIONS,
    run: |context| Box::pin(clean(context, RequestCode::CleanExpiredConsumeQueue)),
};

pub(crate) const DELETE_EXPIRED_COMMIT_LOG: SubCommand = SubCommand {
    name: "deleteExpiredCommitLog",
    about: "Delete expired CommitLog files.",
    example: "-b 192.168.0.1:10911",
    answer: &["done"],
    options: CLEANUP_OPTIONS,
    run: |context| Box::pin(clean(context, RequestCode::DeleteExpiredCommitLog)),
};

pub(crate) const CLEAN_UNUSED_TOPIC: SubCommand = SubCommand {
    name: "cleanUnusedTopic",
    about: "Clean unused topic on broker.",
    example: "-b 192.168.0.1:10911",
    answer: &["done"],
    options: &[value("b", "brokerAddr", "Broker address"), value("c", "cluster", "cluster name")],
    run: |context| Box::pin(clean(context, RequestCode::CleanUnusedTopic)),
};

const CLEANUP_OPTIONS: &[OptionSpec] =
    &[value("b", "brokerAddr", "Broker address"), value("c", "cluster", "clustername")];

pub(crate) const RESET_MASTER_FLUSH_OFFSET: SubCommand = SubCommand {
    name: "resetMasterFlushOffset",
    about: "Reset master flush offset in slave.",
    example: "-b 192.168.0.1:10911 -o 0",
    answer: &["done brokerAddr offset"],
    options: &[
        required("b", "brokerAddr", "which broker to reset"),
        required("o", "offset", "the offset to reset at"),
    ],
    run: |context| Box::pin(reset_master_flush_offset(context)),
};

pub(crate) const ADD_BROKER: SubCommand = SubCommand {
    name: "addBroker",
    about: "Add a broker to specified container.",
    example: "-c 192.168.0.1:10811 -b /etc/rocketmq/broker-b.conf",
    answer: &["done containerAddr"],
    options: &[
        required("c", "brokerContainerAddr", "Broker container address"),
        required("b", "brokerConfigPath", "Broker config path"),
    ],
    run: |context| Box::pin(add_broker(context)),
};

pub(crate) const REMOVE_BROKER: SubCommand = SubCommand {
    name: "removeBroker",
    about: "Remove a broker from specified container.",
    example: "-c 192.168.0.1:10811 -b DefaultCluster:broker-b:1",
    answer: &["done containerAddr"],
    options: &[
        required("c", "brokerContainerAddr", "Broker container address"),
        required(
            "b",
            "brokerIdentity",
            "Information to identify a broker: clusterName:brokerName:brokerId(dLedgerId for dLedger)",
        ),
    ],
    run: |context| Box::pin(remove_broker(context)),
};

pub(crate) const SWITCH_TIMER_ENGINE: SubCommand = SubCommand {
    name: "switchTimerEngine",
    about: "switch the engine of timer message in broker",
    example: "-b 192.168.0.1:10911 -e F",
    answer: &["done brokerAddr"],
    options: &[
        OptionSpec::OneOf(&[
            alternative("b", "brokerAddr", "update which broker"),
            alternative("c", "clusterName", "update which cluster"),
        ]),
        required(
            "e",
            "engineType",
            "R/F, R for rocksdb timeline engine, F for file time wheel engine",
        ),
    ],
    run: |context| Box::pin(switch_timer_engine(context)),
};

async fn broker_status(context: &CommandContext<'_>) -> Result<(), AdminError> {
    for addr in context.members().await? {
        let named = !context.has("b");
        match context.cluster.runtime(&addr).await {
            Ok(table) => {
                let front = if named { format!("{addr:<24} ") } else { String::new() };
                let lines = table.iter().map(|(key, value)| format!("{front}{key:<32}: {value}"));
                context.show(json!({"addr": addr, "table": table}), text::lines(lines))?;
            }
            Err(failure) if named => context.complain(&failure),
            Err(failure) => return Err(failure),
        }
    }
    Ok(())
}

/// A server's configuration as Java prints it.
#[derive(Serialize)]
pub(crate) struct ConfigOutput {
    #[serde(skip)]
    pub title: String,
    pub addr: String,
    pub properties: BTreeMap<String, String>,
}

impl fmt::Display for ConfigOutput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "============{}============", self.title)?;
        self.properties.iter().try_for_each(|(key, value)| writeln!(f, "{key:<50}=  {value}"))?;
        writeln!(f)
    }
}

/// The brokers of `-b` or `-c`, slaves included: address and title.
pub(crate) async fn titled(
    context: &CommandContext<'_>,
) -> Result<Vec<(String, String)>, AdminError> {
    if let Some(addr) = context.get("b") {
        return Ok(vec![(addr.to_owned(), addr.to_owned())]);
    }
    let info = context.cluster.info().await?;
    let mut list = Vec::new();
    for broker in route::brokers_of(&info, context.required("c")?)? {
        let master = route::master_addr(broker).unwrap_or("NO_MASTER");
        list.extend(broker.broker_addrs.iter().map(|(id, addr)| {
            let title = match *id {
                route::MASTER_ID => format!("Master: {addr}"),
                _ => format!("My Master: {master}=====Slave: {addr}"),
            };
            (addr.to_string(), title)
        }));
    }
    Ok(list)
}

async fn get_config(context: &CommandContext<'_>) -> Result<(), AdminError> {
    for (addr, title) in titled(context).await? {
        let properties = context.cluster.broker_config(&addr).await?;
        context.print(&ConfigOutput { title, addr, properties })?;
    }
    Ok(())
}

async fn update_config(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let body = properties::write([(context.required("k")?, context.required("v")?)]);
    let all = context.has("a");
    let addrs = if all { context.members().await? } else { context.masters().await? };
    let sentence = |addr: &str| format!("update broker config success, {addr}");
    context.change(addrs, ErrorPolicy::Continue, &UpdateBrokerConfig {}, body, sentence).await?;
    context.finish()?;
    context.warn_of_update(skua_config::ServerRole::Broker, context.required("k")?);
    Ok(())
}

/// Sends a request without fields to the brokers of `-b` or `-c`, or to all brokers.
async fn clean(context: &CommandContext<'_>, code: RequestCode) -> Result<(), AdminError> {
    let addrs = if context.has("b") || context.has("c") {
        context.members().await?
    } else {
        let info = context.cluster.info().await?;
        let brokers = info.broker_addr_table.values();
        brokers.flat_map(|broker| broker.broker_addrs.values().cloned()).collect()
    };
    for addr in addrs {
        let request = Command::raw_request(code, ExtFields::new());
        context.cluster.call(&addr, request).await?.accepted(ServerRole::Broker)?;
    }
    context.print(&SuccessMessage::new("success"))
}

async fn reset_master_flush_offset(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let addr = context.required("b")?;
    let offset = context.number::<i64>("o")?.unwrap_or_default();
    let mut fields = ExtFields::new();
    fields.push("masterFlushOffset", offset.to_string());
    let request = Command::raw_request(RequestCode::ResetMasterFlushOffset, fields);
    context.cluster.call(addr, request).await?.accepted(ServerRole::Broker)?;
    let sentence = format!("reset master flush offset to {offset} success");
    context.print(&SuccessMessage::new(sentence).with("brokerAddr", addr).with("offset", offset))
}

/// Starts another broker in a broker container, a process that runs several Java brokers.
async fn add_broker(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let addr = context.required("c")?;
    let header = AddBroker { config_path: Some(context.required("b")?.into()) };
    context.cluster.broker(addr, &header).await?;
    let sentence = format!("add broker to {addr} success");
    context.print(&SuccessMessage::new(sentence).with("containerAddr", addr))
}

async fn remove_broker(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let addr = context.required("c")?;
    let given = context.required("b")?;
    let parts: Vec<&str> = given.split(':').map(str::trim).collect();
    let wrong = || AdminError::bad_value("b", given, "clusterName:brokerName:brokerId");
    let &[cluster, name, id] = parts.as_slice() else { return Err(wrong()) };
    let header = RemoveBroker {
        broker_name: name.into(),
        broker_cluster_name: cluster.into(),
        broker_id: id.parse().ok().filter(|id: &i64| *id >= 0).ok_or_else(wrong)?,
    };
    context.cluster.broker(addr, &header).await?;
    let sentence = format!("remove broker from {addr} success");
    context.print(&SuccessMessage::new(sentence).with("containerAddr", addr))
}

async fn switch_timer_engine(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let engine = context.required("e")?;
    let name = match engine {
        "R" => "ROCKSDB_TIMELINE",
        "F" => "FILE_TIME_WHEEL",
        _ => return Err(AdminError::bad_value("e", engine, "R or F")),
    };
    let header = SwitchTimerEngine { engine_type: Some(engine.into()) };
    let addrs = context.masters().await?;
    let sentence = |addr: &str| format!("switchTimerEngine to {name} success, {addr}");
    context.change(addrs, ErrorPolicy::Continue, &header, Vec::new(), sentence).await
}
