"""eve fills the pool for long requests with slow reports, and hangs up. Then unfinished frames from her address
wait for the room beyond the limit. The long sends of others must still be served."""
from kit import *
POOL, JOB = 64 * MIB, 128 << 10
server, alice, _, _ = tenants(memoryLimitMiB=512)
with server:
    eve = server.user("eve", [("Topic:E*", "Create,Sub,Get"), ("Group:E*", "Create,Sub,Get")])
    conn, topics = Conn(user=eve, timeout=120), [f"E{n}" for n in range(12)]
    assert conn.group("EG").code == 0 and all(conn.topic(topic, 4096).code == 0 for topic in topics)
    report = frame(208, dict(consumerGroup="EG", topicList=";".join(topics)), user=eve)

    def ask(count):
        conn = Conn(user=eve)
        conn.call(30, dict(topic="E0", queueId=0))
        conn.sock.sendall(report * count)
        return conn

    conns = [ask(8) for _ in range(POOL // JOB // 8 - 1)] + [ask(7)]
    time.sleep(.2)
    for conn in conns:
        conn.close()
    time.sleep(.3)
    unfinished = [Conn() for _ in range(2)]
    for conn in unfinished:
        conn.sock.sendall(struct.pack(">II", 16 * MIB - 8, 100) + bytes(5000))
    time.sleep(.3)
    start = time.time()
    sent = Conn(user=alice.user, timeout=60).message("Victim", bytes(200_000))
    verdict(sent.code == 0 and time.time() - start < 15, f"the send takes {time.time() - start:.1f} s")
