use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::{Arc, Condvar, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::check;
use crate::event::Event;
use crate::files;
use crate::lab::Network;
use crate::net;
use crate::process;
use crate::scene::Scene;

/// Longest time for one command or one condition: much more than a busy machine needs.
const LIMIT: Duration = Duration::from_secs(120);
/// Longest time for a command that still reports events, such as a scan of a large topic.
const LIMIT_TELLING: Duration = Duration::from_secs(1200);
/// After a search through all events, the pause is this many times as long as the search, because
/// the thread that reads events needs the lock.
const POLL_INTERVAL: u32 = 4;

/// The official client that a driver uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Client {
    Java5,
    Java4,
    Go,
    /// `rocketmq-client-python`, which contains Apache's C++ client.
    Python,
    /// `ali-ons`.
    Node,
    /// `rocketmq-client-rust`.
    Rust,
    /// `rocketmq-client-java`. This and the following clients speak gRPC and connect to an endpoint
    /// instead of a name server.
    GrpcJava,
    GrpcGo,
    /// `rocketmq-client-nodejs`
    GrpcNode,
    /// `rocketmq-python-client`
    GrpcPython,
    /// `rocketmq`
    GrpcRust,
}

/// The header encoding of a Java client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    Json,
    Binary,
}

#[derive(Debug, Default)]
struct Reported {
    events: Mutex<Vec<Event>>,
    counts: Mutex<BTreeMap<String, usize>>,
    more: Condvar,
}

/// An official client in its own process. `java/driver/Driver.java` describes the commands.
#[derive(Debug)]
pub struct Driver {
    pub client: Client,
    namesrv: String,
    child: Child,
    stdin: Option<ChildStdin>,
    reported: Arc<Reported>,
    reader: Option<JoinHandle<()>>,
    commands: u32,
}

impl Driver {
    pub fn start(scene: &Scene, client: Client, namesrv: &str) -> Self {
        Self::start_with(scene, client, Encoding::Json, namesrv)
    }

    pub fn start_with(scene: &Scene, client: Client, encoding: Encoding, namesrv: &str) -> Self {
        Self::start_configured(scene, client, encoding, namesrv, &[])
    }

    /// Starts a driver. A Java client also gets these system properties, written `key=value`.
    pub fn start_configured(
        scene: &Scene,
        client: Client,
        encoding: Encoding,
        namesrv: &str,
        properties: &[String],
    ) -> Self {
        Self::spawn(scene, client, namesrv, Self::command(scene, client, encoding, properties))
    }

    /// Like [`start_configured`](Self::start_configured), in a network of the lab.
    pub fn start_in_lab(
        scene: &Scene,
        client: Client,
        network: Network,
        namesrv: &str,
        properties: &[String],
    ) -> Self {
        let command = Self::command(scene, client, Encoding::Json, properties);
        Self::spawn(scene, client, namesrv, net::inner(network.command("env"), &command))
    }

    fn command(
        scene: &Scene,
        client: Client,
        encoding: Encoding,
        properties: &[String],
    ) -> Command {
        let home = scene.folder("client");
        match client {
            Client::Java5 => java(scene, "client-5.5.0", encoding, properties),
            Client::Java4 => java(scene, "client-4.9.8", encoding, properties),
            Client::Python => {
                let [python, driver] = files::python_driver();
                let mut command = process::command(python);
                command.arg(driver).env("HOME", &home);
                command
            }
            Client::Node => {
                let [modules, driver] = files::node_driver();
                let mut command = process::command("node");
                command.arg(driver).env("NODE_PATH", modules).env("HOME", &home);
                command
            }
            Client::GrpcJava
            | Client::GrpcGo
            | Client::GrpcNode
            | Client::GrpcPython
            | Client::GrpcRust => {
                let mut command = grpc(client);
                command.env("HOME", &home);
                command
            }
            Client::Rust => {
                let mut command = process::command(files::rust_driver());
                command.env("HOME", &home);
                command
            }
            Client::Go => {
                assert_eq!(encoding, Encoding::Json, "the Go client sends only JSON headers");
                let mut command = process::command(files::go_driver());
                command.env("HOME", &home).env("INTEROP_LOG", scene.unused("go-client.log"));
                command
            }
        }
    }

