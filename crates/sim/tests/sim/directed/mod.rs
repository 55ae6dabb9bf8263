//! Histories that are written by hand, on `skua_sim::scenario`.

mod after_loss;
mod clock_jumps;
mod compaction;
mod controller_mode;
mod degraded;
mod deleted_topics;
mod fence;
mod healing;
mod held;
mod idle;
mod lost_records;
mod object_store;
mod one_log;
mod pair;
mod proxy;
mod raft;
mod raft_state;
mod relay;
mod replication;
mod rollout;
mod scale;
mod silence;
mod sites;
mod switch;
mod waiting;

use serde_json::{Value, json};
use skua_protocol::{Command, RequestCode as Code};
use skua_sim::scenario::{LOG_FILE_BYTES, Scenario, Server, request};

/// The topic of tests that need only one.
const TOPIC: &str = "orders";

/// The path of a file of the commit log. 0 is the first.
fn log_file(nth: u64) -> String {
    format!("/store/commitlog/{:020}", nth * LOG_FILE_BYTES)
}

/// How often the files below a folder contain the text.
fn count_in(server: &Server, folder: &str, text: &str) -> usize {
    let files = server.files(folder);
    files.values().map(|file| String::from_utf8_lossy(file).matches(text).count()).sum()
}

/// Makes a slave the master by its configuration file, as an operator does.
fn promote_by_hand(slave: &Server) {
    slave.stop();
    slave.set("brokerRole=ASYNC_MASTER brokerId=0");
    slave.start();
}

fn lock_request(code: Code, client: &str) -> Command {
    let queue = json!({ "topic": TOPIC, "brokerName": "broker-a", "queueId": 0 });
    let body = json!({ "clientId": client, "consumerGroup": "orderly", "mqSet": [queue] });
    request(code, "").with_body(body.to_string())
}

/// Returns true if the client has the lock of the queue after this request.
#[track_caller]
fn locks(leader: &Server, client: &str) -> bool {
    let answer = leader.must(lock_request(Code::LockBatchMq, client));
    let granted: Value = serde_json::from_slice(&answer.body).expect("JSON");
    granted["lockOKMQSet"].as_array().is_some_and(|queues| !queues.is_empty())
}

/// With these keys, users travel between brokers.
const ACCOUNTS: &str = r#"authenticationEnabled=true clusterKeyFile=firstKey
    initAuthenticationUser={"username":"admin","password":"the-first-one"}
    innerClientAuthenticationCredentials={"accessKey":"brokers","secretKey":"their-own"}"#;
const PASSWORD: &str = "a long secret";

fn create_user(name: &str) -> Command {
    let user = json!({ "username": name, "password": PASSWORD, "userType": "Normal" });
    request(Code::AuthCreateUser, &format!("username={name}")).with_body(user.to_string())
}

fn has_user(broker: &Server, name: &str) -> bool {
    !broker.must(request(Code::AuthGetUser, &format!("username={name}"))).body.is_empty()
}

fn pop_mode() -> Command {
    let body = json!({ "topic": TOPIC, "consumerGroup": "readers", "mode": "POP" });
    request(Code::SetMessageRequestMode, "").with_body(body.to_string())
}

fn has_pop_mode(broker: &Server) -> bool {
    broker.table(Code::GetAllMessageRequestMode).to_string().contains("POP")
}

/// Lets an empty master serve without its slave, as `mqadmin deleteKvConfig` does.
fn forget_slaves(sim: &Scenario) {
    let entry = "namespace=skua key=hadSlaves/DefaultCluster/broker-a";
    sim.first_name_server().must(request(Code::DeleteKvConfig, entry));
}
