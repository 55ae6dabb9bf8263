//! The image in a real Docker engine, started as the README and `docs/run/container.md` say.

use std::fs;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde_json::Value;
use skua_interop::lab::{self, IMAGE, NODE, Network};
use skua_interop::{Client, Driver, Scene, check, skua_binary};

const LIMIT: Duration = Duration::from_secs(240);
const GUIDE: &str = "docs/run/container.md";

/// Repeats a line of the shell until it succeeds, and returns its output.
#[track_caller]
pub(crate) fn wait_for(line: &str) -> String {
    let began = Instant::now();
    loop {
        match lab::try_run(line) {
            Ok(output) => return output,
            Err(why) => assert!(began.elapsed() < LIMIT, "not within {LIMIT:?}: {line}: {why:?}"),
        }
        // Each try starts several programs, so the pause is longer than that of `wait_until`.
        std::thread::sleep(Duration::from_millis(500));
    }
}

/// The README and the compose file publish the same ports, so their tests take turns.
fn lock_usual_ports() -> MutexGuard<'static, ()> {
    static PORTS: Mutex<()> = Mutex::new(());
    PORTS.lock().unwrap_or_else(PoisonError::into_inner)
}

fn read(path: &str) -> String {
    fs::read_to_string(format!("{}/../{path}", env!("CARGO_MANIFEST_DIR"))).expect(path)
}

/// The text after the first `start` and before the next `end`.
#[track_caller]
fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let found = text.split_once(start).and_then(|(_, rest)| rest.split_once(end));
    found.unwrap_or_else(|| panic!("the document has no {start}…{end}")).0
}

/// A container, which is removed with the value.
struct Container<'a> {
    name: &'a str,
    scene: &'a Scene,
}

impl<'a> Container<'a> {
    fn run(scene: &'a Scene, name: &'a str, arguments: &str) -> Self {
        let container = Self { name, scene };
        lab::run(&format!("docker run --detach --name {name} {arguments}"));
        container
    }

    fn wait_healthy(&self) {
        let state = "{{.State.Health.Status}} {{json .State}}";
        wait_for(&format!(
            "state=$(docker inspect -f '{state}' {}); echo $state; [[ $state == healthy* ]]",
            self.name
        ));
    }

    #[track_caller]
    fn exec(&self, line: &str) -> String {
        lab::run(&format!("docker exec {} sh -c '{line}'", self.name))
    }

    /// The address at which other hosts reach this port.
    fn published(&self, port: u16) -> String {
        let addresses = lab::run(&format!("docker port {} {port}", self.name));
        let first = addresses.lines().next().and_then(|line| line.rsplit_once(':'));
        format!("{NODE}:{}", first.expect("a published port").1)
    }
}

impl Drop for Container<'_> {
    fn drop(&mut self) {
        let (name, folder) = (self.name, self.scene.path().display());
        let _ = lab::try_run(&format!(
            "docker logs {name} &>{folder}/{name}.log || true; docker rm --force {name}"
        ));
    }
}

/// The services of a compose file, which are removed with the value, together with their volumes.
pub(crate) struct Compose<'a> {
    command: String,
    scene: &'a Scene,
}

impl<'a> Compose<'a> {
    pub(crate) fn new(scene: &'a Scene, project: &str, file: &str) -> Self {
        Self { command: format!("docker-compose -p {project} -f {file}"), scene }
    }

    #[track_caller]
    pub(crate) fn run(&self, words: &str) -> String {
        lab::run(&format!("{} {words}", self.command))
    }

    /// Starts all services, and waits until they are healthy.
    #[track_caller]
    pub(crate) fn up(&self) {
        self.run(&format!("up --wait --wait-timeout {}", LIMIT.as_secs()));
    }

    /// Stops and removes the containers. Each server must end by itself, without an error.
    #[track_caller]
    pub(crate) fn down(&self) {
        self.run("stop --timeout 120");
        let ends = self.run("ps --all --format '{{.Service}} {{.ExitCode}}'");
        assert!(ends.lines().all(|line| line.ends_with(" 0")), "{ends:?}");
        self.run("down");
    }
}

