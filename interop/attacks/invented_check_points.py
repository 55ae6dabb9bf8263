"""A consumer invents receipts with long names, while its acknowledgements keep the reviver behind. The check points
of these receipts must not take the broker over its memory limit."""
from kit import *

DAY = 86_400_000
server, _, mallory, _ = tenants(memoryLimitMiB=128)
with server:
    eve = server.user("eve", [("Topic:Mine", "Sub"), ("Group:Mine*", "Sub")])
    for _ in range(40):
        mallory.message("Mine")
    item = dict(c="MineG", t="Mine", r="0", so=0, q=0, rq=0, pt=now(), it=1000, b="/////w==")
    acks = frame(200151, {}, json.dumps(dict(brokerName="b", acks=[item] * 10_000)).encode(), eve)

    def change(nth):
        receipt = f"{nth} {now()} {DAY} 0 0 {str(nth).ljust(127, 'b')} 0 0"
        fields = dict(consumerGroup=f"Mine{nth}".ljust(1000, "g"), topic="Mine", queueId=0, offset=0, invisibleTime=DAY)
        return frame(200053, dict(fields, extraInfo=receipt), b"", eve).replace(b'"flag":0', b'"flag":2', 1)

    changes, conn = b"".join(map(change, range(80_000))), Conn(user=eve, timeout=100)
    conn.sock.sendall(acks * 100)
    assert all(conn.read()[0]["code"] == 0 for _ in range(100))
    conn.sock.sendall(changes)
    conn.call(46)
    assert until(lambda: metric("rocketmq_pop_revive_lag") < 1000 or server.peak > 128 * MIB, 100)
    verdict(server.peak < 100 * MIB, f"peak {server.peak >> 20} of 128 MiB")
