"""A delayed message of eve's deleted topic leaves a file of a normal queue. She creates the topic again with
batch queues, and deletes it while further delayed messages arrive. alice's sends must still work."""
from kit import *
server, alice, _, _ = tenants(messageDelayLevel="1s")
with server:
    eve = Conn(user=server.user("eve", [("Topic:E*", "Create,Delete,Pub")]), timeout=60)
    later = lambda: eve.message("E", b"x", "DELAY\x011\x02")
    delete = lambda topic: eve.call(215, dict(topic=topic))
    def checkpoint():
        assert eve.topic("E2").code == 0 and eve.message("E2").code == 0
        delete("E2")
    assert eve.topic("E").code == 0 and later().code == 0 and delete("E").code == 0
    time.sleep(1.5)
    checkpoint()
    for attempt in range(1, 3):
        assert eve.topic("E", 64, attributes="+queue.type=BatchCQ").code == 0
        for queue in range(64):
            assert eve.message("E", queue=queue).code == 0
        checkpoint()
        begun = time.time()
        while time.time() < begun + .9:
            assert later().code == 0
        time.sleep(.4)
        delete("E")
        time.sleep(1)
        try: checkpoint()
        except AssertionError: pass
        got = alice.message("Victim")
        if got.code: break
    verdict(got.code == 0, f"attempt {attempt}: alice's send: {got}", *[l[:300] for l in server.log().splitlines() if "no more writes" in l])
