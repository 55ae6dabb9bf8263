"""A thief has the password of a user who may delete a topic. He asks for some long answers, and for the deletion behind them, and does not
read. The administrator deletes that user. Later the thief reads his answers. The topic must stay."""
from kit import *
server, alice, _, _ = tenants()
with server:
    thief = server.user("stolen", [("Topic:Victim", "Get,Delete")])
    big = alice.message("Victim", bytes(3 * MIB))
    time.sleep(.5)
    conn = Conn(timeout=30)
    conn.sock.sendall(frame(33, dict(topic="Victim", offset=physical(big)), user=thief) * 100 + frame(215, dict(topic="Victim"), user=thief, opaque=2))
    time.sleep(1)
    admin = Conn(user=ADMIN)
    assert admin.call(3003, dict(username="stolen")).code == 0
    assert Conn(user=thief).call(30, dict(topic="Victim", queueId=0)).code != 0
    before = alice.pull("VictimG", "Victim").code
    got = conn.answer(2)
    after = alice.pull("VictimG", "Victim")
    verdict(before == 0 and after.code == 0, f"after the user's deletion alice's pull has the code {before}", f"the thief reads, and gets {got}", f"alice's pull now: {after}",
            *[l[:200] for l in server.log().splitlines() if "changed by request" in l][-2:])
