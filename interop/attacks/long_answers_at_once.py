"""eve fills her share of the table with topics of 4,096 queues. She then asks for the progress of a group in
them, on several connections at once. The memory must stay in its limit."""
from kit import *
LIMIT = 512
server = Server(auth=True, memoryLimitMiB=LIMIT, rss_max=1800 * MIB)
with server:
    eve = server.user("eve", [("Topic:E*", "Create,Sub,Get"), ("Group:E*", "Create,Sub,Get")])
    conn, names = Conn(user=eve, timeout=120), []
    assert conn.group("EG").code == 0
    while len(names) < 5000:
        name = f"E{len(names):0110}"
        got = conn.topic(name, 4096)
        if got.code: break
        names.append(name)
    print(len(names), "entries; then", got)
    time.sleep(2)
    before, server.peak = server.rss(), 0
    asks = [frame(208, dict(consumerGroup="EG", topicList=";".join(some)), user=eve) for some in (names, names[:25])]
    conns = [Conn(timeout=100) for _ in range(16)]
    for n, c in enumerate(conns): c.sock.sendall(asks[n % 2])
    until(lambda: server.peak > 1.5 * LIMIT * MIB, 40)
    verdict(server.peak < LIMIT * MIB and server.alive(), f"16 requests: {before // MIB} -> {server.peak // MIB} MiB, limit {LIMIT}; alive {server.alive()}")
