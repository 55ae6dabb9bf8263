//! Sends the requests of a plan. It stops at the first failure, and says what is done by then.

use skua_protocol::ResponseCode;
use skua_protocol::body::RouteData;
use skua_protocol::json::to_vec;
use skua_protocol::names::{MESSAGE_TYPE, ORDER_TOPIC_CONFIG};
use skua_protocol::request::SetMessageRequestMode;

use super::plan::{ApplyPlan, RouteDeletion};
use super::state::ClusterState;
use crate::access::{self, AclChange};
use crate::client::{self, BatchWriter, CONCURRENT_REQUESTS_MAX, ClusterClient};
use crate::deletion::Deletion;
use crate::failure::AdminError;
use crate::table::number;
use crate::topics;

const DELETED_TOPICS_LABEL: &str = "deleted topics";
const NAME_SERVERS_LABEL: &str = "the name servers";

/// Makes the changes of a plan.
pub struct PlanExecutor<'a> {
    cluster: &'a ClusterClient,
    /// The steps so far: the kind of work, its server, and the number of items that are done.
    steps: Vec<(&'static str, String, usize)>,
}

impl<'a> PlanExecutor<'a> {
    pub fn new(cluster: &'a ClusterClient) -> Self {
        Self { cluster, steps: Vec::new() }
    }

    /// The steps that have changed something.
    pub fn completed(&self) -> Vec<String> {
        let done = self.steps.iter().filter(|(.., count)| *count > 0);
        done.map(|(work, server, count)| format!("{work} on {server}: {}", number(*count as i64)))
            .collect()
    }

    /// Groups come before topics, so that consumers are not refused when they find a new broker.
    /// Deletions come last, because they cannot be undone.
    pub async fn run(
        &mut self,
        plan: ApplyPlan<'_>,
        state: &ClusterState,
    ) -> Result<(), AdminError> {
        self.send_all(plan, state).await.map_err(|failure| {
            let step = self.steps.last().map(|(work, server, _)| format!("{work} on {server}"));
            let completed = self.completed();
            let done = if completed.is_empty() { "nothing".to_owned() } else { completed.join("; ") };
            // The next run finds only the topics that brokers still have.
            let has_deleted = self.steps.iter().any(|(work, _, count)| *work == DELETED_TOPICS_LABEL && *count > 0);
            let routes = ". `mqadmin deleteTopic` removes the routes of topics that no broker has any more";
            let routes = if has_deleted { routes } else { "" };
            AdminError::other(format!(
                "stopped at the step \"{}\": {}. Done before: {done}. Run the command again to go on; \
                 it changes only what still differs{routes}",
                step.unwrap_or_default(),
                failure.plain()
            ))
        })
    }

