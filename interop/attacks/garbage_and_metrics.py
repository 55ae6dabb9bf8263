"""Connections that do not begin with a frame, thousands of refused requests, and many readers of
metrics at the same time. Other clients must not wait, and the log must stay small."""
from kit import *

server, alice, mallory, _ = tenants()
with server:
    probe, size, seeds = Probe("Victim", alice.user), len(server.log()), os.urandom(4096)
    time.sleep(0.5)
    for i in range(3000):
        sock = socket.create_connection(("127.0.0.1", BROKER), 5)
        sock.sendall([b"GET / HTTP/1.1\r\n\r\n", b"\xff" * 64, b"\0\0\0\0", seeds[i:i + 300], b"\0\0\1\0\0\0\0\xff{",
                      b"PROXY TCP4 x\r\n", b"\x16\x03\x01\0\x05hello"][i % 7])
        sock.close()
    for _ in range(20):
        mallory.sock.sendall(frame(310, dict(a="P", b="Victim", e=0, f=0, g=0, h=0), b"x", user=mallory.user) * 500)
        for _ in range(500):
            mallory.read()
    logged = len(server.log()) - size
    stop = threading.Event()

    def scrape():
        while not stop.is_set():
            try:
                http("/metrics", timeout=10)
            except OSError:
                pass

    for _ in range(16):
        threading.Thread(target=scrape, daemon=True).start()
    time.sleep(5)
    stop.set()
    seen = probe.end()
    verdict(server.alive() and logged < MIB and seen["worst"] < WAIT_MS_MAX, f"{logged} bytes of log for 13,000 refusals",
            f"another sender meanwhile, with 16 scrapers at a time: {seen}")
