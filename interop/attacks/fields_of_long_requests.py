"""Requests with 1,000 empty fields wait for a thread. The fields take 8 kB in the frame, and 24 kB in each copy."""
from kit import *
import itertools, string
LIMIT = 128
server, alice, _, _ = tenants(memoryLimitMiB=LIMIT, rss_max=2000 * MIB)
with server:
    eve = server.user("eve", [("Topic:E*", "Create,Sub,Get"), ("Group:E*", "Create,Sub,Get")])
    c = Conn(user=eve, timeout=60); assert c.group("EG").code == 0 and all(c.topic(f"E{n}", 4096).code == 0 for n in range(4))
    names = ["".join(p) for p in itertools.product(string.ascii_letters, repeat=2)][:1000]
    def one_way(code, fields, more=()):
        head = json.loads(frame(code, fields, user=eve)[8:]); head["flag"] = 2
        head["extFields"].update({n: "" for n in more}); return frame_of(json.dumps(head, separators=(",", ":")).encode())
    report = one_way(208, dict(consumerGroup="EG", topicList="E0;E1;E2;E3"))
    dense = one_way(36, dict(group="EG", offset=0, delayLevel=0), names)
    print("before:", server.rss() // MIB); conns = [Conn(timeout=3) for _ in range(15)]
    for c in conns: c.sock.sendall(report * 200)
    try:
        for c in conns: c.sock.sendall(dense * (LIMIT // 128 * MIB // len(dense)))
    except OSError as e: print(e)
    time.sleep(8)
    verdict(server.peak < LIMIT * MIB, f"frames of {len(dense)} bytes: {server.peak // MIB} of {LIMIT} MiB; the pools count {metric('skua_memory_pool_bytes') // MIB} MiB")
