//! Distributes queues among consumers (400), and says which groups pop and which pull (401 and
//! 402).

use std::collections::BTreeSet;

use skua_protocol::body::{
    Assignment, Assignments, MessageModel, MessageQueue, MessageRequestMode,
    MessageRequestModeConfig, PERM_READ, QueryAssignmentBody, RouteData,
};
use skua_protocol::names::RETRY_PREFIX;
use skua_protocol::service::ServiceOutcome;
use skua_protocol::{Command, json};

use super::context::{HandlerOutcome, HandlerResult, RequestContext};
use crate::broker::Broker;
use crate::error::RequestError;

pub(crate) fn query(call: &RequestContext<'_>, request: Command) -> HandlerOutcome {
    let broker = call.broker;
    let asked: QueryAssignmentBody = json::from_slice(&request.body)?;
    let route = broker.runtime.route(&asked.topic);
    let broker = broker.clone();
    Ok(ServiceOutcome::Later(Box::pin(async move {
        // If no name server knows the topic, use only this broker's queues.
        let queues = match route.await {
            Some(route) => Some(queues_of(&asked.topic, &route)),
            None => own_queues(&broker, &asked.topic),
        };
        let mode = mode_of(&broker, &asked);
        let assigned = queues.and_then(|queues| assign(&broker, &asked, &mode, queues));
        let Some(queues) = assigned else {
            // Without a list, clients keep their queues.
            return Command::success().with_body(&b"{}"[..]);
        };
        let assignment =
            |message_queue| Assignment { attachments: None, message_queue, mode: mode.mode };
        let body =
            Assignments { message_queue_assignments: queues.into_iter().map(assignment).collect() };
        Command::success().with_body(json::to_vec(&body))
    })))
}

/// Maximum number of queues that are taken from a route, because name servers repeat what others told them.
const QUEUES_OF_ROUTE_MAX: usize = 65_536;

/// A topic's readable queues on all brokers.
fn queues_of(topic: &str, route: &RouteData) -> BTreeSet<MessageQueue> {
    let readable = route.queue_datas.iter().filter(|data| data.perm & PERM_READ != 0);
    let queues = readable.flat_map(|data| {
        (0..data.read_queue_nums.get()).map(|queue_id| MessageQueue {
            broker_name: data.broker_name.clone(),
            queue_id,
            topic: topic.to_owned(),
        })
    });
    queues.take(QUEUES_OF_ROUTE_MAX).collect()
}

fn own_queues(broker: &Broker, topic: &str) -> Option<BTreeSet<MessageQueue>> {
    let found = broker.tables.topics.get(topic)?;
    let queues = 0..found.config.read_queue_nums.get();
    Some(queues.map(|queue_id| broker.identity.queue(topic, queue_id)).collect())
}

fn mode_of(broker: &Broker, asked: &QueryAssignmentBody) -> MessageRequestModeConfig {
    if let Some(mode) = broker.tables.modes.get(&asked.topic, &asked.consumer_group) {
        return mode;
    }
    let settings = broker.settings();
    let pops = settings.broker.default_message_request_mode == "POP";
    let mode = if pops && !asked.topic.starts_with(RETRY_PREFIX) {
        MessageRequestMode::Pop
    } else {
        MessageRequestMode::Pull
    };
    MessageRequestModeConfig {
        consumer_group: asked.consumer_group.clone(),
        mode,
        pop_share_queue_num: settings.broker.default_pop_share_queue_num,
        topic: asked.topic.clone(),
    }
}

