"""Clusters for the power checks. Each broker has its own disk. A cluster is a group of three that
elects its master, three brokers with a controller, or a master and a slave."""

from collections import namedtuple

from lab import *
from load import Load


# The role of a pair's master. An ASYNC_MASTER answers before its slave has the message.
MASTER_ROLE = os.environ.get("ROLE", "SYNC_MASTER")
# With `false`, a master in controller mode answers before its slaves have the message.
ALL_ACK = os.environ.get("ALL_ACK", "true")
CONTROLLER_PORT = PORT + 100
# A committed offset must survive when it is this old. flushConsumerOffsetInterval is 5 s.
OFFSETS_BACK_S = 6

# Messages that were acknowledged in these seconds before the moment may be lost.
Loss = namedtuple("Loss", "moment seconds")
NO_LOSS = Loss(0, -1)


def unflushed(moment):
    """Returns the allowed loss if all copies of a message lose power at this moment."""
    return Loss(moment, 1) if MODE == "async" else NO_LOSS


def uncopied(moment):
    """Returns the allowed loss if a master that does not wait for its slaves is replaced."""
    return Loss(moment, 0.25)


def cut(*servers):
    """Cuts the power and starts the servers again. Returns the time of the cut."""
    moment = cut_power(*servers)
    start(*servers)
    return moment


def crash(*servers):
    """Kills the processes at the same time, and starts them again."""
    for server in servers:
        server.child.kill()
    for server in servers:
        server.kill()
    start(*servers)


def lose_disk(broker):
    """Kills the broker and removes its store. Returns the time of the kill."""
    broker.kill()
    moment = time.time()
    shutil.rmtree(broker.store)
    return moment


class Controller(Server):
    """A single controller with its own disk, so that `cut_power` can cut it with the brokers."""

    def __init__(self):
        self.disk = Disk("controller", 320)
        super().__init__(
            "controller",
            "controller",
            CONTROLLER_PORT,
            controllerDLegerGroup="controllers",
            controllerDLegerPeers=f"n0-127.0.0.1:{CONTROLLER_PORT}",
            controllerDLegerSelfId="n0",
            controllerStorePath=self.disk.dir / "store",
        )

    def flow(self):
        """Does nothing, because this disk never stalls."""

    def boot(self):
        """Does nothing, because a controller does not read the boot id."""

    def in_sync(self):
        """Returns the addresses of the running brokers in the sync-state set."""
        try:
            body = self.client(timeout=2).call(1006, body=b'["broker-a"]').body
            members = json.loads(body)["replicasInfoTable"]["broker-a"]["inSyncReplicas"]
        except (Gone, Refused, KeyError):
            return set()
        return {member["brokerAddress"] for member in members if member["alive"]}


