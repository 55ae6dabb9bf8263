//! `skua playground`: a whole cluster on this machine. Each server is a process with its own
//! configuration file. The servers can be killed, frozen and started again.

use std::fs::{self, File};
use std::io::{BufRead, Read, Seek, SeekFrom};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use clap::{Args, ValueEnum};
use rustix::process::{Pid, Signal, kill_process};
use skua_admin::demo::DemoTraffic;
use skua_cluster::client::split_addresses;
use skua_config::{Properties, addresses};
use tokio::sync::mpsc;

use crate::http::{self, HealthRegistry};
use crate::security::tool_options;
use crate::signals::ShutdownSignals;

/// Distance between the ports of two brokers. Each broker also uses the ports from two below to
/// three above its own. The HTTP port of a name server is this far above its own port.
const PORT_STEP: u16 = 10;
const LISTEN_PORT: u16 = 10911;
const CONSOLE_ADDR: &str = "127.0.0.1:8088";
/// Longest wait for a server to start.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Longest wait for a server to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The type of the cluster. The names are RocketMQ's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ClusterMode {
    /// One broker
    #[value(name = "single")]
    Single,
    /// Two masters
    #[value(name = "2m")]
    TwoMasters,
    /// Two masters, each with a slave
    #[value(name = "2m-2s-async")]
    TwoSlavesAsync,
    /// Two masters, each with a slave that gets every message before the producer has its answer
    #[value(name = "2m-2s-sync")]
    TwoSlavesSync,
    /// Three brokers that elect their master
    #[value(name = "raft")]
    Raft,
    /// Three controllers, and two brokers whose master they elect
    #[value(name = "controller")]
    Controller,
}

#[derive(Args)]
pub(crate) struct PlaygroundArgs {
    #[arg(default_value = "2m-2s-sync")]
    pub mode: ClusterMode,
    /// Also serve the web console
    #[arg(long, value_name = "IP:PORT", num_args = 0..=1, default_missing_value = CONSOLE_ADDR)]
    pub console: Option<SocketAddr>,
    /// Serve the console, and run a small shop that sends and consumes messages
    #[arg(long)]
    pub demo: bool,
    /// Folder for configuration files, data and logs; created if it does not exist
    #[arg(long, value_name = "DIR", default_value = "skua-playground")]
    pub dir: PathBuf,
    /// Number of name servers
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u16).range(1..=8))]
    pub namesrvs: u16,
    /// Port of the first name server; the others follow
    #[arg(long, value_name = "PORT", default_value_t = 9876)]
    pub namesrv_port: u16,
    /// Port of the first broker; other brokers and controllers follow in steps of ten
    #[arg(long, value_name = "PORT", default_value_t = LISTEN_PORT)]
    pub listen_port: u16,
}

/// One server.
struct Node {
    name: String,
    /// The role, for people.
    role: String,
    port: u16,
    dir: PathBuf,
    /// The program of `skua`, and its configuration file.
    program: &'static str,
    file: PathBuf,
    /// The content for a new configuration file.
    text: String,
    child: Option<Child>,
    frozen: bool,
}

impl Node {
    /// Fails if another program uses a port of this server. A broker of the playground would
    /// otherwise register at somebody else's name server.
    fn check_ports(&self) -> anyhow::Result<()> {
        let own = self.port;
        let (ports, option) = match self.program {
            "namesrv" => (vec![own, own + PORT_STEP], "--namesrv-port"),
            "controller" => (vec![own, own + 3], "--listen-port"),
            _ => (
                vec![own, own.saturating_sub(2), own + 1, own + 2, own + 3, grpc_port(own)],
                "--listen-port",
            ),
        };
        for port in ports {
            if let Err(cause) = TcpListener::bind((Ipv4Addr::LOCALHOST, port)) {
                bail!("{} needs port {port}: {cause}. Choose other ports with {option}", self.name);
            }
        }
        Ok(())
    }

