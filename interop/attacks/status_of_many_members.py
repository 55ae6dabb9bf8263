"""mallory has many connections in her own group, and asks for their offsets (223). First she asks once, and
some members have long answers. Then she asks many times, and all are silent. The memory must stay in its
limit."""
from kit import *
LIMIT = 256
server = Server(auth=True, memoryLimitMiB=LIMIT)
with server:
    eve = server.user("eve", [("Topic:Mine", "Sub,Get"), ("Group:MineG", "Sub,Get")])
    admin = Conn(user=ADMIN)
    assert admin.topic("Mine").code == 0 and admin.group("MineG", notifyConsumerIdsChangedEnable=False).code == 0
    members = [Conn(user=eve, timeout=60) for _ in range(300)]
    for n, member in enumerate(members):
        assert member.beat(f"{n:01024}", [("MineG", ["Mine"])]).code == 0
    asker, before, begun = Conn(user=eve, timeout=60), server.rss(), time.time()
    ask = frame(223, dict(topic="Mine", group="MineG"), user=eve)
    table = {json.dumps(dict(topic="t" * 30000, brokerName="b", queueId=i)): 1 for i in range(100)}
    answer = json.dumps(dict(messageQueueTable=table)).encode()
    asker.sock.sendall(ask)
    for member in members[:100]:
        while (head := member.read()[0])["code"] != 221: pass
        member.sock.sendall(frame_of(json.dumps(dict(code=0, language="JAVA", version=513, opaque=head["opaque"], flag=1)).encode(), answer))
        time.sleep(.02)
    asker.sock.sendall(ask * 2000)
    until(lambda: server.peak > 3 * LIMIT * MIB, 15)
    verdict(server.peak < LIMIT * MIB and server.alive(), f"{before // MIB} -> {server.peak // MIB} MiB, limit {LIMIT}; alive {server.alive()}")
