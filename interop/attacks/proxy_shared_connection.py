"""A proxy checks all signatures on one connection to a broker. A stranger fills it with unsigned calls. A tenant
makes the first call on it, and then floods the broker, so that its own connections wait. Neither may stop the sends
of another tenant through that proxy."""
from kit import *
import contextlib, resource
from types import SimpleNamespace

resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
SOURCE, OK = "127.0.0.66", field(1, 20000)
server, alice, mallory, _ = tenants()
sends = lambda user, topic: OK in Grpc(PROXY, user, timeout=30).call("SendMessage", grpc_message(topic))


def unsigned_calls():
    clients, calls = [Grpc(PROXY, source=SOURCE, timeout=60) for _ in range(40)], []
    socket_of_first, clients[0].sock = clients[0].sock, SimpleNamespace(sendall=calls.append)
    for _ in range(4000):
        clients[0].send("QueryRoute", field(1, name("Mine")))
    clients[0].sock = socket_of_first

    def write(sock):
        with contextlib.suppress(OSError):
            sock.sendall(b"".join(calls))

    for client in clients:
        threading.Thread(target=write, args=(client.sock,), daemon=True).start()
    return clients


def flood_of_the_first_user():
    asked = dict(topic="Mine", consumerGroup="MineG", clientId="c", strategyName="AVG", messageModel="BROADCASTING")
    requests = frame(400, {}, json.dumps(asked).encode(), mallory.user).replace(b'"flag":0', b'"flag":2', 1) * 10
    conns = [Conn(user=mallory.user, source=SOURCE) for _ in range(6000)]
    for conn in conns:
        conn.call(46)
    for conn in conns:
        conn.sock.sendall(requests)
    return conns


def others_are_served(flood):
    server.procs["broker"].kill()
    server.start_broker()
    assert until(lambda: sends(mallory.user, "Mine"))
    connections, waits = flood(), []
    for _ in range(3):
        # A signature for a new second is not in the proxy's cache.
        time.sleep(1)
        start = time.time()
        is_sent = sends(alice.user, "Victim")
        waits.append((time.time() - start) * 1000 if is_sent else WAIT_MS_MAX)
    print(flood.__name__, len(connections), [round(it) for it in waits])
    return max(waits) < WAIT_MS_MAX


with server:
    assert Conn(user=ADMIN).topic("Mine", 4096).code == 0
    server.start_proxy(authenticationEnabled=True, authorizationEnabled=True)
    verdict(all([others_are_served(it) for it in (unsigned_calls, flood_of_the_first_user)]))
