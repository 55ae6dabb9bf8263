"""No group may skip messages because it has read messages that were not on the disk.

The disk stalls while messages are sent. Groups read them and commit their offsets. After a power
cut, new messages get these offsets and are acknowledged. Each group must receive all of them, no
matter what its consumer remembers:
- Offline: its consumer starts after the new messages were sent;
- Light: the same in a light queue;
- Online: its consumer starts before they are sent;
- Moved: its consumer continues at the offset that it has in memory, like the official Java client,
  and the queue is still shorter than that;
- Passed: the same, but the queue is already longer;
- Said: its consumer commits the offset that it has in memory, and another consumer continues.
MODE=async: messages from before the cut may be lost, but later ones must not be skipped."""

from lab import *

OLD, NEW = 5, 8
LIGHT = "%LMQ%Light"
TOPICS = ("Offline", LIGHT, "Online", "Moved", "Passed", "Said")
verdict = Verdict()
namesrv()
broker = Broker(
    stalls=True,
    flushCommitLogLeastPages=0,
    flushConsumerOffsetInterval=200,
    syncFlushTimeout=2000,
    pauseAfterLossMillis=4000,
    enableLmq="true",
    enableMultiDispatch="true",
).start()


def send(client, topic, *bodies):
    for body in bodies:
        if topic == LIGHT:
            client.send("Parent", body, props={"INNER_MULTI_DISPATCH": LIGHT, "KEYS": "key"})
        else:
            client.send(topic, body, props={"KEYS": "key"})


def unanswered(topic):
    try:
        send(broker.client(timeout=60), topic, "lost")
    except (Gone, Refused):
        pass


def commit(topic, offset):
    try:
        broker.client(timeout=60).commit(topic, offset)
    except (Gone, Refused):
        pass


client = broker.client()
for topic in ("Parent", *TOPICS):
    if topic != LIGHT:
        client.make_topic(topic)
for topic in TOPICS:
    send(client, topic, "durable")
verdict.say(until(lambda: client.found("Offline", "key") == 1), "a query finds a message by its key")
time.sleep(1)  # ASYNC_FLUSH has written everything by then.
broker.stall()
for topic in TOPICS:
    for _ in range(OLD):
        if MODE == "async":
            send(client, topic, "lost")
        else:
            threading.Thread(target=unanswered, args=(topic,), daemon=True).start()
time.sleep(1)
# The group, which its first pull creates, must not wait for the log.
remembered = {}
for topic in TOPICS:
    offset = 0
    for _ in range(OLD + 5):
        offset = client.pull(topic, 0, offset)[1]
    # With SYNC_FLUSH the commit gets no success, because the log cannot be flushed.
    threading.Thread(target=commit, args=(topic, offset), daemon=True).start()
    remembered[topic] = offset
if MODE == "sync":
    verdict.say(
        max(remembered.values()) == 1,
        "nobody reads what is not on the disk",
        f"on the disk up to 1, read up to {remembered}",
    )
    # A new consumer that starts at the end must not skip messages after the cut.
    verdict.say(
        client.max_offset("Offline") == 1,
        "nobody is told of a later end",
        client.max_offset("Offline"),
    )
    verdict.say(
        client.found("Offline", "key") == 1, "no query finds more", client.found("Offline", "key")
    )
time.sleep(1)  # Time for the broker to save the offsets, if it does.
if MODE == "sync":
    code = 0
    try:
        client.send("Parent", "late")
    except Refused as refusal:
        code = refusal.code
    verdict.say(code == 10, "a send gets FLUSH_DISK_TIMEOUT while saving offsets hangs", code)
broker.lose_power()

client = broker.client()
print(
    {
        topic: dict(end=client.max_offset(topic), committed=client.committed(topic))
        for topic in TOPICS
    }
)
new = [f"new{n}" for n in range(NEW)]
online = broker.client()
online_at = online.pull("Online", 0, online.committed("Online") or 0)[1]
for topic in ("Offline", LIGHT, "Online", "Passed"):
    send(client, topic, *new)
send(client, "Moved", *new[:2])
got, offsets = {topic: [] for topic in TOPICS}, {"Online": online_at}
for topic in ("Moved", "Passed"):
    # The client uses the next offset that the broker returns.
    _, offsets[topic], _, found = client.pull(topic, 0, remembered[topic])
    got[topic] = [m.body.decode() for m in found]
send(client, "Moved", *new[2:])
client.commit("Said", remembered["Said"], good=None)
send(client, "Said", *new)
for topic in TOPICS:
    reader = online if topic == "Online" else client
    got[topic] += reader.consume(topic, new, seconds=10, offset=offsets.get(topic))
for topic in TOPICS:
    verdict.all_there(
        new, got[topic], f"what is acknowledged after the cut reaches the group: {topic}"
    )
verdict.end()
