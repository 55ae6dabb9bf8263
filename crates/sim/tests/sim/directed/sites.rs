//! The layouts of `docs/run/sites.md`. Each packet needs 2 ms, and each site has a name server.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use skua_sim::scenario::{Scenario, Server, message, scenario};

use super::TOPIC;

const DISTANCE_MS: i64 = 2;

/// The servers of each site.
struct City {
    sim: Scenario,
    name_servers: Vec<Server>,
    brokers: Vec<Vec<Server>>,
    controllers: Vec<Server>,
    /// The bodies of the acknowledged messages.
    acknowledged: Rc<RefCell<BTreeSet<String>>>,
}

impl City {
    fn new(sim: &Scenario, sites: usize) -> Self {
        sim.set_distance(DISTANCE_MS);
        let name_servers = (0..sites).map(|_| sim.name_server()).collect();
        let (brokers, controllers, acknowledged) = Default::default();
        Self { sim: sim.clone(), name_servers, brokers, controllers, acknowledged }
    }

    fn place(&mut self, mut brokers: &[Server], counts: &[usize]) {
        let take = |count: &usize| brokers.split_off(..*count).expect("enough brokers").to_vec();
        self.brokers = counts.iter().map(take).collect();
    }

    /// The master that the name server of a site names, if it acknowledges a send.
    fn master_at(&self, site: usize) -> Option<Server> {
        let is_master = |it: &&Server| {
            self.name_servers[site].id_of(it) == Some(0)
                && it
                    .call_within(300, message("probe", 0, "probe", ""))
                    .is_some_and(|it| it.code == 0)
        };
        self.brokers.iter().flatten().find(is_master).cloned()
    }

    /// Cuts the power of a site while clients send.
    fn lose(&self, site: usize) {
        let addr = self.sim.wait_for("a master", || self.master_at(site)).addr();
        let before = self.acknowledged.borrow().len();
        let end = self.sim.now().plus(self.sim.world().between(500, 1000));
        for client in 0..8 {
            let (sim, acknowledged) = (self.sim.clone(), self.acknowledged.clone());
            self.sim.spawn(async move {
                while sim.now() < end.plus(200) {
                    let body = format!("{client} at {}", sim.now().0);
                    let answer = sim.call(addr, message(TOPIC, 0, body.clone(), ""), 1000).await;
                    if answer.is_ok_and(|answer| answer.code == 0) {
                        acknowledged.borrow_mut().insert(body);
                    }
                    sim.world().sleep(1).await;
                }
            });
        }
        self.sim.sleep(end.since(self.sim.now()));
        assert!(self.acknowledged.borrow().len() > before + 50);
        self.servers(site).for_each(Server::cut_power);
        self.sim.sleep(1500);
    }

    fn servers(&self, site: usize) -> impl Iterator<Item = &Server> {
        let others = [self.name_servers.get(site), self.controllers.get(site)];
        others.into_iter().flatten().chain(&self.brokers[site])
    }

    /// Loses one site after the other. `recover` waits until all replicas are in sync again.
    fn survives_each_loss(&self, failover_ms: i64, recover: impl Fn()) {
        for site in [0, 1, 2, 0] {
            self.lose(site);
            let other = (site + 1) % 3;
            self.sim.within(failover_ms, "a master", || self.master_at(other).is_some());
            let master = self.sim.wait_for("the master", || self.master_at(other));
            let has_all = || {
                self.acknowledged.borrow().is_subset(&master.bodies(TOPIC).into_iter().collect())
            };
            self.sim.until("all acknowledged messages", has_all);
            self.servers(site).for_each(Server::launch);
            recover();
        }
    }
}

#[test]
fn a_raft_group_in_three_sites_survives_the_loss_of_each() {
    for counts in [[1, 1, 1], [2, 2, 1]] {
        scenario(|sim| {
            let mut city = City::new(sim, 3);
            let group = sim.raft_group(counts.iter().sum(), "");
            city.place(&group.members, &counts);
            city.survives_each_loss(2000, || {
                group.leader();
                sim.until("all members", || group.members.iter().all(Server::is_ready));
            });
        });
    }
}

#[test]
fn two_replicas_and_three_controllers_survive_the_loss_of_each_site() {
    scenario(|sim| {
        let mut city = City::new(sim, 3);
        let cluster = sim.controlled_by(3, 2, "");
        city.place(&cluster.brokers, &[1, 1, 0]);
        city.controllers.clone_from(&cluster.controllers);
        city.survives_each_loss(30_000, || drop(cluster.wait_in_sync(2)));
    });
}

#[test]
fn a_raft_group_in_two_sites_has_no_leader_without_the_larger_one() {
    scenario(|sim| {
        let mut city = City::new(sim, 2);
        city.place(&sim.raft_group(3, "").members, &[2, 1]);
        city.lose(0);
        sim.sleep(60_000);
        assert_eq!(city.master_at(1), None);
    });
}
