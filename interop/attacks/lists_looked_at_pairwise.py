"""Bodies with very many names. The server must refuse them without comparing each name with all others."""
from kit import *

COUNT = int(os.environ.get("COUNT", "50000"))
server, alice, mallory, _ = tenants()
with server:
    lock = json.dumps(dict(consumerGroup="MineG", clientId="c", mqSet=[
        dict(topic=f"t{i:07}", brokerName="b", queueId=0) for i in range(COUNT)])).encode()
    acks = json.dumps(dict(brokerName="b", acks=[
        {"c": f"g{i:07}", "t": f"t{i:07}", "r": "0", "so": 0, "q": 0, "rq": 0, "pt": 0, "it": 0, "b": ""}
        for i in range(COUNT)])).encode()
    probe, told, took = Probe("Victim", alice.user), [], []
    time.sleep(0.5)
    cpu = server.cpu()
    for name, code, body in (("lock", 41, lock), ("acknowledge", 200151, acks)):
        begun = time.time()
        conns = [Conn(user=mallory.user, timeout=120) for _ in range(2)]
        for conn in conns:
            conn.send(code, {}, body)
        for conn in conns:
            told.append(f"{name}, {len(body)} bytes: {conn.answer(1)}")
        took.append(time.time() - begun)
    seen = probe.end()
    cpu = server.cpu() - cpu
    verdict(cpu < 4 and seen["worst"] < WAIT_MS_MAX, *told,
            f"seconds until answered, two at a time: {[round(t, 1) for t in took]}; of processor time: {cpu:.1f}", f"another sender meanwhile: {seen}")
