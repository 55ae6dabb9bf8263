//! Offsets, topics, groups, locks and pops of a Raft group whose leader dies. The next leader must have
//! everything that was confirmed, from its first answer on.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;

use skua_protocol::{RequestCode as Code, ResponseCode};
use skua_sim::scenario::{PoppedMessage, Scenario, Server, message, request, scenario};

use super::{TOPIC, lock_request, locks};

const GROUP: &str = "TOOLS_CONSUMER";

#[test]
fn offsets_and_delayed_messages_go_on_at_the_new_leader() {
    scenario(|sim| {
        let group = sim.raft_group(3, "");
        let leader = group.leader();
        leader.send_many(TOPIC, 20, 10);
        leader.commit(GROUP, TOPIC, 2);
        for follower in group.others(&leader) {
            sim.until("the offset at a follower", || follower.committed(GROUP, TOPIC) == Some(2));
        }
        (0..20).for_each(|nth| drop(leader.must(message(TOPIC, 0, format!("{nth}"), "DELAY=2"))));
        leader.kill();
        let next = group.leader();
        assert_eq!(next.committed(GROUP, TOPIC), Some(2));
        sim.until("the delayed messages", || next.max_offset(TOPIC) >= Some(40));
        assert!(next.bodies(TOPIC)[20..].iter().cloned().eq((0..20).map(|nth| format!("{nth}"))));
        leader.launch();
        sim.wait_same_logs(&group.members);
    });
}

/// The numbers of commits that were acknowledged, and of offsets that were told.
type Counts = Rc<Cell<(u32, u32)>>;

/// Commits and reads the offset of one queue at any member, and checks each answer.
async fn commit_and_read(sim: Scenario, members: Vec<SocketAddr>, queue: i32, counts: Counts) {
    let (world, fields) = (sim.world(), format!("consumerGroup={GROUP} topic={TOPIC}"));
    // The last offset that was sent, and the greatest one that was confirmed or read.
    let (mut sent, mut known) = (-1, -1);
    loop {
        world.sleep(world.between(0, 40)).await;
        let (member, commits) = (world.pick(&members), world.one_in(2));
        sent += i64::from(commits);
        let code = if commits { Code::UpdateConsumerOffset } else { Code::QueryConsumerOffset };
        let asked = request(code, &format!("{fields} queueId={queue} commitOffset={sent}"));
        // Shorter than the time that a follower searches for the leader before it answers itself.
        let Ok(answer) = sim.call(member, asked, 2000).await else { continue };
        let (acknowledged, reads) = counts.get();
        let told = match ResponseCode::from_i32(answer.code) {
            Some(ResponseCode::Success) if commits => {
                known = sent;
                counts.set((acknowledged + 1, reads));
                continue;
            }
            Some(ResponseCode::Success) => {
                answer.fields.get("offset").and_then(|text| text.parse().ok()).expect("an offset")
            }
            Some(ResponseCode::QueryNotFound) => -1,
            _ => continue,
        };
        // A new group starts at 0.
        if told != 0 || known >= 0 {
            assert!((known..=sent).contains(&told), "{told} of {known} to {sent} at {member}");
            known = told;
            counts.set((acknowledged, reads + 1));
        }
    }
}

#[test]
fn what_was_answered_of_offsets_topics_and_groups_stands_at_the_next_leader() {
    scenario(|sim| {
        let (group, world) = (sim.raft_group(3, ""), sim.world());
        group.leader().create_topic(TOPIC, 4);
        let members: Vec<_> = group.members.iter().map(Server::addr).collect();
        let counts = [(); 4].map(|()| Counts::default());
        for (queue, counts) in (0..).zip(&counts) {
            sim.spawn(commit_and_read(sim.clone(), members.clone(), queue, counts.clone()));
        }
        for round in 0..5 {
            sim.sleep(world.between(300, 1000));
            // These are created just before the leader ends.
            let (topic, readers) = (format!("made-{round}"), format!("readers-{round}"));
            let leader = group.leader();
            leader.create_topic(&topic, 3);
            leader.create_group(&readers);
            let the_next_has_both = || {
                let next = group.leader();
                assert!(next != leader && next.has_topic(&topic) && next.has_group(&readers));
            };
            if round % 3 == 1 {
                leader.freeze(5000, the_next_has_both);
            } else {
                leader.kill();
                the_next_has_both();
                leader.launch();
            }
        }
        sim.until("enough answers", || counts.iter().all(|it| it.get().0.min(it.get().1) > 20));
        sim.wait_same_logs(&group.members);
    });
}

fn bodies(popped: &[PoppedMessage]) -> Vec<&str> {
    popped.iter().map(|popped| popped.body.as_str()).collect()
}

#[test]
fn locks_and_ordered_pops_stand_when_the_leader_is_killed() {
    scenario(|sim| {
        let group = sim.raft_group(3, "");
        let pop = |leader: &Server, invisible_ms: i64| {
            let fields = format!("maxMsgNums=2 invisibleTime={invisible_ms} order=true");
            leader.pop("popping", TOPIC, &fields)
        };
        let wait_pop = |leader: &Server| {
            sim.wait_for("two messages", || Some(pop(leader, 60_000)).filter(|it| !it.0.is_empty()))
        };
        let leader = group.leader();
        leader.create_topic(TOPIC, 1);
        (0..4).for_each(|nth| drop(leader.must(message(TOPIC, 0, format!("m{nth}"), ""))));
        assert!(locks(&leader, "one"));
        assert!(!locks(&leader, "two"));
        let (first, _) = wait_pop(&leader);
        assert_eq!(bodies(&first), ["m0", "m1"]);
        leader.must(first[0].ack.clone());

        leader.kill();
        let next = group.leader();
        assert!(!locks(&next, "two"), "the next leader knows whose it is");
        assert!(locks(&next, "one"), "and lets it go on");
        next.must(lock_request(Code::UnlockBatchMq, "one"));
        assert!(locks(&next, "two"), "nobody waits for what is free");
        assert_eq!(bodies(&pop(&next, 1000).0), [""; 0], "m1 is hidden");
        next.must(first[1].ack.clone());
        let began = sim.now();
        assert_eq!(bodies(&pop(&next, 8000).0), ["m2", "m3"]);
        leader.launch();
        sim.wait_same_logs(&group.members);

        next.kill();
        let last = group.leader();
        assert!(!locks(&last, "one"));
        assert!(locks(&last, "two"));
        let (again, answer) = wait_pop(&last);
        assert!(sim.now().since(began) >= 8000, "after {} ms", sim.now().since(began));
        assert_eq!(bodies(&again), ["m2", "m3"]);
        // The messages have a counter, because they were delivered once before.
        let counts = answer.fields.get("orderCountInfo").expect("a text");
        assert!(counts.contains("0 qo0%2 1") && counts.contains("0 qo0%3 1"), "{counts}");
        again.into_iter().for_each(|popped| drop(last.must(popped.ack)));
        assert_eq!(last.committed("popping", TOPIC), Some(4));
    });
}