class Cluster:
    def __init__(self, kind, mib=512, stalls=(), **conf):
        """`kind` is group, controller or pair. `stalls` has the numbers of the brokers whose disk
        can stall."""
        self.namesrv = namesrv()
        self.controller = Controller().start() if kind == "controller" else None
        self.kind, count = kind, 2 if kind == "pair" else 3
        self.ports = [PORT + 10 * (n + 1) for n in range(count)]
        self.brokers, self.load_count = [], 0
        for n in range(count):
            self.brokers.append(
                Broker(
                    f"{kind}{n}",
                    n + 1,
                    mib,
                    n in stalls,
                    slaveReadEnable="true",
                    **{**self._role(n), **conf},
                )
            )
        start(*self.brokers)
        if self.whole() is None:
            raise RuntimeError(f"the brokers do not find each other: logs end at {self.ends()}")
        self.leader()

    def _role(self, n):
        if self.kind == "pair":
            return dict(brokerRole="SLAVE" if n else MASTER_ROLE, brokerId=n)
        if self.controller:
            return dict(
                enableControllerMode="true",
                controllerAddr=f"127.0.0.1:{CONTROLLER_PORT}",
                allAckInSyncStateSet=ALL_ACK,
            )
        peers = ";".join(f"n{k}-127.0.0.1:{port + 5}" for k, port in enumerate(self.ports))
        return dict(
            enableDLegerCommitLog="true",
            dLegerGroup="broker-a",
            dLegerPeers=peers,
            dLegerSelfId=f"n{n}",
        )

    def master(self):
        """Returns the number of the broker that the name server lists as master, or None."""
        try:
            body = Client(PORT, timeout=2).call(106).body.decode()
        except (Gone, Refused):
            return None
        # Fastjson writes broker ids without quotes, which is not valid JSON, so this uses no
        # parser.
        for n, port in enumerate(self.ports):
            if f'0:"127.0.0.1:{port}"' in body or f'"0":"127.0.0.1:{port}"' in body:
                return n
        return None

    def leader(self, seconds=60):
        """Returns the number of the broker that accepts sends."""

        def leads():
            n = self.master()
            if n is None:
                return None
            try:
                client = self.brokers[n].client(timeout=3)
                client.make_topic("Leader")
                client.send("Leader", "is it you?")
                return (n,)
            except (Gone, Refused):
                return None

        found = until(leads, seconds)
        if not found:
            raise RuntimeError(f"nobody takes sends: logs end at {self.ends()}")
        return found[0]

    def client(self):
        return self.brokers[self.leader()].client()

    def ends(self):
        """Returns the end of each broker's log, or None for brokers that do not answer."""

        def end(port):
            try:
                return int(
                    json.loads(Client(port, timeout=2).call(28).body)["table"]["commitLogMaxOffset"]
                )
            except (Gone, Refused, KeyError):
                return None

        return [end(port) for port in self.ports]

    def whole(self, seconds=60):
        """Returns the seconds until all brokers have the same log, or None if that does not happen.
        A controller must also list all brokers as in sync."""
        begun = time.time()

        def same():
            if self.controller and len(self.controller.in_sync()) < len(self.brokers):
                return False
            ends = self.ends()
            return None not in ends and len(set(ends)) == 1

        return time.time() - begun + 0.001 if until(same, seconds, 0.1) else None

    def load(self, **more):
        self.load_count += 1
        topic = f"Load{self.load_count}"
        self.client().make_topic(topic, 4)
        return Load(self.ports, topic, **more)

    def check(self, verdict, what, load, loss=NO_LOSS):
        """Checks that sends work again, that all logs are equal, and that every broker has all
        acknowledged messages. Only the messages of `loss` may be missing. Returns False if the logs
        do not become equal."""
        try:
            leader = self.leader()
        except RuntimeError as why:
            return verdict.say(False, f"{what}: sends go on", why)
        self.brokers[leader].client().wait_for_pause()
        took = self.whole()
        verdict.say(
            took,
            f"{what}: replication goes on by itself",
            f"{took:.1f} s" if took else f"logs end at {self.ends()}; {self.brokers[-1].tail(2)}",
        )
        for n in range(len(self.brokers)) if took else [leader]:
            missing = load.missing(self.brokers[n].client(), *loss)
            times = [load.acked[body][2] for body in missing if body in load.acked]
            verdict.say(
                load.acked and not missing,
                f"{what}: everything acknowledged is at broker {n}",
                f"{len(missing)} of {len(load.acked)} missing {missing[:2]}"
                + (
                    f", the oldest acknowledged {loss.moment - min(times):.1f} s before the fault"
                    if loss.moment and times
                    else ""
                ),
            )
        return took


def rounds(verdict, cluster, scenarios, master_stays=()):
    """Runs the scenario with the name ONLY under load, ROUNDS (1) times or until it fails. A
    scenario returns a `Loss` if it may lose the newest messages.

    A consumer group commits twice before the fault: OFFSETS_BACK_S before it, and just before it.
    The first offset must survive. The second offset must survive in the scenarios that
    `master_stays` names, and in a group of three unless messages may be lost."""
    name = os.environ.get("ONLY", "cut_all")
    for _ in range(int(os.environ.get("ROUNDS", "1"))):
        load, client = cluster.load(), cluster.client()
        client.make_group("G")

        def commit():
            offset = until(lambda: client.max_offset(load.topic))
            client.commit(load.topic, offset)
            return offset

        old = commit()
        time.sleep(3 if cluster.kind == "group" else OFFSETS_BACK_S)
        new = commit()
        loss = scenarios[name](load) or NO_LOSS
        time.sleep(2)
        if not cluster.check(verdict, name, load.stop(), loss):
            break
        keeps_all = name in master_stays or (cluster.kind == "group" and loss == NO_LOSS)
        least = new if keeps_all else old
        offset = cluster.client().committed(load.topic)
        verdict.say(
            offset is not None and least <= offset <= new,
            f"{name}: the committed offset goes back no further than promised",
            f"it is {offset}, the commits were {old} and {new}",
        )
    verdict.end()
