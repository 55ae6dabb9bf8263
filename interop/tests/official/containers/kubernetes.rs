//! The Helm chart under a remoting client and a gRPC client. DNS keeps its answers for 30 s, and each
//! namespace enforces the Pod Security level `restricted`.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use skua_interop::lab::{self, IMAGE, NODE, Network};
use skua_interop::{Account, Client, Clients, Driver, Ledger, Scene, Traffic, check, wait_until};

use crate::raft::wait_sent;

const CHART: &str = "packaging/helm/skua";
const LIMIT: Duration = Duration::from_secs(240);
const BROKERS: &str = "statefulset/skua-broker-a";

/// How long clients keep their routes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pace {
    /// Clients ask for routes every second, and the chart is told that.
    Short,
    /// Clients and chart have their defaults.
    Default,
}

/// An installation of the chart, named `skua`, in its own namespace.
struct Release {
    namespace: &'static str,
    pace: Pace,
    values: Value,
    scene: Scene,
}

fn merge(into: &mut Value, more: Value) {
    match more {
        Value::Object(more) => more.into_iter().for_each(|(key, it)| merge(&mut into[key], it)),
        other => *into = other,
    }
}

impl Release {
    /// Makes the namespace, and installs nothing yet.
    fn new(namespace: &'static str, pace: Pace) -> Self {
        lab::run(&format!(
            "kubectl delete namespace {namespace} --ignore-not-found
             kubectl create namespace {namespace}
             kubectl label namespace {namespace} pod-security.kubernetes.io/enforce=restricted"
        ));
        Self { namespace, pace, values: json!({}), scene: Scene::new() }
    }

    /// Installs the chart with the topics of the ledgers, small files, and these values.
    fn install(mut self, values: Value) -> Self {
        let topics = ["plain", "delayed", "grpc"].map(|name| json!({ "name": name, "queues": 4 }));
        let config = json!({ "mappedFileSizeCommitLog": 16 << 20 });
        let resources = json!({ "requests": { "cpu": "10m" } });
        self.values =
            json!({ "topics": topics, "broker": { "config": config, "resources": resources } });
        // A popped message comes again after this time, if its answer was lost with a leader.
        self.values["consumerGroups"] = json!([{ "name": "grpc", "consumeTimeoutMinutes": 1 }]);
        if self.pace == Pace::Short {
            self.values["broker"]["config"]["clientRefreshMillis"] = 4000.into();
        }
        self.upgrade(values);
        self
    }

    fn try_upgrade(&self, values: Value) -> Result<Value, String> {
        let (file, mut all) = (self.scene.unused("values.json"), self.values.clone());
        merge(&mut all, values);
        std::fs::write(&file, all.to_string()).expect("a file in the scene");
        let (namespace, file) = (self.namespace, file.display());
        lab::try_run(&format!(
            "helm upgrade --install skua {CHART} -n {namespace} -f {file} --wait --timeout 10m"
        ))?;
        Ok(all)
    }

    #[track_caller]
    fn upgrade(&mut self, values: Value) {
        let what = format!("helm upgrade with {values}");
        self.values = self.try_upgrade(values).unwrap_or_else(|why| panic!("{what}: {why:?}"));
    }

    #[track_caller]
    fn helm(&self, words: &str) -> String {
        lab::run(&format!("helm -n {} {words}", self.namespace))
    }

    #[track_caller]
    fn kubectl(&self, words: &str) -> String {
        lab::run(&format!("kubectl -n {} {words}", self.namespace))
    }

    /// Runs a tool in a name server's pod.
    fn skua(&self, words: &str) -> Result<String, String> {
        lab::try_run(&format!("kubectl -n {} exec skua-namesrv-0 -- skua {words}", self.namespace))
    }

    fn group(&self) -> Value {
        wait_until("a leader", LIMIT, || {
            let status = self.skua("raft status -b broker-a --json").ok()?;
            serde_json::from_str::<Value>(&status).ok().filter(|it| it["role"] == "leader")
        })
    }