fn assign(
    broker: &Broker,
    asked: &QueryAssignmentBody,
    mode: &MessageRequestModeConfig,
    queues: BTreeSet<MessageQueue>,
) -> Option<BTreeSet<MessageQueue>> {
    let balances = broker.settings().broker.server_load_balancer_enable;
    match asked.message_model {
        MessageModel::Broadcasting => return Some(queues),
        MessageModel::LiteSelective => return None,
        MessageModel::Clustering if !balances => return Some(queues),
        MessageModel::Clustering => {}
    }
    let group = broker.consumers.get(&asked.consumer_group)?;
    let clients: BTreeSet<String> =
        group.members.sharing_queues().iter().map(|member| member.client_id.to_string()).collect();
    let clients: Vec<String> = clients.into_iter().collect();
    let queues: Vec<MessageQueue> = queues.into_iter().collect();
    let allocate: AllocateStrategy = match asked.strategy_name.as_str() {
        "AVG" => averagely,
        "AVG_BY_CIRCLE" => by_circle,
        _ => return None,
    };
    if asked.client_id.is_empty() || queues.is_empty() {
        return None;
    }
    let mine = clients.iter().position(|client| *client == asked.client_id);
    let of = |client: Option<usize>| -> Vec<MessageQueue> {
        let Some(client) = client else { return Vec::new() };
        let chosen = allocate(client, clients.len(), queues.len());
        chosen.into_iter().filter_map(|at| queues.get(at).cloned()).collect()
    };
    let assigned = if mode.mode == MessageRequestMode::Pull {
        of(mine)
    } else {
        shared(&queues, clients.len(), mine, mode.pop_share_queue_num, &of)
    };
    Some(assigned.into_iter().collect())
}

/// Returns the queues of a client, from its position, the number of clients and the number of
/// queues.
type AllocateStrategy = fn(usize, usize, usize) -> Vec<usize>;

/// Java: `AllocateMessageQueueAveragely`.
fn averagely(client: usize, clients: usize, queues: usize) -> Vec<usize> {
    let (each, more) = (queues / clients, queues % clients);
    let start = client * each + client.min(more);
    let count = each + usize::from(client < more);
    (start..start + count).collect()
}

/// Java: `AllocateMessageQueueAveragelyByCircle`.
fn by_circle(client: usize, clients: usize, queues: usize) -> Vec<usize> {
    (client..queues).step_by(clients).collect()
}

/// Java: a popping client pops from all queues, or shares the queues of as many neighbours as
/// configured.
fn shared(
    queues: &[MessageQueue],
    clients: usize,
    mine: Option<usize>,
    share: i32,
    of: &dyn Fn(Option<usize>) -> Vec<MessageQueue>,
) -> Vec<MessageQueue> {
    let share = usize::try_from(share).unwrap_or(0);
    if share == 0 || share + 1 >= clients {
        let all = |queue: &MessageQueue| MessageQueue { queue_id: -1, ..queue.clone() };
        return queues.iter().map(all).collect();
    }
    let Some(mine) = mine else { return Vec::new() };
    if clients <= queues.len() {
        (0..=share).flat_map(|next| of(Some((mine + next) % clients))).collect()
    } else {
        vec![queues[mine % queues.len()].clone()]
    }
}

pub(crate) fn set_mode(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let RequestContext { broker, now, .. } = *call;
    let mode: MessageRequestModeConfig = json::from_slice(&request.body)?;
    if mode.topic.starts_with(RETRY_PREFIX) {
        return Err(RequestError::RetryTopicMode);
    }
    if !broker.tables.topics.contains(&mode.topic) {
        return Err(RequestError::NoTopic(mode.topic));
    }
    if broker.find_group(&mode.consumer_group, &**call.peer, now)?.is_none() {
        return Err(RequestError::NoGroupForMode);
    }
    broker.tables.modes.set(mode, &call.table_writer())?;
    Ok(Command::success())
}

pub(crate) fn all_modes(call: &RequestContext<'_>, _: Command) -> HandlerResult {
    let broker = call.broker;
    Ok(Command::success().with_body(broker.tables.modes.encode()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queues_are_allocated_as_java_does() {
        assert_eq!(averagely(0, 3, 8), [0, 1, 2]);
        assert_eq!(averagely(2, 3, 8), [6, 7]);
        assert_eq!(averagely(4, 5, 3), Vec::<usize>::new());
        assert_eq!(by_circle(1, 3, 8), [1, 4, 7]);
    }
}