impl Drop for Compose<'_> {
    fn drop(&mut self) {
        let (command, folder) = (&self.command, self.scene.path().display());
        if std::thread::panicking() {
            let _ = lab::try_run(&format!(
                "for service in $({command} config --services); do
                   {command} logs $service &>{folder}/$service.log
                 done"
            ));
        }
        let _ = lab::try_run(&format!("{command} down --volumes --timeout 0"));
    }
}

/// Each client sends to the topic `Orders`. Then each client must get exactly these messages.
fn exchange(drivers: &mut [Driver], prefix: &str) {
    let mut sent = Vec::new();
    for (nth, driver) in drivers.iter_mut().enumerate() {
        driver.run("producer p group=producers topic=Orders");
        driver.run(&format!("send p topic=Orders mode=sync count=4 prefix={prefix}-{nth}"));
        sent.extend(driver.sent("Orders"));
    }
    assert_eq!(sent.len(), 4 * drivers.len());
    for (nth, driver) in drivers.iter_mut().enumerate() {
        let is_grpc = matches!(driver.client, Client::GrpcJava | Client::GrpcGo);
        let kind = if is_grpc { "simple" } else { "concurrent" };
        driver.run(&format!("consumer c group=readers-{nth} topic=Orders kind={kind}"));
    }
    for driver in drivers {
        driver.wait_got_all(&sent);
        check::same_set(&sent, &driver.got("c"));
    }
}

#[test]
fn the_line_of_the_readme_keeps_name_and_messages_over_a_new_container() {
    let (_ports, scene) = (lock_usual_ports(), Scene::new());
    let readme = read("README.md");
    let arguments = between(&readme, "\ndocker run ", "\n```");
    let arguments = arguments.replace("localhost/skua:VERSION", IMAGE);
    let remove_volume = format!("docker volume rm --force {}", between(&arguments, "-v ", ":"));
    let skua = skua_binary().display();
    let start = || {
        let container = Container::run(&scene, "readme", &arguments);
        container.wait_healthy();
        let route = lab::run(&format!("{skua} mqadmin clusterList -n 127.0.0.1:9876"));
        let name = route.lines().nth(1).and_then(|line| line.split_whitespace().nth(1));
        (container, name.expect("a broker").to_owned())
    };

    lab::run(&remove_volume);
    let (first, name) = start();
    lab::run(&format!("echo 'hello, skua' | {skua} produce Greetings --timeout 60"));
    assert_eq!(lab::run("docker stop --time 120 readme >/dev/null; docker wait readme"), "0");
    drop(first);

    let (second, later_name) = start();
    assert_eq!(later_name, name);
    let messages = lab::run(&format!("{skua} consume Greetings --timeout 60"));
    assert!(messages.contains("hello, skua"), "{messages}");
    drop(second);
    lab::run(&remove_volume);
}

#[test]
fn the_console_is_reached_through_a_published_port() {
    let scene = Scene::new();
    let guide = read(GUIDE);
    let command = between(&guide, &format!(":8088 {IMAGE} "), "\n");
    let container = Container::run(&scene, "console", &format!("-p 8088 {IMAGE} {command}"));
    let page = wait_for(&format!("busybox wget -qO- http://{}/", container.published(8088)));
    assert!(page.contains("console.js"), "{page}");
}

#[test]
fn a_folder_of_root_as_the_volume_names_the_user() {
    let scene = Scene::new();
    let folder = scene.folder("data");
    let run = format!(
        "chmod 755 {0}; timeout 120 docker run --rm -v {0}:/home/rocketmq/data {IMAGE}",
        folder.display()
    );
    let refusal = lab::try_run(&run).expect_err("the folder belongs to root");
    assert!(refusal.contains("user 3000"), "{refusal}");
}

