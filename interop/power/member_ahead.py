"""Two members of a group lose acknowledged messages in a power cut. An operator gives up the third,
which still has them. The third must join again, keep these messages in a folder, and forget the
offsets that belong to them. Only ASYNC_FLUSH can lose them."""

from cluster import *

verdict, group = Verdict(), Cluster("group", mib=256, stalls=(0, 1, 2))
lost, later = ([f"{name}{n}" for n in range(20)] for name in ("lost", "later"))
old = group.brokers[group.leader()]
others = [broker for broker in group.brokers if broker is not old]
client = old.client()
client.make_topic("T")
client.make_group("G")
client.make_user("ann")
for broker in others:
    broker.stall()
for body in lost:
    client.send("T", body)
client.commit("T", len(lost))
cut_power(*others)
# Killed later, because it notes with its next tick which entries are committed.
until(lambda: group.master() is None, 5)
old.kill()
start(*others)
member, target = f"n{group.brokers.index(old)}", ("-n", f"127.0.0.1:{PORT}", "-b", "broker-a")
status = lambda: run(SKUA, "raft", "status", *target, check=False).stdout
verdict.say(until(lambda: f"until {member} answers" in status(), 20), "the others wait for it")
until(lambda: all(str(it.port).encode() in Client(PORT).call(106).body for it in others), 20)
run(SKUA, "raft", "give-up", *target, member, "--accept-loss")

client = group.client()
client.make_topic("T")
client.make_group("G")
verdict.say(lost[-1] not in client.bodies("T"), "the majority has lost messages")
for body in later:
    client.send("T", body)
client.wait_for_pause()
client.commit("T", 1)
old.launch()
verdict.say(group.whole(30), "the third member follows again", group.ends())
verdict.all_there(later, lambda: old.client().bodies("T"), "it has the new messages", 5)
offsets = lambda: old.client().call(43).body.replace(b'"', b"")
verdict.say(until(lambda: b"T@G:{0:1}" in offsets(), 10), "it has the new offsets", offsets())
verdict.say(old.client().user_exists("ann"), "it keeps its users")
kept = b"".join(file.read_bytes() for file in old.store.glob("aside-*/commitlog/*"))
verdict.say(lost[-1].encode() in kept, "the lost messages are in a folder")
verdict.end()
