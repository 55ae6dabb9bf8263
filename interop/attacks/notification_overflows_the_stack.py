"""mallory blocks her queue by an ordered pop, lets one ordered notification wait, and sends small messages. Each wakes
the notification, which parks again. The broker must stay alive."""
from kit import *
server, alice, mallory, _ = tenants()
with server:
    assert mallory.message("Mine").code == 0
    time.sleep(.3)
    got = mallory.call(200050, dict(consumerGroup="MineG", topic="Mine", queueId=0, maxMsgNums=1, invisibleTime=3600_000,
                                    pollTime=0, bornTime=now(), initMode=0, order="true", attemptId="a"))
    assert got.code == 0, got
    waiting = Conn(user=mallory.user)
    waiting.send(200054, dict(consumerGroup="MineG", topic="Mine", queueId=0, pollTime=3600_000, bornTime=now(), order="true", attemptId="b"))
    time.sleep(.3)
    sent, begun = 0, time.time()
    try:
        while sent < 2500:
            assert mallory.message("Mine").code == 0
            sent += 1
            time.sleep(.0005)
    except OSError:
        time.sleep(1)
    verdict(server.alive(), f"{sent} messages in {time.time() - begun:.0f} s; alive: {server.alive()}")
