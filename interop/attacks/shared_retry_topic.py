"""ann pops the topic `eu` with the group `pay`, and mal pulls with the group `pay_eu`. Both have the retry
topic %RETRY%pay_eu. Each must get only the own messages from it, and mal must not change it."""
from kit import *

RETRY = "%RETRY%pay_eu"
s = Server(auth=True)
admin = Conn(user=ADMIN)
assert all(a.code == 0 for a in (admin.topic("eu", 1), admin.topic("Mine", 1), admin.group("pay"), admin.group("pay_eu")))
ann = Conn(user=s.user("ann", [("Topic:eu", "Pub,Sub"), ("Group:pay", "Sub")]))
mal = Conn(user=s.user("mal", [("Topic:Mine", "Pub,Sub"), ("Group:pay_eu", "All")]))
bodies = lambda answer: {record[1] for record in records(answer.body)}
stored = lambda: records(admin.pull("tools", RETRY).body)
peek = lambda user, group, topic: user.call(200052, dict(consumerGroup=group, topic=topic, queueId=-1, maxMsgNums=32))
pop = lambda user, group, topic, ms=600_000: user.call(200050, dict(
    consumerGroup=group, topic=topic, queueId=-1, maxMsgNums=32, invisibleTime=ms, pollTime=0, bornTime=0, initMode=0))

ann.message("eu", SECRET, "KEYS\x01k\x02")
assert until(lambda: pop(ann, "pay", "eu", 1).body) and until(stored)
# A receipt that mal has made up, for ann's message.
assert mal.call(200053, dict(consumerGroup="pay_eu", topic=RETRY, queueId=0, offset=0, invisibleTime=1,
                             extraInfo=f"0 {now()} 1 0 0 b 0 0")).code == 0
for properties in ("KEYS\x01k\x02", "ORIGIN_GROUP\x01pay\x02"):
    mal.message(RETRY, b"mal", properties)
    mal.message(RETRY, b"mal", properties, code=324)
    sent = mal.message("Mine", b"mal", properties)
    assert until(lambda: mal.call(36, dict(group="pay_eu", offset=physical(sent), delayLevel=1)).code == 0)
assert until(lambda: len(stored()) >= 7), stored()
assert until(lambda: len(stored()) > 7 or "belongs to another group" in s.log())
by_key = lambda: bodies(mal.call(12, dict(topic=RETRY, key="k", maxNum=32, beginTimestamp=0, endTimestamp=now() + 9999)))
of_mal = [until(by_key), *map(bodies, (mal.pull("pay_eu", RETRY), peek(mal, "pay_eu", RETRY), pop(mal, "pay_eu", RETRY)))]
changes = [mal.topic(RETRY, 2).code, mal.call(215, dict(topic=RETRY)).code]
of_ann = [bodies(read(ann, "pay", "eu")) for read in (peek, pop)]
verdict(of_mal == [{b"mal"}] * 4 and of_ann == [{SECRET}] * 2 and changes == [16, 16],
        f"mal gets {of_mal}", f"ann gets {of_ann}", f"mal changes and deletes the topic: {changes}")