    /// The number of the leader's pod.
    fn leader(&self) -> String {
        self.group()["id"].as_str().expect("an id")[1..].to_owned()
    }

    fn voters(&self) -> Vec<bool> {
        let group = self.group();
        group["members"].as_array().expect("members").iter().map(|it| it["votes"] == true).collect()
    }

    /// Waits until all pods are current and ready.
    fn wait_ready(&self) {
        let all = self.kubectl("get statefulsets,deployments -o name");
        for workload in all.lines() {
            self.kubectl(&format!("rollout status {workload} --timeout 10m"));
        }
    }

    /// Waits until the doctor finds nothing but notes.
    fn wait_healthy(&self) {
        // The clients of a ledger end without a last commit, so their groups can have a lag.
        for group in ["plain", "delayed", "grpc"] {
            let _ = self.skua(&format!("group delete {group} --yes"));
        }
        let began = Instant::now();
        wait_until("the doctor", LIMIT, || {
            let outcome = self.skua("doctor");
            assert!(outcome.is_ok() || began.elapsed() < LIMIT / 2, "{outcome:?}");
            outcome.ok()
        });
    }

    fn name_server(&self) -> String {
        format!("skua-namesrv.{}:9876", self.namespace)
    }

    fn endpoint(&self) -> String {
        format!("skua-grpc.{}:8081", self.namespace)
    }

    fn ledgers(&self) -> [Ledger; 2] {
        let (has_defaults, scene) = (self.pace == Pace::Default, &self.scene);
        let start = |client, addr: String, kinds: &[Traffic]| {
            let driver = |properties: &[String]| {
                Driver::start_in_lab(scene, client, Network::Inside, &addr, properties)
            };
            let clients = Clients { client, has_defaults, account: None };
            let mut ledger = Ledger::start_by(driver, clients, kinds);
            ledger.warm_up();
            ledger
        };
        [
            start(Client::Java5, self.name_server(), &[Traffic::Plain, Traffic::Delayed]),
            start(Client::GrpcJava, self.endpoint(), &[Traffic::Grpc]),
        ]
    }

    /// Runs the steps under both clients. No acknowledged message may be lost.
    fn under_load(&mut self, what: &str, steps: impl FnOnce(&mut Self)) -> [Account; 2] {
        let ledgers = self.ledgers();
        let began = Instant::now();
        steps(self);
        self.wait_ready();
        let seconds = began.elapsed().as_secs();
        let [remoting, grpc] = ledgers.map(Ledger::close);
        println!("{what} ({seconds} s)\n  remoting: {remoting}\n  gRPC: {grpc}");
        [remoting, grpc]
    }

    #[track_caller]
    fn without_failed_send(&mut self, what: &str, steps: impl FnOnce(&mut Self)) {
        for account in self.under_load(what, steps) {
            let failed = &account.failed_sends;
            assert!(failed.is_empty(), "{what}: {} failed: {:?}", failed.len(), failed.first());
        }
    }

    fn restart(&self, workloads: &str) {
        self.kubectl(&format!("rollout restart {workloads}"));
        self.wait_ready();
    }

    /// Gives the pod an empty volume.
    fn replace_volume(&self, pod: &str) {
        self.kubectl(&format!("delete pvc data-{pod} --wait=false"));
        self.kubectl(&format!("delete pod {pod}"));
        self.wait_ready();
    }

    /// The id of a pod's container for `ctr`.
    fn container(&self, pod: &str) -> String {
        let id = self.kubectl(&format!(
            "get pod {pod} -o jsonpath='{{.status.containerStatuses[0].containerID}}'"
        ));
        id.trim_start_matches("containerd://").to_owned()
    }

    /// Ends the server of a pod like `kill -9`, and deletes the pod.
    fn kill(&self, pod: &str) {
        lab::run(&format!("ctr -n k8s.io tasks kill -s KILL {}", self.container(pod)));
        self.kubectl(&format!("delete pod {pod} --grace-period 1"));
    }
}

