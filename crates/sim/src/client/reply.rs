//! Request-reply: a producer waits for replies, and another client sends them through the broker.

use std::rc::Rc;

use skua_checker::EventKind;
use skua_protocol::RequestCode;

use super::{Client, HEARTBEAT_INTERVAL_MS, TIMEOUT_MS};
use crate::cluster::Cluster;
use crate::scenario::message;

pub(crate) async fn exchange_replies(cluster: Rc<Cluster>) {
    let (world, [requester, responder]) =
        (cluster.world(), [(); 2].map(|()| Client::new(&cluster.route)));
    let heartbeat = requester.heartbeat_of_producer("requesters");
    let properties = format!("REPLY_TO_CLIENT={} CORRELATION_ID=1", requester.id());
    let mut reply = message("DefaultCluster_REPLY_TOPIC", 0, "reply", &properties);
    reply.code = RequestCode::SendReplyMessageV2 as i32;
    // The first route of the clients is only a guess.
    while cluster.master().is_none_or(|master| master.addr() != cluster.route.master.get()) {
        world.sleep(500).await;
    }
    while !cluster.sending_ends.get() {
        let is_known = requester.beat(&heartbeat).await;
        for _ in 0..15 {
            world.pause(HEARTBEAT_INTERVAL_MS / 15).await;
            let sent = responder.history.now();
            let why = match responder.link.call(reply.clone(), TIMEOUT_MS).await {
                Ok(answer) if answer.code == 0 || !is_known => continue,
                Ok(answer) => answer.remark.unwrap_or_default().to_string(),
                Err(why) => why.to_string(),
            };
            responder.history.note(EventKind::ReplyFailed { sent, why });
        }
    }
}