    /// Writes the configuration file. A file that exists stays, because it may have been edited, but
    /// it must have this playground's port and name servers.
    fn prepare(&self) -> anyhow::Result<()> {
        let path = self.file.display();
        if !self.file.exists() {
            let written =
                fs::create_dir_all(&self.dir).and_then(|()| fs::write(&self.file, &self.text));
            return written.with_context(|| format!("cannot write {path}"));
        }
        let found = fs::read(&self.file).with_context(|| format!("cannot read {path}"))?;
        let [found, wanted] =
            [&found[..], self.text.as_bytes()].map(|text| Properties::parse(text, ""));
        for key in ["listenPort", "namesrvAddr", "controllerDLegerPeers"] {
            let Some(wanted) = wanted.get(key) else { continue };
            ensure!(
                addresses::split(found.get(key).unwrap_or_default()).eq(addresses::split(wanted)),
                "{path} must have {key}={wanted}. Use the options of the first start, or another --dir"
            );
        }
        Ok(())
    }

    /// The port in the file, which may be old or edited. A broker also takes gRPC clients at its
    /// own port.
    fn grpc_port(&self) -> u16 {
        let text = fs::read(&self.file).unwrap_or_default();
        let port =
            Properties::parse(&text, "").get("grpcServerPort").and_then(|it| it.parse().ok());
        port.filter(|port| *port > 0).unwrap_or(self.port)
    }

