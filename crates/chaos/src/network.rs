//! A network namespace for each machine. The namespace of this process is their router, and has all
//! clients.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::system::{shell, try_shell};

const ROUTER_MAC: &str = "02:00:00:00:00:01";
const MACHINE_MAC: &str = "02:00:00:00:00:02";

pub(crate) fn start_router() {
    // The rule for local addresses moves after the rules of faults, so that these also hit clients.
    shell(
        "mkdir -p /run/netns
         mount -t tmpfs none /run/netns
         echo 1 >/proc/sys/net/ipv4/ip_forward
         echo 0 >/proc/sys/net/ipv4/conf/all/rp_filter
         echo 0 >/proc/sys/net/ipv4/conf/default/rp_filter
         ip link set lo up
         ip rule add priority 32000 lookup local
         ip rule del priority 0",
    );
}

/// Makes the namespace `name`, and a link with the same name at the router.
pub(crate) fn add_machine(name: &str, number: u8) -> Ipv4Addr {
    // 198.18.0.0/15 is reserved for tests.
    let [router, own] = [1, 2].map(|host| Ipv4Addr::new(198, 18, number, host));
    // The neighbours are fixed, because a failed ARP request would turn silence into an error.
    shell(&format!(
        "echo 'netns add {name}
           link add {name} address {ROUTER_MAC} type veth peer name eth0 address {MACHINE_MAC} netns {name}
           address add {router}/24 dev {name}
           link set {name} up
           neighbour add {own} lladdr {MACHINE_MAC} dev {name}' | ip -batch -
         echo 'link set lo up
           address add {own}/24 dev eth0
           link set eth0 up
           neighbour add {router} lladdr {ROUTER_MAC} dev eth0
           route add default via {router}' | ip -netns {name} -batch -"
    ));
    own
}

/// Destroys all connections of a machine. Each peer gets a reset, unless the router drops it.
pub(crate) fn reset_connections(name: &str) {
    shell(&format!("ss --net {name} --kill --tcp --numeric state connected"));
}

/// Limits the rate of data to a machine while `during` runs.
pub(crate) fn with_rate_limit(name: &str, kbit_per_s: u64, during: impl FnOnce()) {
    shell(&format!(
        "tc qdisc replace dev {name} root tbf rate {kbit_per_s}kbit burst 4kb latency 300ms"
    ));
    during();
    // An overlapping fault may have removed the limit.
    let _ = try_shell(&format!("tc qdisc del dev {name} root"));
}

/// Rules of the router, which hold until this value is dropped.
pub(crate) struct PacketFilter {
    priority: u32,
    rules: Vec<String>,
}

impl PacketFilter {
    /// Drops the packets from the first address of each pair to the second one.
    pub(crate) fn between(pairs: &[(Ipv4Addr, Ipv4Addr)], is_silent: bool) -> Self {
        let action = if is_silent { "blackhole" } else { "unreachable" };
        Self::new(pairs.iter().map(|(from, to)| format!("from {from} to {to} {action}")).collect())
    }

    /// Drops all packets from and to this address.
    pub(crate) fn around(ip: Ipv4Addr) -> Self {
        Self::new(vec![format!("from {ip} blackhole"), format!("to {ip} blackhole")])
    }

    fn new(rules: Vec<String>) -> Self {
        // Each filter has its own priority, so that two faults can have the same rule.
        static NEXT_PRIORITY: AtomicU32 = AtomicU32::new(1);
        let filter = Self { priority: NEXT_PRIORITY.fetch_add(1, Ordering::Relaxed), rules };
        filter.apply("add");
        filter
    }

    fn apply(&self, verb: &str) {
        let lines =
            self.rules.iter().map(|it| format!("rule {verb} priority {} {it}", self.priority));
        shell(&format!("echo '{}' | ip -batch -", Vec::from_iter(lines).join("\n")));
    }
}

impl Drop for PacketFilter {
    fn drop(&mut self) {
        self.apply("del");
    }
}
