#!/usr/bin/env python3
"""Measures a broker whose object store is as far away as a cloud, and has the objects of ten years. The server is
MinIO, and a gateway adds HTTPS, the delays and the old names. Prints a table, and exits with 1 if a figure misses its limit.

COPY_SECONDS   the time of the load (default: 180)
"""

import itertools
import json
import os
import random
import subprocess
import sys
import time
import uuid

from kit import EXPIRE_AT_ONCE, Broker, Site, wait
import long_history
from harness.client import Connection, frame, frame_of, now
from long_history import FILE, SEGMENT

LATENCY_S, CONNECTION_RATE = 0.1, 80_000_000
COPY_RATE, COPY_SECONDS = 60_000_000, int(os.environ.get("COPY_SECONDS", 180))
BODY_LEN, SENDS_IN_FLIGHT = 16_000, 32
misses, numbers = [], itertools.count()


def row(what, measured, limit, is_met):
    print(f"| {what} | {measured} | {limit} | {'yes' if is_met else '**no**'} |", flush=True)
    misses.extend([] if is_met else [what])


def log_end(broker):
    return int(broker.runtime()["commitLogMaxOffset"])


def send_all(link, topic, bodies):
    fields = dict(a="P", b=topic, c="TBW102", d=1, e=0, f=0, g=now(), h=0, j=0)
    # One header for all and one write, because this load shares the processors with the broker.
    head = frame(310, {**fields, "i": "UNIQ_KEY\x017F000001ABCD18B4AAC2%012X\x02"})[8:]
    link.sock.sendall(b"".join(frame_of(head % next(numbers), body) for body in bodies))
    codes = {link.read()[0]["code"] for _ in bodies}
    assert codes == {0}, codes


def copy(broker):
    """Sends bodies that do not shrink, and one small message for each segment."""
    link, noise, first = Connection(broker.port, timeout=60), os.urandom(64 << 20), log_end(broker)
    began, sent, next_look, behind_ms = time.monotonic(), 0, 0, 0
    # A little more than the limit, because the last objects are still on their way at the end.
    while (seconds := time.monotonic() - began) < COPY_SECONDS:
        time.sleep(max(0, sent / (1.03 * COPY_RATE) - seconds))
        starts = [(sent + nth * BODY_LEN) % (len(noise) - BODY_LEN) for nth in range(SENDS_IN_FLIGHT)]
        send_all(link, "large", [noise[at:at + BODY_LEN] for at in starts])
        before, sent = sent, sent + SENDS_IN_FLIGHT * BODY_LEN
        if sent // SEGMENT > before // SEGMENT:
            send_all(link, "rare", [bytes(200)])
        if seconds >= next_look:
            next_look, behind_ms = seconds + 1, max(behind_ms, broker.state()["behindMillis"])
    rate = (log_end(broker) - broker.state()["behindBytes"] - first) / (time.monotonic() - began)
    row("copy", f"{rate / 1e6:.1f} MB/s for {COPY_SECONDS} s, at most {behind_ms / 1000:.1f} s behind",
        "60 MB/s, 60 s behind", rate >= COPY_RATE and behind_ms <= 60_000)


def start(site, broker):
    broker.kill()
    site.gateway.requests.clear()
    began = time.monotonic()
    broker.start()
    wait("the end of the copy", lambda: broker.state()["behindBytes"] < FILE // 2)
    broker.call(32, topic="large", queueId=0)
    seconds, requests = time.monotonic() - began, len(site.gateway.requests)
    row("start, up to the first old message", f"{seconds:.1f} s, {requests} requests", "10 s, 200 requests", seconds < 10 and requests < 200)


def plan(site, broker):
    broker.stop()
    site.gateway.requests.clear()
    began = time.monotonic()
    # The command refuses the full folder after it has printed its plan.
    output = broker.backup("restore", "--read-only", status=2)
    assert "restores generation" in output and "is not empty" in output, output
    seconds, requests = time.monotonic() - began, len(site.gateway.requests)
    row("plan of a restore", f"{seconds:.1f} s, {requests} requests", "10 s, 200 requests", seconds < 10 and requests < 200)


def consume(broker, topic, count):
    """One consumer with one pull at a time, on an empty cache."""
    broker.restart()
    wait("the end of the copy", lambda: broker.state()["behindBytes"] == 0)
    words = f"bench consume --json -b 127.0.0.1:{broker.port} -t {topic} --queues 1 -i 1 -w 0 --count {count}"
    return json.loads(broker.tool(*words.split(), stderr=subprocess.DEVNULL).communicate()[0])


def order():
    items = [dict(sku=f"SKU-{random.randrange(10**6)}", quantity=random.randrange(9), price=round(random.random() * 100, 2))
             for _ in range(random.randrange(2, 9))]
    address = dict(city=random.choice(["Berlin", "Hangzhou", "Lyon"]), street=f"Main Street {random.randrange(999)}")
    return json.dumps(dict(orderId=str(uuid.uuid4()), userId=random.randrange(10**8), createdAt=time.time(), currency="EUR",
                           status=random.choice(["CREATED", "PAID", "SHIPPED"]), address=address, items=items)).encode()


def compression(site, broker):
    link, first = Connection(broker.port), log_end(broker)
    while log_end(broker) < first + 3 * SEGMENT:
        for _ in range(100):
            send_all(link, "orders", [order() for _ in range(SENDS_IN_FLIGHT)])
    broker.stop()
    names = [key.rpartition("/")[2].split("-") for key in site.store.keys(".segment")]
    own = [(int(name[5]), int(name[1]) - int(name[0])) for name in names if int(name[0]) >= first]
    share = sum(it[0] for it in own) / sum(it[1] for it in own)
    row("bytes in the bucket for JSON bodies", f"{share:.2f} of the log", "0.33", share <= 1 / 3)
    broker.start()


def main():
    # A cloud needs no processor of the broker's machine. So MinIO computes neither MD5 nor SHA-256 of the content.
    site = Site(options=["--no-compat"])
    site.gateway.signs = True
    site.use_tls()
    broker = Broker(site, 0, dict(mappedFileSizeCommitLog=FILE, **EXPIRE_AT_ONCE))
    long_history.begin(site, broker)
    site.gateway.latency, site.gateway.rate = LATENCY_S, CONNECTION_RATE
    print("| with 100 ms for each request, and 80 MB/s for each connection | measured | limit | met |\n|---|---|---|---|")
    compression(site, broker)
    copy(broker)
    wait("deleted files", lambda: broker.log_start() + 2 * FILE >= log_end(broker))
    old = (broker.log_start() - long_history.END) * 9 // 10
    assert old > 0, "COPY_SECONDS is too small"
    start(site, broker)
    rate = consume(broker, "large", min(old, FILE) // BODY_LEN)["messagesPerSecond"] * BODY_LEN
    row("one consumer reads one old queue", f"{rate / 1e6:.1f} MB/s", "40 MB/s", rate >= 40e6)
    rate = consume(broker, "rare", old // SEGMENT)["messagesPerSecond"]
    row("a topic with one message in each segment", f"{rate:.0f} messages/s", "50 messages/s", rate >= 50)
    plan(site, broker)
    sys.exit(1 if misses else 0)


if __name__ == "__main__":
    main()
