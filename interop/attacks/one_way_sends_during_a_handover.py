"""A producer sends one-way messages to new topics and hangs up, just before the leader changes. These sends wait
for a thread, and the new leader must store each of them once."""
from kit import *
server, _ = raft_group(memoryLimitMiB=512)
with server:
    ports, topics = list(MEMBERS.values()), []
    leader = lambda: until(lambda: next((at for at in ports if http("/master", at + 3)[0] == 200), None), 15)
    for turn in range(3):
        at, own = leader(), [f"T{turn}_{i}" for i in range(100)]
        admin, producer = Conn(at, user=ADMIN, timeout=30), Conn(at)
        sends = [frame(310, dict(a="P", b=topic, c="TBW102", d=1, e=0, f=0, g=now(), h=0, i=""), b"x", ADMIN) for topic in own]
        producer.sock.sendall(b"".join(sends).replace(b'"flag":0', b'"flag":2'))
        producer.close()
        moved = admin.call(770003, dict(action="transfer", id=(ports.index(at) + 1) % 3))
        assert moved.code == 0, moved
        topics += own
        until(lambda: leader() != at, 15)
        admin = Conn(leader(), user=ADMIN, timeout=30)
        wrong = lambda: [topic for topic in topics if admin.call(30, dict(topic=topic, queueId=0)).fields.get("offset") != "1"]
        until(lambda: not wrong(), 10)
    verdict(not wrong(), f"{len(wrong())} of {len(topics)} messages are lost or doubled")
