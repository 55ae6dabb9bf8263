"""A user must not read the offsets of other users' groups, nor the clients that hold their queues."""
from kit import *

s, alice, mallory, sent = tenants()
alice.beat("alice-secret-host@1", groups=[("VictimG", ["Victim"])])
assert alice.call(15, dict(consumerGroup="VictimG", topic="Victim", queueId=0, commitOffset=1)).code == 0
lock = dict(consumerGroup="VictimG", clientId="alice-secret-host@1", mqSet=[dict(topic="Victim", brokerName="b", queueId=0)])
print("alice locks:", alice.call(41, {}, json.dumps(lock).encode()))
asked = mallory.call(14, dict(consumerGroup="VictimG", topic="Victim", queueId=0))
members = mallory.call(38, dict(consumerGroup="VictimG"))
print("asked for one offset:", asked, "\nasked for the clients:", members)
offsets = mallory.call(43)
print("43:", offsets.body.decode())
verdict(b"VictimG" not in offsets.body and b"alice-secret-host" not in members.body)
