//! Compose files and charts for RocketMQ run with only the name of the image changed. The files are in
//! `interop/containers/files`. Each test follows RocketMQ's quick start, and then reads the messages
//! again from new containers.

use skua_interop::Scene;
use skua_interop::lab::{self, IMAGE};

use super::docker::{Compose, wait_for};

const EXAMPLE: &str = "sh tools.sh org.apache.rocketmq.example.quickstart";

/// Copies a file into the scene, with Skua's images. Returns the path of the copy.
fn with_our_images(scene: &Scene, name: &str) -> String {
    let (folder, operator) = (scene.path().display(), IMAGE.replace("skua", "skua-operator"));
    lab::run(&format!(
        "cd interop/containers/files
         install -m644 broker.conf {folder}
         sed -E 's|image: apache/rocketmq.*|image: {IMAGE}|; s|image: apacherocketmq/.*|image: {operator}|' \
           {name} >{folder}/{name}"
    ));
    format!("{folder}/{name}")
}

/// A name server's container, as the start of a command line that runs a program there.
struct NameServer(String);

impl NameServer {
    #[track_caller]
    fn wait_for(&self, line: &str) -> String {
        wait_for(&format!("{} bash -c 'export NAMESRV_ADDR=localhost:9876; {line}'", self.0))
    }

    /// Waits until this many brokers are registered and answer.
    #[track_caller]
    fn wait_brokers(&self, count: usize) {
        let list = self.wait_for(&format!(
            "list=$(TZ=Asia/Shanghai sh mqadmin clusterList 2>&1); echo \"$list\"
             [ $(grep -c \":10911 *V[0-9]\" <<<\"$list\") = {count} ]"
        ));
        assert!(!list.contains("time zone"), "{list}");
    }

    #[track_caller]
    fn send(&self, cluster: &str) {
        self.wait_for(&format!("sh mqadmin updatetopic -t TopicTest -c {cluster} | grep success"));
        self.wait_for(&format!("{EXAMPLE}.Producer"));
    }

    #[track_caller]
    fn read_all(&self) {
        self.wait_for(&format!(
            "count=$({EXAMPLE}.Consumer | grep -o \"Hello RocketMQ [0-9]*\" | sort -u | wc -l)
             echo $count messages; [ $count = 1000 ]"
        ));
    }
}

fn try_compose_file(project: &str, name_servers: &[&str], cluster: &str, brokers: usize) {
    let scene = Scene::new();
    let compose =
        Compose::new(&scene, project, &with_our_images(&scene, &format!("{project}.yml")));
    for is_first in [true, false] {
        compose.up();
        let name_servers = name_servers.iter().map(|service| {
            NameServer(format!("docker exec {}", compose.run(&format!("ps --quiet {service}"))))
        });
        let name_servers: Vec<_> = name_servers.collect();
        name_servers.iter().for_each(|it| it.wait_brokers(brokers));
        if is_first {
            name_servers[0].send(cluster);
        }
        name_servers[0].read_all();
        if is_first {
            // Some services have their own health check. The image's check must also pass there.
            for container in compose.run("ps --quiet").lines() {
                wait_for(&format!("docker exec {container} healthcheck | grep reasons"));
            }
            compose.down();
        }
    }
}

#[test]
fn a_compose_file_runs() {
    try_compose_file("compose", &["names", "second-names"], "DefaultCluster", 3);
}

#[test]
fn the_containers_of_the_operator_run() {
    try_compose_file("operator", &["names"], "shop", 2);
}

const KUBECTL: &str = "kubectl -n rocketmq-chart";

/// The namespace of the chart, which is removed with the value.
struct Namespace(Scene);

impl Drop for Namespace {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let folder = self.0.path().display();
            let _ = lab::try_run(&format!(
                "{KUBECTL} get pods,events -o wide >{folder}/kubernetes.log
                 for pod in $({KUBECTL} get pods -o name); do
                   {KUBECTL} logs $pod &>{folder}/${{pod#pod/}}.log || true
                 done"
            ));
        }
        let _ = lab::try_run("kubectl delete namespace rocketmq-chart --wait=false");
    }
}

#[test]
fn a_chart_runs() {
    let namespace = Namespace(Scene::new());
    let file = with_our_images(&namespace.0, "chart.yml");
    let wait_ready = |workloads: &str| {
        lab::run(&format!(
            "for it in {workloads}; do {KUBECTL} rollout status $it --timeout 4m; done"
        ));
    };
    // The name servers come first, because DNS would remember for 30 s that their names are unknown.
    lab::run(&format!(
        "kubectl delete namespace rocketmq-chart --ignore-not-found
         kubectl create namespace rocketmq-chart
         {KUBECTL} apply -f {file} --selector part=names"
    ));
    wait_ready("statefulset/names");
    lab::run(&format!("{KUBECTL} apply -f {file}"));
    let brokers = "statefulset/by-file statefulset/by-script";
    wait_ready(&format!("{brokers} deployment/front"));
    wait_for(&format!("{KUBECTL} exec deployment/front -- wget -qO- 127.0.0.1:8084/ready"));
    let name_servers = [0, 1].map(|nth| NameServer(format!("{KUBECTL} exec names-{nth} --")));
    name_servers.iter().for_each(|it| it.wait_brokers(2));
    name_servers[0].send("shop");
    name_servers[0].read_all();

    lab::run(&format!("{KUBECTL} delete pod by-file-0 by-script-0"));
    wait_ready(brokers);
    name_servers[1].read_all();
}
