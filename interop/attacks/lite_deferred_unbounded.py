"""A wildcard group of eve has so many clients that the events of her lite topics are deferred. She then
subscribes and unsubscribes these in many groups. The memory must stay in its limit, and a lite topic of
another tenant must get its event."""
from kit import *
LIMIT, WILD, LITES = 256, 1000, 500
server, admin, alice, eve = lite_tenants(memoryLimitMiB=LIMIT)
with server:
    assert admin.topic("Other", attributes="+message.type=LITE").code == 0
    assert admin.group("OtherG", attributes={"+lite.bind.topic": "Other"}).code == 0
    assert admin.call(200071, {}, lite_body([lite_entry(f"c{i}", "OtherG", ["x"], topic="Other") for i in range(33)])).code == 0
    assert admin.group("LW", attributes={"+lite.bind.topic": "Lite", "+lite.sub.wildcard": "true"}).code == 0
    conn = Conn(user=eve, timeout=120)
    for n in range(2000):
        conn.pull(f"L{n:0100}", "Lite")  # creates the group
    lites = [f"{i:0230}" for i in range(LITES)]
    for at in range(0, LITES, 100):
        names = ",".join("%LMQ%$Lite$" + it for it in lites[at:at + 100])
        got = conn.message("Lite", b"x", f"INNER_MULTI_DISPATCH\x01{names}\x02")
        assert got.code == 0, got
    time.sleep(3)
    got = conn.call(200071, {}, lite_body([lite_entry(f"c{i}", "LW", [], "COMPLETE_ADD") for i in range(WILD)]))
    assert got.code == 0, got
    begun, n, before = time.time(), 0, server.rss()
    while n < 2000 and time.time() < begun + 90 and server.peak < 1.5 * LIMIT * MIB:
        group = f"L{n:0100}"
        got = conn.call(200071, {}, lite_body([lite_entry("c", group, lites[at:at + 50], action) for at in range(0, LITES, 50)
                                          for action in ("PARTIAL_ADD", "PARTIAL_REMOVE")] + [lite_entry("c", group, [], "COMPLETE_REMOVE")]))
        if got.code:
            print(got)
            break
        n += 1
    took = time.time() - begun
    conn.close()
    assert admin.message("Other", b"x", "__LITE_TOPIC\x01x\x02").code == 0
    pop = lambda i: dict(consumerGroup="OtherG", clientId=f"c{i}", topic="Other", maxMsgNum=8, invisibleTime=60000, pollTime=0, bornTime=now())
    begun = time.time()
    popped = until(lambda: any(admin.call(200070, pop(i)).code == 0 for i in range(33)), 45)
    verdict(server.peak < LIMIT * MIB and popped, f"{n} groups in {took:.0f} s; memory {before // MIB} -> {server.peak // MIB} MiB, limit {LIMIT}; now {server.rss() // MIB}",
            f"after eve has left, the other tenant gets its message: {popped}, after {time.time() - begun:.0f} s")