#[test]
fn the_health_check_follows_other_ports_and_fails_for_a_server_that_is_not_ready() {
    let scene = Scene::new();
    let container = Container::run(&scene, "health", &format!("--init {IMAGE} sleep 1d"));
    let check = "docker exec health healthcheck";
    lab::try_run(check).expect_err("no server runs");
    container.exec("printf \"listenPort=7000\\nnamesrvAddr=127.0.0.1:6000\\n\" >/tmp/broker.conf");
    container.exec("echo listenPort=6000 >/tmp/namesrv.conf");
    container.exec("mqbroker -c /tmp/broker.conf >/proc/1/fd/1 2>&1 &");
    wait_for(&format!("answer=$({check}) && exit 1; grep 'name server' <<<$answer"));
    container.exec("mqnamesrv -c /tmp/namesrv.conf >/proc/1/fd/1 2>&1 &");
    wait_for(&format!("{check} | grep -F '\"reasons\":[]'"));
}

#[test]
fn the_image_has_labels_and_a_date() {
    let image = lab::run(&format!("docker image inspect -f '{{{{json .}}}}' {IMAGE}"));
    let image: Value = serde_json::from_str(&image).expect("JSON");
    let label = |name: &str| {
        let value = &image["Config"]["Labels"][format!("org.opencontainers.image.{name}")];
        value.as_str().unwrap_or_else(|| panic!("no label {name} in {image}"))
    };
    assert_eq!([label("title"), label("version")], ["skua", env!("CARGO_PKG_VERSION")]);
    assert!(label("description").contains("RocketMQ") && label("licenses").contains("Apache-2.0"));
    assert_eq!(label("created"), image["Created"]);
    if lab::try_run("test -e .git").is_ok() {
        lab::run(&format!("git -c safe.directory='*' cat-file -e {}", label("revision")));
    }
}

#[test]
fn the_compose_file_serves_clients_in_its_network_and_on_the_host() {
    let (_ports, scene) = (lock_usual_ports(), Scene::new());
    let compose = Compose::new(&scene, "users", "packaging/compose.yml");
    assert!(compose.run("config --images").lines().all(|image| image == IMAGE));
    let inside = |line: &str| {
        lab::run(&format!(
            "docker run --rm --network users_default -e NAMESRV_ADDR=namesrv:9876 {IMAGE} sh -c '{line}'"
        ))
    };
    compose.up();
    inside("skua topic create Orders --timeout 60 && echo from-inside | skua produce Greetings");
    let clients = [(Client::Go, "127.0.0.1:9876"), (Client::GrpcGo, "127.0.0.1:8081")];
    let start = |(client, addr)| Driver::start_in_lab(&scene, client, Network::Inside, addr, &[]);
    exchange(&mut clients.map(start), "from-host");
    assert!(lab::run("busybox wget -qO- http://127.0.0.1:8088/").contains("console.js"));

    compose.down();
    compose.up();
    let messages = inside("skua consume Orders --timeout 60 && skua consume Greetings");
    assert!(messages.contains("from-host") && messages.contains("from-inside"), "{messages}");
}

/// The clients run on another host, because the engine's host also reaches the containers directly.
#[test]
fn the_recipe_for_testcontainers_works_with_ports_that_the_engine_chooses() {
    let (scene, guide) = (Scene::new(), read(GUIDE));
    assert_eq!(between(&guide, "new GenericContainer<>(\"", "\""), IMAGE);
    let ports = between(&guide, "withExposedPorts(", ")").replace(",", " -p");
    let command = between(&guide, r#"withCommand("sh", "-c", ""#, "\"");
    let arguments = format!("-p {ports} {IMAGE} sh -c '{command}'");
    let steps: Vec<_> = guide.lines().filter(|line| line.contains("execInContainer")).collect();

    let containers = ["recipe-a", "recipe-b"].map(|name| Container::run(&scene, name, &arguments));
    let clients = [[Client::Java5, Client::GrpcGo], [Client::Go, Client::GrpcJava]];
    for (container, [remoting, grpc]) in containers.iter().zip(clients) {
        wait_for(&format!("busybox wget -qO- http://{}/ready", container.published(10914)));
        for step in &steps {
            let last =
                if step.contains("+ broker") { container.published(10911) } else { "".into() };
            container.exec(&format!("{}{last}", between(step, "\"-c\", \"", "\"")));
        }
        let mut drivers = [(remoting, 9877), (grpc, 8081)].map(|(client, port)| {
            Driver::start_in_lab(&scene, client, Network::Outside, &container.published(port), &[])
        });
        exchange(&mut drivers, container.name);
    }
}
