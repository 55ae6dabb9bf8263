"""eve may only consume one lite topic, in an exclusive group. She subscribes with ever new client ids. Each
takes the lite topic from the one before, which keeps its events. The memory must stay in its limit."""
from kit import *
LIMIT = 128
server, admin, alice, eve = lite_tenants(memoryLimitMiB=LIMIT)
with server:
    assert admin.group("L", attributes={"+lite.bind.topic": "Lite", "+lite.sub.model": "Exclusive"}).code == 0
    assert admin.message("Lite", b"x", "__LITE_TOPIC\x01x\x02").code == 0
    time.sleep(.5)
    conn, n, end = Conn(user=eve, timeout=60), 0, time.time() + 40
    while time.time() < end and server.peak < 2 * LIMIT * MIB:
        got = conn.call(200071, {}, lite_body([lite_entry(f"{n + i:01024}", "L", ["x"]) for i in range(1000)]))
        if "quota exceeded" in got.remark: break
        assert got.code == 0, got
        n += 1000
    verdict(server.peak < LIMIT * MIB, f"{n} client ids in {40 - end + time.time():.0f} s; peak {server.peak // MIB} MiB, limit {LIMIT}")
