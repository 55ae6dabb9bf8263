"""A stranger opens thousands of health watches, and a user sends long messages on telemetry streams that
stay open. The server must count about as much memory as they need."""
from kit import *

WATCHES, STREAMS = 4000, 60
s = Server(auth=True, grpcServerPort=GRPC)
eve = s.user("eve", [])


def is_counted(what, begin):
    before = s.rss(), metric("skua_grpc_buffered_bytes")
    kept.append(begin())
    grown = lambda: (s.rss() - before[0], metric("skua_grpc_buffered_bytes") - before[1])
    fits = until(lambda: grown()[0] < 2 * grown()[1], 10)
    print(what, "need %d bytes, and %d are counted" % grown())
    return fits


def first_answers(client, count):
    while count:
        head = client.exactly(9)
        client.exactly(int.from_bytes(head[:3], "big"))
        count -= head[3] == 0


def watches():
    text = lambda t: bytes([len(t)]) + t.encode()
    heads = {":method": "POST", ":scheme": "http", ":path": "/grpc.health.v1.Health/Watch", "content-type": "application/grpc"}
    heads = b"".join(b"\0" + text(k) + text(v) for k, v in heads.items())
    g = Grpc(GRPC, timeout=30)
    for first in range(1, 2 * WATCHES, 20):
        g.sock.sendall(b"".join(g.frame(1, 4, n, heads) + g.frame(0, 1, n, bytes(5)) for n in range(first, first + 20, 2)))
        first_answers(g, 10)
    return g


def streams():
    g = LongGrpc(GRPC, user=eve, timeout=30)
    for n in range(STREAMS):
        g.client = f"e{n}"
        g.send("Telemetry", subscriber("G", "T") + field(99, bytes(900_000)), ends=False)
        first_answers(g, 1)
    return g


kept = []
verdict(all([is_counted("watches", watches), is_counted("streams", streams)]))
