//! Follows docs/run/switch-on.md and docs/run/secrets.md in a Raft group behind two proxies. Official
//! clients of both protocols send all the time, and no send may fail.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use serde_json::{Value, json};
use skua_interop::{Client, Driver, Encoding, Process, Scene, free_port, skua, wait_until, wire};

use super::raft::wait_sent;
use crate::authority::{Authority, Issued};

const LIMIT: Duration = Duration::from_secs(120);
const ACCOUNT: &str = "innerClientAuthenticationCredentials";

#[derive(Clone, Copy, PartialEq)]
enum Role {
    NameServer,
    Broker,
    Proxy,
}

use Role::{Broker, NameServer, Proxy};

const ALL: [Role; 3] = [NameServer, Broker, Proxy];

struct Server {
    role: Role,
    addr: String,
    dir: PathBuf,
    keys: BTreeMap<String, String>,
    process: Option<Process>,
}

struct Cluster {
    servers: Vec<Server>,
    /// The administrator's password, and the TLS keys of tools and remoting clients.
    password: Option<&'static str>,
    tls: Vec<String>,
    /// The remoting client and the gRPC client.
    clients: Vec<Driver>,
    sent: usize,
    scene: Scene,
}

fn properties(keys: &BTreeMap<String, String>) -> String {
    keys.iter().map(|(key, value)| format!("{key}={value}\n")).collect()
}

impl Cluster {
    fn start() -> Self {
        let scene = Scene::new();
        let roles = [NameServer, NameServer, Broker, Broker, Broker, Proxy, Proxy];
        let ports = roles.map(|_| free_port());
        let peers = [2, 3, 4].map(|nth| format!("n{nth}-127.0.0.1:{}", ports[nth] + 1)).join(";");
        let server = |(nth, (role, port)): (usize, (Role, u16))| {
            let dir = scene.folder(&format!("server-{nth}"));
            let (home, http) = (dir.display(), port + 3);
            let own = match role {
                NameServer => {
                    format!("listenPort={port} kvConfigPath={home}/kv.json waitSecondsForService=0")
                }
                // The clients ask for routes more often than usual, so that a leader can stop soon.
                Broker => format!(
                    "listenPort={port} brokerName=group brokerIP1=127.0.0.1 grpcServerPort=-1 \
                     storePathRootDir={home}/store mappedFileSizeCommitLog=4194304 \
                     diskSpaceWarningLevelRatio=99 enableDLegerCommitLog=true dLegerPeers={peers} \
                     dLegerSelfId=n{nth} clientRefreshMillis=1500"
                ),
                Proxy => format!("grpcServerPort={port} httpPort={http}"),
            };
            let keys = own.split(' ').filter_map(|it| it.split_once('='));
            let keys = keys.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
            Server { role, addr: format!("127.0.0.1:{port}"), dir, keys, process: None }
        };
        let servers = roles.into_iter().zip(ports).enumerate().map(server).collect();
        let (tls, clients) = <_>::default();
        let mut cluster = Self { servers, password: None, tls, clients, sent: 0, scene };
        (0..roles.len()).for_each(|nth| cluster.launch(nth));
        (0..roles.len()).for_each(|nth| cluster.wait_ready(nth));
        wait_until("the topic", LIMIT, || cluster.try_run("topic create T", "").ok());
        cluster
    }

    fn addrs(&self, role: Role) -> String {
        let own = self.servers.iter().filter(|it| it.role == role);
        Vec::from_iter(own.map(|it| &*it.addr)).join(";")
    }

    fn launch(&mut self, nth: usize) {
        let namesrv = self.addrs(NameServer);
        let Server { role, dir, keys, process, .. } = &mut self.servers[nth];
        let (file, mut command) = (dir.join("server.conf"), skua());
        let (words, text) = match role {
            NameServer => (vec!["namesrv", "-c"], properties(keys)),
            Broker => (vec!["broker", "-n", &namesrv, "-c"], properties(keys)),
            Proxy => (vec!["proxy", "-n", &namesrv, "-pc"], json!(keys).to_string()),
        };
        fs::write(&file, text).expect("a file");
        *process = Some(Process::start(command.args(words).arg(file), dir.join("server.log")));
    }

    fn wait_ready(&mut self, nth: usize) {
        let Server { addr, process, .. } = &mut self.servers[nth];
        wait_until("a server is ready", LIMIT, || {
            process.as_mut()?.assert_alive();
            wire::http(addr, "/ready").filter(|(status, _)| *status == 200)
        });
    }

