//! Static topics: creates logical queues and moves them between brokers.

use std::collections::BTreeSet;

use bytestring::ByteString;
use skua_cluster::client::route;
use skua_cluster::failure::{AdminError, ServerRole};
use skua_cluster::time;
use skua_protocol::body::ClusterInfo;
use skua_protocol::json;
use skua_protocol::names::AUTO_CREATE_TOPIC;
use skua_protocol::request::{GetTopicConfig, UpdateAndCreateStaticTopic};
use skua_protocol::{Command, ResponseCode};

use crate::command::{CommandContext, SubCommand, SuccessMessage};
use crate::options::{OptionSpec, alternative, required, value};
use crate::static_topic::{
    MappingsByBroker, RemappingKind, RemappingPlan, TopicConfigAndMapping, empty_part,
};
use crate::text;

/// Largest number of logical queues.
const LOGICAL_QUEUES_MAX: i32 = 65_536;

const TARGET_OPTIONS: OptionSpec = OptionSpec::OneOf(&[
    alternative("c", "clusters", "remapping static topic to clusters, comma separated"),
    alternative("b", "brokers", "remapping static topic to brokers, comma separated"),
]);

pub(crate) const UPDATE_STATIC_TOPIC: SubCommand = SubCommand {
    name: "updateStaticTopic",
    about: "Update or create static topic, which has fixed number of queues.",
    example: "-c DefaultCluster -t StaticTest -qn 8",
    answer: &["done file"],
    options: &[
        TARGET_OPTIONS,
        required("t", "topic", "topic name"),
        required("qn", "totalQueueNum", "total queue num"),
        value("mf", "mapFile", "The mapping data file name"),
        value("fr", "forceReplace", "Force replace the old mapping"),
    ],
    run: |context| Box::pin(update(context)),
};

pub(crate) const REMAPPING_STATIC_TOPIC: SubCommand = SubCommand {
    name: "remappingStaticTopic",
    about: "Remapping static topic.",
    example: "-c DefaultCluster -t StaticTest",
    answer: &["done file"],
    options: &[
        TARGET_OPTIONS,
        required("t", "topic", "topic name"),
        value("mf", "mapFile", "The mapping data file name "),
        value("fr", "forceReplace", "Force replace the old mapping"),
    ],
    run: |context| Box::pin(remap(context)),
};

async fn update(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let cluster = TopicBrokers::ask(context).await?;
    let topic = cluster.topic;
    let total = context.number::<i32>("qn")?.unwrap_or_default();
    if !(1..=LOGICAL_QUEUES_MAX).contains(&total) {
        return Err(AdminError::bad_value("qn", total.to_string(), "from 1 to 65536"));
    }
    if let Some(plan) = planned(context, topic, RemappingKind::CreateOrUpdate)? {
        return cluster.carry_out(plan, context.required("mf")?).await;
    }
    let mut targets = cluster.targets()?;
    let parts = cluster.parts().await?;
    let before = RemappingPlan::before(topic, &parts, now()).map_err(wrong)?;
    cluster.write(&before, "before", "old")?;
    targets.extend(parts.keys().cloned());
    let plan = RemappingPlan::grow(topic, parts, total, &targets, now()).map_err(wrong)?;
    let file = cluster.write(&plan, "after", "new")?;
    cluster.carry_out(plan, &file).await
}

async fn remap(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let cluster = TopicBrokers::ask(context).await?;
    let topic = cluster.topic;
    if let Some(plan) = planned(context, topic, RemappingKind::Remapping)? {
        return cluster.carry_out(plan, context.required("mf")?).await;
    }
    let targets = cluster.targets()?;
    let parts = cluster.parts().await?;
    if parts.is_empty() {
        return Err(AdminError::other(format!(
            "No topic route to do the remapping: no broker has {topic}"
        )));
    }
    let before = RemappingPlan::before(topic, &parts, now()).map_err(wrong)?;
    cluster.write(&before, "before", "old")?;
    let plan = RemappingPlan::remap(topic, parts, &targets, now()).map_err(wrong)?;
    // Java's tool says "old" for this file too.
    let file = cluster.write(&plan, "after", "old")?;
    cluster.carry_out(plan, &file).await
}

