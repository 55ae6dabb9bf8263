"""Starts, waits for and stops servers. All processes and folders of a test end with the test.

SKUA_BIN   the binary (default: target/debug/skua of this project)
KEEP=1     keeps the folders with the servers' logs. They are in the system's temporary folder.
"""

import atexit
import ctypes
import fcntl
import os
import shutil
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import time
from pathlib import Path

PROJECT = Path(__file__).resolve().parents[2]
SKUA = os.path.abspath(os.environ.get("SKUA_BIN") or PROJECT / "target/debug/skua")
# The exit code of a test that cannot run on this machine.
CANNOT_RUN = 77
CLONE_NEWNS, CLONE_NEWNET = 0x20000, 0x40000000
SIOCSIFFLAGS, IFF_UP = 0x8914, 1

# Python's default for SIGTERM would skip the cleanup.
signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))


def until(condition, seconds=30, every=0.05):
    """Returns the first true result of `condition`, or the last result when the time is over."""
    end = time.monotonic() + seconds
    while not (result := condition()) and time.monotonic() < end:
        time.sleep(every)
    return result


def listens(port):
    with socket.socket() as probe:
        probe.settimeout(1)
        return probe.connect_ex(("127.0.0.1", port)) == 0


def cannot_run(why):
    """Fails the test because this machine lacks something."""
    print(f"This test cannot run on this machine: {why}")
    sys.exit(CANNOT_RUN)


def isolate():
    """Gives the test its own mounts and its own network. So all ports are free, no other machine
    reaches the servers, and no mount is left when the test ends."""
    if ctypes.CDLL(None).unshare(CLONE_NEWNS | CLONE_NEWNET):
        cannot_run("it needs its own namespaces, and only root can create them.")
    subprocess.run(["mount", "--make-rprivate", "/"], check=True)
    with socket.socket() as any_socket:
        fcntl.ioctl(any_socket, SIOCSIFFLAGS, struct.pack("16sh14x", b"lo", IFF_UP))


def temporary_folder(suite):
    folder = Path(tempfile.mkdtemp(prefix=f"skua-{suite}-"))
    if os.environ.get("KEEP"):
        atexit.register(print, "kept:", folder)
    else:
        atexit.register(shutil.rmtree, folder, ignore_errors=True)
    return folder


def write_conf(path, keys):
    """Writes a configuration file, and returns its path."""
    Path(path).write_text("".join(f"{key}={value}\n" for key, value in keys.items()))
    return path


def environment(home, more):
    """Returns the variables for a process of Skua, without the caller's own settings for Skua."""
    settings = ("SKUA_ACCESS_KEY", "SKUA_SECRET_KEY", "NAMESRV_ADDR", "ROCKETMQ_HOME", "RUST_LOG")
    return {**{k: v for k, v in os.environ.items() if k not in settings}, "HOME": str(home), **more}


class Process:
    """A server that runs in `folder` and prints to NAME.log there. It can be started many times.
    If there is a `conf`, each start writes these keys to NAME.conf and passes the file with `-c`."""

    def __init__(self, folder, name, *command, port=None, conf=None, env=None):
        self.home, self.name, self.command, self.port = Path(folder), name, command, port
        self.conf, self.env, self.child = conf, env or {}, None
        self.home.mkdir(parents=True, exist_ok=True)
        self.log = self.home / f"{name}.log"
        atexit.register(self.kill)

    def launch(self, stdin=subprocess.DEVNULL):
        """Starts the process and does not wait. Call this only from the main thread, because the
        kernel kills the process when the calling thread ends."""
        command = ["setpriv", "--pdeathsig", "KILL", "--", *self.command]
        if self.conf:
            command += ["-c", write_conf(self.home / f"{self.name}.conf", self.conf)]
        with open(self.log, "ab") as log:
            self.child = subprocess.Popen(command, cwd=self.home, env=environment(self.home, self.env),
                                          text=True, stdin=stdin, stdout=log, stderr=log)
        return self

    def answers(self):
        return listens(self.port)

    def ready(self, seconds=60):
        """Waits until the server answers. Raises RuntimeError with its log if it does not."""
        if not until(lambda: not self.alive() or self.answers(), seconds):
            raise RuntimeError(f"{self.name} does not answer:\n{self.tail()}")
        if not self.alive():
            raise RuntimeError(f"{self.name} ended with {self.child.returncode}:\n{self.tail()}")
        return self

    def start(self):
        return self.launch().ready()

    def alive(self):
        return self.child.poll() is None

    def output(self):
        return self.log.read_text(errors="replace")

    def tail(self, lines=12):
        return "\n".join(self.output().splitlines()[-lines:])

    def stop(self, seconds=60):
        """Stops the server with SIGTERM. Raises TimeoutExpired if it does not end."""
        self.child.terminate()
        self.child.wait(seconds)

    def restart(self):
        self.stop()
        self.start()

    def kill(self):
        if self.child:
            self.child.kill()
            self.child.wait()
