"""A tenant writes short one-way sends to a follower, and resets its connections again and again. Each of them needs
kilobytes there until the leader has answered. The follower must stay within its memory."""
from kit import *

LIMIT = 128
server, _ = raft_group(memoryLimitMiB=LIMIT)
with server:
    mallory = server.user("m", [("Topic:Victim", "Pub")])
    leader = until(lambda: re.search(rb'"0":"127.0.0.1:(\d+)"', Conn(NAMESRV).call(106).body))
    port = next(it for it in MEMBERS.values() if it != int(leader[1]))
    send = frame(310, dict(a="P", b="Victim", c="T", d=4, e=0, f=0, g=1, h=0), b"x", mallory)
    sends, end = send.replace(b'"flag":0', b'"flag":2', 1) * 2000, time.time() + 20
    while time.time() < end:
        sockets = [Conn(port, source="127.0.0.66").sock for _ in range(20)]
        for sock in sockets:
            sock.setblocking(False)
            sock.send(sends)
        time.sleep(0.05)
        for sock in sockets:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            sock.close()
    verdict(server.peak < 0.8 * LIMIT * MIB, f"peak {server.peak >> 20} of {LIMIT} MiB")
