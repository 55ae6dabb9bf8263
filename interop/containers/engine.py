"""A small container engine: OCI images, a bridge, and namespaces for each container."""
import hashlib
import json
import os
import shutil
import signal
import subprocess
import tarfile
import tempfile
from dataclasses import dataclass, field
from pathlib import Path

NSENTER, UNSHARE = shutil.which("nsenter"), shutil.which("unshare")


def run(*words, **options):
    subprocess.run([str(word) for word in words], check=True, **options)


def new_folder():
    """A folder that every user may write to."""
    folder = Path(tempfile.mkdtemp())
    folder.chmod(0o777)
    return folder


def start_network():
    lines = "link add bridge0 up type bridge\naddress add 10.0.0.1/24 dev bridge0\n"
    run("ip", "-batch", "-", input=lines, text=True)


class Image:
    def __init__(self, path):
        archive = tarfile.open(path)

        def blob(described):
            digest = described["digest"].split(":")[1]
            data = archive.extractfile(f"blobs/sha256/{digest}").read()
            assert (hashlib.sha256(data).hexdigest(), len(data)) == (digest, described["size"])
            return data

        manifest = json.loads(blob(json.load(archive.extractfile("index.json"))["manifests"][0]))
        self.config = json.loads(blob(manifest["config"]))["config"]
        self.root = new_folder()
        run("tar", "-x", "--numeric-owner", "-C", self.root, input=blob(manifest["layers"][0]))


class Pod:
    """An address and a host name. `names` are its names in DNS."""

    count = 1

    def __init__(self, *names):
        Pod.count += 1
        self.names, self.ip, card = list(names), f"10.0.0.{Pod.count}", f"pod{Pod.count}"
        net, uts = new_folder() / "net", new_folder() / "uts"
        net.touch()
        uts.touch()
        self.namespaces = [f"--net={net}", f"--uts={uts}"]
        run(UNSHARE, *self.namespaces, "busybox", "hostname", names[0])
        lines = f"""link add eth0 up type veth peer name {card} netns 1
            address add {self.ip}/24 dev eth0
            link set lo up\n"""
        run(NSENTER, *self.namespaces, "ip", "-batch", "-", input=lines, text=True)
        run("ip", "link", "set", card, "up", "master", "bridge0")


@dataclass
class Container:
    pod: Pod
    image: Image
    entrypoint: list = None
    command: list = None
    variables: dict = field(default_factory=dict)
    # The source, the path in the container, and whether the mount is read-only.
    mounts: list = field(default_factory=list)
    # Commands that succeed in the container when it is ready.
    probes: list = field(default_factory=list)
    user: str = None
    folder: str = None

    def start(self, hosts):
        """Starts with new files from the image. Only the mounts have what earlier runs wrote."""
        config, root = self.image.config, new_folder() / "root"
        run("cp", "-al", self.image.root, root)
        system = [(Path("/dev"), "/dev", False), (hosts, "/etc/hosts", True)]
        for source, path, is_read_only in sorted(system + self.mounts, key=lambda mount: mount[1]):
            target = root / path.lstrip("/")
            target.parent.mkdir(parents=True, exist_ok=True)
            target.mkdir(exist_ok=True) if source.is_dir() else target.touch()
            run("mount", "-n", "--rbind", *["-r"] * is_read_only, source, target)
        user = str(config["User"] if self.user is None else self.user).split(":")[0]
        users = [line.split(":") for line in (root / "etc/passwd").read_text().splitlines()]
        uid, home = next(((row[2], row[5]) for row in users if user in (row[0], row[2])), (user, "/"))
        self.as_user = ["--setuid", uid, "--setgid", uid]
        self.environment = {
            "HOME": home,
            "HOSTNAME": self.pod.names[0],
            # The disk of a test machine may be nearly full.
            "JAVA_TOOL_OPTIONS": "-Drocketmq.broker.diskSpaceWarningLevelRatio=0.99",
            **dict(pair.split("=", 1) for pair in config["Env"]),
            **self.variables,
        }
        default = [] if self.entrypoint else config["Cmd"]
        self.log = root.with_name("log")
        self.process = subprocess.Popen(
            [NSENTER, *self.pod.namespaces, UNSHARE, "--pid", "--fork", "--mount-proc", f"--root={root}",
             f"--wd={self.folder or config['WorkingDir']}", *self.as_user,
             *(self.entrypoint or config["Entrypoint"]), *(self.command or default)],
            env=self.environment, stdout=self.log.open("w"), stderr=subprocess.STDOUT)

    def pid(self):
        outer = self.process.pid
        return int(Path(f"/proc/{outer}/task/{outer}/children").read_text())

    def execute(self, *words):
        """Like `docker exec`. Returns the status and the output."""
        command = [NSENTER, f"-t{self.pid()}", "-m", "-n", "-p", "-u", "-r", "-w", *self.as_user, *words]
        done = subprocess.run(command, env=self.environment, timeout=120, text=True,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        return done.returncode, done.stdout

    def stop(self):
        if Path(f"/proc/{self.pid()}/comm").read_text() == "skua\n":
            os.kill(self.pid(), signal.SIGTERM)
        else:
            # A start script does not pass signals on, so charts stop their servers in this way.
            self.execute("sh", "-c", "for kind in broker namesrv proxy controller; do mqshutdown $kind; done")
        assert self.process.wait(120) == 0, f"{self.pod.names[0]} ended with an error"
