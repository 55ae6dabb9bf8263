//! A network for one test: a network namespace for each server, joined by a bridge in another
//! namespace. Each namespace belongs to a process that the kernel kills together with this process,
//! so nothing is left however a test ends.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use crate::unavailable::unavailable;
use crate::wait::wait_until;
use crate::{files, process};

/// A MAC address that no interface has, so that packets to this address are lost without an error.
const NOBODY: &str = "02:00:00:00:00:fe";

static NEXT: AtomicU32 = AtomicU32::new(0);

/// The place of a server: this machine or a namespace, with its host names.
#[derive(Clone, Debug)]
pub struct Host {
    pub ip: Ipv4Addr,
    /// Path of the network namespace.
    net: Option<String>,
    /// Replaces `/etc/hosts`.
    names: Option<PathBuf>,
    has_broker_ip: bool,
    /// More environment variables for its processes.
    variables: Vec<(&'static str, PathBuf)>,
}

impl Default for Host {
    fn default() -> Self {
        let ip = Ipv4Addr::LOCALHOST;
        Self { ip, net: None, names: None, has_broker_ip: true, variables: Vec::new() }
    }
}

impl Host {
    pub fn is_here(&self) -> bool {
        self.net.is_none()
    }

    /// This machine with another `/etc/hosts`, which the test may change.
    pub fn with_names(names: &Path) -> Self {
        let made = Command::new("unshare").args(["--mount", "true"]).stderr(Stdio::null()).status();
        if !made.is_ok_and(|status| status.success()) {
            unavailable("the right to make mount namespaces");
        }
        Self::default().with_other_names(names)
    }

    /// The same host with another `/etc/hosts`.
    #[must_use]
    pub fn with_other_names(self, names: &Path) -> Self {
        Self { names: Some(names.to_owned()), ..self }
    }

    /// The same host, but brokers get no `brokerIP1` and find their address themselves.
    #[must_use]
    pub fn without_broker_ip(self) -> Self {
        Self { has_broker_ip: false, ..self }
    }

    /// The same host with an environment variable for its processes, such as `LD_PRELOAD`.
    #[must_use]
    pub fn with_variable(mut self, name: &'static str, path: &Path) -> Self {
        self.variables.push((name, path.to_owned()));
        self
    }

    /// The value of `brokerIP1` for a broker here.
    pub(crate) fn broker_ip(&self) -> Option<Ipv4Addr> {
        self.has_broker_ip.then_some(self.ip)
    }

    /// The address that Java's broker finds for itself here.
    ///
    /// # Panics
    /// If the JVM fails.
    pub fn java_address(&self) -> String {
        files::cache();
        // Java looks under `/sys` for bridges. Until `/sys` is mounted again, it shows another
        // network.
        let mut inside = process::command("unshare");
        let script = "mount -t sysfs sysfs /sys && exec \"$@\"";
        inside.args(["--mount", "--", "sh", "-c", script, "sh"]).arg(files::java_server());
        let output = self.command(&inside).arg("address").output().expect("it runs");
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "Java's address: {said}");
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    /// Wraps `command` so that it runs on this host.
    pub fn command(&self, command: &Command) -> Command {
        let mut inside = Command::new(command.get_program());
        copy(command, &mut inside);
        inside.envs(self.variables.iter().cloned());
        if let Some(names) = &self.names {
            let mut outer = process::command("unshare");
            let script = "mount --bind \"$0\" /etc/hosts && exec \"$@\"";
            outer.args(["--mount", "--", "sh", "-c", script]).arg(names);
            inside = inner(outer, &inside);
        }
        if let Some(namespace) = &self.net {
            let mut outer = process::command("nsenter");
            outer.arg(format!("--net={namespace}")).arg("--");
            inside = inner(outer, &inside);
        }
        inside
    }
}

/// A command that runs `outer` with `command` as its last arguments.
pub(crate) fn inner(mut outer: Command, command: &Command) -> Command {
    outer.arg(command.get_program());
    copy(command, &mut outer);
    outer
}

/// Copies arguments, working folder and environment variables.
fn copy(from: &Command, to: &mut Command) {
    to.args(from.get_args());
    if let Some(folder) = from.get_current_dir() {
        to.current_dir(folder);
    }
    for (key, value) in from.get_envs() {
        if let Some(value) = value {
            to.env(key, value);
        }
    }
}

/// A network namespace, which exists as long as its process.
#[derive(Debug)]
struct Namespace(Child);

impl Namespace {
    fn make() -> Option<Self> {
        let mut command = process::command("unshare");
        command.args(["--net", "sleep", "infinity"]).stdin(Stdio::null()).stderr(Stdio::null());
        let mut made = Self(command.spawn().ok()?);
        let own = fs::read_link("/proc/self/ns/net").ok()?;
        let path = made.path();
        let made_it = wait_until("a namespace", Duration::from_secs(30), || {
            if made.0.try_wait().is_ok_and(|ended| ended.is_some()) {
                return Some(false);
            }
            (fs::read_link(&path).ok()? != own).then_some(true)
        });
        made_it.then_some(made)
    }

    fn path(&self) -> String {
        format!("/proc/{}/ns/net", self.0.id())
    }

