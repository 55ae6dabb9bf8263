"""One client keeps thousands of connections busy, with work in each place of a port that has some. The sends of
another tenant must not wait for all these connections."""
from kit import *
import resource

resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
SOURCE, SECONDS = "127.0.0.66", 12
server, alice, mallory, _ = tenants(grpcServerPort=GRPC)
one_way = lambda request: request.replace(b'"flag":0', b'"flag":2', 1)


def remoting(count, request):
    return [(Conn(source=SOURCE).sock, request) for _ in range(count)]


def refused_sends():
    return remoting(2000, frame_of(struct.pack(">hBhiii", 310, 0, 1, 1, 2, 0), codec=1))


def work_in_futures():
    asked = dict(topic="Mine", consumerGroup="MineG", clientId="c", strategyName="AVG", messageModel="BROADCASTING")
    return remoting(1000, one_way(frame(400, {}, json.dumps(asked).encode(), mallory.user)))


def unknown_frames():
    return [(Grpc(GRPC, source=SOURCE).sock, Grpc.frame(0x77, 0, 0)) for _ in range(2000)]


def long_routes():
    clients = [Grpc(GRPC, user=mallory.user, source=SOURCE) for _ in range(100)]
    endpoints = field(2, field(1, 3) + field(2, field(1, "h") + field(2, 1)) * 60)
    for client in clients:
        for _ in range(100):
            client.send("QueryRoute", field(1, name("Mine")) + endpoints)
    return [(client.sock, Grpc.frame(0x77, 0, 0, bytes(1000))) for client in clients]


def empty_telemetry():
    clients = [Grpc(GRPC, user=mallory.user, client=f"c{n}", source=SOURCE) for n in range(1000)]
    for client in clients:
        client.send("Telemetry", b"", ends=False)
    return [(client.sock, Grpc.frame(0, 0, 1, bytes(16_000))) for client in clients]


def flood(connect):
    assert until(lambda: listens(GRPC) and Conn(user=alice.user).message("Victim").code == 0)
    probe, sockets = Probe("Victim", alice.user), connect()
    unit = sockets[0][1]
    data, sent = memoryview(unit * (1 + (128 << 10) // len(unit))), [0] * len(sockets)
    end = time.time() + SECONDS
    while time.time() < end:
        for nth, (sock, _) in enumerate(sockets):
            sock.setblocking(False)
            try:
                sent[nth] += sock.send(data[sent[nth] % len(unit):])
            except OSError:
                pass
        time.sleep(0.5)
    seen = probe.end()
    print(connect.__name__, seen, flush=True)
    # The requests that have arrived would disturb the next flood.
    server.procs["broker"].kill()
    for sock, _ in sockets:
        sock.close()
    server.start_broker()
    return seen["worst"] < WAIT_MS_MAX and not seen["failed"]


with server:
    assert Conn(user=ADMIN).topic("Mine", 4096).code == 0
    verdict(all([flood(it) for it in (refused_sends, work_in_futures, unknown_frames, long_routes, empty_telemetry)]))
