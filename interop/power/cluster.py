"""Clusters for the power checks. Each broker has its own disk. A cluster is a group of three that
elects its master, three brokers with a controller, or a master and a slave."""

from lab import *

CONTROLLER_PORT = PORT + 100


class Controller(Server):
    """A single controller."""

    def __init__(self):
        super().__init__(
            "controller",
            "controller",
            CONTROLLER_PORT,
            controllerDLegerGroup="controllers",
            controllerDLegerPeers=f"n0-127.0.0.1:{CONTROLLER_PORT}",
            controllerDLegerSelfId="n0",
            controllerStorePath=ROOT / "controller" / "store",
        )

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
        self.brokers = []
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
            return dict(brokerRole="SLAVE" if n else "SYNC_MASTER", brokerId=n)
        if self.controller:
            return dict(
                enableControllerMode="true",
                controllerAddr=f"127.0.0.1:{CONTROLLER_PORT}",
                allAckInSyncStateSet="true",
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