    /// Sets keys, which have the form `key=value` or `key=` for none, and restarts the servers one by one.
    fn roll(&mut self, roles: &[Role], keys: &[&str]) {
        for nth in 0..self.servers.len() {
            let server = &mut self.servers[nth];
            if !roles.contains(&server.role) {
                continue;
            }
            for (key, value) in keys.iter().filter_map(|it| it.split_once('=')) {
                server.keys.insert(key.to_owned(), value.to_owned());
            }
            server.keys.retain(|_, value| !value.is_empty());
            let mut process = server.process.take().expect("it runs");
            process.terminate();
            assert!(process.wait(LIMIT).success(), "{}", process.output());
            self.launch(nth);
            self.wait_ready(nth);
            // A name server is ready before the brokers have registered there.
            let namesrv =
                if nth < 2 { self.servers[nth].addr.clone() } else { self.addrs(NameServer) };
            wait_until("all brokers are listed", LIMIT, || {
                let list =
                    self.tool(&format!("mqadmin clusterList -n {namesrv}"), None, "").ok()?;
                (list.matches("group").count() == 3).then_some(())
            });
            self.check_sends(&format!("{keys:?} at server {nth}"));
        }
    }

    fn check_sends(&self, step: &str) {
        for client in &self.clients {
            wait_sent(client, 5);
            let lost = client.events("lost");
            assert!(lost.is_empty(), "{step}: {:?} has failed sends: {lost:?}", client.client);
        }
    }

    /// Starts clients with this account and the present TLS keys, and then ends the old ones.
    fn deploy_clients(&mut self, remoting_account: &str, grpc_account: &str) {
        let (namesrv, proxies) = (self.addrs(NameServer), self.addrs(Proxy));
        let mut remoting = Driver::start_configured(
            &self.scene,
            Client::Java5,
            Encoding::Json,
            &namesrv,
            &self.tls,
        );
        remoting
            .run(&format!("producer p group=producers poll=300 timeout=15000 {remoting_account}"));
        // The first handshake of a new JVM may take longer than its client waits.
        wait_until("a first send", LIMIT, || {
            remoting.try_run("send p topic=T mode=sync count=1 prefix=first").ok()
        });
        let mut grpc = Driver::start(&self.scene, Client::GrpcJava, &proxies);
        let tls = if self.tls.is_empty() { "" } else { "tls=true" };
        grpc.run(&format!("producer p topic=T {tls} {grpc_account}"));
        let mut new = vec![remoting, grpc];
        new.iter_mut()
            .for_each(|it| it.run("flood p topic=T prefix=m threads=1 size=100 pause=10"));
        self.end_clients();
        self.clients = new;
    }

    fn end_clients(&mut self) {
        self.check_sends("before the clients end");
        for mut client in std::mem::take(&mut self.clients) {
            client.run("halt p");
            assert_eq!(client.events("lost").len(), 0);
            self.sent += client.event_count("sent");
        }
    }

