"""eve resets the offsets of invented lite topics, whose parent has so many wildcard clients that events are
deferred. She deletes her group each time. The memory must come back."""
from kit import *
LIMIT, WILD, N = 128, 3000, 600
server, admin, alice, _ = lite_tenants(memoryLimitMiB=LIMIT)
with server:
    eve = server.user("eve2", [("Topic:Lite", "Sub"), ("Group:L*", "Sub,Create,Delete")])
    conn = Conn(user=eve, timeout=30)
    assert conn.group("LW", attributes={"+lite.bind.topic": "Lite", "+lite.sub.wildcard": "true"}).code == 0
    for at in range(0, WILD, 100):
        got = admin.call(200071, {}, lite_body([lite_entry(f"c{i}", "LW", [], "COMPLETE_ADD") for i in range(at, at + 100)]))
        if got.code: print(at, got); break
    begun, n, before, codes = time.time(), 0, server.rss(), {}
    while time.time() < begun + 45 and server.peak < 1.5 * LIMIT * MIB:
        g = "L" + "x" * 110
        conn.group(g, attributes={"+lite.bind.topic": "Lite"})
        lites = [f"{n * N + i:0240}" for i in range(N)]
        got = conn.call(200071, {}, lite_body([dict(lite_entry("c", g, lites), offsetOption=dict(type="OFFSET", value=5)), lite_entry("c", g, [], "COMPLETE_REMOVE")]))
        if got.code: conn.call(200071, {}, lite_body([lite_entry("c", g, [], "COMPLETE_REMOVE")])); time.sleep(.05)
        d = conn.call(207, dict(groupName=g, cleanOffset="true"))
        k = (got.code, got.remark[:70], d.code); codes[k] = codes.get(k, 0) + 1; n += 1
    print(codes)
    verdict(server.peak < LIMIT * MIB / 2, f"{n} rounds: {before // MIB} -> {server.peak // MIB} MiB, limit {LIMIT}")