    /// Starts the server, and waits until it serves.
    fn start(&mut self) -> anyhow::Result<()> {
        ensure!(!self.is_running(), "{} is running", self.name);
        self.prepare()?;
        let path = self.dir.join("server.log");
        let log = File::options().create(true).append(true).open(&path)?;
        let mut new_lines = File::open(&path)?;
        new_lines.seek(SeekFrom::End(0))?;
        let errors = log.try_clone()?;
        let mut command = Command::new(std::env::current_exe()?);
        command.arg(self.program).arg("-c").arg(&self.file).current_dir(&self.dir);
        // Ctrl-C in this terminal must not reach the server, because the playground stops the
        // servers in order.
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        let child = command.stdin(Stdio::null()).stdout(log).stderr(errors).spawn();
        self.child = Some(child.with_context(|| format!("cannot start {}", self.name))?);
        self.frozen = false;
        let (deadline, mut said) = (Instant::now() + START_TIMEOUT, Vec::new());
        loop {
            let is_running = self.is_running();
            new_lines.read_to_end(&mut said)?;
            let said = String::from_utf8_lossy(&said);
            let last = said.lines().last().unwrap_or("it wrote nothing");
            ensure!(is_running, "{} did not start: {last} ({})", self.name, path.display());
            if said.contains("boot success") {
                return Ok(());
            }
            if Instant::now() > deadline {
                self.end(Signal::KILL)?;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    fn is_running(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    fn signal(&mut self, signal: Signal) -> anyhow::Result<()> {
        ensure!(self.is_running(), "{} is not running", self.name);
        let pid = self.child.as_ref().map(Child::id).and_then(|pid| i32::try_from(pid).ok());
        let pid = pid.and_then(Pid::from_raw).context("a process has an id")?;
        kill_process(pid, signal)?;
        match signal {
            Signal::STOP => self.frozen = true,
            Signal::CONT => self.frozen = false,
            _ => {}
        }
        Ok(())
    }

    /// Stops the server, and waits until it has stopped.
    fn end(&mut self, signal: Signal) -> anyhow::Result<()> {
        if self.frozen && signal != Signal::KILL {
            self.signal(Signal::CONT)?;
        }
        self.signal(signal)?;
        let deadline = Instant::now() + STOP_TIMEOUT;
        while self.is_running() {
            if Instant::now() > deadline {
                self.signal(Signal::KILL)?;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    }

    fn state(&mut self) -> &'static str {
        match (self.is_running(), self.frozen) {
            (true, false) => "running",
            (true, true) => "frozen",
            (false, _) => "stopped",
        }
    }
}

/// All servers, the name servers first.
struct Cluster {
    nodes: Vec<Node>,
    namesrv: String,
    /// The value of `controllerAddr`; empty without controllers.
    controllers: String,
}

impl Cluster {
    /// Checks the ports, then writes the configuration files.
    fn new(args: &PlaygroundArgs) -> anyhow::Result<Self> {
        let dir = std::path::absolute(&args.dir)?;
        let mut nodes = Vec::new();
        let mut addrs = Vec::new();
        for nth in 0..args.namesrvs {
            let port =
                args.namesrv_port.checked_add(nth).filter(|port| *port < u16::MAX - PORT_STEP);
            let port = port.context("--namesrv-port is too high")?;
            let name = format!("namesrv-{}", nth + 1);
            let addr = format!("127.0.0.1:{port}");
            let folder = dir.join(&name);
            let text = format!(
                "bindAddress=127.0.0.1\nlistenPort={port}\nhttpPort={}\nwaitSecondsForService=0\nkvConfigPath={}/kvConfig.json\n",
                port + PORT_STEP,
                folder.display()
            );
            nodes.push(node(&name, "name server", port, folder, "namesrv", text));
            addrs.push(addr);
        }
        let namesrv = addrs.join(";");
        let more = if args.mode == ClusterMode::Controller { 3 } else { 0 };
        let ports = (0..brokers(args.mode).len() + more).map(|nth| {
            let steps = u16::try_from(nth).ok().and_then(|nth| nth.checked_mul(PORT_STEP));
            let port = steps.and_then(|steps| args.listen_port.checked_add(steps));
            port.filter(|port| *port < u16::MAX - PORT_STEP).context("--listen-port is too high")
        });
        let ports = ports.collect::<anyhow::Result<Vec<u16>>>()?;
        let of_controllers = &ports[ports.len() - more..];
        for (nth, port) in of_controllers.iter().enumerate() {
            let name = format!("controller-{nth}");
            let folder = dir.join(&name);
            let text = format!(
                "bindAddress=127.0.0.1\ncontrollerDLegerGroup=playground\ncontrollerDLegerPeers={}\n\
                 controllerDLegerSelfId=n{nth}\ncontrollerStorePath={}\n",
                peers(of_controllers, 0),
                folder.display()
            );
            nodes.push(node(&name, "controller", *port, folder, "controller", text));
        }
        let controllers = of_controllers.iter().map(|port| format!("127.0.0.1:{port}"));
        let controllers = controllers.collect::<Vec<_>>().join(";");
        for ((name, broker_name, role), port) in brokers(args.mode).iter().zip(&ports) {
            let port = *port;
            let folder = dir.join(name);
            let conf = |role| broker_conf(broker_name, role, port, &namesrv, &folder);
            let text = match args.mode {
                ClusterMode::Raft => conf("ASYNC_MASTER") + &member_conf(role, &ports),
                ClusterMode::Controller => format!(
                    "{}enableControllerMode=true\ncontrollerAddr={controllers}\n",
                    conf("SLAVE")
                ),
                _ => conf(role),
            };
            nodes.push(node(name, role, port, folder, "broker", text));
        }
        nodes.iter().try_for_each(Node::check_ports)?;
        keep_mode(&dir, args.mode)?;
        nodes.iter().try_for_each(Node::prepare)?;
        Ok(Self { nodes, namesrv, controllers })
    }

    fn node(&mut self, name: Option<&str>) -> anyhow::Result<&mut Node> {
        let name = name.context("which server? `status` shows their names")?;
        let found = self.nodes.iter_mut().find(|node| node.name == name);
        found.with_context(|| format!("there is no server {name}; `status` shows their names"))
    }

    fn show(&mut self) {
        tell!("{:<12} {:<13} {:<18} {:>8}  state", "name", "role", "address", "pid");
        for node in &mut self.nodes {
            let state = node.state();
            let pid = node.child.as_ref().filter(|_| state != "stopped").map(Child::id);
            let pid = pid.map_or_else(|| "-".to_owned(), |pid| pid.to_string());
            let addr = format!("127.0.0.1:{}", node.port);
            tell!("{:<12} {:<13} {addr:<18} {pid:>8}  {state}", node.name, node.role);
        }
    }

    fn show_grpc(&self, mode: ClusterMode) {
        for members in brokers(mode).chunk_by(|a, b| a.1 == b.1) {
            let own = self.nodes.iter().filter(|node| members.iter().any(|it| it.0 == node.name));
            let own = own.filter(|node| node.role != "SLAVE");
            let addrs = Vec::from_iter(own.map(|node| format!("127.0.0.1:{}", node.grpc_port())));
            tell!("gRPC clients of {}: {}", members[0].1, addrs.join(";"));
        }
    }

    /// Executes one line of input. Returns false to quit.
    fn execute(&mut self, line: &str) -> anyhow::Result<bool> {
        let mut words = line.split_whitespace();
        let (verb, name) = (words.next(), words.next());
        match verb {
            None => {}
            Some("status") => self.show(),
            Some("kill") => self.node(name)?.end(Signal::KILL)?,
            Some("stop") => self.node(name)?.end(Signal::TERM)?,
            Some("freeze") => self.node(name)?.signal(Signal::STOP)?,
            Some("thaw") => self.node(name)?.signal(Signal::CONT)?,
            Some("start") => self.node(name)?.start()?,
            Some("restart") => {
                let node = self.node(name)?;
                if node.is_running() {
                    node.end(Signal::TERM)?;
                }
                node.start()?;
            }
            Some("quit" | "exit") => return Ok(false),
            Some("help") => tell!("{HELP_TEXT}"),
            Some(other) => bail!("`{other}` is not one of: {HELP_TEXT}"),
        }
        Ok(true)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in self.nodes.iter_mut().rev().filter(|node| node.child.is_some()) {
            if node.is_running() && node.end(Signal::TERM).is_err() {
                eprintln!("{} did not stop", node.name);
            }
        }
    }
}

const HELP_TEXT: &str =
    "status | kill NAME | stop NAME | freeze NAME | thaw NAME | start NAME | restart NAME | quit";

/// The server name, the broker name and the role of each broker.
fn brokers(mode: ClusterMode) -> &'static [(&'static str, &'static str, &'static str)] {
    match mode {
        ClusterMode::Single => &[("broker-a", "broker-a", "ASYNC_MASTER")],
        ClusterMode::TwoMasters => {
            &[("broker-a", "broker-a", "ASYNC_MASTER"), ("broker-b", "broker-b", "ASYNC_MASTER")]
        }
        ClusterMode::TwoSlavesAsync => &[
            ("broker-a", "broker-a", "ASYNC_MASTER"),
            ("broker-a-s", "broker-a", "SLAVE"),
            ("broker-b", "broker-b", "ASYNC_MASTER"),
            ("broker-b-s", "broker-b", "SLAVE"),
        ],
        ClusterMode::TwoSlavesSync => &[
            ("broker-a", "broker-a", "SYNC_MASTER"),
            ("broker-a-s", "broker-a", "SLAVE"),
            ("broker-b", "broker-b", "SYNC_MASTER"),
            ("broker-b-s", "broker-b", "SLAVE"),
        ],
        ClusterMode::Controller => {
            &[("broker-1", "broker-a", "replica"), ("broker-2", "broker-a", "replica")]
        }
        ClusterMode::Raft => &[
            ("broker-n0", "broker-a", "n0"),
            ("broker-n1", "broker-a", "n1"),
            ("broker-n2", "broker-a", "n2"),
        ],
    }
}

/// The keys for the group member `self_id`.
fn member_conf(self_id: &str, ports: &[u16]) -> String {
    format!(
        "enableDLegerCommitLog=true\ndLegerGroup=broker-a\ndLegerPeers={}\ndLegerSelfId={self_id}\n",
        peers(ports, 2)
    )
}

/// The list of members that listen `above` these ports.
fn peers(ports: &[u16], above: u16) -> String {
    let peer = |(nth, port): (usize, &u16)| format!("n{nth}-127.0.0.1:{}", above + port);
    ports.iter().enumerate().map(peer).collect::<Vec<_>>().join(";")
}

/// Each broker needs its own port for gRPC. The one at the usual port gets 8081, as the examples expect.
fn grpc_port(listen_port: u16) -> u16 {
    if listen_port == LISTEN_PORT { 8081 } else { listen_port + 4 }
}

fn broker_conf(broker_name: &str, role: &str, port: u16, namesrv: &str, folder: &Path) -> String {
    let id = u8::from(role == "SLAVE");
    format!(
        "brokerClusterName=playground\nbrokerName={broker_name}\nbrokerId={id}\nbrokerRole={role}\n\
         flushDiskType=ASYNC_FLUSH\nnamesrvAddr={namesrv}\nlistenPort={port}\nhaListenPort={ha}\n\
         grpcServerPort={grpc}\n\
         bindAddress=127.0.0.1\nbrokerIP1=127.0.0.1\nbrokerIP2=127.0.0.1\nstorePathRootDir={dir}/store\n\
         storePathCommitLog={dir}/store/commitlog\nmappedFileSizeCommitLog=67108864\n\
         # Consumers go on reading from the slave when the master is gone.\nslaveReadEnable=true\n",
        ha = port.saturating_add(1),
        grpc = grpc_port(port),
        dir = folder.display(),
    )
}

/// Records the mode in the folder. Fails if the files there were made for another mode.
fn keep_mode(dir: &Path, mode: ClusterMode) -> anyhow::Result<()> {
    let mode = mode.to_possible_value().context("every mode has a name")?;
    let (file, mode) = (dir.join("mode"), mode.get_name());
    if let Ok(found) = fs::read_to_string(&file) {
        ensure!(
            found == mode,
            "{} has a playground `{found}`. Choose another --dir",
            dir.display()
        );
    }
    let written = fs::create_dir_all(dir).and_then(|()| fs::write(&file, mode));
    written.with_context(|| format!("cannot write {}", file.display()))
}

fn node(
    name: &str,
    role: &str,
    port: u16,
    dir: PathBuf,
    program: &'static str,
    text: String,
) -> Node {
    let file = dir.join(format!("{program}.conf"));
    let (name, role) = (name.to_owned(), role.to_owned());
    Node { name, role, port, dir, program, file, text, child: None, frozen: false }
}

/// Runs until the user quits, or until a signal comes.
pub(crate) async fn run(args: PlaygroundArgs, mut signals: ShutdownSignals) -> anyhow::Result<()> {
    let console = args.console.or(args.demo.then(|| CONSOLE_ADDR.parse()).transpose()?);
    if let Some((addr, Err(cause))) = console.map(|addr| (addr, TcpListener::bind(addr))) {
        bail!("the console needs {addr}: {cause}. Choose another address with --console");
    }
    let mut cluster = Cluster::new(&args)?;
    for node in &mut cluster.nodes {
        node.start()?;
    }
    cluster.show();
    tell!("\nconfiguration, data and logs: {}", args.dir.display());
    tell!("remoting clients: {}", cluster.namesrv);
    cluster.show_grpc(args.mode);
    let name_servers = || split_addresses(&cluster.namesrv);
    // The traffic ends before the servers stop, because this is dropped first.
    let _demo = args.demo.then(|| DemoTraffic::start(name_servers())).transpose()?;
    if let Some(addr) = console {
        let (names, health) = (<_>::default(), HealthRegistry::default());
        let addr =
            http::console::start(addr, names, name_servers(), tool_options()?, &health).await?;
        tell!("console: {addr}");
    }
    if args.demo {
        tell!(
            "demo: analytics lags, mailer has dead letters, and shipping is stuck after a minute"
        );
    }
    tell!("try: skua cluster status -n '{}'", cluster.namesrv);
    if args.mode == ClusterMode::Controller {
        tell!("try: skua mqadmin getSyncStateSet -a '{}' -b broker-a", cluster.controllers);
    }
    tell!("{HELP_TEXT}");
    let mut lines = typed();
    loop {
        let line = tokio::select! {
            line = lines.recv() => line,
            _ = signals.next() => break,
        };
        match line {
            Some(line) => match cluster.execute(&line) {
                Ok(true) => {}
                Ok(false) => break,
                Err(error) => eprintln!("{error:#}"),
            },
            // Standard input has ended. Run until a signal comes.
            None => {
                signals.next().await;
                break;
            }
        }
    }
    Ok(())
}

/// The lines of standard input. A thread reads them until the process ends.
fn typed() -> mpsc::Receiver<String> {
    let (sender, lines) = mpsc::channel(16);
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().lines().map_while(Result::ok) {
            if sender.blocking_send(line).is_err() {
                return;
            }
        }
    });
    lines
}
