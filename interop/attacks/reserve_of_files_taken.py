"""A tenant fills the descriptors with signed connections. Each further connection is unsigned, so it counts for
the address and evicts signed ones. None of these may keep a descriptor of the reserve for files. Silent
connections to the HTTP port may, but must not keep a health probe out."""
from kit import *
import resource, select

resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
LIMIT, RESERVE = 1024, 128
server, alice, mallory, _ = tenants()
descriptors = lambda: [int(it) for it in os.listdir(f"/proc/{server.pid}/fd")]
held, closed = {}, select.epoll()


def connect():
    conn = Conn(source="127.0.0.66", user=mallory.user)
    held[conn.sock.fileno()] = conn
    closed.register(conn.sock, select.EPOLLRDHUP)
    return conn


with server:
    resource.prlimit(server.pid, resource.RLIMIT_NOFILE, (LIMIT, LIMIT))
    for _ in range(RESERVE // 4):
        for number, _ in closed.poll(0, LIMIT):
            held.pop(number).close()
        for _ in range(LIMIT - RESERVE - sum(it < LIMIT - RESERVE for it in descriptors())):
            try:
                connect().call(46)
            except OSError:
                pass
        connect()
        time.sleep(0.02)
    taken = lambda: sum(it >= LIMIT - RESERVE for it in descriptors())
    is_free = until(lambda: taken() < RESERVE // 8)
    print(f"{taken()} of {RESERVE} descriptors of the reserve are in use")
    silent = []
    for _ in range(400):
        silent.append(Conn(HTTP, source="127.0.0.66"))
        time.sleep(0.002)
    verdict(is_free and http("/health")[0] == 200)