fn now() -> i64 {
    time::now().0
}

fn wrong(cause: crate::static_topic::PlanError) -> AdminError {
    AdminError::other(cause.to_string())
}

/// The plan in the file of `-mf`. Java's tool has this option but never reads the file.
fn planned(
    context: &CommandContext<'_>,
    topic: &str,
    kind: RemappingKind,
) -> Result<Option<RemappingPlan>, AdminError> {
    if !context.has("mf") {
        return Ok(None);
    }
    let plan: RemappingPlan = context.json_file("mf")?;
    plan.check(topic).map_err(wrong)?;
    if plan.kind != kind {
        let other = match kind {
            RemappingKind::CreateOrUpdate => REMAPPING_STATIC_TOPIC.name,
            RemappingKind::Remapping => UPDATE_STATIC_TOPIC.name,
        };
        return Err(AdminError::other(format!("the mapping in the file is for {other}")));
    }
    Ok(Some(plan))
}

/// The topic, and the brokers that are registered with the name servers.
struct TopicBrokers<'c, 'a> {
    context: &'c CommandContext<'a>,
    info: ClusterInfo,
    topic: &'c str,
    force: bool,
}

impl<'c, 'a> TopicBrokers<'c, 'a> {
    async fn ask(context: &'c CommandContext<'a>) -> Result<Self, AdminError> {
        let topic = context.required("t")?;
        // The name becomes part of a file name.
        if topic.is_empty() || topic.contains(['/', '\\', '\0']) {
            return Err(AdminError::bad_value("t", topic, "a topic's name"));
        }
        let force = context.truth("fr")?.unwrap_or(false);
        let info = context.cluster.info().await?;
        if info.cluster_addr_table.is_empty() {
            return Err(AdminError::other("The Cluster info is empty: no broker is registered"));
        }
        Ok(Self { context, info, topic, force })
    }

    /// The brokers named by `-b` or in the clusters of `-c`.
    fn targets(&self) -> Result<BTreeSet<String>, AdminError> {
        let mut targets = BTreeSet::new();
        if let Some(names) = self.context.get("b") {
            targets.extend(text::list(names));
        } else {
            for cluster in text::list(self.context.required("c")?) {
                let brokers = route::brokers_of(&self.info, &cluster)?;
                targets.extend(brokers.iter().map(|broker| broker.broker_name.to_string()));
            }
        }
        if targets.is_empty() {
            return Err(AdminError::other("Find none brokers, do nothing"));
        }
        targets.iter().try_for_each(|name| self.master(name).map(drop))?;
        Ok(targets)
    }

    fn master(&self, name: &str) -> Result<&str, AdminError> {
        let broker = self.info.broker_addr_table.get(name);
        broker
            .and_then(route::master_addr)
            .ok_or_else(|| AdminError::other(format!("Can't find addr for broker {name}")))
    }

    /// The topic's configuration and mapping at every broker that has it.
    async fn parts(&self) -> Result<MappingsByBroker, AdminError> {
        let mut parts = MappingsByBroker::new();
        for name in self.info.broker_addr_table.keys() {
            let mut request = Command::request(&GetTopicConfig { topic: self.topic.into() });
            // Without this field Java's broker leaves out the mapping.
            request.fields.set("lo", "true");
            let answer = self.context.cluster.call(self.master(name)?, request).await?;
            match answer.accepted(ServerRole::Broker) {
                Ok(answer) => {
                    parts.insert(name.to_string(), answer.json()?);
                }
                Err(refused) if refused.is_code(ResponseCode::TopicNotExist) => {}
                Err(failed) => return Err(failed),
            }
        }
        Ok(parts)
    }