    fn try_run(&self, line: &str) -> Output {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.path())).args(line.split(' '));
        command.output().unwrap_or_else(|e| panic!("nsenter: {e}"))
    }

    fn run(&self, line: &str) {
        let output = self.try_run(line);
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{line}: {said}");
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The bridge, and the connection of this process to the bridge.
#[derive(Debug)]
pub struct Net {
    hub: Namespace,
    subnet: [u8; 3],
    nodes: u8,
}

impl Net {
    pub fn start() -> Self {
        Self::try_start().unwrap_or_else(|why| unavailable(&format!("network namespaces ({why})")))
    }

    fn try_start() -> Result<Self, String> {
        for tool in ["ip", "ss", "nsenter", "unshare"] {
            let found = ["/usr/bin", "/usr/sbin", "/bin", "/sbin"]
                .iter()
                .any(|folder| Path::new(folder).join(tool).exists());
            if !found {
                return Err(format!("there is no `{tool}`"));
            }
        }
        let hub = Namespace::make().ok_or("unshare --net failed: root is needed")?;
        hub.run("ip link add name switch type bridge");
        hub.run("ip link set switch up");
        // This process's end of a cable to the bridge. 198.18.0.0/15 is reserved for network tests.
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let start = std::process::id().wrapping_mul(4).wrapping_add(number);
        let name = format!("sk{start}");
        let peer = hub.0.id();
        let add = format!("link add {name} type veth peer name here netns {peer}");
        let added = Command::new("ip").args(add.split(' ')).output().map_err(|e| e.to_string())?;
        if !added.status.success() {
            return Err(String::from_utf8_lossy(&added.stderr).trim().to_owned());
        }
        hub.run("ip link set here master switch up");
        let routes = Command::new("ip").args(["route"]).output().map_err(|e| e.to_string())?;
        let routes = String::from_utf8_lossy(&routes.stdout).into_owned();
        let subnet = (0..512)
            .map(|n| (start.wrapping_add(n)) % 512)
            .map(|n| [198, 18 + (n / 256) as u8, (n % 256) as u8])
            .find(|[a, b, c]| !routes.contains(&format!("{a}.{b}.{c}.0/24")))
            .ok_or("all of 198.18.0.0/15 is in use")?;
        let [a, b, c] = subnet;
        for line in [format!("addr add {a}.{b}.{c}.1/24 dev {name}"), format!("link set {name} up")]
        {
            let status = Command::new("ip").args(line.split(' ')).status();
            assert!(status.is_ok_and(|s| s.success()), "ip {line}");
        }
        Ok(Self { hub, subnet, nodes: 0 })
    }

    /// This process's address in the network.
    pub fn here(&self) -> Ipv4Addr {
        let [a, b, c] = self.subnet;
        Ipv4Addr::new(a, b, c, 1)
    }

    /// Adds a machine to the network.
    pub fn node(&mut self) -> Node {
        self.nodes += 1;
        let [a, b, c] = self.subnet;
        let ip = Ipv4Addr::new(a, b, c, 10 + self.nodes);
        let own = Namespace::make().expect("made one already");
        let (port, hub) = (format!("port{}", self.nodes), self.hub.0.id());
        own.run(&format!("ip link add eth0 type veth peer name {port} netns {hub}"));
        self.hub.run(&format!("ip link set {port} master switch up"));
        own.run(&format!("ip addr add {ip}/24 dev eth0"));
        own.run("ip link set lo up");
        own.run("ip link set eth0 up");
        Node { own, ip }
    }
}

/// A machine in the network.
#[derive(Debug)]
pub struct Node {
    own: Namespace,
    pub ip: Ipv4Addr,
}

impl Node {
    pub fn host(&self) -> Host {
        Host { ip: self.ip, net: Some(self.own.path()), ..Host::default() }
    }

    /// Adds a network card with this address and prefix length, such as `10.1.0.5/24`. The first
    /// card is `eth0`.
    pub fn card(&self, name: &str, address: &str) {
        self.own.run(&format!("ip link add {name} type veth peer name {name}-p"));
        self.own.run(&format!("ip link set {name}-p up"));
        self.set_up(name, address);
    }

    /// Adds a bridge, as container software does.
    pub fn bridge(&self, name: &str, address: &str) {
        self.own.run(&format!("ip link add {name} type bridge"));
        self.set_up(name, address);
    }

    fn set_up(&self, name: &str, address: &str) {
        self.own.run(&format!("ip addr add {address} dev {name}"));
        self.own.run(&format!("ip link set {name} up"));
    }

    /// Runs `ip` in this namespace.
    pub fn ip(&self, words: &str) {
        self.own.run(&format!("ip {words}"));
    }

    /// Loses all packets from here to `to`. Packets from `to` still arrive.
    pub fn drop_packets_to(&self, to: Ipv4Addr) {
        self.own.run(&format!("ip neigh replace {to} lladdr {NOBODY} dev eth0 nud permanent"));
    }

    /// Resets every TCP connection between here and `other`.
    pub fn reset(&self, other: Ipv4Addr) {
        self.own.run(&format!("ss --kill state established dst {other}"));
    }
}
