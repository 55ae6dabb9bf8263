//! Reads of messages that are no longer in memory: limits for each group, and read-ahead.

use serde_json::{Value, json};
use skua_cluster::failure::AdminError;
use skua_cluster::time;
use skua_config::properties;
use skua_protocol::Millis;
use skua_protocol::request::{
    GetColdDataFlowCtrInfo, RemoveColdDataFlowCtrConfig, Request, SetCommitLogReadMode,
    UpdateColdDataFlowCtrConfig,
};

use super::broker::titled;
use crate::command::{CommandContext, ErrorPolicy, SubCommand};
use crate::options::{required, value};
use crate::text;

pub(crate) const GET_COLD_DATA_FLOW_CTR_INFO: SubCommand = SubCommand {
    name: "getColdDataFlowCtrInfo",
    about: "Get cold data flow ctr info.",
    example: "-b 192.168.0.1:10911",
    answer: &["addr info.*"],
    options: &[
        value("b", "brokerAddr", "get from which broker"),
        value("c", "clusterName", "get from which cluster"),
    ],
    run: |context| Box::pin(get_info(context)),
};

pub(crate) const UPDATE_COLD_DATA_FLOW_CTR_GROUP_CONFIG: SubCommand = SubCommand {
    name: "updateColdDataFlowCtrGroupConfig",
    about: "Add or update cold data flow ctr group config.",
    example: "-b 192.168.0.1:10911 -g GroupTest -v 4096",
    answer: &["done brokerAddr"],
    options: &[
        value("b", "brokerAddr", "update which broker"),
        value("c", "clusterName", "update which cluster"),
        required("g", "consumerGroup", "specific consumerGroup"),
        required("v", "threshold", "cold read threshold value"),
    ],
    run: |context| Box::pin(update_group(context)),
};

pub(crate) const REMOVE_COLD_DATA_FLOW_CTR_GROUP_CONFIG: SubCommand = SubCommand {
    name: "removeColdDataFlowCtrGroupConfig",
    about: "Remove consumer from cold ctr config.",
    example: "-b 192.168.0.1:10911 -g GroupTest",
    answer: &["done brokerAddr"],
    options: &[
        value("b", "brokerAddr", "update which broker"),
        value("c", "clusterName", "update which cluster"),
        required("g", "consumerGroup", "the consumer group will remove from the config"),
    ],
    run: |context| Box::pin(remove_group(context)),
};

pub(crate) const SET_COMMIT_LOG_READ_AHEAD_MODE: SubCommand = SubCommand {
    name: "setCommitLogReadAheadMode",
    about: "Set read ahead mode for all commitlog files.",
    example: "-b 192.168.0.1:10911 -m 1",
    answer: &["addr answer"],
    options: &[
        value("b", "brokerAddr", "set which broker"),
        value("c", "clusterName", "set which cluster"),
        required(
            "m",
            "commitLogReadAheadMode",
            "set the CommitLog read ahead mode; 0 is default, 1 random read",
        ),
    ],
    run: |context| Box::pin(set_read_ahead(context)),
};

async fn get_info(context: &CommandContext<'_>) -> Result<(), AdminError> {
    for (addr, title) in titled(context).await? {
        let answer = context.cluster.broker(&addr, &GetColdDataFlowCtrInfo {}).await?;
        let mut info: Value = answer.json()?;
        let table = info.get_mut("runtimeTable").and_then(Value::as_object_mut);
        for group in table.into_iter().flat_map(|table| table.values_mut()) {
            let Some(group) = group.as_object_mut() else { continue };
            for (millis, format) in [
                ("lastColdReadTimeMills", "lastColdReadTimeFormat"),
                ("createTimeMills", "createTimeFormat"),
            ] {
                let at = group.remove(millis).and_then(|at| at.as_i64()).unwrap_or(0);
                group.insert(format.to_owned(), time::to_second(Millis(at)).into());
            }
        }
        let text = format!(" ============{title}============\n{}\n", text::pretty_json(&info));
        context.show(json!({"addr": addr, "info": info}), text)?;
    }
    Ok(())
}

/// Sends a change to the masters of `-b` or `-c`.
async fn change(
    context: &CommandContext<'_>,
    header: &impl Request,
    body: String,
    what: &str,
) -> Result<(), AdminError> {
    let sentence = |addr: &str| format!("{what} success, {addr}");
    context.change(context.masters().await?, ErrorPolicy::Continue, header, body, sentence).await
}

async fn update_group(context: &CommandContext<'_>) -> Result<(), AdminError> {
    context.number::<i64>("v")?;
    let body = properties::write([(context.required("g")?, context.required("v")?)]);
    let header = UpdateColdDataFlowCtrConfig {};
    change(context, &header, body, "updateColdDataFlowCtrGroupConfig").await
}

async fn remove_group(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let body = context.required("g")?.to_owned();
    let header = RemoveColdDataFlowCtrConfig {};
    change(context, &header, body, "remove broker cold read threshold").await
}

async fn set_read_ahead(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let mode = context.required("m")?;
    if !["0", "1"].contains(&mode) {
        return Err(AdminError::bad_value("m", mode, "0 (default) or 1 (random read)"));
    }
    let header = SetCommitLogReadMode { read_ahead_mode: Some(mode.into()) };
    for (addr, title) in titled(context).await? {
        let answer = context.cluster.broker(&addr, &header).await?;
        // The answer is in the remark, as with Java's broker.
        let answer = answer.command.remark.as_deref().unwrap_or("null");
        let text = format!(
            " ============{title}============\ncommitLog set readAhead mode rstStr{answer}\n"
        );
        context.show(json!({"addr": addr, "answer": answer}), text)?;
    }
    Ok(())
}
