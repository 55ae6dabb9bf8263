"""After an ordered pop with the invisible time 0, other ordered pops wait for its queue. They must not use
the processor while they wait."""
from kit import *

server, alice, mallory, _ = tenants()
with server:
    pop = lambda invisible, poll: dict(consumerGroup="MineG", topic="Mine", queueId=-1, maxMsgNums=1, order="true",
                                       invisibleTime=invisible, pollTime=poll, bornTime=0, initMode=0)
    mallory.message("Mine")
    assert until(lambda: mallory.call(200050, pop(0, 0)).code == 0)
    conns = [Conn(user=mallory.user) for _ in range(4)]
    for conn in conns * 200:
        conn.send(200050, pop(10**8, 10**8))
    for conn in conns:
        conn.call(45)
    before, probe = server.cpu(), Probe("Victim", alice.user, pause=.05)
    time.sleep(3)
    used = server.cpu() - before
    verdict(used < .25, f"processor in 3 s: {used:.2f} s", f"alice: {probe.end()}")
