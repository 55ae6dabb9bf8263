"""Servers on separate file systems whose power can be cut.

A power cut shuts the file system down by ioctl. ext4 and xfs then forget everything that was not
synced. This needs Linux, root rights and loop devices. The import fails if something is missing.

FS      ext4 (default) or xfs
MODE    the flush mode: sync (default) or async
"""

import atexit
import fcntl
import json
import os
import shutil  # noqa: F401
import signal
import struct
import subprocess
import sys
import threading
import time
import uuid
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.append(str(HERE.parent))
# The checks import these names from here.
from harness.process import SKUA, Process, cannot_run, isolate, temporary_folder, until
from rmq import Client, Gone, Refused  # noqa: F401

FS = os.environ.get("FS", "ext4")
MODE = os.environ.get("MODE", "sync")
FLUSH = {"sync": "SYNC_FLUSH", "async": "ASYNC_FLUSH"}[MODE]
# The ioctl that shuts a file system down, and its argument: forget everything, also the journal.
SHUTDOWN = (2 << 30) | (4 << 16) | (ord("X") << 8) | 125
NO_LOG_FLUSH = 2
PORT = 20000

_failures = []  # errors in threads, so that a check that did nothing does not pass


def run(*command, check=True, **more):
    command = [str(part) for part in command]
    done = subprocess.run(command, capture_output=True, text=True, **more)
    if check and done.returncode:
        raise RuntimeError(f"{' '.join(command)}: {done.returncode}\n{done.stdout}{done.stderr}")
    return done


isolate()
ROOT = temporary_folder("power")


class Disk:
    """A file system in a file."""

    def __init__(self, name, mib):
        self.dir, self.image = ROOT / name / "disk", ROOT / name / "image"
        self.dir.mkdir(parents=True)
        with open(self.image, "wb") as image:
            image.truncate(mib << 20)
        options = ["-q", "-F", "-m", "0"] if FS == "ext4" else ["-q", "-f"]
        run(f"mkfs.{FS}", *options, self.image)
        self.mount()
        atexit.register(self.end)

    def mount(self):
        run("mount", "-o", "loop", self.image, self.dir)

    def cut(self):
        """Shuts the file system down. The next mount has only data that was synced or already
        written."""
        fd = os.open(self.dir, os.O_RDONLY)
        try:
            fcntl.ioctl(fd, SHUTDOWN, struct.pack("I", NO_LOG_FLUSH))
        finally:
            os.close(fd)

    def remount(self):
        unmounted = lambda: run("umount", self.dir, check=False).returncode == 0
        if not until(unmounted, 10):
            raise RuntimeError(f"{self.dir} cannot be unmounted")
        self.mount()

    def fill(self, left=0):
        """Uses all space except this number of bytes."""
        with open(self.dir / "filler", "ab", buffering=0) as file:
            try:
                while os.statvfs(self.dir).f_bavail * os.statvfs(self.dir).f_frsize > left:
                    file.write(bytes(min(1 << 20, max(left, 1 << 12))))
            except OSError:
                pass

    def empty(self):
        (self.dir / "filler").unlink()

    def end(self):
        run("umount", "-l", self.dir, check=False)


class Server(Process):
    """A process of Skua in its own folder: `role` is namesrv, broker or controller."""

    def __init__(self, role, name, port, env=None, **conf):
        super().__init__(ROOT / name, name, SKUA, role, port=port, conf=conf, env=env)
        self.role = role

    def answers(self):
        """True if the server answers a request. An open port is not enough for the checks."""
        client = self.client(timeout=2)
        try:
            return bool(client.call(28 if self.role == "broker" else 106, good=None))
        except Gone:
            return False
        finally:
            client.close()

    def client(self, **more):
        return Client(self.port, **more)


def namesrv():
    home = ROOT / "namesrv"
    conf = dict(listenPort=PORT, kvConfigPath=home / "kv.json", configStorePath=home / "own.conf")
    return Server("namesrv", "namesrv", PORT, **conf).start()


