"""Connections request large answers and read none of them. Other clients must still be served."""
from kit import *

# The kernel takes 4 MB for each connection, and that needs seconds on a busy machine. 60 connections
# still request twice as much memory as this test allows.
CONNS = int(os.environ.get("CONNS", 300 if IS_OPTIMISED else 60))
server = Server()
with server:
    conn = Conn()
    conn.topic("T"); conn.topic("Probe")
    for _ in range(40):
        conn.message("T", b"m" * 100_000)
    time.sleep(0.5)
    before, held, probe = server.rss(), [], Probe()
    one = frame(11, dict(consumerGroup="G", topic="T", queueId=0, queueOffset=0, maxMsgNums=32, sysFlag=4,
                         commitOffset=0, suspendTimeoutMillis=0, subscription="*", subVersion=0))
    for _ in range(CONNS):
        conn = Conn(timeout=10)
        conn.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        conn.sock.sendall(one * 100)
        held.append(conn)
    time.sleep(3)
    grown, seen = server.rss() - before, probe.end()
    verdict(grown < 600 * MIB and seen["worst"] < WAIT_MS_MAX and not seen["failed"],
            f"{CONNS} connections with 100 pulls of 256 KB each: {grown // MIB} MiB more", f"another sender meanwhile: {seen}")
