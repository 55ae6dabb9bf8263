"""mallory acknowledges very many messages with invented receipts from before the broker's start. alice's
popped message must still come again after its invisible time, and her delayed message must arrive."""
from kit import *
BATCHES = 30
server, alice, mallory, _ = tenants(memoryLimitMiB=2048, messageDelayLevel="1s 5s")
with server:
    assert mallory.message("Mine").code == 0
    mallory.sock.settimeout(120); alice.sock.settimeout(120)
    time.sleep(.5)
    base, begun = now() - 3600_000, time.time()
    for b in range(BATCHES):
        acks = [dict(b="AQ==", c="MineG", it=86400_000, pt=base + b * 5000 + i, q=0, r="0", rq=0, so=0, t="Mine") for i in range(5000)]
        got = mallory.call(200151, {}, json.dumps(dict(brokerName="b", acks=acks)).encode())
        assert got.code == 0, got
    print(f"{BATCHES} requests with 5,000 acknowledgements in {time.time() - begun:.1f} s; mallory leaves")
    mallory.close()
    pop = lambda: alice.call(200050, dict(consumerGroup="VictimG", topic="Victim", queueId=-1, maxMsgNums=1, invisibleTime=1000, pollTime=0, bornTime=now(), initMode=0))
    assert pop().code == 0
    assert alice.message("Victim", b"later", "DELAY\x011\x02", queue=1).code == 0
    begun, seen = time.time(), {}
    def both():
        if "delayed" not in seen and alice.pull("VictimG", "Victim", queue=1).code == 0: seen["delayed"] = round(time.time() - begun, 1)
        if "retry" not in seen and any(r.body == SECRET for r in records(pop().body)): seen["retry"] = round(time.time() - begun, 1)
        return len(seen) == 2
    ok = until(both, 90)
    verdict(ok and time.time() - begun < WAIT_MS_MAX / 1000, f"seconds until alice has her messages, which are due after 1 s: {seen} (waited {time.time() - begun:.0f} s)")