    async fn send_all(
        &mut self,
        plan: ApplyPlan<'_>,
        state: &ClusterState,
    ) -> Result<(), AdminError> {
        let cluster = self.cluster;
        let brokers =
            state.brokers.iter().filter_map(|it| Some((it, plan.requests.get(it.name())?)));
        let brokers = Vec::from_iter(brokers.map(|(it, requests)| {
            (it.name(), BatchWriter::new(cluster, &it.addr, it.state.software()), requests)
        }));
        // A broker would set the flag of an ordered topic again while its list exists.
        let (removed, written): (Vec<_>, Vec<_>) =
            plan.order_lists.iter().partition(|it| it.1.is_empty());
        self.begin("removed order lists", NAME_SERVERS_LABEL);
        self.each(removed, async |(topic, _)| {
            cluster.remove_value(ORDER_TOPIC_CONFIG, topic).await
        })
        .await?;
        for (name, writer, requests) in &brokers {
            let addr = writer.addr;
            self.begin("saved groups", name);
            self.counted(writer, writer.put_groups(&requests.groups).await)?;
            self.begin("saved forbidden topics", name);
            self.each(&requests.forbidden, async |it| cluster.broker(addr, it).await).await?;
        }
        for (name, writer, requests) in &brokers {
            let addr = writer.addr;
            self.begin("saved topics", name);
            self.counted(writer, writer.put_topics(&requests.topics).await)?;
            self.begin("saved pop modes", name);
            let header = SetMessageRequestMode {};
            self.each(&requests.modes, async |it| {
                cluster.broker_with(addr, &header, to_vec(it)).await
            })
            .await?;
        }
        self.begin("saved order lists", NAME_SERVERS_LABEL);
        self.each(written, async |(topic, list)| {
            cluster.put_value(ORDER_TOPIC_CONFIG, topic, list).await
        })
        .await?;
        if plan.users.iter().flat_map(|(_, changes)| changes).any(AclChange::has_password) {
            self.begin("check before new passwords", NAME_SERVERS_LABEL);
            let members = Vec::from_iter(plan.users.iter().map(|(it, _)| it.addr.clone()));
            access::check_name_servers(cluster, &members).await?;
        }
        for (member, changes) in plan.users {
            self.begin("changed users and rules", &member.label);
            self.each(changes, async |it| {
                it.apply_at(cluster, &member.addr, member.is_slave).await
            })
            .await?;
        }
        if let Some(deletion) = &plan.deletion {
            for (name, writer, requests) in &brokers {
                self.begin(DELETED_TOPICS_LABEL, name);
                self.counted(writer, deletion.topics_at(writer, &requests.deleted_topics).await)?;
                self.begin("deleted groups", name);
                self.counted(writer, deletion.groups_at(writer, &requests.deleted_groups).await)?;
            }
            self.begin("deleted routes", NAME_SERVERS_LABEL);
            self.delete_routes(deletion, &Vec::from_iter(&plan.routes)).await?;
        }
        // The next command of a script needs the routes.
        for &(name, _, requests) in &brokers {
            let Some(topic) = requests.topics.last() else { continue };
            let has_broker =
                |route: &RouteData| route.broker_datas.iter().any(|it| it.broker_name == name);
            topics::wait_until_route(cluster, &topic.topic_name, has_broker).await;
        }
        Ok(())
    }

    fn begin(&mut self, work: &'static str, server: &str) {
        self.steps.push((work, server.to_owned(), 0));
    }

    fn count(&mut self, items: usize) {
        if let Some((.., done)) = self.steps.last_mut() {
            *done += items;
        }
    }

    async fn each<T, R>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        send: impl AsyncFn(T) -> Result<R, AdminError>,
    ) -> Result<(), AdminError> {
        for item in items {
            send(item).await?;
            self.count(1);
        }
        Ok(())
    }

    /// Counts the items that `writer` has sent, also before a failure.
    fn counted(
        &mut self,
        writer: &BatchWriter<'_>,
        result: Result<(), AdminError>,
    ) -> Result<(), AdminError> {
        self.count(writer.take_done());
        result
    }

    async fn delete_routes(
        &mut self,
        deletion: &Deletion<'_>,
        routes: &[(&String, &RouteDeletion)],
    ) -> Result<(), AdminError> {
        let cluster = self.cluster;
        // Returns false if the broker does not have the topic.
        let register = async |addr: &str, topic: &str| -> Result<bool, AdminError> {
            let mut config = match cluster.topic(addr, topic).await {
                Err(none) if none.is_code(ResponseCode::TopicNotExist) => return Ok(false),
                config => config?,
            };
            // A broker registers a topic after a change. Setting the present type counts as one.
            let kind = topics::message_type(&config).to_uppercase();
            config.attributes = [(format!("+{MESSAGE_TYPE}"), kind)].into();
            cluster.put_topic(addr, &config).await.map(|_| true)
        };
        let delete = async |topic: &str, RouteDeletion { clusters, kept }: &RouteDeletion| {
            // Every broker is tried after a failure too, because its route may be gone by then.
            let clusters = clusters.iter().map(String::as_str);
            let (mut result, mut count) = (deletion.routes(topic, clusters).await, 0);
            for addr in kept {
                result =
                    result.and(register(addr, topic).await.map(|has| count += usize::from(has)));
            }
            if count > 0 {
                topics::wait_for_route(cluster, topic, count).await;
            }
            result
        };
        for routes in routes.chunks(CONCURRENT_REQUESTS_MAX) {
            let answers =
                client::all(routes.iter().map(|(topic, route)| delete(topic, route))).await;
            self.count(answers.iter().flatten().count());
            answers.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(())
    }
}
