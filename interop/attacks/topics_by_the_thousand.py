"""Sends messages to thousands of new topics, which the first send creates by default. The cost of a
topic must not grow with their number, and other clients must not wait."""
from kit import *

COUNT = int(os.environ.get("COUNT", "6000"))
server = Server()
with server:
    Conn().topic("Probe")
    probe, conns = Probe(), [Conn(timeout=60) for _ in range(8)]
    time.sleep(0.5)
    first, last, begun = 0, 0, time.time()
    for i in range(0, COUNT, 8):
        t = time.time()
        opaques = [c.send(310, dict(a="P", b=f"auto{i + n}", c="TBW102", d=8, e=0, f=0, g=now(), h=0, i="", j=0), b"x")
                   for n, c in enumerate(conns)]
        codes = [c.answer(o).code for c, o in zip(conns, opaques)]
        t = time.time() - t
        first, last = (first + t if i < 400 else first), (last + t if i >= COUNT - 400 else last)
    took, seen = time.time() - begun, probe.end()
    blocks = sum(os.stat(os.path.join(f, n)).st_blocks * 512 for f, _, ns in os.walk(server.path("store")) for n in ns
                 if "commitlog" not in f)
    verdict(codes == [0] * 8 and last < 10 * max(first, 0.1) and seen["worst"] < WAIT_MS_MAX,
            f"{COUNT} topics in {took:.1f} s; 400 of them took {first:.2f} s at first, {last:.2f} s at the end",
            f"{server.rss() // MIB} MiB of memory, {blocks // MIB} MiB of files beside the log",
            f"another sender meanwhile: {seen}")
