//! The commands, the console, `skua apply` and mqadmin make the same decisions.

use std::process::Stdio;
use std::time::Duration;

use serde_json::json;
use skua_interop::{Broker, Kind, Namesrv, free_port, wait_until};

use crate::common::{Server, scene, skua};
use crate::console::http;
use crate::modes::{broker, run};

const LIMIT: Duration = Duration::from_secs(60);
/// The name of the topic, the group and the user that are deleted. Those with the name `kept` stay.
const NAME: &str = "doomed";

#[derive(Clone, Copy, Debug)]
enum FrontEnd {
    Command,
    Console,
    Apply,
    Mqadmin,
}

const FRONT_ENDS: [FrontEnd; 4] =
    [FrontEnd::Command, FrontEnd::Console, FrontEnd::Apply, FrontEnd::Mqadmin];

/// An operator whose tools have one list of name servers.
struct Operator {
    name_servers: String,
    console_port: u16,
    _console: Server,
}

impl Operator {
    fn with(name_servers: &str) -> Self {
        let (mut command, console_port) = (skua(), free_port());
        command.args(["console", "-n", name_servers, "--listen"]);
        command
            .arg(format!("127.0.0.1:{console_port}"))
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let _console = Server(command.spawn().expect("the binary runs"));
        let page = "GET / HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n";
        wait_until("the console", LIMIT, || http(console_port, page));
        Self { name_servers: name_servers.to_owned(), console_port, _console }
    }

    fn run(&self, words: &str, input: &str) -> Result<String, String> {
        run(&format!("{words} -n {}", self.name_servers), input)
    }

    fn create(&self, kind: &str, name: &str) {
        let option = if kind == "user" { " --password-stdin" } else { "" };
        self.run(&format!("{kind} create {name}{option}"), "secret").expect("it is new");
    }

    /// Whether all running brokers have the topic or the group.
    fn is_whole(&self, kind: &str) -> bool {
        let created = self.run(&format!("{kind} create {NAME} --if-not-exists"), "");
        created.expect("all brokers answer").contains("Nothing was changed")
    }

    fn has(&self, kind: &str) -> bool {
        self.run(&format!("{kind} list"), "").expect("a list").contains(NAME)
    }

    /// The error has the refusal.
    fn delete(&self, front_end: FrontEnd, kind: &str) -> Result<String, String> {
        match front_end {
            FrontEnd::Command => self.run(&format!("{kind} delete {NAME} --yes"), ""),
            FrontEnd::Apply => {
                self.run("apply -f - --prune --yes", &format!("{kind}s: [{{name: kept}}]"))
            }
            FrontEnd::Mqadmin => {
                let words = match kind {
                    "topic" => "deleteTopic -t",
                    "group" => "deleteSubGroup -g",
                    _ => "deleteUser -u",
                };
                self.run(&format!("mqadmin {words} {NAME} -c DefaultCluster"), "")
            }
            FrontEnd::Console => {
                let named = json!({"name": NAME, "typed": NAME});
                let (action, body) = match kind {
                    "user" => {
                        ("access".into(), json!({"cluster": "DefaultCluster", "deleteUser": named}))
                    }
                    _ => (format!("delete-{kind}"), named),
                };
                let request = format!(
                    "POST /api/{action} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\
                     Content-Type: application/json\r\nX-Skua-Console: 1\r\n\
                     Content-Length: {}\r\n\r\n{body}",
                    body.to_string().len()
                );
                let (status, _, answer) = http(self.console_port, &request).expect("an answer");
                assert!([200, 422].contains(&status), "{status}: {answer}");
                if status == 200 { Ok(answer) } else { Err(answer) }
            }
        }
    }

    #[track_caller]
    fn assert_each_deletes(&self, kind: &str) {
        for front_end in FRONT_ENDS {
            if !self.has(kind) {
                self.create(kind, NAME);
            }
            let done = self.delete(front_end, kind);
            assert!(done.is_ok() && !self.has(kind), "{front_end:?}, {kind}: {done:?}");
        }
    }

    /// A topic or a group would stay at the server that is away. But a user must lose its rights at once.
    #[track_caller]
    fn assert_only_users_are_deleted(&self, advice: &str) {
        for (front_end, kind) in
            FRONT_ENDS.into_iter().flat_map(|it| [(it, "topic"), (it, "group")])
        {
            let done = self.delete(front_end, kind);
            let is_refused =
                |text: &String| text.contains("nothing was changed") && text.contains(advice);
            assert!(done.as_ref().is_err_and(is_refused), "{front_end:?}, {kind}: {done:?}");
            assert!(self.is_whole(kind), "{front_end:?} has deleted the {kind}");
        }
        self.assert_each_deletes("user");
    }
}

#[test]
fn all_front_ends_decide_alike_about_a_deletion_while_a_server_is_away() {
    let scene = scene();
    let namesrv = Namesrv::start(&scene, Kind::Skua);
    let mut masters = ["a", "b"].map(|name| broker(&scene, name, &namesrv.addr, ""));
    masters.iter_mut().for_each(Broker::wait_registered);
    let operator = Operator::with(&namesrv.addr);
    for kind in ["topic", "group", "user"] {
        operator.create(kind, "kept");
        operator.create(kind, NAME);
    }

    let dead = format!("127.0.0.1:{}", free_port());
    Operator::with(&format!("{};{dead}", namesrv.addr)).assert_only_users_are_deleted(&dead);
    let empty = Namesrv::start(&scene, Kind::Skua);
    Operator::with(&format!("{};{}", namesrv.addr, empty.addr))
        .assert_only_users_are_deleted("lists the broker a");
    masters[1].stop();
    operator.assert_only_users_are_deleted("skua cluster forget b");
    let created = operator.run("user create ann --password-stdin", "secret");
    assert!(created.as_ref().is_ok_and(|text| text.contains("broker b is gone")), "{created:?}");

    operator.run("cluster forget b --yes", "").expect("it is lost");
    operator.assert_each_deletes("topic");
    operator.assert_each_deletes("group");
}
