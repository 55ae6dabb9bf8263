"""mal may create topics `Mine-*`. He creates 30,000 with one request (18). Do name servers still learn of ann's new topics,
also after a restart?"""
from kit import *
s = Server(auth=True, rss_max=2500 * MIB)
mal = Conn(user=s.user("mal", [("Topic:Mine-*", "Create,Pub")]), timeout=100)
ann = s.user("ann", [("Topic:ann-*", "Create,Pub,Sub"), ("Group:G", "Sub")])
def route(topic, seconds=60):
    c = Conn(NAMESRV, timeout=20)
    for _ in range(seconds * 4):
        x = c.call(105, dict(topic=topic))
        if x.code == 0: return True
        time.sleep(.25)
    return x
told = [f"before: {Conn(user=ann).topic('ann-1').code} {route('ann-1')}"]
N = int(os.environ.get("N", "60000"))
for part in range(1):
    names = [f"Mine-{'x' * 111}{part:02}{i:06}" for i in range(30000)]
    l = dict(topicConfigList=[dict(topicName=n, readQueueNums=1, writeQueueNums=1, perm=6, attributes={"+message.type": "TRANSACTION", "+queue.type": "SimpleCQ", "+cleanup.policy": "COMPACTION", "+reserve.time": "0000000000000000072", "+lite.topic.expiration": "43200"}) for n in names])
    t = time.time(); x = mal.call(18, {}, json.dumps(l).encode()); told.append(f"{len(names)} topics: {x} {time.time() - t:.1f} s")
made = Conn(user=ann, timeout=60).topic("ann-2")
after = route("ann-2"); told.append(f"a new topic: {made}, route {after}")
s.stop("broker"); s.start_broker()
again = route("ann-1"); told.append(f"ann's old topic after a restart: {again}")
told.append(f"alive {s.alive()}, rss {s.rss()>>20} MiB, peak {s.peak>>20}")
told += [l[:300] for l in s.log().splitlines() if "WARN" in l or "ERROR" in l][-4:]
verdict(after is True and again is True, *told)
