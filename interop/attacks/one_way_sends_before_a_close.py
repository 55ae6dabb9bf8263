"""Producers send one-way messages to new topics, and close their connections at once. These sends wait for a
thread, and all must be stored."""
from kit import *
server = Server(memoryLimitMiB=2048)
with server:
    admin, topics = Conn(timeout=60), []
    for n, producer in enumerate([Conn() for _ in range(4)]):
        own = [f"T{n}_{i}" for i in range(30)]
        sends = [frame(310, dict(a="P", b=topic, c="TBW102", d=4, e=0, f=0, g=now(), h=0, i="", j=0, k="false", m="false"), b"x") for topic in own]
        producer.sock.sendall(b"".join(send.replace(b'"flag":0', b'"flag":2') for send in sends))
        producer.close()
        topics += own
    lost = lambda: [topic for topic in topics if admin.call(30, dict(topic=topic, queueId=0)).fields.get("offset") != "1"]
    verdict(until(lambda: not lost(), 20), f"{len(lost())} of {len(topics)} messages are lost")
