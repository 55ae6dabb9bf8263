"""Ordered pops over power cuts. The group must get every message, and none before an earlier
message is acknowledged. CUTS (3), MODE=sync or async."""

from lab import *

cuts, verdict = int(os.environ.get("CUTS", "3")), Verdict()
namesrv()
broker = Broker(flushConsumerOffsetInterval=200).start()
client = broker.client()
client.make_topic("Fifo", attributes="+message.type=FIFO")
client.make_group("G", consumeMessageOrderly=True)
sent, acked, wrong = [], set(), []


def produce(stop):
    client = broker.client(timeout=3)
    while not stop.is_set():
        try:
            offset = client.send("Fifo", f"{len(sent)}")[1]
            sent.append((offset, f"{len(sent)}"))
        except (Gone, Refused):
            break
        time.sleep(0.002)


def consume(seconds, wanted=()):
    client, end, at = broker.client(timeout=3), time.time() + seconds, -1
    while time.time() < end and not (wanted and set(wanted) <= acked):
        try:
            found = client.pop("Fifo", most=8, invisible_ms=1000, ordered=True)
            for m in found:
                # After a cut, earlier messages may come again, but then all messages after them
                # must come, too.
                if at >= 0 and m.offset > at + 1:
                    wrong.append((at, m.offset))
                # An acknowledgement may count although the cut takes its answer.
                acked.add(m.body.decode())
                client.ack(m, "Fifo")
                at = m.offset
            if not found:
                time.sleep(0.02)
        except (Gone, Refused):
            return


for cut in range(cuts):
    stop = threading.Event()
    threads = [
        threading.Thread(target=produce, args=(stop,)),
        threading.Thread(target=consume, args=(30,)),
    ]
    for thread in threads:
        thread.start()
    time.sleep(2 + cut / 2)
    cut_at = len(sent)
    cut_power(broker)
    stop.set()
    for thread in threads:
        thread.join()
    broker.start()
there = {(m.offset, m.body.decode()) for m in broker.client().drain("Fifo")}
lost = [message for message in sent if message not in there]
if MODE == "sync":
    verdict.say(
        not lost,
        "everything acknowledged to the producer is there",
        f"{len(lost)} of {len(sent)} lost",
    )
bodies = [body for _, body in sorted(there)]
consume(15, bodies)
verdict.all_there(bodies, acked, "the group gets every message")
verdict.say(not wrong, "none comes before an earlier one", wrong[:5])
verdict.end()
