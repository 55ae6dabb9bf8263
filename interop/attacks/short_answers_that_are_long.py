"""Sends pass while the pool of answers is full, because their answers are usually short. mallory sends
batches of very many messages on many connections, and does not read their ids. The memory must stay in its
limit."""
from kit import *
LIMIT = 128
server, alice, mallory, _ = tenants(memoryLimitMiB=LIMIT)
with server:
    ask = frame(320, dict(a="P", b="Mine", c="TBW102", d=4, e=0, f=0, g=now(), h=0, i="", j=0, k="false", m="true"), (struct.pack(">IIIII", 23, 0, 0, 0, 1) + b"x\0\0") * 32000, mallory.user)
    mallory.sock.sendall(ask); head = mallory.read()[0]
    print("one answer:", head["code"], len(json.dumps(head)), "bytes")
    conns, begun, before = [], time.time(), server.rss()
    while len(conns) < 500 and time.time() < begun + 30 and server.peak < 2 * LIMIT * MIB:
        s = socket.socket(); s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2048); s.settimeout(20); s.connect(("127.0.0.1", BROKER))
        conns.append(s)
        try: s.sendall(ask); s.recv(1)
        except OSError: pass
    verdict(server.peak < LIMIT * MIB, f"{len(conns)} connections in {time.time() - begun:.0f} s: {before // MIB} -> {server.peak // MIB} MiB, limit {LIMIT}; answers pool {metric('skua_memory_pool_bytes') // MIB} MiB")
