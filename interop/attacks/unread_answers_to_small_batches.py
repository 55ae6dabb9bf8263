"""With SYNC_FLUSH, many sends of a connection are served before its first answer. mallory does that on many
connections, and reads no answer. The memory must stay in its limit."""
from kit import *
import resource; resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
LIMIT = 128
server, alice, mallory, _ = tenants(memoryLimitMiB=LIMIT, flushDiskType="SYNC_FLUSH")
with server:
    ask = frame(320, dict(a="P", b="Mine", c="TBW102", d=4, e=0, f=0, g=now(), h=0, i="", j=0, k="false", m="true"), (struct.pack(">IIIII", 23, 0, 0, 0, 1) + b"x\0\0") * 128, mallory.user)
    conns, begun, before = [], time.time(), server.rss()
    while len(conns) < 4000 and time.time() < begun + 45 and server.peak < 2 * LIMIT * MIB:
        s = socket.socket(); s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2048); s.settimeout(.1); s.connect(("127.0.0.1", BROKER))
        conns.append(s)
        try: s.sendall(ask * 300); s.recv(1)
        except OSError: pass
    verdict(server.peak < LIMIT * MIB, f"{len(conns)} connections in {time.time() - begun:.0f} s: {before // MIB} -> {server.peak // MIB} MiB, limit {LIMIT}; pools {metric('skua_memory_pool_bytes') // MIB} MiB")
