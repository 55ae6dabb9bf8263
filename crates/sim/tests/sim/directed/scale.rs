//! `skua cluster scale`, when a member is down or a step is left out.

use std::slice::from_ref;

use skua_protocol::RequestCode as Code;
use skua_sim::scenario::{Scenario, Server, request, scenario};

use super::{TOPIC, create_user, has_user};

/// A cluster of `broker-a` that has been prepared for `broker-b`. Both run.
fn growing(sim: &Scenario) -> [Server; 2] {
    let first = sim.broker("showPasswords=true");
    first.create_topic(TOPIC, 1);
    sim.finish_scale(&[from_ref(&first)]).unwrap();
    let second = sim.broker("showPasswords=true brokerName=broker-b");
    second.stop();
    sim.prepare_scale(&[from_ref(&first), from_ref(&second)]).unwrap();
    second.start();
    [first, second]
}

#[test]
fn a_dead_member_leaves_before_one_that_the_majority_needs() {
    scenario(|sim| {
        let group = sim.raft_group(3, "");
        sim.until("all members", || group.members.iter().all(Server::is_ready));
        sim.finish_scale(&[&group.members]).unwrap();
        group.members[1].kill();
        sim.sleep(5000);
        sim.prepare_scale(&[&group.members[..1]]).unwrap();
        group.members[2].kill();
        group.members[0].wait_send(TOPIC);
    });
}

#[test]
fn a_new_broker_with_messages_must_stay_although_its_change_was_not_finished() {
    scenario(|sim| {
        let [first, second] = growing(sim);
        second.wait_send(TOPIC);
        let refusal = sim.prepare_scale(&[from_ref(&first)]).unwrap_err();
        assert!(refusal.contains("broker-b must stay"), "{refusal}");
    });
}

#[test]
fn a_change_can_be_given_up_if_its_new_broker_does_not_start() {
    scenario(|sim| {
        let [first, second] = growing(sim);
        second.stop();
        sim.prepare_scale(&[from_ref(&first)]).unwrap();
        sim.finish_scale(&[from_ref(&first)]).unwrap();
    });
}

#[test]
fn a_broker_cannot_be_left_out_without_a_drain() {
    scenario(|sim| {
        let [first, second] = growing(sim);
        sim.finish_scale(&[from_ref(&first), from_ref(&second)]).unwrap();
        second.stop();
        let refusal = sim.finish_scale(&[from_ref(&first)]).unwrap_err();
        assert!(refusal.contains("broker-b has not been drained"), "{refusal}");
    });
}

#[test]
fn a_broker_returns_with_its_old_members_and_without_deleted_users() {
    scenario(|sim| {
        let [first, second] = growing(sim);
        let (one, two) = ([from_ref(&first)], [from_ref(&first), from_ref(&second)]);
        for name in ["ann", "bob"] {
            first.must(create_user(name));
        }
        sim.finish_scale(&two).unwrap();
        assert!(second.has_topic(TOPIC) && has_user(&second, "ann"));
        sim.prepare_scale(&one).unwrap();
        second.stop();
        sim.finish_scale(&one).unwrap();
        first.must(request(Code::AuthDeleteUser, "username=ann"));

        let more = [second.clone(), sim.first_name_server()];
        let refusal = sim.prepare_scale(&[from_ref(&first), &more]).unwrap_err();
        assert!(refusal.contains("broker-b had 1 member"), "{refusal}");
        sim.prepare_scale(&two).unwrap();
        second.start();
        sim.finish_scale(&two).unwrap();
        assert!(!has_user(&second, "ann") && has_user(&second, "bob"));
        second.wait_send(TOPIC);
    });
}