    fn spawn(scene: &Scene, client: Client, namesrv: &str, mut command: Command) -> Self {
        let log = scene.unused(&format!("{client:?}.log"));
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(log).expect("a log file"))
            .spawn()
            .unwrap_or_else(|e| panic!("{command:?}: {e}"));
        let reported = Arc::<Reported>::default();
        let reader = thread::spawn({
            let (reported, stdout) = (reported.clone(), child.stdout.take().expect("piped above"));
            move || {
                for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                    if let Some(line) = line.strip_prefix("@ ") {
                        let event = Event::parse(line);
                        let mut counts = reported.counts.lock().expect("no panic under it");
                        *counts.entry(event.word.clone()).or_default() += 1;
                        drop(counts);
                        reported.events.lock().expect("no panic under it").push(event);
                        reported.more.notify_all();
                    }
                }
            }
        });
        let stdin = child.stdin.take();
        let namesrv = namesrv.to_owned();
        let driver =
            Self { client, namesrv, child, stdin, reported, reader: Some(reader), commands: 0 };
        driver.wait("ready", |events| events.iter().any(|e| e.word == "ready"));
        driver
    }

    /// Runs one command and returns after its end. The driver adds the command's id and `namesrv=`.
    ///
    /// # Panics
    /// If the command fails.
    pub fn run(&mut self, command: &str) {
        let client = self.client;
        self.try_run(command).unwrap_or_else(|why| panic!("{client:?}: {command}: {why}"));
    }

    /// Like [`Driver::run`], but returns the error.
    pub fn try_run(&mut self, command: &str) -> Result<(), String> {
        self.commands += 1;
        let id = self.commands.to_string();
        // Each search looks only at new events.
        let seen = Cell::new(self.total_events());
        let telling = Instant::now() + LIMIT_TELLING;
        let stdin = self.stdin.as_mut().expect("open until dropped");
        writeln!(stdin, "{id} {command} namesrv={}", self.namesrv).expect("a living driver");
        let find = |events: &[Event]| {
            let more = &events[seen.replace(events.len())..];
            let mut ends = more.iter().filter(|e| e.word == "end" || e.word == "fail");
            ends.find(|e| e.plain[0] == id).cloned()
        };
        let last = loop {
            let before = seen.get();
            match self.look_for(find) {
                Ok(found) => break found,
                Err(_) if seen.get() > before && Instant::now() < telling => {}
                Err(why) => self.give_up(command, why),
            }
        };
        if last.word == "end" { Ok(()) } else { Err(last.plain[1..].join(" ")) }
    }

    /// Number of events with this word. Faster than [`Driver::events`].
    pub fn event_count(&self, word: &str) -> usize {
        let counts = self.reported.counts.lock().expect("no panic under it");
        counts.get(word).copied().unwrap_or(0)
    }

    /// All events with this word.
    pub fn events(&self, word: &str) -> Vec<Event> {
        let events = self.reported.events.lock().expect("no panic under it");
        events.iter().filter(|e| e.word == word).cloned().collect()
    }

    /// Number of events with this word from the client with this name.
    pub fn event_count_by(&self, word: &str, by: &str) -> usize {
        let events = self.reported.events.lock().expect("no panic under it");
        events.iter().filter(|e| e.word == word && e.get("by") == by).count()
    }

    /// All messages that the consumer with this name received.
    pub fn got(&self, by: &str) -> Vec<Event> {
        self.events("got").into_iter().filter(|e| e.get("by") == by).collect()
    }

    /// All acknowledged messages of this topic, and one-way messages that the client accepted.
    pub fn sent(&self, topic: &str) -> Vec<Event> {
        self.events("sent").into_iter().filter(|e| e.get("topic") == topic).collect()
    }

    /// Waits until the events satisfy `enough`.
    pub fn wait(&self, what: &str, enough: impl Fn(&[Event]) -> bool) {
        self.wait_for(what, |events| enough(events).then_some(()));
    }

    /// Waits until the consumer with this name has received at least `count` messages.
    pub fn wait_got(&self, by: &str, count: usize) {
        self.wait(&format!("{count} messages at {by}"), |events| {
            events.iter().filter(|e| e.word == "got" && e.get("by") == by).count() >= count
        });
    }

    /// Waits until the clients of this driver have received all these messages. Repeated messages
    /// are allowed.
    pub fn wait_got_all(&self, sent: &[Event]) {
        let all = |events: &[Event]| {
            let got: Vec<_> = events.iter().filter(|e| e.word == "got").cloned().collect();
            check::has_all(sent, &got).then_some(())
        };
        if let Err(why) = self.look_for(all) {
            let shown = check::who_got_what(sent, &self.events("got"));
            panic!("{:?}: all of {} messages: {why}\n{shown}", self.client, sent.len());
        }
    }

    fn total_events(&self) -> usize {
        self.reported.events.lock().expect("no panic under it").len()
    }

    fn wait_for<T>(&self, what: &str, find: impl Fn(&[Event]) -> Option<T>) -> T {
        self.look_for(find).unwrap_or_else(|why| self.give_up(what, why))
    }

    fn give_up(&self, what: &str, why: &str) -> ! {
        let events = self.reported.events.lock().expect("no panic under it");
        let last: Vec<_> = events.iter().rev().take(5).cloned().collect();
        drop(events);
        panic!("{:?}: {what}: {why}; last events: {last:#?}", self.client);
    }

    /// Repeats the search until it finds something, the time limit is over or the driver has ended.
    fn look_for<T>(&self, find: impl Fn(&[Event]) -> Option<T>) -> Result<T, &'static str> {
        let deadline = Instant::now() + LIMIT;
        let mut events = self.reported.events.lock().expect("no panic under it");
        loop {
            let looks = Instant::now();
            if let Some(found) = find(&events) {
                return Ok(found);
            }
            let took = looks.elapsed();
            let left = deadline.saturating_duration_since(Instant::now());
            let ended = self.reader.as_ref().is_none_or(JoinHandle::is_finished);
            if left.is_zero() || ended {
                return Err(if ended { "the driver has ended" } else { "time limit exceeded" });
            }
            if took > Duration::from_millis(1) {
                drop(events);
                thread::sleep(took * POLL_INTERVAL);
                events = self.reported.events.lock().expect("no panic under it");
                continue;
            }
            // Waits only for a short time, because the end of the driver wakes no waiting thread.
            let pause = left.min(Duration::from_millis(500));
            events = self.reported.more.wait_timeout(events, pause).expect("no panic under it").0;
        }
    }

    /// Sends a signal such as `-STOP` or `-CONT` to the client's process.
    pub fn signal(&self, signal: &str) {
        let status = Command::new("kill").arg(signal).arg(self.child.id().to_string()).status();
        assert!(status.is_ok_and(|s| s.success()), "kill {signal} {}", self.child.id());
    }

    /// Stops all clients regularly and ends the process.
    pub fn finish(mut self) {
        self.stdin = None;
        let deadline = Instant::now() + LIMIT;
        while self.child.try_wait().expect("a child of this process").is_none() {
            assert!(Instant::now() < deadline, "{:?} does not end", self.client);
            thread::sleep(Duration::from_millis(20));
        }
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        // An error means that the process has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
        if let Some(reader) = self.reader.take() {
            let _ = reader.join();
        }
    }
}

