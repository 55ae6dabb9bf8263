"""Power cuts under load: CUTS (5) of them, MODE=sync or async, FS=ext4 or xfs, SEED.

Producers, consumers, timers, delays, transactions, pops, new topics, groups and users continue over
all cuts, like official clients. A consumer continues at the offset that it has in memory, or starts
again at the committed one. In the end, every acknowledged message must exist once and at its
offset, and each group must have received it. With ASYNC_FLUSH, messages that were acknowledged
within WINDOW_MS (1000) before a cut may be lost."""

import random
from collections import Counter, defaultdict

from lab import *

cuts, seed = int(os.environ.get("CUTS", "5")), int(os.environ.get("SEED", "1"))
window = int(os.environ.get("WINDOW_MS", "1000")) / 1000 if MODE == "async" else -1
OFFSETS_BACK_S = 6  # flushConsumerOffsetInterval is 5 s.
QUEUES = 4
dice, verdict = random.Random(seed), Verdict()
namesrv()
broker = Broker(
    mib=256 * cuts + 1024,
    timerWheelEnable="true",
    transactionTimeOut=2000,
    transactionCheckInterval=2000,
    mappedFileSizeCommitLog=64 << 20,
).start()
admin = broker.client()
for topic, queues in dict(Pull=QUEUES, Pop=2, Timer=1, Delay=1, Transaction=1).items():
    admin.make_topic(topic, queues)
admin.make_group("G")
acked = defaultdict(dict)  # topic -> body -> (queue, offset, time)
got = defaultdict(Counter)  # topic -> body -> number of deliveries
decisions, rolled_back = {}, set()
made = []  # (what, name, time)
power, back = Cuts(), []  # back: the age in seconds of the oldest commit that a cut has undone
stop = threading.Event()


def note(topic, body, queue=0, offset=None):
    acked[topic][body] = (queue, offset, time.time())


def produce(topic, queues):
    def job(client, number):
        queue, body = number % queues, f"{threading.get_ident()}-{number}"
        note(topic, body, queue, client.send(topic, body, queue)[1])
        time.sleep(0.003)

    return job


def consume(queues):
    at, commits = {}, {queue: [] for queue in queues}

    def job(client, number):
        if number == 0:  # The connection works again.
            for queue in queues:
                known = client.committed("Pull", queue) or 0
                later = [when for when, offset in commits[queue] if offset > known]
                if later and power.moments:
                    back.append(power.moments[-1][0] - later[0])
                commits[queue].clear()
                if random.random() < 0.5:
                    at[queue] = known
        for queue in queues:
            _, following, _, found = client.pull("Pull", queue, at.get(queue, 0))
            got["Pull"].update(m.body.decode() for m in found)
            if following != at.get(queue):
                at[queue] = following
                client.commit("Pull", following, queue=queue)
                commits[queue].append((time.time(), following))
        time.sleep(0.005)

    return job


def pop(client, number):
    for m in client.pop("Pop", invisible_ms=3000):
        if random.random() < 0.9:
            got["Pop"][m.body.decode()] += 1
            client.ack(m, "Pop")
    time.sleep(0.01)


def wait_for_time(client, number):
    body, due = (
        f"{threading.get_ident()}-{number}",
        int(time.time() * 1000) + random.randrange(500, 8000),
    )
    client.send("Timer", body, props={"TIMER_DELIVER_MS": due})
    note("Timer", body)
    client.send("Delay", body, props={"DELAY": random.choice("123")})
    note("Delay", body)
    time.sleep(0.01)


def transact(client, number):
    body, how = f"{threading.get_ident()}-{number}", random.choice([COMMIT, COMMIT, ROLLBACK])
    # The decision comes first, because the broker may ask for it before a late answer is here.
    key = f"{number:032X}"
    decisions[key] = how
    half = client.half("Transaction", body, key=key)
    if how == ROLLBACK:
        rolled_back.add(body)
    client.end(half, how)
    if how == COMMIT:
        note("Transaction", body)
    time.sleep(0.01)


def make(client, number):
    what, name = ("topic", "group", "user")[number % 3], f"made{number}"
    getattr(client, f"make_{what}")(name)
    made.append((what, name, time.time()))
    time.sleep(0.02)


