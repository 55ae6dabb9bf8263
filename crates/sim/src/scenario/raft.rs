//! A Raft group of brokers.

use serde_json::Value;
use skua_protocol::{RequestCode, json};

use super::{Scenario, Server, request};

const PEER_PORT: u16 = 40_911;

pub struct RaftGroup {
    sim: Scenario,
    /// The member `n0` is the first.
    pub members: Vec<Server>,
    keys: String,
    peers: String,
}

impl Scenario {
    /// Starts a group whose members have these keys, and waits for its leader.
    #[track_caller]
    pub fn raft_group(&self, size: usize, keys: &str) -> RaftGroup {
        self.first_name_server();
        let (keys, peers) = (keys.to_owned(), self.next_peers(size, PEER_PORT));
        let mut group = RaftGroup { sim: self.clone(), members: Vec::new(), keys, peers };
        (0..size).for_each(|_| group.launch_member());
        group.leader();
        group
    }
}

impl Server {
    /// The status of the Raft group at this member; null if the member does not answer.
    pub fn raft_status(&self) -> Value {
        let answer = self.call_within(100, request(RequestCode::RaftControl, "action=status"));
        answer.and_then(|answer| json::from_trusted(&answer.body).ok()).unwrap_or_default()
    }
}

impl RaftGroup {
    fn launch_member(&mut self) {
        let keys = format!(
            "enableDLegerCommitLog=true slaveReadEnable=true dLegerPeers={} dLegerSelfId=n{} {}",
            self.peers,
            self.members.len(),
            self.keys
        );
        self.members.push(self.sim.launch_broker(&keys));
    }

    /// Waits for a leader to which the name server sends clients.
    #[track_caller]
    pub fn leader(&self) -> Server {
        let name_server = self.sim.first_name_server();
        let leads = |member: &&Server| {
            member.raft_status()["role"] == "leader" && name_server.id_of(member) == Some(0)
        };
        self.sim.wait_for("a leader", || self.members.iter().find(leads).cloned())
    }

    /// From now on, the open connections between the members accept all bytes and drop them.
    pub fn black_hole(&self) {
        self.sim.0.site.ports.network.black_hole(PEER_PORT);
    }

    /// The other two members of a group of three.
    pub fn others(&self, member: &Server) -> [Server; 2] {
        let others = self.members.iter().filter(|other| *other != member).cloned();
        others.collect::<Vec<_>>().try_into().expect("three members")
    }

    /// Does what `skua raft` does. Returns the new number of members.
    #[track_caller]
    pub fn change(&self, action: &str, member: &Server) -> usize {
        let id = self.members.iter().position(|known| known == member).expect("a member");
        let fields = format!("action={action} id={id} address={}:{PEER_PORT}", member.addr().ip());
        let answer = self.leader().must(request(RequestCode::RaftControl, &fields));
        let status: Value = json::from_trusted(&answer.body).expect("a status");
        status["members"].as_array().expect("members").len()
    }

    /// Starts one more broker. Its list has the other members, but they do not know it yet.
    pub fn newcomer(&mut self) -> Server {
        let id = self.members.len();
        self.peers += &format!(";n{id}-{}", self.sim.next_addr(0, PEER_PORT));
        self.launch_member();
        self.members[id].clone()
    }
}