    /// Writes a plan to a temporary file and prints its path.
    fn write(&self, plan: &RemappingPlan, suffix: &str, which: &str) -> Result<String, AdminError> {
        let name = format!("{}-{}.{suffix}", self.topic, plan.epoch);
        let path = std::env::temp_dir().join(name).display().to_string();
        std::fs::write(&path, json::to_vec(plan))
            .map_err(|cause| AdminError::File { path: path.clone(), cause })?;
        let sentence = format!("The {which} mapping data is written to file {path}");
        self.context.print(&SuccessMessage::new(sentence).with("file", &*path))?;
        Ok(path)
    }

    /// Sends a plan to all brokers of the clusters concerned, also to those without queues of the
    /// topic, because every broker must know the mapping. If that fails half-way, the error tells
    /// how to continue from `file`.
    async fn carry_out(&self, mut plan: RemappingPlan, file: &str) -> Result<(), AdminError> {
        let total = plan.broker_config_map.values().find_map(|part| part.mapping_detail.as_ref());
        let total = total.map_or(0, |mapping| mapping.total_queues.get());
        let parts = &mut plan.broker_config_map;
        let all: BTreeSet<String> = (self.info.cluster_addr_table.values())
            .filter(|names| names.iter().any(|name| parts.contains_key(&**name)))
            .flatten()
            .map(|name| name.to_string())
            .collect();
        for name in all {
            let part = || empty_part(self.topic, &name, total, plan.epoch);
            parts.entry(name.clone()).or_insert_with(part);
        }
        parts.keys().try_for_each(|name| self.master(name).map(drop))?;
        plan.resume(&self.parts().await?);
        let mut told = BTreeSet::new();
        self.send(plan, &mut told).await.map_err(|cause| {
            if told.is_empty() {
                cause
            } else {
                let told: Vec<String> = told.into_iter().collect();
                AdminError::other(format!(
                    "{cause} (the new mapping has reached {} only: go on with the same command \
                     and -mf {file})",
                    told.join(", ")
                ))
            }
        })
    }

    async fn send(
        &self,
        mut plan: RemappingPlan,
        told: &mut BTreeSet<String>,
    ) -> Result<(), AdminError> {
        // First the new leaders start to accept messages and the old ones stop. After that the ends
        // of the old queues no longer move, and the start offsets of the new ones can be decided.
        let (to, from) = (plan.broker_to_map_in.clone(), plan.broker_to_map_out.clone());
        self.tell(&plan, &to, told).await?;
        self.tell(&plan, &from, told).await?;
        for name in &from {
            let stats = self.context.cluster.topic_stats(self.master(name)?, self.topic).await?;
            plan.decide(name, |item| {
                let mut queues = stats.offset_table.iter();
                let found = queues.find(|(queue, _)| {
                    *queue.broker_name == *item.bname && queue.queue_id == item.queue_id
                });
                found.map(|(_, offsets)| offsets.max_offset)
            })
            .map_err(wrong)?;
        }
        self.tell(&plan, &to, told).await?;
        let moved = |name: &&String| to.contains(*name) || from.contains(*name);
        let others = plan.broker_config_map.keys().filter(|name| !moved(name)).cloned().collect();
        self.tell(&plan, &others, told).await
    }

    async fn tell(
        &self,
        plan: &RemappingPlan,
        names: &BTreeSet<String>,
        told: &mut BTreeSet<String>,
    ) -> Result<(), AdminError> {
        for name in names {
            let Some(TopicConfigAndMapping { config, mapping_detail: Some(mapping) }) =
                plan.broker_config_map.get(name)
            else {
                continue;
            };
            let header = UpdateAndCreateStaticTopic {
                topic: self.topic.into(),
                default_topic: ByteString::from_static(AUTO_CREATE_TOPIC),
                read_queue_nums: config.read_queue_nums.get(),
                write_queue_nums: config.write_queue_nums.get(),
                perm: config.perm,
                topic_filter_type: ByteString::from_static(config.topic_filter_type.name()),
                topic_sys_flag: Some(config.topic_sys_flag),
                order: config.order,
                attributes: None,
                force: Some(self.force),
            };
            let body = json::to_vec(mapping);
            self.context.cluster.broker_with(self.master(name)?, &header, body).await?;
            told.insert(name.clone());
        }
        Ok(())
    }
}
