#!/usr/bin/env python3
"""Measures a Raft group and a pair with large tables. Needs a quiet machine and an optimised server:

    SKUA_BIN=target/release/skua interop/figures/large_tables.py [group] [pair]

TOPICS (20,000) is the number of topics, of 8 queues each, and of groups."""

import json
import os
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from harness.client import Connection
from harness.process import SKUA, Process, isolate, temporary_folder, until

TOPICS, PORT, OFFSETS = int(os.environ.get("TOPICS", "20000")), 21000, 640_000
isolate()
ROOT = temporary_folder("figures")


def broker(name, number, **conf):
    port = PORT + 10 * number
    given = dict(brokerName="b", listenPort=port, brokerIP1="127.0.0.1", brokerIP2="127.0.0.1",
                 namesrvAddr=f"127.0.0.1:{PORT}", storePathRootDir=ROOT / name / "store",
                 grpcServerPort=-1, diskMaxUsedSpaceRatio=95, logLevel="warn,skua_broker::broker=info")
    return Process(ROOT / name, name, SKUA, "broker", port=port, conf={**given, **conf})


def must(answer):
    assert answer.code == 0, answer
    return answer


def fill(server):
    client = Connection(server.port, timeout=60)
    for first in range(0, TOPICS, 500):
        numbers = range(first, min(first + 500, TOPICS))
        topics = [dict(topicName=f"topic-{n}", readQueueNums=8, writeQueueNums=8, perm=6,
                       topicFilterType="SINGLE_TAG", attributes={}) for n in numbers]
        must(client.call(18, {}, json.dumps(dict(topicConfigList=topics)).encode()))
        groups = [dict(groupName=f"group-{n}") for n in numbers]
        must(client.call(225, {}, json.dumps(dict(groupConfigList=groups)).encode()))


def sends(server):
    try:
        return Connection(server.port, timeout=3).message("topic-0").code == 0
    except OSError:
        return False


def written(server):
    return int(Path(f"/proc/{server.child.pid}/io").read_text().split("wchar: ")[1].split()[0])


def cpu_seconds(server):
    fields = Path(f"/proc/{server.child.pid}/stat").read_text().rsplit(")")[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def log_end(server):
    return int(json.loads(Connection(server.port).call(28).body)["table"]["commitLogMaxOffset"])


def group():
    peers = ";".join(f"n{n}-127.0.0.1:{PORT + 10 * n + 15}" for n in range(3))
    members = [broker(f"n{n}", n + 1, enableDLegerCommitLog="true", dLegerGroup="b", dLegerPeers=peers,
                      dLegerSelfId=f"n{n}").launch() for n in range(3)]

    def status(member):
        try:
            return json.loads(Connection(member.port, timeout=3).call(770003, dict(action="status")).body)
        except (OSError, ValueError):
            return {}

    leader = lambda: until(lambda: next((m for m in members if status(m).get("role") == "leader"), None))
    promotions = lambda: sum(m.output().count("is the master now") for m in members)
    assert until(lambda: sends(leader()))
    fill(leader())
    for member in members:
        member.child.terminate()
    for member in members:
        member.child.wait()
    before, began = promotions(), time.time()
    for member in members:
        member.launch()
    assert until(lambda: any(map(sends, members)), 120, 0.01)
    took = time.time() - began
    time.sleep(15)
    print(f"group: first send {took:.2f} s after the start; elections in 15 s: {promotions() - before}")
    for _ in range(5):
        old = leader()
        others, end, began = [m for m in members if m is not old], log_end(old), time.time()
        old.kill()
        assert until(lambda: any(map(sends, others)), 120, 0.01)
        took = time.time() - began
        old.start()
        time.sleep(8)
        print(f"group: send {took:.2f} s after kill -9; the log has grown by {log_end(leader()) - end} bytes")
    for member in members:
        member.kill()


def pair():
    master = broker("master", 5, brokerRole="SYNC_MASTER").start()
    slave = broker("slave", 6, brokerRole="SLAVE", brokerId=1).start()
    assert until(lambda: sends(master))
    fill(master)
    client = Connection(master.port, timeout=60)
    keys = [dict(consumerGroup=f"group-{n // 8 // TOPICS}", topic=f"topic-{n // 8 % TOPICS}", queueId=n % 8)
            for n in range(OFFSETS)]
    for first in range(0, OFFSETS, 200):
        for _ in [client.send(15, dict(key, commitOffset=0)) for key in keys[first:first + 200]]:
            assert client.read()[0]["code"] == 0
    at_slave = Connection(slave.port)
    has = lambda key: at_slave.call(14, dict(key, setZeroIfNotFound="false")).code == 0
    assert until(lambda: has(keys[-1])) and all(map(has, keys[::997]))
    print(f"pair: the slave has {OFFSETS} offsets")
    time.sleep(15)
    end, before = log_end(master), [cpu_seconds(it) for it in (master, slave)]
    time.sleep(60)
    used = [f"{(cpu_seconds(it) - was) / 60:.2%}" for it, was in zip((master, slave), before)]
    print(f"pair: idle CPU of master and slave {used}; the log has grown by {log_end(master) - end} bytes")
    before, began = written(master), time.time()
    must(client.group("new"))
    print(f"pair: a new group takes {time.time() - began:.3f} s, and {written(master) - before} bytes "
          f"of write calls; the log has grown by {log_end(master) - end} bytes")


Process(ROOT / "namesrv", "namesrv", SKUA, "namesrv", port=PORT, conf=dict(listenPort=PORT)).start()
for name in sys.argv[1:] or ("group", "pair"):
    dict(group=group, pair=pair)[name]()
