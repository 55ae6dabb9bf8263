"""eve sends wrong signatures, so that her next request is throttled. That one asks for a long answer, and she hangs
up when its work has begun. The memory must stay in its limit."""
from kit import *
LIMIT = 512
server = Server(auth=True, memoryLimitMiB=LIMIT, rss_max=1500 * MIB)
with server:
    eve = server.user("eve", [("Topic:E*", "Create,Sub,Get"), ("Group:E*", "Create,Sub,Get")])
    conn = Conn(user=eve, timeout=120)
    names = [f"E{n:0110}" for n in range(25)]
    assert conn.group("EG").code == 0 and all(conn.topic(n, 4096).code == 0 for n in names)
    ask = frame(208, dict(consumerGroup="EG", topicList=";".join(names)), user=eve)
    t = time.time(); conn.sock.sendall(ask); print(conn.answer(1), time.time() - t, server.peak // MIB)
    wrong = frame(26, user=("eve", "no"))
    before, begun, n = server.rss(), time.time(), 0
    while n < 60 and time.time() < begun + 15:
        c = Conn(timeout=30)
        c.sock.sendall(wrong); c.read()
        c.sock.sendall(wrong * 3 + ask)
        time.sleep(.05); c.close(); n += 1
    print("threads", len(os.listdir(f"/proc/{server.pid}/task")), "after", time.time() - begun)
    until(lambda: server.peak > 1.5 * LIMIT * MIB, 25)
    verdict(server.peak < LIMIT * MIB, f"{n} requests: {before // MIB} -> {server.peak // MIB} MiB, limit {LIMIT}")
