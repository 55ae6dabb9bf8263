"""eve replaces a large lite subscription again and again, and lets timer messages go to lite topics. Dispatch
needs the lock of the lite clients for each of them. alice's message must still become readable."""
from kit import *
CONNS, LITES, SENDS = 12, 20000, 3000
server, admin, alice, eve = lite_tenants(memoryLimitMiB=2048)
with server:
    assert admin.group("L", attributes={"+lite.bind.topic": "Lite"}).code == 0
    two = [frame(200071, {}, lite_body([lite_entry("c", "L", [f"{p}{i}" for i in range(LITES)], "COMPLETE_ADD")]), eve) for p in "ab"]
    conn = Conn(user=eve, timeout=100)
    conn.sock.sendall(two[0]); print(conn.answer(1))
    done = [0]
    def churn():
        c = Conn(timeout=200)
        try:
            while True:
                for f in two:
                    c.sock.sendall(f); c.answer(1); done[0] += 1
        except OSError: pass
    names = ",".join(["%LMQ%$Lite$x"] * 128)
    f = frame(310, dict(a="P", b="Lite", c="TBW102", d=4, e=0, f=0, g=now(), h=0, i=f"INNER_MULTI_DISPATCH\x01{names}\x02TIMER_DELIVER_MS\x01{now() + 10000}\x02", j=0, k="false", m="false"), b"x", eve)
    due = time.time() + 10
    for _ in range(SENDS // 100):
        conn.sock.sendall(f * 100)
        assert all(conn.answer(1).code == 0 for _ in range(100))
    for _ in range(CONNS): threading.Thread(target=churn, daemon=True).start()
    time.sleep(max(0, due + 2 - time.time()))
    alice.sock.settimeout(100)
    begun = time.time()
    assert alice.message("Victim").code == 0
    sent = time.time() - begun
    ok = until(lambda: alice.pull("VictimG", "Victim", offset=1).code == 0, 60)
    took = time.time() - begun
    verdict(ok and took < WAIT_MS_MAX / 1000, f"alice's send took {sent:.1f} s; readable: {ok} after {took:.1f} s; {done[0]} subscriptions of {len(two[0])} bytes")