/// The command line of the driver for a client that speaks gRPC.
fn grpc(client: Client) -> Command {
    let [clients, drivers] = files::grpc_drivers();
    match client {
        Client::GrpcJava => {
            let mut command = process::command("java");
            let java = format!("{}/java", clients.display());
            command
                .args(["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xlog:disable"])
                .arg(format!("-XX:SharedArchiveFile={java}/driver/driver.jsa"))
                .args(["-cp", &format!("{java}/driver/driver.jar:{java}/*"), "Driver"]);
            command
        }
        Client::GrpcGo => process::command(clients.join("go-driver")),
        Client::GrpcRust => process::command(files::grpc_rust_driver()),
        Client::GrpcNode => {
            let mut command = process::command("node");
            command.arg(drivers.join("node/driver.js"));
            command.env("NODE_PATH", clients.join("node/node_modules"));
            command
        }
        _ => {
            let mut command = process::command(clients.join("python/bin/python"));
            command.arg(drivers.join("python/driver.py"));
            command
        }
    }
}

fn java(scene: &Scene, set: &str, encoding: Encoding, properties: &[String]) -> Command {
    let home = scene.folder("client");
    let cache = files::cache().display();
    let mut command = process::command("java");
    command
        .args(["-Xmx192m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData"])
        .arg(format!("-Drmq.logback.configurationFile={}", files::logback().display()))
        .arg(format!("-Dinterop.log={}", scene.unused(&format!("{set}.client.log")).display()))
        .arg("-Dinterop.level=WARN")
        .args(properties.iter().map(|property| format!("-D{property}")))
        .arg(match encoding {
            Encoding::Json => "-Drocketmq.serialize.type=JSON",
            Encoding::Binary => "-Drocketmq.serialize.type=ROCKETMQ",
        })
        // The 4.x client writes its own log file. Both clients keep the offsets of broadcast
        // consumers in the home folder.
        .arg(format!("-Drocketmq.client.logRoot={}", home.display()))
        .arg(format!("-Duser.home={}", home.display()))
        .args([&format!("-XX:SharedArchiveFile={cache}/{set}/driver.jsa"), "-Xlog:disable"])
        .args(["-cp", &format!("{cache}/{set}/driver.jar:{cache}/{set}/lib/*"), "Driver"]);
    command
}