impl Drop for Release {
    fn drop(&mut self) {
        let namespace = self.namespace;
        if std::thread::panicking() {
            let folder = self.scene.path().display();
            let _ = lab::try_run(&format!(
                "kubectl -n {namespace} get pods,events >{folder}/kubernetes.log
                 for pod in $(kubectl -n {namespace} get pods -o name); do
                   kubectl -n {namespace} logs $pod --all-containers >{folder}/${{pod#pod/}}.log 2>&1 || true
                 done"
            ));
        }
        // The end of the lab removes everything that is left.
        let _ = lab::try_run(&format!(
            "kubectl -n {namespace} delete statefulsets,deployments,services --all --wait=false
             kubectl delete namespace {namespace} --wait=false"
        ));
    }
}

/// Gives the image a second tag, so that an upgrade restarts all pods. `SKUA_OTHER_BUILD` names another
/// binary for that image.
fn other_image(scene: &Scene) -> Value {
    let (repository, tag) = ("localhost/skua", "other");
    match std::env::var("SKUA_OTHER_BUILD") {
        Err(_) => lab::run(&format!("ctr -n k8s.io images tag --force {IMAGE} {repository}:{tag}")),
        Ok(binary) => lab::run(&format!(
            "image=$(IMAGE_TAG={tag} packaging/image {binary} {} | sed -n 1p)
             ctr -n k8s.io images import $image",
            scene.path().display()
        )),
    };
    json!({ "image": { "tag": tag } })
}

fn upgrade_and_roll_back(release: &mut Release) {
    let image = other_image(&release.scene);
    release.without_failed_send("helm upgrade to another image", |it| it.upgrade(image));
    release.without_failed_send("helm rollback", |it| {
        it.helm("rollback skua --wait --timeout 10m");
    });
    let images = release.kubectl(&format!("get {BROKERS} -o jsonpath='{{..image}}'"));
    assert_eq!(images, IMAGE);
}

fn change_members(release: &mut Release, counts: &[usize]) {
    for &count in counts {
        if release.voters().len() > count {
            let last = release.voters().len() - 1;
            release.skua(&format!("raft transfer -b broker-a n{last}")).expect("a new leader");
        }
        let values = json!({ "members": count });
        release.without_failed_send(&format!("members to {count}"), |it| it.upgrade(values));
        assert_eq!(release.voters(), vec![true; count]);
    }
    release.wait_healthy();
}

fn change_groups(release: &mut Release, counts: &[usize]) {
    release.skua("topic create by-hand --queues 2").expect("a topic");
    for &count in counts {
        release.without_failed_send(&format!("groups to {count}"), |it| {
            it.upgrade(json!({ "groups": count }));
            let route = it.skua("mqadmin topicRoute -t by-hand").expect("a route");
            assert_eq!(route.matches("\"perm\":6").count(), count, "{route}");
            let has_messages = || {
                let queues = it.skua("mqadmin topicStatus -t grpc").ok()?;
                let last = format!("broker-{}", ["a", "b"][count - 1]);
                let max_offset = |line: &str| line.split_whitespace().nth(3).map(str::to_owned);
                let of_last = queues.lines().filter(|line| line.starts_with(&last));
                of_last.filter_map(max_offset).find(|offset| offset != "0")
            };
            wait_until("messages at the last group", LIMIT, has_messages);
        });
    }
    release.wait_healthy();
}

/// Clients of both protocols and mqadmin, from inside and from outside at the same time.
fn reach_from_outside(release: &Release, name_servers: &str, endpoint: &str, account: &str) {
    let (inside, at_proxy) = (release.name_server(), release.endpoint());
    let clients = [
        (Client::Java5, Network::Inside, &*inside),
        (Client::GrpcJava, Network::Inside, &at_proxy),
        (Client::Java4, Network::Outside, name_servers),
        (Client::Go, Network::Outside, name_servers.split(';').next().unwrap_or_default()),
        (Client::GrpcJava, Network::Outside, endpoint),
    ];
    let mut drivers = clients.map(|(client, network, addr)| {
        Driver::start_in_lab(&release.scene, client, network, addr, &[])
    });
    let mut sent = Vec::new();
    for (nth, driver) in drivers.iter_mut().enumerate() {
        driver.run(&format!("producer p group=producers topic=plain {account}"));
        driver.run(&format!("send p topic=plain mode=sync count=8 prefix=from-{nth}"));
        sent.extend(driver.sent("plain"));
    }
    for (nth, driver) in drivers.iter_mut().enumerate() {
        let kind = if driver.client == Client::GrpcJava { "simple" } else { "concurrent" };
        driver.run(&format!("consumer c group=readers-{nth} topic=plain kind={kind} {account}"));
    }
    for driver in &drivers {
        driver.wait_got_all(&sent);
        check::same_set(&sent, &driver.got("c"));
    }
    let id = sent[0].get("id");
    let queries = [
        ("clusterList".to_owned(), "broker-a"),
        ("updateTopic -c DefaultCluster -t from-outside".to_owned(), "success"),
        ("topicStatus -t plain".to_owned(), "broker-a"),
        (format!("queryMsgByUniqueKey -t plain -i {id}"), "Queue Offset"),
    ];
    let java = concat!(env!("CARGO_MANIFEST_DIR"), "/java-server");
    // Skua's tools sign the address that they have dialled.
    let tools = [java.as_ref(), skua_interop::skua_binary()];
    for (tool, (words, wanted)) in tools.iter().flat_map(|it| queries.iter().map(move |q| (it, q)))
    {
        let mut command = Network::Outside.command(tool);
        command.arg("mqadmin").args(words.split(' ')).args(["-n", name_servers]);
        if !account.is_empty() {
            command.env("SKUA_ACCESS_KEY", "admin").env("SKUA_SECRET_KEY", "of-admin");
        }
        let output = command.output().expect("a script");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(text.contains(wanted), "{tool:?} {words}: {text:?}");
    }
}

#[test]
fn an_upgrade_fails_no_send_and_a_lost_volume_loses_nothing() {
    let mut release = Release::new("upgrade", Pace::Short).install(json!({}));
    release.helm("test skua");
    let refused = release.try_upgrade(json!({ "mode": "controller" })).expect_err("a refusal");
    assert!(refused.contains("mode cannot change from raft to controller"), "{refused}");
    let image = other_image(&release.scene);
    release.without_failed_send("an upgrade, and an empty volume for the leader", |it| {
        it.upgrade(image);
        it.replace_volume(&format!("skua-broker-a-{}", it.leader()));
    });
    release.wait_healthy();
}

#[test]
fn members_and_groups_follow_their_numbers() {
    let mut release = Release::new("numbers", Pace::Short).install(json!({ "members": 1 }));
    release.without_failed_send("groups 1, 2, 1", |it| {
        it.upgrade(json!({ "groups": 2 }));
        it.skua("topic create unread --queues 1").expect("a topic");
        for _ in 0..2 {
            it.kubectl("exec skua-namesrv-0 -- sh -c 'seq 8 | skua produce unread'");
        }
        let refused = it.try_upgrade(json!({ "groups": 1, "scaling": { "maxWait": "3s" } }));
        refused.expect_err("broker-b has messages");
        let log = it.kubectl("logs job/skua-prepare");
        assert!(log.contains("unread") && log.contains("broker-b must stay on"), "{log}");
        it.kubectl("get pod skua-broker-b-0");
        it.upgrade(json!({ "groups": 1, "scaling": { "leave": ["topic:unread"] } }));
    });
    release.upgrade(json!({ "members": 3 }));
    assert_eq!(release.voters(), [true; 3]);
}

#[test]
fn a_secured_cluster_with_controllers_serves_clients_inside_and_outside() {
    let release = Release::new("secured", Pace::Short);
    lab::run(&format!(
        "cd {} && openssl req -x509 -newkey rsa:2048 -nodes -keyout ca.key -out ca.crt -subj /CN=ca
         openssl req -x509 -newkey rsa:2048 -nodes -keyout tls.key -out tls.crt -subj /CN=skua \
           -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE
         kubectl -n secured create secret generic tls --from-file=ca.crt,tls.crt,tls.key
         kubectl -n secured create secret generic passwords --from-literal=ann=of-ann \
           --from-literal=clusterKeys=\"1 $(openssl rand -base64 32)\" \
           --from-literal=adminPassword=of-admin --from-literal='brokerPassword=with \"quotes\"'",
        release.scene.path().display()
    ));
    let rules = ["Topic:*", "Group:*"].map(|it| json!({ "resource": it, "allow": ["pub", "sub"] }));
    let release = release.install(json!({
        "mode": "controller", "members": 2, "controller": { "replicas": 1 },
        "proxy": { "replicas": 1 }, "console": { "enabled": true },
        "external": { "type": "NodePort" },
        "auth": { "secretName": "passwords" },
        "tls": { "secretName": "tls", "mode": "permissive" },
        "users": [
            { "name": "ann", "rules": rules, "passwordSecret": { "name": "passwords", "key": "ann" } }
        ],
    }));
    release.helm("test skua");
    let name_servers = format!("{NODE}:30900;{NODE}:30901");
    let notes = release.helm("get notes skua").replace("NODE", NODE);
    assert!(notes.contains(&name_servers), "{notes}");
    reach_from_outside(&release, &name_servers, &format!("{NODE}:30910"), "ak=ann sk=of-ann");
    let page = lab::run("busybox wget -S -O- http://skua-console.secured:8088/ 2>&1 || true");
    assert!(page.contains("HTTP/1.1 200") || page.contains("HTTP/1.1 401"), "{page}");
}

#[test]
fn the_schema_refuses_wrong_values_and_prometheus_accepts_the_rules() {
    for (values, cause) in [
        ("memebers=5", "memebers"),
        ("mode=dledger", "mode"),
        ("broker.config.brokerName=x", "brokerName"),
        ("members=2", "stops whenever one of them restarts"),
        ("groups=2,proxy.enabled=false", "several groups need proxy.enabled=true"),
    ] {
        let refused = lab::try_run(&format!("helm template {CHART} --set {values}"));
        assert!(refused.as_ref().is_err_and(|it| it.contains(cause)), "{values}: {refused:?}");
    }
    let chart = lab::run(&format!("helm lint --strict {CHART} && helm show chart {CHART}"));
    for key in ["version", "appVersion"] {
        assert!(chart.contains(&format!("{key}: {}", env!("CARGO_PKG_VERSION"))), "{chart}");
    }
    lab::run(&format!(
        "helm template {CHART} --set monitoring.alerts=true -s templates/monitoring.yaml |
           sed '1,/^spec:/d; s/^  //' | promtool check rules /dev/stdin | grep 'SUCCESS: [1-9]'"
    ));
}

/// Clients with their default settings. `./test containers --ignored --nocapture` runs these.
mod long {
    use super::*;

    type Step<'a> = &'a dyn Fn(&mut Release);

    /// The volume is a block device, which the kubelet mounts for each pod, like the disk of a cloud.
    #[test]
    #[ignore = "takes minutes; `./test containers_soak` runs it"]
    fn each_end_of_a_pod_has_its_verdict() {
        let device = lab::run(
            r#"truncate -s 4G /run/own.img && device=$(losetup -f --show /run/own.img)
               mkfs.ext4 -q $device && echo $device
               echo "{ apiVersion: v1, kind: PersistentVolume, metadata: { name: own }, spec: {
                 storageClassName: own, capacity: { storage: 100Gi }, accessModes: [ReadWriteOnce],
                 nodeAffinity: $(kubectl get pv volume-1 -o jsonpath={.spec.nodeAffinity}),
                 local: { path: $device } } }" | sed '1i ---' | kubectl create -f - >&2"#,
        );
        let values = json!({ "mode": "single", "broker": { "storage": { "className": "own" } } });
        let release = Release::new("ends", Pace::Short).install(values);
        let shell = format!(
            r#"scale() {{ kubectl -n ends scale {BROKERS} --replicas $1; }}
               unmounted() {{ timeout 120 sh -c 'while [ -e /sys/fs/ext4/$0 ]; do sleep 0.2; done' $(basename {device}); }}
               # The kubelet kills a frozen process after its grace period.
               killed() {{ scale 0; kubectl -n ends delete pod skua-broker-a-0 --grace-period 1; unmounted; }}
               id=$(kubectl -n ends get pod skua-broker-a-0 -o jsonpath='{{.status.containerStatuses[0].containerID}}')
               pid=$(ctr -n k8s.io tasks ls | awk -v id=${{id#*//}} '$1 == id {{ print $2 }}')
               cgroup=/sys/fs/cgroup/memory$(grep :memory: /proc/$pid/cgroup | cut -d: -f3)
               folder=$(findmnt -nfo TARGET {device})"#
        );
        let oom = "sh -c 'echo $$ >$0/cgroup.procs; echo 1000 >/proc/$1/oom_score_adj; exec tail /dev/zero' $cgroup $pid || true";
        let copy = format!(
            "scale 0; unmounted; mount {device} /mnt; mv /mnt/store /mnt/old; cp -a /mnt/old /mnt/store; umount /mnt"
        );
        let failure = "kill -STOP $pid; xfs_io -xc shutdown $folder; killed";
        let rows = [
            ("kill -9, container restart", "Complete", "kill -9 $pid"),
            ("stop, pod on a new mount", "Complete", "scale 0; unmounted"),
            ("OOM kill", "Complete", oom),
            ("kill -9, pod on a new mount", "MayHaveLost", "kill -STOP $pid; killed"),
            ("volume failure", "MayHaveLost", failure),
            ("stop, copied store", "Copied", &copy),
        ];
        let plan = || lab::try_run("kubectl -n ends logs skua-broker-a-0 | grep 'start plan'").ok();
        for (nth, (name, verdict, steps)) in rows.into_iter().enumerate() {
            let before = plan();
            lab::run(&format!("{shell}\n{steps}\nscale 1"));
            let began = Instant::now();
            let line =
                wait_until("a start", LIMIT, || plan().filter(|it| Some(it) != before.as_ref()));
            assert!(line.contains(verdict), "{name}: {line}");
            let (started, body) = (began.elapsed(), format!("body-{nth}"));
            wait_until("a send", LIMIT, || {
                lab::try_run(&format!(
                    "echo {body} | kubectl -n ends exec -i skua-namesrv-0 -- skua produce plain"
                ))
                .ok()
            });
            let sent = began.elapsed();
            wait_until("the message", LIMIT, || {
                release.skua("consume plain").ok().filter(|it| it.contains(&body))
            });
            println!(
                "{name}: {verdict}, start {started:.1?}, send {sent:.1?}, delivery {:.1?}",
                began.elapsed()
            );
        }
        // The device goes away when its last mount has ended.
        lab::run(&format!("losetup -d {device}"));
    }

    #[test]
    #[ignore = "takes minutes; `./test containers_soak` runs it"]
    fn each_mode_installs_with_default_values() {
        for mode in ["raft", "controller", "master-slave", "single"] {
            let mut release = Release::new(mode, Pace::Default);
            release.upgrade(json!({ "mode": mode }));
            release.helm("test skua");
            release.wait_healthy();
        }
    }

    #[test]
    #[ignore = "takes minutes; `./test containers_soak` runs it"]
    fn a_rollout_fails_no_send_whoever_leads() {
        let mut release = Release::new("rollout", Pace::Default).install(json!({}));
        for leader in 0..3 {
            release.skua(&format!("raft transfer -b broker-a n{leader}")).expect("a new leader");
            let workloads = if leader == 0 { "statefulsets,deployments" } else { BROKERS };
            let what = format!("rollout restart of {workloads} while n{leader} leads");
            release.without_failed_send(&what, |it| it.restart(workloads));
        }
    }

    /// The leader is frozen, because the lab has only one node. Like a lost node, it closes nothing.
    #[test]
    #[ignore = "takes minutes; `./test containers_soak` runs it"]
    fn clients_of_the_balancer_need_no_new_route() {
        // HAProxy of this machine, because the lab reaches no registry.
        lab::run(
            r#"cd "$(mktemp -d)" && mkdir bin && cp /usr/sbin/haproxy /usr/bin/sleep bin
               ldd bin/* | grep -o '/[^ ]*' | grep lib | sort -u | xargs cp --parents -t .
               tar -c . | docker import -c 'ENV PATH=/bin' - localhost/haproxy:test
               docker save localhost/haproxy:test | ctr -n k8s.io images import -"#,
        );
        let values = json!({ "balancer": { "enabled": true, "image": "localhost/haproxy:test" } });
        let release = Release::new("balancer", Pace::Default).install(values);
        let (scene, namesrv) = (&release.scene, "skua-namesrv-balanced.balancer:9876");
        let mut driver = Driver::start_in_lab(scene, Client::Java5, Network::Inside, namesrv, &[]);
        driver.run("producer p group=producers poll=3600000");
        driver.run("flood p topic=plain prefix=m pause=10");
        wait_sent(&driver, 50);
        let leader = release.container(&format!("skua-broker-a-{}", release.leader()));
        lab::run(&format!("ctr -n k8s.io tasks pause {leader}"));
        wait_sent(&driver, 50);
        lab::run(&format!("ctr -n k8s.io tasks resume {leader}"));
        driver.run("halt p");
        assert_eq!(driver.event_count("lost"), 0, "{:?}", driver.events("lost"));
    }

    #[test]
    #[ignore = "takes minutes; `./test containers_soak` runs it"]
    fn an_upgrade_and_its_rollback_fail_no_send() {
        upgrade_and_roll_back(&mut Release::new("rollback", Pace::Default).install(json!({})));
    }

    #[test]
    #[ignore = "takes minutes; `./test containers_soak` runs it"]
    fn controller_mode_is_upgraded_and_scaled_without_a_failed_send() {
        let values = json!({ "mode": "controller" });
        let mut release = Release::new("controllers", Pace::Default).install(values);
        upgrade_and_roll_back(&mut release);
        let last = "skua-broker-a-2.controllers.svc.cluster.local:10911";
        // It fails if that broker is the master already.
        let _ = release.skua(&format!("cluster switch -b broker-a --to {last}"));
        release.without_failed_send("members to 2", |it| it.upgrade(json!({ "members": 2 })));
    }

    #[test]
    #[ignore = "takes minutes; `./test containers_soak` runs it"]
    fn deleted_pods_and_volumes_lose_nothing() {
        let mut release = Release::new("deletions", Pace::Default).install(json!({}));
        let pod = |it: &Release| format!("skua-broker-a-{}", it.leader());
        let steps: [(&str, Step<'_>); 3] = [
            ("the leader's pod is deleted", &|it| {
                drop(it.kubectl(&format!("delete pod {}", pod(it))))
            }),
            ("the leader is killed", &|it| it.kill(&pod(it))),
            ("the leader's volume is replaced", &|it| it.replace_volume(&pod(it))),
        ];
        for (what, step) in steps {
            let [_, grpc] = release.under_load(what, step);
            assert!(grpc.send_pause.0 < Duration::from_secs(2), "{what}: {grpc}");
        }
        release.under_load("all pods are deleted", |it| drop(it.kubectl("delete pods --all")));
        release.wait_healthy();
    }

    #[test]
    #[ignore = "takes minutes; `./test containers_soak` runs it"]
    fn members_go_from_three_to_five_and_back() {
        change_members(&mut Release::new("members", Pace::Default).install(json!({})), &[5, 3]);
    }

    #[test]
    #[ignore = "takes minutes; `./test containers_soak` runs it"]
    fn groups_go_from_one_to_two_and_back() {
        change_groups(&mut Release::new("groups", Pace::Default).install(json!({})), &[2, 1, 2]);
    }

    #[test]
    #[ignore = "takes minutes; `./test containers_soak` runs it"]
    fn clients_come_through_load_balancers() {
        let release = Release::new("balancers", Pace::Default);
        let names = ["namesrv-0", "namesrv-1", "grpc", "broker-a-0", "broker-a-1", "broker-a-2"];
        // This thread does the cloud's part. The node then routes these addresses.
        let cloud = std::thread::spawn(move || {
            for (nth, name) in names.iter().enumerate() {
                let ingress = json!([{ "ip": format!("198.51.100.{}", nth + 1) }]);
                let status = json!({ "status": { "loadBalancer": { "ingress": ingress } } });
                let patch = format!(
                    "kubectl -n balancers patch service skua-{name}-external --subresource status -p '{status}'"
                );
                wait_until("a Service", LIMIT, || lab::try_run(&patch).ok());
            }
        });
        let release = release.install(json!({ "external": { "type": "LoadBalancer" } }));
        cloud.join().expect("addresses");
        reach_from_outside(
            &release,
            "198.51.100.1:9876;198.51.100.2:9876",
            "198.51.100.3:8081",
            "",
        );
    }

    /// The chart's Services hide the addresses of pods, so the test makes them lead to the wrong pods.
    #[test]
    #[ignore = "takes minutes; `./test containers_soak` runs it"]
    fn two_installations_with_the_same_names_swap_addresses() {
        let mut releases =
            ["one", "other"].map(|it| Release::new(it, Pace::Default).install(json!({})));
        for release in &releases {
            release.skua("raft transfer -b broker-a n0").expect("a new leader");
            release.skua(&format!("topic create only-{}", release.namespace)).expect("a topic");
        }
        let ledgers = releases.each_ref().map(Release::ledgers);
        let pod = "skua-broker-a-2";
        let address =
            |it: &Release| it.kubectl(&format!("get pod {pod} -o jsonpath='{{.status.podIP}}'"));
        for (release, other) in [(&releases[0], &releases[1]), (&releases[1], &releases[0])] {
            let slice = json!({
                "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
                "metadata": { "name": "swapped", "labels": { "kubernetes.io/service-name": pod } },
                "endpoints": [{ "addresses": [address(other)] }],
                "ports": [{ "name": "replication", "port": 40911 }, { "name": "remoting", "port": 10911 }],
            });
            release.kubectl(&format!(
                "patch service {pod} -p '{{\"spec\":{{\"selector\":{{\"x\":\"y\"}}}}}}'"
            ));
            release.kubectl(&format!("apply -f - <<<'{slice}'"));
        }
        for release in &releases {
            // The other members connect again after their restart.
            release.kubectl("delete pod skua-broker-a-1");
        }
        for release in &releases {
            wait_until("a frame of the other installation", LIMIT, || {
                Some(release.kubectl(&format!("logs {pod}")))
                    .filter(|it| it.contains("another group"))
            });
        }
        for release in &mut releases {
            release.kubectl("delete endpointslice swapped");
            release.kubectl(&format!(
                "patch service {pod} -p '{{\"spec\":{{\"selector\":{{\"x\":null}}}}}}'"
            ));
            release.wait_ready();
        }
        for (release, ledgers) in releases.iter().zip(ledgers) {
            ledgers
                .map(Ledger::close)
                .iter()
                .for_each(|it| println!("{}: {it}", release.namespace));
            let topics = release
                .kubectl(&format!("exec {pod} -- cat /var/lib/skua/store/config/topics.json"));
            let own = format!("only-{}", release.namespace);
            assert_eq!(topics.matches("only-").count(), topics.matches(&own).count());
            assert!(topics.contains(&own), "{topics}");
            release.skua("raft transfer -b broker-a n2").expect("n2 has the whole log");
        }
    }
}
