"""mallory keeps her blocking threads busy. She then sends a long request that needs such a thread, and hangs
up, again and again. The memory must stay in its limit."""
from kit import *
LIMIT = 256
server, alice, mallory, _ = tenants(memoryLimitMiB=LIMIT)
with server:
    slow = [frame(200071, {}, lite_body([lite_entry("c", "MineG", [f"{p}{i}" for i in range(4000)], "COMPLETE_ADD", "Mine") for p in "ab" * 4]), mallory.user)]
    long = frame(30, dict(topic="Mine", queueId=0), bytes(3 * MIB), mallory.user)
    def hang_up(request, pause):
        c = Conn(timeout=30); c.sock.sendall(request); time.sleep(pause); c.close()
    before, begun, n = server.rss(), time.time(), 0
    for _ in range(150): hang_up(slow[0], .08)
    mid = server.rss()
    while time.time() < begun + 25 and server.peak < 2 * LIMIT * MIB:
        hang_up(long, .03); n += 1
    verdict(server.peak < LIMIT * MIB, f"{n} requests of 3 MiB in {time.time() - begun:.0f} s: {before // MIB} -> {mid // MIB} -> {server.peak // MIB} MiB, limit {LIMIT}",
            *[l for l in http("/metrics")[1].decode().splitlines() if re.match(r"skua.*(pool|queued)", l)][:12])
