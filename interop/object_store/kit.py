"""A name server and brokers with an object store. `STORE` is `minio`, `seaweedfs` or `azurite`."""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from harness.client import Connection, records
from harness.process import SKUA, Process, environment, isolate, temporary_folder, until, write_conf
from stores import S3, Azurite, Gateway

NAMESRV = 9876
LIMIT_S = 120
# A broker with these keys deletes each file of its log as soon as it may.
EXPIRE_AT_ONCE = dict(fileReservedTime=0, deleteWhen=";".join(map(str, range(24))), cleanResourceInterval=300,
                      deleteCommitLogFilesInterval=0, deleteFileBatchMax=100)
SMALL = dict(mappedFileSizeCommitLog=1 << 20, maxMessageSize=500_000, tieredStoreCopyMillis=2000,
             maxHashSlotNum=1000, maxIndexNum=10_000, mappedFileSizeConsumeQueue=200_000)


def wait(what, condition, seconds=LIMIT_S):
    result = until(condition, seconds, 0.1)
    assert result, f"not within {seconds} s: {what}"
    return result


class Site:
    def __init__(self, **store_options):
        isolate()
        self.folder, name = temporary_folder("object-store"), os.environ.get("STORE", "minio")
        self.store = (Azurite if name == "azurite" else S3)(name, self.folder, **store_options)
        self.gateway = Gateway()
        Process(self.folder / "namesrv", "namesrv", SKUA, "namesrv", port=NAMESRV).start()

    def use_tls(self):
        """Later brokers and tools reach the store by HTTPS, as they reach a cloud."""
        self.store.url = self.store.url.replace("http://", "https://")
        self.store.credentials = {**dict(self.store.credentials), "SSL_CERT_FILE": str(self.gateway.use_tls(self.folder))}

    def broker(self, number=0, **keys):
        """A broker that has not started yet."""
        return Broker(self, number, {**SMALL, **EXPIRE_AT_ONCE, **keys})


class Broker(Process):
    def __init__(self, site, number, keys):
        port, home = 10911 + 10 * number, site.folder / f"broker{number}"
        keys = dict(brokerName="broker-a", brokerIP1="127.0.0.1", listenPort=port, haListenPort=port + 1, grpcServerPort=-1,
                    namesrvAddr=f"127.0.0.1:{NAMESRV}", storePathRootDir=home / "store", pauseAfterLossMillis=100,
                    tieredStoreUrl=site.store.url) | keys
        super().__init__(home, "broker", SKUA, "broker", port=port, conf=keys, env=dict(site.store.credentials))
        self.store, self.sent = home / "store", {}

    def ask(self, use):
        link = Connection(self.port, timeout=60)
        try:
            return use(link)
        finally:
            link.close()

    def call(self, code, body=b"", **fields):
        answer = self.ask(lambda link: link.call(code, fields, body))
        assert answer.code == 0, answer
        return answer

    def answers(self):
        try:
            return self.ask(lambda link: link.call(28)).code == 0
        except OSError:
            return False

    def set_clock(self, seconds_ahead):
        """Counts from the next start on."""
        library = subprocess.run(["faketime", "now", "printenv", "LD_PRELOAD"], capture_output=True, text=True, check=True)
        self.env.update(LD_PRELOAD=library.stdout.strip(), FAKETIME=f"{seconds_ahead:+}", FAKETIME_DONT_FAKE_MONOTONIC="1",
                        NO_FAKE_STAT="1")

    def runtime(self):
        return json.loads(self.call(28).body)["table"]

    def state(self):
        return json.loads(self.runtime()["tieredState"])

    def log_start(self):
        return min(int(name) for name in os.listdir(self.store / "commitlog") if name.isdigit())

    def send(self, count, topic="orders", size=10_000, properties=""):
        """Sends messages to queue 0. Each has its number as its key, and a body that does not shrink."""
        sent = self.sent.setdefault(topic, [])

        def send(link):
            for _ in range(count):
                body = os.urandom(size)
                answer = link.message(topic, body, f"KEYS\x01{len(sent)}\x02{properties}")
                assert answer.code == 0, answer
                sent.append(body)

        self.ask(send)

    def wait_copied(self):
        wait("the copy of the whole log", lambda: self.state().get("behindBytes") == 0)

    def move_out(self):
        """Fills files until the disk has none of the present messages."""
        end = int(self.runtime()["commitLogMaxOffset"])
        self.send(35, "filler", 100_000)
        wait("deleted files", lambda: self.log_start() >= end)
        self.wait_copied()

    def read(self, topic="orders", offset=0):
        """All records from an offset on, or the error of the first pull that fails."""
        def read(link):
            found, at = [], offset
            while (answer := link.pull("readers", topic, 0, at)).code in (0, 20, 21):
                found += records(answer.body)
                at = int(answer.fields["nextBeginOffset"])
            return found if answer.code == 19 else answer.remark

        return self.ask(read)

    def assert_has(self, topic="orders", offset=0):
        found = self.read(topic, offset)
        assert not isinstance(found, str), found
        assert [it.body for it in found] == self.sent[topic][offset:], f"{len(found)} of {len(self.sent[topic][offset:])}"

    def tool(self, *words, **options):
        variables = environment(self.home, {**self.env, "NAMESRV_ADDR": f"127.0.0.1:{NAMESRV}"})
        return subprocess.Popen([SKUA, *map(str, words)], env=variables, text=True, stdin=subprocess.DEVNULL,
                                stdout=subprocess.PIPE, **{"stderr": subprocess.STDOUT, **options})

    def backup(self, *words, status=0):
        """Runs `skua backup`, checks its exit status, and returns its output."""
        tool = self.tool("backup", *words, "-c", write_conf(self.home / "broker.conf", self.conf))
        output = tool.communicate()[0]
        assert tool.returncode == status, f"{words}: {tool.returncode}\n{output}"
        return output

    def findings(self):
        return set(re.findall(r'"(object-store-[a-z-]+)"', self.tool("doctor", "--json").communicate()[0]))

    def lose(self):
        """The machine is gone."""
        self.kill()
        shutil.rmtree(self.store, ignore_errors=True)

    def lose_and_restore(self, *options):
        self.wait_copied()
        self.lose()
        self.backup("restore", *options)
        self.start()
        # The pause after a restore holds only new messages back.
        self.assert_has()
