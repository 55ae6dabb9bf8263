"""eve stops her connection from a follower to the leader, by filling the leader's pool of long requests. Then she sends
tiny messages with padded headers through the follower, and hangs up. They must not keep their padding."""
from kit import *
server, eve = raft_group(memoryLimitMiB=128, rss_max=900 * MIB)
with server:
    is_master = lambda port: http("/master", port + 3)[0] == 200
    lead = next(p for p in MEMBERS.values() if is_master(p))
    who, port = next((n, p) for n, p in MEMBERS.items() if p != lead)
    assert until(lambda: Conn(port, user=eve).message("Victim").code == 0)
    fields = dict(a="P", b="Victim", c="TBW102", d=4, e=0, f=0, g=now(), h=0, i="", j=0, k="false", m="false")
    slow = Conn(lead, user=eve); slow.message("Victim")
    slow.sock.sendall(struct.pack(">II", 16 * MIB - 4, 100) + bytes(8000))
    def drip():
        for _ in range(15 * 8): slow.sock.sendall(bytes(MIB // 8 + 100)); time.sleep(.22)
    threading.Thread(target=drip, daemon=True).start(); time.sleep(.3)
    plug = Conn(port, timeout=2); plug.sock.sendall(frame(310, fields, bytes(7 * MIB), eve))
    try: print(plug.read())
    except OSError as e: print("stuck", e)
    plug.close()
    small = frame(310, fields, b"x", eve)
    padded = frame_of(b'{"pad":"' + b"a" * 200_000 + b'",' + small[9:-1], b"x")
    print("before:", server.rss(who) // MIB, "MiB"); start = time.time(); top = 0
    while time.time() - start < 20 and server.alive(who) and top < 800 * MIB:
        try: c = Conn(port); c.sock.sendall(padded * 2); time.sleep(.005); c.close()
        except OSError as e: print(e)
        top = max(top, server.rss(who))
    verdict(top < 128 * MIB, f"the follower uses {top // MIB} of 128 MiB after {time.time() - start:.0f} s")