class Broker(Server):
    """A broker with its store on its own disk. With `stalls`, that disk can stall."""

    def __init__(self, name="broker", number=1, mib=512, stalls=False, **conf):
        self.disk = Disk(name, mib)
        self.store, self.hold = self.disk.dir / "store", ROOT / name / "hold"
        self.boot_id = ROOT / name / "boot_id"
        self.boot()
        env = dict(LD_PRELOAD=str(_machine()), BOOT_ID=str(self.boot_id))
        if stalls:
            env.update(SLOW_PATH="/commitlog/", SLOW_WHILE=str(self.hold))
        port = PORT + 10 * number
        given = dict(
            brokerClusterName="DefaultCluster",
            brokerName="broker-a",
            brokerId=0,
            listenPort=port,
            haListenPort=port + 1,
            brokerIP1="127.0.0.1",
            brokerIP2="127.0.0.1",
            namesrvAddr=f"127.0.0.1:{PORT}",
            storePathRootDir=self.store,
            storePathCommitLog=self.store / "commitlog",
            mappedFileSizeCommitLog=16 << 20,
            diskMaxUsedSpaceRatio=95,
            flushDiskType=FLUSH,
            pauseAfterLossMillis=1500,
        )
        super().__init__("broker", name, port, env, **{**given, **conf})

    def boot(self):
        """Restarts the machine. It loses its memory, and brokers notice that by the new boot id."""
        self.boot_id.write_text(f"{uuid.uuid4()}\n")

    def stall(self):
        """From now on, syncs of the commit log do not return."""
        self.hold.touch()

    def flow(self):
        self.hold.unlink(missing_ok=True)

    def lose_power(self):
        """Cuts the power and starts the broker again. Returns the time of the cut."""
        moment = cut_power(self)
        self.start()
        return moment

    def progress(self, file):
        """Returns the content of a file under `config/`; empty if the file does not exist."""
        try:
            return json.loads((self.store / "config" / file).read_text())
        except (OSError, ValueError):
            return {}


def _machine():
    library = ROOT / "machine.so"
    if not library.exists():
        run("cc", "-shared", "-fPIC", "-o", library, HERE / "machine.c", "-ldl")
    return library


def cut_power(*brokers):
    """Cuts the power of all these machines at the same time, and returns this time. Does not start
    the brokers again."""
    for broker in brokers:
        broker.child.send_signal(signal.SIGSTOP)
    time.sleep(0.01)
    # SIGSTOP can reach a thread late, but SIGKILL reaches all at once. No thread may go on, because
    # ext4 can report success for a sync that it has dropped during the shutdown.
    for broker in brokers:
        broker.child.kill()
    moment = time.time()
    for broker in brokers:
        broker.disk.cut()
    for broker in brokers:
        broker.kill()
        broker.flow()
        broker.disk.remount()
        broker.boot()
    return moment


def start(*servers):
    """Starts all of them at the same time."""
    for server in servers:
        server.launch()
    for server in servers:
        server.ready()


class Verdict:
    """Counts passed and failed checks. `end` exits with 0 only if there was a check and all have
    passed."""

    def __init__(self):
        self.good = self.bad = 0

    def say(self, holds, promise, seen=""):
        self.good, self.bad = self.good + bool(holds), self.bad + (not holds)
        print(
            f"{'PASS' if holds else 'FAIL'} {promise}{': ' if seen != '' else ''}{seen}", flush=True
        )
        return holds

    def all_there(self, wanted, got, promise, seconds=20):
        """Checks that `got` contains all of `wanted`. If `got` is a function, it is called until it
        returns all of them, for this number of seconds."""
        if callable(got):
            look = got
            until(lambda: set(wanted) <= set(look()), seconds, 0.2)
            got = look()
        got = set(got)
        missing = [body for body in wanted if body not in got]
        seen = f"{len(wanted) - len(missing)} of {len(wanted)}"
        return self.say(
            wanted and not missing, promise, seen + (f", missing {missing[:4]}" if missing else "")
        )

    def end(self):
        sys.exit(0 if self.good and not self.bad and not _failures else 1)


def _try_a_cut():
    """Fails the check if no power can be cut on this machine."""
    try:
        _machine()
        disk = Disk("trial", 64 if FS == "ext4" else 320)
        (disk.dir / "lost").write_text("never synced")
        disk.cut()
        disk.remount()
    except (OSError, RuntimeError) as why:
        cannot_run(f"it needs cc, mkfs.{FS}, loop devices and a kernel with {FS}.\n{why}")
    if (disk.dir / "lost").exists():
        cannot_run(f"a power cut on {FS} loses nothing here.")
    disk.end()


def _thread_failed(failure):
    _failures.append(failure)
    threading.__excepthook__(failure)


threading.excepthook = _thread_failed
_try_a_cut()
