"""Each way in which all brokers of a name can end and start again, with ASYNC_FLUSH. It checks the verdict
and the pause, and prints the times from the start. KIND is single (default), pair, group or controller.
PAUSE is pauseAfterLossMillis."""

import re

from cluster import *

KIND, verdict = os.environ.get("KIND", "single"), Verdict()
keys = dict(flushDiskType="ASYNC_FLUSH", pauseAfterLossMillis=os.environ.get("PAUSE", 1500))
if KIND == "single":
    namesrv()
    cluster, brokers = None, [Broker(**keys).start()]
else:
    cluster = Cluster(KIND, clientRefreshMillis=0, **keys)
    brokers = cluster.brokers


def out_of_memory(broker):
    """The kernel drops all clean pages before it kills a process."""
    broker.kill()
    for path in filter(Path.is_file, broker.store.rglob("*")):
        with open(path, "rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def new_container(broker):
    broker.command = ("unshare", "--mount", "--ipc", SKUA, "broker")


def copy(broker):
    old = broker.store.rename(broker.store.with_name("old"))
    run("cp", "-a", "--sparse=always", old, broker.store)
    shutil.rmtree(old)


stop, kill, boot = Broker.stop, Broker.kill, Broker.boot
cut, remount = lambda it: it.disk.cut(), lambda it: it.disk.remount()
ROWS = [
    ("stop", "Complete", [stop]),
    ("kill -9", "Complete", [kill]),
    ("kill -9 without clean pages", "Complete", [out_of_memory]),
    ("kill -9, new container", "Complete", [kill, new_container]),
    ("stop, new mount", "Complete", [stop, remount]),
    ("kill -9, new mount", "MayHaveLost", [kill, remount]),
    ("reboot", "Complete", [stop, remount, boot]),
    ("power cut", "MayHaveLost", [kill, cut, remount, boot]),
    ("volume failure", "MayHaveLost", [kill, cut, remount]),
    ("stop, copied store", "Copied", [stop, copy]),
    ("kill -9, copied store", "MayHaveLost", [kill, copy]),
]


def pauses():
    return sum(it.output().count("get newer messages only after a pause") for it in brokers)


for name, expected, steps in ROWS:
    is_resolved = lambda it: (it.store / "lastRun").read_text().split()[-1] in ("whole", "slave")
    assert until(lambda: all(map(is_resolved, brokers)), 30) and (not cluster or cluster.whole())
    for step in steps:
        for broker in reversed(brokers):
            step(broker)
    before, began = pauses(), time.time()
    start(*brokers)
    client = cluster.client() if cluster else brokers[0].client()
    client.make_topic("T")
    offset = client.send("T", name)[1]
    sent = time.time() - began
    assert until(lambda: client.pull("T", 0, offset)[3], 60)
    found = re.findall(r"start plan.* verdict=(\w+)", brokers[0].output())[-1]
    verdict.say(
        (found, pauses() > before) == (expected, expected == "MayHaveLost"),
        f"{KIND}, {name}",
        f"{found}, first send {sent:.1f} s, first delivery {time.time() - began:.1f} s",
    )
verdict.end()
