//! Replays frames that were recorded between the brokers and controllers of Java 5.5.0.

use bytes::BytesMut;
use serde_json::Value;
use skua_controller::request::{self, Handler};
use skua_controller::{BrokerSetTable, Controller};
use skua_protocol::body::SyncStateSet;
use skua_protocol::service::ConnectionId;
use skua_protocol::{Command, Millis, RequestCode, frame, json};
use skua_seeds::Random;

use crate::{CLUSTER, NAME, address, heartbeat};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures");
const NOW: Millis = Millis(0);

fn decode(bytes: &[u8]) -> Option<Command> {
    frame::decode(&mut BytesMut::from(bytes)).ok()?
}

fn recorded(name: &str) -> Command {
    decode(&std::fs::read(format!("{FOLDER}/{name}.bin")).expect(name)).expect(name)
}

fn serve(controller: &mut Controller, request: &Command) -> Option<Command> {
    let answer = match RequestCode::from_i32(request.code).and_then(request::handler)? {
        Handler::Leader(serve) => serve(controller, request, NOW),
        Handler::Heartbeat => {
            let heard = controller.heartbeat(ConnectionId(1), &request.header().ok()?, NOW);
            heard.map(|()| Command::success())
        }
        _ => return None,
    };
    Some(answer.unwrap_or_else(|refusal| refusal.answer()))
}

/// Compares everything except the remark, which no program reads.
fn assert_recorded(ours: &Command, name: &str) {
    let parts = |command: &Command| {
        let mut fields: Vec<_> =
            command.fields.iter().map(|(key, value)| format!("{key}={value}")).collect();
        fields.sort();
        let body = (!command.body.is_empty())
            .then(|| json::from_slice::<Value>(&command.body).expect(name));
        (command.code, command.flag, fields, body)
    };
    assert_eq!(parts(ours), parts(&recorded(name)), "{name}");
}

fn replay(controller: &mut Controller, scenes: &[&str]) {
    for scene in scenes {
        let answer = serve(controller, &recorded(&format!("{scene}.req"))).expect(scene);
        assert_recorded(&answer, &format!("{scene}.rsp"));
    }
}

fn after_the_recording() -> Controller {
    let mut controller = Controller::default();
    controller.lead(BrokerSetTable::new(), NOW);
    replay(&mut controller, &["1012-next-id", "1013-apply-id", "1003-register-first"]);
    serve(&mut controller, &recorded("904-heartbeat.req"));
    replay(&mut controller, &["1002-elect-self", "1004-replica-info"]);
    for id in [2, 3] {
        controller.apply_id(CLUSTER, NAME, id, &address(id), NOW).expect("a free id");
    }
    replay(&mut controller, &["1003-register-second", "1001-expand"]);
    for id in [2, 3] {
        controller.heartbeat(ConnectionId(2), &heartbeat(id), NOW).expect("room");
    }
    let all = SyncStateSet { sync_state_set: [1, 2, 3].into(), sync_state_set_epoch: 2 };
    controller.alter(NAME, 1, 1, all, NOW).expect("all live");
    replay(
        &mut controller,
        &["1006-sync-state-data", "1002-still-exists", "1002-designate", "1001-not-master"],
    );
    controller
}

#[test]
fn answers_and_notices_are_those_of_java() {
    let election = after_the_recording().changes().pop().expect("an election");
    assert_eq!(election.notify, [1, 2, 3]);
    assert_recorded(&request::notice(&election.set.expect("a row")), "1008-role-changed.req");
    let peers = [0, 1, 2].map(|nth| (format!("n{nth}"), format!("127.0.0.1:2601{nth}")));
    assert_recorded(&request::metadata("group1", &peers, "n2", Some("n2")), "1005-metadata.rsp");
}

#[test]
fn changed_requests_leave_a_sound_table() {
    let files = std::fs::read_dir(FOLDER).expect("fixtures").flatten();
    let mut frames: Vec<_> = files.flat_map(|file| std::fs::read(file.path())).collect();
    frames.sort();
    let requests: Vec<_> =
        frames.iter().filter_map(|frame| decode(frame)).filter(|one| !one.is_response()).collect();
    let values = ["", "-1", "0", "2", "4", "true", "2147483647", "9223372036854775807", "\n"];
    let start = after_the_recording();
    skua_seeds::each(200, |seed| {
        let (mut random, mut controller) = (Random(seed), start.clone());
        for _ in 0..100 {
            let mut request = random.pick(&requests).clone();
            for (key, _) in request.fields.clone().iter() {
                if random.one_in(4) {
                    request.fields.set(key, random.pick(&values));
                }
            }
            serve(&mut controller, &request);
            controller.run_due(NOW);
            for set in controller.table().expect("it leads").values() {
                assert!(set.master.is_none_or(|master| set.in_sync.contains(&master)));
                assert!(set.in_sync.iter().all(|id| set.replicas.contains_key(id)));
            }
        }
    });
}

#[test]
fn a_question_about_very_many_names_is_refused() {
    let request = recorded("1006-sync-state-data.req").with_body(json::to_vec(&[NAME; 1001][..]));
    assert_eq!(serve(&mut after_the_recording(), &request).expect("an answer").code, 1);
}
