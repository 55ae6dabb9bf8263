//! A client that sends what no official client sends. It has its own topic and group, and other
//! clients must not be affected.

use std::cell::Cell;
use std::rc::Rc;

use skua_protocol::header::ExtFields;
use skua_protocol::{Command, RequestCode};

use super::{Client, TIMEOUT_MS};

const TOPIC: &str = "Nasty";
const GROUP: &str = "GNasty";

const REQUEST_CODES: [RequestCode; 16] = [
    RequestCode::SendMessageV2,
    RequestCode::SendMessage,
    RequestCode::PullMessage,
    RequestCode::PopMessage,
    RequestCode::AckMessage,
    RequestCode::ChangeMessageInvisibleTime,
    RequestCode::QueryConsumerOffset,
    RequestCode::UpdateConsumerOffset,
    RequestCode::GetMaxOffset,
    RequestCode::GetMinOffset,
    RequestCode::SearchOffsetByTimestamp,
    RequestCode::ConsumerSendMsgBack,
    RequestCode::EndTransaction,
    RequestCode::HeartBeat,
    RequestCode::QueryMessage,
    RequestCode::GetConsumerListByGroup,
];

/// The names of numeric fields in these requests, in both spellings.
const NUMERIC_FIELDS: [&str; 26] = [
    "queueId",
    "queueOffset",
    "maxMsgNums",
    "sysFlag",
    "commitOffset",
    "suspendTimeoutMillis",
    "subVersion",
    "invisibleTime",
    "pollTime",
    "bornTime",
    "initMode",
    "offset",
    "delayLevel",
    "timestamp",
    "tranStateTableOffset",
    "commitLogOffset",
    "commitOrRollback",
    "maxNum",
    "beginTimestamp",
    "endTimestamp",
    "d",
    "e",
    "f",
    "g",
    "h",
    "j",
];

/// Starts the client. It continues until `stops` is true.
pub(crate) fn start(client: &Rc<Client>, stops: &Rc<Cell<bool>>) {
    let (client, stops) = (client.clone(), stops.clone());
    let (world, owner) = (client.world.clone(), client.owner);
    world.clone().spawn(owner, async move {
        while !stops.get() {
            let request = request(&client);
            if world.one_in(4) {
                client.link.tell(request);
            } else {
                let _ = client.link.call(request, TIMEOUT_MS).await;
            }
            world.sleep(world.between(0, 1000)).await;
        }
    });
}

fn request(client: &Client) -> Command {
    let world = &client.world;
    let mut fields = ExtFields::new();
    for name in NUMERIC_FIELDS {
        if !world.one_in(16) {
            let number = match world.below(8) {
                0 => -1,
                1 => i64::MAX,
                2 => i64::MIN,
                3 => i64::from(i32::MAX),
                _ => world.between(0, 40),
            };
            fields.push(name, number.to_string());
        }
    }
    for (name, text) in [
        ("topic", TOPIC),
        ("b", TOPIC),
        ("a", GROUP),
        ("consumerGroup", GROUP),
        ("group", GROUP),
        ("producerGroup", GROUP),
        ("c", "TBW102"),
        ("defaultTopic", "TBW102"),
        ("i", "KEYS\u{1}x\u{2}DELAY\u{1}99\u{2}"),
        ("extraInfo", "0 1795465237721 60000 3 0 broker-a 0 5"),
        ("key", "x"),
    ] {
        fields.push(name, text);
    }
    let body = "?".repeat(world.below(200) as usize);
    Command::raw_request(world.pick(&REQUEST_CODES), fields).with_body(body)
}
