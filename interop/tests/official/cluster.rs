//! Several masters with four name servers, most of which are killed; and a whole cluster started by
//! one command.

use std::fs::{self, File};
use std::io::Write;
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use skua_interop::{
    Broker, Client, Driver, Kind, Namesrv, Scene, Tuning, check, skua, wait_until, wire,
};

const LIMIT: Duration = Duration::from_secs(180);

fn sent(driver: &Driver) -> usize {
    driver.events("sent").len()
}

fn wait_sent(driver: &Driver, more: usize) {
    let before = sent(driver);
    driver.wait("more sends", |events| {
        events.iter().filter(|e| e.word == "sent").count() >= before + more
    });
}

#[test]
fn two_masters_under_four_name_servers_of_which_three_die() {
    let scene = Scene::new();
    let mut namesrvs: Vec<_> = (0..4).map(|_| Namesrv::start(&scene, Kind::Skua)).collect();
    let addrs: Vec<_> = namesrvs.iter().map(|namesrv| namesrv.addr.clone()).collect();
    let all = addrs.join(";");
    let start = |name| Broker::start_tuned(&scene, Kind::Skua, name, &all, Tuning::default());
    let (a, mut b) = (start("broker-a"), start("broker-b"));
    let known_everywhere = |broker: &Broker, addrs: &[String]| {
        wait_until("a broker at its name servers", LIMIT, || {
            let knows = |addr: &String| {
                wire::cluster_list(addr).is_some_and(|list| list.contains(&broker.addr))
            };
            addrs.iter().all(knows).then_some(())
        });
    };
    known_everywhere(&a, &addrs);
    known_everywhere(&b, &addrs);
    // First sends may create the topic at only one master, because the client then gets a route.
    [&a, &b].iter().for_each(|broker| wire::make_topic(&broker.addr, "spread", 4));

    let mut driver = Driver::start(&scene, Client::Java5, &all);
    driver.run("producer p group=producers timeout=3000");
    driver.run("consumer c group=spread topic=spread kind=concurrent");
    driver.run("flood p topic=spread prefix=m threads=4 pause=2");
    wait_sent(&driver, 200);
    for namesrv in &mut namesrvs[1..] {
        namesrv.process.kill();
    }
    wait_sent(&driver, 500);
    b.process.kill();
    wait_sent(&driver, 500);
    b.launch_again();
    known_everywhere(&b, &addrs[..1]);
    wait_sent(&driver, 200);
    driver.run("halt p");
    let sent = driver.sent("spread");
    wait_until("all messages, the restarted master's too", LIMIT, || {
        check::has_all(&sent, &driver.got("c")).then_some(())
    });
}

/// Stops the playground, which stops its servers.
struct Playground(Child);

impl Playground {
    fn type_line(&mut self, line: &str) {
        let stdin = self.0.stdin.as_mut().expect("piped");
        writeln!(stdin, "{line}").expect("it reads");
    }
}

impl Drop for Playground {
    fn drop(&mut self) {
        if matches!(self.0.try_wait(), Ok(None)) {
            let _ = Command::new("kill").arg(self.0.id().to_string()).status();
        }
        let _ = self.0.wait();
    }
}

#[test]
fn a_playground_is_a_cluster_whose_servers_can_be_killed_and_started() {
    let scene = Scene::new();
    // Four brokers use every tenth port, and two name servers use the ports after them. No other
    // test uses these ports, and Linux does not use them for outgoing connections.
    let port = 31_002 + (std::process::id() % 10) as u16 * 160;
    let mut command = skua();
    command.args(["playground", "2m-2s-sync", "--dir"]).arg(scene.folder("playground"));
    command.args(["--listen-port", &port.to_string(), "--namesrv-port", &(port + 40).to_string()]);
    let child = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().expect("starts");
    let mut playground = Playground(child);
    let namesrv = format!("127.0.0.1:{}", port + 40);
    let brokers = |count: usize| {
        wait_until("the brokers", LIMIT, || {
            let list = wire::cluster_list(&namesrv)?;
            (list.matches("127.0.0.1:").count() == count).then_some(())
        });
    };
    brokers(4);
    wait_until("a send written twice", LIMIT, || {
        wire::send(&format!("127.0.0.1:{port}"), "played").then_some(())
    });
    playground.type_line("kill broker-a-s");
    brokers(3);
    playground.type_line("start broker-a-s");
    brokers(4);
    the_demo_shows_traffic_and_ends(&scene, port + 55);
}

/// Uses the twelve ports from `port` on.
fn the_demo_shows_traffic_and_ends(scene: &Scene, port: u16) {
    let (console, output) = (format!("127.0.0.1:{}", port + 11), scene.path().join("demo.txt"));
    let mut command = skua();
    command.args(["playground", "single", "--demo", "--namesrvs", "1", "--console", &console]);
    command.args(["--namesrv-port", &port.to_string(), "--listen-port", &(port + 5).to_string()]);
    command.arg("--dir").arg(scene.folder("demo")).stdout(File::create(&output).expect("a file"));
    let mut playground = Playground(command.stdin(Stdio::piped()).spawn().expect("starts"));
    for (path, word) in [("messages?topic=orders", "order-"), ("groups", "analytics")] {
        wait_until("the demo in the console", LIMIT, || {
            assert!(matches!(playground.0.try_wait(), Ok(None)), "the playground has ended");
            let (status, body) = wire::http_within(LIMIT, &console, &format!("/api/{path}"))?;
            (status == 200 && body.contains(word)).then_some(())
        });
    }
    let said = fs::read_to_string(output).expect("text");
    let grpc = said.lines().find_map(|line| line.strip_prefix("gRPC clients of broker-a: "));
    let grpc = grpc.expect("a gRPC address");
    TcpStream::connect(grpc).expect("the gRPC port listens");
    playground.type_line("quit");
    let status = wait_until("the end", LIMIT, || playground.0.try_wait().expect("a child"));
    assert!(status.success(), "{status}");
    for addr in [grpc, &console, &format!("127.0.0.1:{port}")] {
        assert!(TcpStream::connect(addr).is_err(), "{addr} still listens");
    }
}

#[test]
fn a_playground_with_controllers_elects_a_master_and_the_doctor_names_what_is_missing() {
    let scene = Scene::new();
    // These ports follow those of the playground above.
    let port = 31_082 + (std::process::id() % 10) as u16 * 160;
    let mut command = skua();
    command.args(["playground", "controller", "--dir"]).arg(scene.folder("playground"));
    command.args(["--listen-port", &port.to_string(), "--namesrv-port", &(port + 50).to_string()]);
    let child = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().expect("starts");
    let mut playground = Playground(child);
    let namesrv = format!("127.0.0.1:{}", port + 50);
    wait_until("both brokers", LIMIT, || {
        (wire::cluster_list(&namesrv)?.matches("127.0.0.1:").count() == 2).then_some(())
    });
    let doctor_finds = |wanted: bool| {
        wait_until("the doctor's findings", LIMIT, || {
            let output = skua().args(["doctor", "--json", "-n", &namesrv]).output().ok()?;
            let text = String::from_utf8_lossy(&output.stdout);
            let codes = ["controller-unreachable", "master-alone", "replica-not-in-sync"];
            let has_leader = !text.contains("controller-no-leader");
            (has_leader && codes.iter().all(|code| text.contains(code) == wanted)).then_some(())
        });
    };
    doctor_finds(false);
    playground.type_line("kill controller-0");
    playground.type_line("kill broker-1");
    doctor_finds(true);
    let second = format!("127.0.0.1:{}", port + 10);
    wait_until("a send", LIMIT, || wire::send(&second, "played").then_some(()));
}
