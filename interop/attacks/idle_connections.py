"""Opens 15,000 connections that send nothing or half a word. Other clients must still be served."""
from kit import *
import resource

hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard, 40000),) * 2)
server = Server(namesrv=False)
with server:
    Conn().topic("Probe")
    before, held, probe = server.rss(), [], Probe()
    for i in range(15000):
        try:
            sock = socket.create_connection(("127.0.0.1", BROKER), 5)
            if i % 2:
                sock.sendall(b"\0\0")
            held.append(sock)
        except OSError as error:
            print(repr(error))
            break
    time.sleep(1)
    grown, seen = server.rss() - before, probe.end()
    verdict(grown < 300 * MIB and not seen["failed"] and seen["worst"] < WAIT_MS_MAX, f"{len(held)} connections, {grown // MIB} MiB more",
            f"another sender meanwhile: {seen}")