    /// Runs a command of `skua`. Without an account, it is the administrator's.
    fn tool(
        &self,
        line: &str,
        account: Option<(&str, &str)>,
        input: &str,
    ) -> Result<String, String> {
        let mut command = skua();
        let tls = Vec::from_iter(self.tls.iter().map(|key| format!("-D{key}"))).join(" ");
        command
            .args(line.split(' '))
            .env("NAMESRV_ADDR", self.addrs(NameServer))
            .env("JAVA_OPT", tls);
        if let Some((user, password)) = account.or(self.password.map(|it| ("admin", it))) {
            command.env("SKUA_ACCESS_KEY", user).env("SKUA_SECRET_KEY", password);
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("it runs");
        // A command that fails does not read its input.
        let _ = child.stdin.take().expect("piped").write_all(input.as_bytes());
        let output = child.wait_with_output().expect("it ends");
        let [out, error] =
            [output.stdout, output.stderr].map(|it| String::from_utf8_lossy(&it).into_owned());
        if output.status.success() { Ok(out) } else { Err(format!("{line}: {out}{error}")) }
    }

    fn try_run(&self, line: &str, input: &str) -> Result<String, String> {
        self.tool(line, None, input)
    }

    fn run(&self, line: &str, input: &str) {
        self.try_run(line, input).unwrap_or_else(|error| panic!("{error}"));
    }

    fn assert_refused(&self, account: (&str, &str), reason: &str) {
        let refusal = self.tool("produce T", Some(account), "x\n").expect_err("a refusal");
        assert!(refusal.contains(reason), "{refusal}");
    }

    /// Waits until the reports of all name servers, brokers and proxies are as wanted.
    fn wait_report(&self, what: &str, is_wanted: impl Fn(&[Value]) -> bool) {
        wait_until(what, LIMIT, || {
            let text = self.try_run("security --within 1s --json", "").ok()?;
            let reports: Vec<Value> = serde_json::from_str(&text).ok()?;
            (reports.len() == 7 && is_wanted(&reports)).then_some(())
        });
    }

    /// Waits until `skua security` lists a use with this field, or none.
    fn wait_listed(&self, field: &str, value: &str, is_listed: bool) {
        self.wait_report(&format!("{value} is listed: {is_listed}"), |reports| {
            let mut uses = reports.iter().filter_map(|it| it["uses"].as_array()).flatten();
            uses.any(|it| it[field] == value) == is_listed
        });
    }

    fn wait_keys(&self, numbers: &[u32]) {
        let has = |it: &Value| {
            it["clusterKeys"] == json!(numbers) && it["usersInLog"]["byKeys"] == json!(numbers)
        };
        self.wait_report("the keys", |reports| reports[2..5].iter().all(has));
    }
}

fn account(keys: &str) -> String {
    format!(r#"{ACCOUNT}={{"accessKey":"broker",{keys}}}"#)
}

fn client_keys(own: &Issued, trust: &Path) -> Vec<String> {
    vec![
        "tls.enable=true".into(),
        "tls.test.mode.enable=false".into(),
        "tls.client.authServer=true".into(),
        "tls.client.serverName=broker".into(),
        format!("tls.client.trustCertPath={}", trust.display()),
        format!("tls.client.keyPath={}", own.key.display()),
        format!("tls.client.certPath={}", own.cert.display()),
    ]
}

/// Replaces a file in one step, as Kubernetes does with a Secret.
fn replace(file: &Path, parts: &[&Path]) {
    let new = file.with_extension("new");
    let text = parts.iter().map(|part| fs::read_to_string(part).expect("a file"));
    fs::write(&new, String::from_iter(text)).and_then(|()| fs::rename(new, file)).expect("a file");
}

fn switch_access_control_on(cluster: &mut Cluster) {
    cluster.roll(&[Broker, Proxy], &[&account(r#""secretKey":"old""#)]);
    cluster.password = Some("first");
    let keys = format!("clusterKeyFile={}", cluster.scene.cluster_key_file().display());
    let admin = r#"initAuthenticationUser={"username":"admin","password":"first"}"#;
    let on = ["authenticationEnabled=true", "authorizationEnabled=true"];
    cluster.roll(&[Broker], &[on[0], on[1], admin, &keys, "accessControlReportOnly=true"]);
    cluster.wait_listed("kind", "wouldBeRefused", true);
    let stranger = cluster.tool("user create eve --password-stdin", Some(("eve", "x")), "x");
    assert!(stranger.is_err(), "users are protected already");
    let early = cluster.tool("user create ann --password-stdin", Some(("admin", "first")), "hers");
    assert!(format!("{early:?}").contains("may list a stranger"), "{early:?}");
    cluster.roll(&[NameServer], &[&account(r#""secretKey":"old""#)]);
    cluster.run("user create ann --password-stdin", "hers");
    cluster.deploy_clients("ak=ann sk=hers", "ak=ann sk=hers");
    cluster.wait_listed("user", "ann", true);
    cluster.run("user allow ann pub -t T", "");
    cluster.wait_listed("kind", "wouldBeRefused", false);
    cluster.roll(&[Broker], &["accessControlReportOnly="]);
    cluster.roll(&[Proxy], &on);
    cluster.assert_refused(("ann", "guessed"), "signature");
}

fn change_keys_and_passwords(cluster: &mut Cluster) {
    let (file, second) = (cluster.scene.cluster_key_file(), cluster.scene.unused("key"));
    fs::write(&second, format!("2 {:C<42}A=\n", "")).expect("a file");
    replace(&file, &[&file, &second]);
    cluster.wait_keys(&[1, 2]);
    replace(&file, &[&second]);
    cluster.wait_keys(&[2]);

    cluster.run("user alter ann --password-stdin --keep-old-password", "new");
    cluster.wait_listed("kind", "secondaryPassword", true);
    cluster.deploy_clients("ak=ann sk=new", "ak=ann sk=new");
    cluster.wait_listed("kind", "secondaryPassword", false);
    cluster.run("user alter ann --drop-old-password", "");
    cluster.assert_refused(("ann", "hers"), "signature");

    cluster.run("user alter admin --password-stdin --keep-old-password", "second");
    cluster.password = Some("second");
    cluster.run("user alter admin --drop-old-password", "");

    // Name servers without the account are the harder case, because they must learn the new password.
    cluster.roll(&[NameServer], &[&format!("{ACCOUNT}=")]);
    // The files still have the administrator's old password, and the restarts must not bring it back.
    for step in [r#""old","secondarySecretKey":"new""#, r#""new","secondarySecretKey":"old""#] {
        cluster.roll(&[Broker, Proxy], &[&account(&format!(r#""secretKey":{step}"#))]);
    }
    cluster.wait_listed("kind", "secondaryPassword", false);
    cluster.roll(&[Broker, Proxy], &[&account(r#""secretKey":"new""#)]);
    cluster.wait_report("one password each", |all| {
        all.iter().all(|it| it["secondaryPasswords"] == json!([]))
    });
    cluster.assert_refused(("admin", "first"), "signature");
    cluster.assert_refused(("broker", "old"), "signature");
    let at_name_server =
        cluster.tool("mqadmin wipeWritePerm -b group", Some(("admin", "first")), "");
    assert!(format!("{at_name_server:?}").contains("signature"), "{at_name_server:?}");
}

fn switch_tls_on_and_change_the_authority(cluster: &mut Cluster) {
    let [old, new] = ["old", "new"].map(|name| Authority::new(&cluster.scene.folder(name), name));
    let (own, trust) = (old.issue_without_host("broker"), cluster.scene.unused("trust.pem"));
    replace(&trust, &[&old.trust()]);
    let certificate = [
        "tls.test.mode.enable=false",
        &format!("tls.server.keyPath={}", own.key.display()),
        &format!("tls.server.certPath={}", own.cert.display()),
        &format!("tls.server.trustCertPath={}", trust.display()),
        "tls.server.need.client.auth=optional",
        "tls.server.authClient=true",
        "tls.server.userFromCertificate=true",
    ];
    cluster.roll(&ALL, &certificate);
    cluster.wait_listed("kind", "plainText", true);
    let calls = client_keys(&own, &trust);
    cluster.roll(&ALL, &Vec::from_iter(calls.iter().map(String::as_str)));
    cluster.roll(&[Broker], &["haTlsEnable=true"]);
    // The certificate is the remoting client's only account.
    let old_client = client_keys(&old.issue_without_host("ann"), &trust);
    cluster.tls.clone_from(&old_client);
    cluster.deploy_clients("", "ak=ann sk=new");
    cluster.wait_listed("kind", "plainText", false);
    cluster.roll(&ALL, &["tls.server.mode=enforcing"]);
    assert!(wire::cluster_list(&cluster.servers[0].addr).is_none(), "a client without TLS");

    replace(&trust, &[&old.trust(), &new.trust()]);
    cluster.wait_listed("detail", "old", true);
    // Java's client reads its trusted certificates only at its start.
    cluster.tls = client_keys(&new.issue_without_host("ann"), &trust);
    cluster.deploy_clients("", "ak=ann sk=new");
    let renewed = new.issue_without_host("broker");
    replace(&own.key, &[&renewed.key]);
    replace(&own.cert, &[&renewed.cert]);
    cluster.wait_report("new certificates", |all| all.iter().all(|it| it["authority"] == "new"));

    // These restarts also end the connections with old certificates.
    let both = account(r#""certificate":true,"secondarySecretKey":"new""#);
    cluster.roll(&[NameServer], &[&account(r#""secretKey":"new""#)]);
    cluster.roll(&ALL, &[&both]);
    cluster.wait_listed("detail", "old", false);
    replace(&trust, &[&new.trust()]);
    cluster.roll(&ALL, &[&account(r#""certificate":true"#)]);
    cluster.assert_refused(("broker", "new"), "signature");
    cluster.assert_refused(("broker", "${CERTIFICATE}"), "signature");
    cluster.run("mqadmin updateKvConfig -s space -k key -v text", "");
    cluster.tls = old_client;
    assert!(cluster.try_run("topic list", "").is_err(), "a certificate of the old authority");
}

#[test]
#[ignore = "restarts each server about 15 times, which takes minutes; `./test slow` runs it"]
fn protection_is_switched_on_and_each_secret_is_changed_without_a_failed_send() {
    let mut cluster = Cluster::start();
    cluster.deploy_clients("", "");
    switch_access_control_on(&mut cluster);
    change_keys_and_passwords(&mut cluster);
    switch_tls_on_and_change_the_authority(&mut cluster);
    cluster.end_clients();
    eprintln!("{} messages were sent, and none has failed", cluster.sent);
}
