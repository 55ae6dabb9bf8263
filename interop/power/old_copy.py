"""Store directories that are restored from an older copy (KIND, default: store):

- store: messages and queues are old, but `config/` is new. So the offsets of groups are after the
  ends of the queues.
- slave: the whole directory of a slave is old. The slave must copy the log again.
- member: the same for a member of a group.
- master: the whole directory of a master is old, and its slave has more messages. The master must
  refuse sends until an operator decides, because only the slave has the newer messages."""

from cluster import *

N, verdict = 20, Verdict()
bodies, newer, later = ([f"{name}{n}" for n in range(N)] for name in ("m", "newer", "later"))


def send(client, bodies, **more):
    for body in bodies:
        client.send("T", body, **more)


def copy_of(broker):
    """Stops the broker, copies its directory, and starts the broker again."""
    broker.stop()
    copy = broker.home / "copy"
    run("cp", "-a", "--sparse=always", broker.store, copy)
    (copy / "lastRun").write_text("restored\n")
    broker.start()
    return copy


def put_back(broker, copy, keep=()):
    broker.stop()
    for name in os.listdir(broker.store):
        path = broker.store / name
        if name not in keep:
            shutil.rmtree(path) if path.is_dir() else path.unlink()
    for name in os.listdir(copy):
        if name not in keep:
            run("cp", "-a", "--sparse=always", copy / name, broker.store)


def store():
    namesrv()
    broker = Broker().start()
    broker.client().make_topic("T")
    broker.client().make_group("G")
    send(broker.client(), bodies)
    copy = copy_of(broker)
    send(broker.client(), newer)
    broker.client().consume("T", newer, seconds=5)
    broker.client().pop_all("T", newer, "Pops", seconds=5)
    put_back(broker, copy, keep=["config"])
    broker.start()
    client = broker.client()
    print("the queue ends at", client.max_offset("T"), "and the group stood at", 2 * N)
    send(client, later)
    verdict.all_there(
        later, client.consume("T", later, seconds=3), "store: the group gets what is sent later"
    )
    verdict.all_there(
        later, client.pop_all("T", later, "Pops", seconds=5), "store: so does a group that pops"
    )


def replica(kind):
    def check():
        cluster = Cluster(kind)
        client = cluster.client()
        client.make_topic("T")
        send(client, bodies)
        cluster.whole()
        broker = cluster.brokers[cluster.leader() - 1]
        copy = copy_of(broker)
        cluster.whole()
        send(cluster.client(), newer)
        cluster.whole()
        put_back(broker, copy)
        broker.start()
        verdict.say(
            cluster.whole(30),
            f"{kind}: a copy with an old directory is filled again",
            cluster.ends(),
        )
        send(cluster.client(), later)
        cluster.whole(10)
        verdict.all_there(
            bodies + newer + later,
            lambda: broker.client().bodies("T"),
            f"{kind}: it has everything",
        )

    return check


def master():
    pair = Cluster("pair")
    master, slave = pair.brokers
    master.client().make_topic("T")
    send(master.client(), bodies)
    copy = copy_of(master)
    send(pair.client(), newer)
    pair.whole()
    put_back(master, copy)
    sent = 0
    try:
        master.start()
        time.sleep(5)
        for body in later:
            master.client(timeout=3).send("T", body, good=(0, 10, 11, 12))
            sent += 1
    except (Gone, Refused, RuntimeError) as why:
        print(f"after {sent} sends: {why}"[:300])
    has = slave.client().bodies("T") if not sent else master.client().bodies("T")
    verdict.say(
        set(newer) <= set(has),
        "master: what was acknowledged since the copy is not skipped",
        f"it took {sent} sends; consumers can get {len(set(newer) & set(has))} of {N}",
    )


KINDS = dict(store=store, slave=replica("pair"), member=replica("group"), master=master)
KINDS[os.environ.get("KIND", "store")]()
verdict.end()
