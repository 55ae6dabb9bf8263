"""With small requests (314), a tenant copies the offsets of a topic with many queues to groups that
do not exist. Memory and files must stay small, and the broker must start again."""
from kit import *
N = int(os.environ.get("COUNT", "1200"))
with Server(auth=True, grpcServerPort=str(PORT+30), rss_max=5000*MIB) as s:
    eve = s.user("eve", [("Topic:Evil*", "Pub,Sub,Get,Create,Update"), ("Group:Evil*", "Sub,Get,Create,Update")]); a = Conn(user=ADMIN)
    c, told = Conn(user=eve, timeout=100), []; c.topic("Evil", 4096); c.group("Evil0"); b = s.rss()
    for o in [c.send(15, dict(consumerGroup="Evil0", topic="Evil", queueId=q, commitOffset=2**63 - 1 - q)) for q in range(4096)]: x = c.answer(o)
    told.append(f"4,096 commits: {x}, +{(s.rss()-b)>>20} MiB"); b, t, sent = s.rss(), time.time(), 0
    for i in range(N): x = c.call(314, dict(srcGroup="Evil0", destGroup=f"Evil_{i}", topic="Evil", offline="true")); sent += 330
    told.append(f"{N} copies, some {sent>>10} KiB: {x}, {time.time()-t:.1f} s, +{(s.rss()-b)>>20} MiB")
    f = s.path("store/config/consumerOffset.json"); time.sleep(6); grown = s.rss() - b; told.append(f"with the file +{grown>>20} MiB")
    c.close()
    t = time.time(); s.stop("broker"); told.append(f"stopped in {time.time()-t:.1f} s, exit {s.procs['broker'].child.poll()}; file {os.path.getsize(f)>>20} MiB"); s.spawn("broker", "broker", "-c", s.conf); up = False
    for _ in range(300):
        if not s.alive(): break
        try: up = Conn(user=ADMIN, timeout=20).call(200, {}, b'{"groupName":"New"}').code == 0; break
        except OSError: time.sleep(.1)
    told.append(f"started again: {up}, exit {s.procs['broker'].child.poll()}: {s.log()[-300:]}")
    told.append(f"memory {s.rss()>>20} MiB")
    verdict(up and grown < 250 * MIB, *told)
