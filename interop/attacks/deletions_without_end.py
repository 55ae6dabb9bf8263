"""eve may delete her own topics and groups in a Raft group. She asks again and again to delete lists of names
that do not exist, and hangs up. The administrator's deletion must not wait long, and the memory must stay in
its limit."""
from kit import *
LIMIT = 256
conf = dict(enableDLegerCommitLog="true", dLegerGroup="b", dLegerSelfId="n0", dLegerPeers=f"n0-127.0.0.1:{PORT + 50}")
server = Server(auth=True, memoryLimitMiB=LIMIT, **conf)
with server:
    admin = Conn(user=ADMIN, timeout=90)
    assert until(lambda: admin.topic("Old").code == 0 and admin.topic("Probe").code == 0, 30)
    eve = server.user("eve", [("Topic:E*", "Delete"), ("Group:E*", "Delete")])
    topics = frame(5002, {}, json.dumps(dict(topicList=[f"E{i}" for i in range(1000)])).encode(), eve)
    groups = frame(5003, {}, json.dumps(dict(groupNameList=[f"E{i:01000}" for i in range(1000)])).encode(), eve)
    begun, before, n = time.time(), server.rss(), 0
    def hang_up(request, count):
        c = Conn(timeout=30); c.sock.sendall(request * count); time.sleep(.1); c.close()
    probe = Probe("Probe", ADMIN, pause=.05)
    for _ in range(100): hang_up(topics, 4)
    while n < 400 and server.peak < 1.5 * LIMIT * MIB:
        hang_up(groups, 1); n += 1
    print(f"eve has left after {time.time() - begun:.0f} s and {n} lists of groups; memory {before // MIB} -> {server.rss() // MIB} MiB, limit {LIMIT}; sends: {probe.end()}")
    begun = time.time()
    try: got = admin.call(215, dict(topic="Old"))
    except OSError as error: got = error
    print(f"the administrator's deletion after {time.time() - begun:.0f} s: {got}")
    gone = until(lambda: Conn(user=ADMIN).call(351, dict(topic="Old")).code != 0, 60)
    verdict(server.peak < LIMIT * MIB and time.time() - begun < WAIT_MS_MAX / 1000, f"the topic is gone: {gone}, after {time.time() - begun:.0f} s")
