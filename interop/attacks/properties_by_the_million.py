"""A message with very many small properties must be refused at once, because properties have 32,767
bytes at most."""
from kit import *

COUNT = int(os.environ.get("COUNT", "30000"))
server = Server()
with server:
    Conn().topic("Probe"); Conn().topic("T")
    pairs = "".join(f"{i:x}\x01v\x02" for i in range(COUNT)) + "MSG_REGION\x01x\x02"
    probe, told, took = Probe(), [], []
    time.sleep(0.5)
    cpu = server.cpu()
    for code in (310, 324):
        begun = time.time()
        conns = [Conn(timeout=60) for _ in range(2)]
        for conn in conns:
            conn.send(code, dict(a="P", b="T", c="TBW102", d=4, e=0, f=0, g=now(), h=0, i=pairs, j=0)
                      if code == 310 else dict(producerGroup="P", topic="T", defaultTopic="TBW102",
                      defaultTopicQueueNums=4, queueId=0, sysFlag=0, bornTimestamp=now(), flag=0, properties=pairs),
                      b"x")
        for conn in conns:
            try:
                told.append(f"{code}: {conn.answer(1)}")
            except OSError as error:
                told.append(f"{code}: {error!r}")
        took.append(time.time() - begun)
    seen = probe.end()
    cpu = server.cpu() - cpu
    verdict(cpu < 2 and seen["worst"] < WAIT_MS_MAX, f"{len(pairs)} bytes of {COUNT} pairs", *told,
            f"seconds until answered, two at a time: {[round(t, 1) for t in took]}; of processor time: {cpu:.1f}", f"another sender meanwhile: {seen}")
