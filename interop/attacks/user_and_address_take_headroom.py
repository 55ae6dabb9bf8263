"""mallory fills long_requests with four slow frames. One of them counts for her address. alice's send must pass."""
from kit import *
server, alice, mallory, _ = tenants(memoryLimitMiB=512)
with server:
    LEN = 16 * MIB; socks = []
    for signed in [True, True, True, False]:
        c = Conn(user=mallory.user)
        if signed: c.call(30, dict(topic="Mine", queueId=0))
        c.sock.sendall(struct.pack(">II", LEN - 4, 100) + bytes(8000)); socks.append(c.sock); time.sleep(.1)
    def drip():
        for _ in range(15 * 8):
            for s in socks: s.sendall(bytes(MIB // 8 + 100))
            time.sleep(.2)
    threading.Thread(target=drip, daemon=True).start()
    alice.sock.settimeout(60); t = time.time()
    r = alice.message("Victim", bytes(20_000)); t = time.time() - t
    verdict(t < 15, f"alice's send of 20 kB: code {r.code} after {t:.1f} s")
