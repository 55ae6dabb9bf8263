"""mallory lets pulls wait whose SQL filters have many short terms. Such a filter needs 30 times the memory of
its text. The memory must stay in its limit."""
from kit import *
LIMIT = 256
server, alice, mallory, _ = tenants(memoryLimitMiB=LIMIT, enablePropertyFilter="true")
with server:
    term, before, n = "a" + "=a" * 90 + " OR ", server.rss(), 0
    exp = term * (2200 // len(term)) + "a>1"
    conns, begun = [], time.time()
    for k in range(8):
        c = Conn(timeout=5); conns.append(c)
        ask = frame(11, dict(consumerGroup="MineG", topic="Mine", queueId=k % 4, queueOffset=0, maxMsgNums=1, sysFlag=6, commitOffset=0, suspendTimeoutMillis=600000, subscription=exp, subVersion=0, expressionType="SQL92"), user=mallory.user)
        try:
            for _ in range(10): c.sock.sendall(ask * 100); n += 100
        except OSError: pass
    until(lambda: server.peak > 2 * LIMIT * MIB, 20)
    conns[0].sock.settimeout(.2)
    try: print(conns[0].read()[0])
    except OSError: pass
    verdict(server.peak < LIMIT * MIB, f"{n} pulls of {len(ask)} bytes: {before // MIB} -> {server.peak // MIB} MiB, limit {LIMIT}")
