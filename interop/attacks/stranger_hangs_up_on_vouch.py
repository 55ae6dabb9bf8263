"""A stranger sends SKUA_VOUCH with a long request inside, and hangs up, again and again. The memory must stay
in its limit."""
from kit import *
LIMIT = 512
server = Server(auth=True, memoryLimitMiB=LIMIT)
with server:
    inner = frame(26, ext='{"AccessKey":"admin","Signature":"x","a":"' + "\\u0041" * 1_000_000 + '"}')
    ask = frame(770005, dict(challenge="x", to=f"127.0.0.1:{BROKER}", **{"from": "127.0.0.1"}), inner)
    before, begun, sent = server.rss(), time.time(), []
    def work():
        while time.time() < begun + 20 and server.peak < 2 * LIMIT * MIB:
            try:
                c = Conn(timeout=30); c.sock.sendall(ask); c.sock.shutdown(socket.SHUT_WR)
                while c.sock.recv(4096): pass
                c.close(); sent.append(1)
            except OSError: pass
    threads = [threading.Thread(target=work) for _ in range(8)]
    for t in threads: t.start()
    for t in threads: t.join()
    verdict(server.peak < LIMIT * MIB, f"{len(sent)} requests of {len(ask) // MIB} MiB in {time.time() - begun:.0f} s: {before // MIB} -> {server.peak // MIB} MiB, limit {LIMIT}")
