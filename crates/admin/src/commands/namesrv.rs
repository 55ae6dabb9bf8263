//! The configuration of the name servers, and the write permission of brokers.

use serde_json::json;
use skua_cluster::failure::AdminError;
use skua_config::properties;
use skua_protocol::request::{
    AddWritePermOfBroker, AddWritePermOfBrokerResponse, GetNamesrvConfig, Request,
    UpdateNamesrvConfig, WipeWritePermOfBroker, WipeWritePermOfBrokerResponse,
};

use super::broker::ConfigOutput;
use crate::command::{CommandContext, SubCommand, SuccessMessage};
use crate::options::required;

pub(crate) const WIPE_WRITE_PERM: SubCommand = SubCommand {
    name: "wipeWritePerm",
    about: "Wipe write perm of broker in all name server you defined in the -n param.",
    example: "-b broker-a",
    answer: &["brokerName namesrvAddr topics what"],
    options: &[required("b", "brokerName", "broker name")],
    run: |context| {
        Box::pin(async move {
            let header = WipeWritePermOfBroker { broker_name: context.required("b")?.into() };
            change_perm(context, "wipe", &header, |answer: WipeWritePermOfBrokerResponse| {
                answer.wipe_topic_count
            })
            .await
        })
    },
};

pub(crate) const ADD_WRITE_PERM: SubCommand = SubCommand {
    name: "addWritePerm",
    about: "Add write perm of broker in all name server you defined in the -n param.",
    example: "-b broker-a",
    answer: &["brokerName namesrvAddr topics what"],
    options: &[required("b", "brokerName", "broker name")],
    run: |context| {
        Box::pin(async move {
            let header = AddWritePermOfBroker { broker_name: context.required("b")?.into() };
            change_perm(context, "add", &header, |answer: AddWritePermOfBrokerResponse| {
                answer.add_topic_count
            })
            .await
        })
    },
};

pub(crate) const GET_NAMESRV_CONFIG: SubCommand = SubCommand {
    name: "getNamesrvConfig",
    about: "Get configs of name server.",
    example: "",
    answer: &["addr properties.*"],
    options: &[],
    run: |context| Box::pin(get_config(context)),
};

pub(crate) const UPDATE_NAMESRV_CONFIG: SubCommand = SubCommand {
    name: "updateNamesrvConfig",
    about: "Update configs of name server.",
    example: "-k orderMessageEnable -v true",
    answer: &["done key value"],
    options: &[required("k", "key", "config key"), required("v", "value", "config value")],
    run: |context| Box::pin(update_config(context)),
};

async fn change_perm<H: Request>(
    context: &CommandContext<'_>,
    what: &'static str,
    header: &H,
    count: impl Fn(H::Response) -> i32,
) -> Result<(), AdminError> {
    let name = context.required("b")?;
    for addr in context.cluster.name_servers()? {
        let answer = context.cluster.namesrv_at(addr, header, Vec::new()).await;
        let topics = answer.and_then(|answer| answer.header::<H::Response>());
        let topics = topics.inspect_err(|failure| context.complain(failure)).ok().map(&count);
        let result = topics.map_or("Failed".to_owned(), |topics| format!("OK, {topics}"));
        context.show(
            json!({"what": what, "brokerName": name, "namesrvAddr": addr, "topics": topics}),
            format!("{what} write perm of broker[{name}] in name server[{addr}] {result}\n"),
        )?;
    }
    Ok(())
}

async fn get_config(context: &CommandContext<'_>) -> Result<(), AdminError> {
    for addr in context.cluster.name_servers()? {
        let answer = context.cluster.namesrv_at(addr, &GetNamesrvConfig {}, Vec::new()).await?;
        let (title, addr) = (addr.clone(), addr.clone());
        context.print(&ConfigOutput { title, addr, properties: answer.properties() })?;
    }
    Ok(())
}

async fn update_config(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let (key, value) = (context.required("k")?, context.required("v")?);
    let body = properties::write([(key, value)]);
    let servers = context.cluster.name_servers()?;
    for addr in servers {
        context.cluster.namesrv_at(addr, &UpdateNamesrvConfig {}, body.clone()).await?;
    }
    context.warn_of_update(skua_config::ServerRole::NameServer, key);
    let servers = servers.join(", ");
    let sentence = format!("update name server config success![{servers}]\n{key} : {value}");
    context.print(&SuccessMessage::new(sentence).with("key", key).with("value", value))
}