def work(job):
    while not stop.is_set():
        client, number = broker.client(timeout=5), 0
        try:
            while not stop.is_set():
                job(client, number)
                number += 1
        except (Gone, Refused):
            client.close()
            time.sleep(0.02)


numbers = iter(range(1 << 60))


def numbered(job):
    """The request has a number that no other request has."""
    return lambda client, number: job(client, next(numbers))


jobs = [numbered(produce("Pull", QUEUES))] * 3 + [consume([0, 1]), consume([2, 3])]
jobs += [
    numbered(produce("Pop", 2)),
    pop,
    numbered(wait_for_time),
    numbered(transact),
    numbered(make),
]
# Without a producer that answers, the broker gives up a transaction after several questions.
jobs += [lambda client, number: client.answer_checks(decisions, 1)]
threads = [threading.Thread(target=work, args=(job,), daemon=True) for job in jobs]
for thread in threads:
    thread.start()
longest = 0
for cut in range(cuts):
    time.sleep(dice.uniform(1.5, 7))
    power.cut(broker)
    longest = max(longest, time.time() - power.moments[-1][1])
time.sleep(1)
stop.set()
for thread in threads:
    thread.join(20)

client, there = broker.client(), defaultdict(set)
client.wait_for_pause()
for queue in range(QUEUES):
    found = client.drain("Pull", queue)
    offsets = [m.offset for m in found]
    verdict.say(
        offsets == list(range(len(offsets))),
        f"queue {queue} has no holes",
        f"{len(offsets)} messages",
    )
    there["Pull"] |= {(queue, m.offset, m.body.decode()) for m in found}
for queue in range(2):
    there["Pop"] |= {(queue, m.offset, m.body.decode()) for m in client.drain("Pop", queue)}


for topic in ("Pull", "Pop"):
    lost = {
        body: power.age(when)
        for body, (queue, offset, when) in acked[topic].items()
        if (queue, offset, body) not in there[topic]
    }
    verdict.say(
        max(lost.values(), default=-1) <= window,
        f"everything acknowledged is there: {topic}",
        f"{len(lost)} of {len(acked[topic])} lost, the oldest {max(lost.values(), default=0):.2f} s before",
    )
# Consumers that start at the committed offsets must receive every message.
bodies = {topic: {body for *_, body in messages} for topic, messages in there.items()}
for queue in range(QUEUES):
    got["Pull"].update(client.consume("Pull", ["?"], queue=queue, seconds=1.5))
got["Pop"].update(client.pop_all("Pop", bodies["Pop"] - set(got["Pop"]), seconds=30))
for topic in ("Pull", "Pop"):
    verdict.all_there(
        bodies[topic], got[topic], f"the group gets everything that is there: {topic}"
    )


def missing(topic):
    found = set(client.bodies(topic))
    return [
        body
        for body, (*_, when) in acked[topic].items()
        if body not in found and power.age(when) > window
    ]


until(lambda: not missing("Timer") and not missing("Delay"), 20, 1)
for _ in range(5):
    if not missing("Transaction"):
        break
    broker.client().answer_checks(decisions, 3)
for topic in ("Timer", "Delay", "Transaction"):
    gone, found = missing(topic), Counter(client.bodies(topic))
    twice = sum(1 for count in found.values() if count > 1)
    for body in gone[:3]:
        when = acked[topic][body][-1]
        print(f"{body} was acknowledged at {when}; cuts and starts: {power.moments}")
        print(broker.output())
    verdict.say(
        acked[topic] and not gone,
        f"everything acknowledged comes: {topic}",
        f"{len(gone)} of {len(acked[topic])} missing {gone[:3]}, {twice} came twice",
    )
verdict.say(rolled_back and not rolled_back & set(found), "what was rolled back never comes")
gone = [
    what
    for what, name, when in made
    if power.age(when) > window and not getattr(client, f"{what}_exists")(name)
]
verdict.say(
    made and not gone,
    "topics, groups and users are there",
    f"{len(gone)} of {len(made)} gone {dict(Counter(gone))}",
)
verdict.say(
    max(back, default=0) < OFFSETS_BACK_S,
    "committed offsets go back by the save interval at most",
    f"{max(back, default=0):.1f} s",
)
print(f"{cuts} cuts, {sum(map(len, acked.values()))} acknowledged, longest start {longest:.1f} s")
verdict.end()
