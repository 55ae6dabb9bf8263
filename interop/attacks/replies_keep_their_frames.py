"""mallory sends replies of one byte, with a padded header, to a client of her own that does not read, and hangs up."""
from kit import *
server, alice, mallory, _ = tenants(memoryLimitMiB=128, rss_max=900 * MIB)
with server:
    deaf = Conn(user=mallory.user); deaf.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    assert deaf.beat("deaf", producers=["P"]).code == 0
    fields = dict(a="P", b="Mine", c="TBW102", d=4, e=0, f=0, g=now(), h=0, i="REPLY_TO_CLIENT\x01deaf\x02CORRELATION_ID\x011\x02", j=0, k="false", m="false")
    plug = Conn(); plug.sock.sendall(frame(325, fields, bytes(1100_000), mallory.user)); time.sleep(.3); plug.close()
    small = frame(325, fields, b"x", mallory.user)
    padded = frame_of(b'{"pad":"' + b"a" * 250_000 + b'",' + small[9:-1], b"x")
    print("before:", server.rss() // MIB, "MiB"); start = time.time()
    while time.time() - start < 15 and server.alive() and server.peak < 800 * MIB:
        try: c = Conn(); c.sock.sendall(padded * 2); time.sleep(.005); c.close()
        except OSError as e: print(e)
    time.sleep(2); print("2 s later:", server.rss() // MIB, "MiB; pools:", metric("skua_memory_pool_bytes"))
    print(server.procs["broker"].tail(3)[-900:])
    verdict(server.peak < 128 * MIB, f"the broker uses {server.peak // MIB} of 128 MiB after {time.time() - start:.0f} s")
