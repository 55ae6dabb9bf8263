//! Adds machines to a simulated group, and asks for its members.

use skua_store::disk::CrashKind;

use super::{Cluster, Node, Wire};

impl Cluster {
    /// Gives the member the directory of a single broker.
    pub(crate) fn move_in(&mut self, id: u64) {
        let count = 1 + self.random.below(40);
        let closes = self.random.one_in(2);
        let now = self.now;
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let (store, sent) = node.was_alone(count, closes, now);
        self.truth.begins_with(&store);
        for sent in &sent {
            self.truth.acknowledge(sent);
        }
        drop((store, sent));
        if let Some(node) = self.nodes.get_mut(&id) {
            node.crash(CrashKind::Process);
        }
    }

    /// Adds a machine that is to join the group.
    pub(crate) fn add(&mut self, id: u64) {
        let seed = self.random.below(u64::MAX);
        self.nodes.insert(id, Node::new(id, seed));
        self.start(id);
    }

    /// Starts and connects all members, and waits for a leader.
    pub(crate) fn quiet(&mut self) {
        self.cut.clear();
        self.wire = Wire { lost: 0, doubled: 0, late: 0, most_ms: 4 };
        for node in self.nodes.values_mut() {
            node.heal(true, self.now);
        }
        self.run_until(40_000, "a leader", |cluster| cluster.leader().is_some());
    }

    /// The members as the leader knows them.
    pub(crate) fn members(&self) -> Vec<u64> {
        let leader = self.leader().expect("somebody leads");
        let incarnation = self.nodes[&leader].incarnation.as_ref().expect("it lives");
        incarnation.group.status().peers.iter().map(|peer| peer.id.0).collect()
    }
}
