"""Runs the image with the commands of RocketMQ's compose files and charts: image.py IMAGE FOLDER.

Start it in new namespaces for processes, mounts and the network. All servers end with it.
"""
import hashlib
import json
import os
import subprocess
import sys
import tarfile
import time

assert os.getpid() == 1, "use unshare --pid --fork --mount --net"
archive, root = tarfile.open(sys.argv[1]), sys.argv[2]


def blob(described):
    digest = described["digest"].split(":")[1]
    data = archive.extractfile(f"blobs/sha256/{digest}").read()
    assert (hashlib.sha256(data).hexdigest(), len(data)) == (digest, described["size"])
    return data


manifest = json.loads(blob(json.load(archive.extractfile("index.json"))["manifests"][0]))
config = json.loads(blob(manifest["config"]))["config"]
subprocess.run(["tar", "-x", "--numeric-owner", "-C", root], input=blob(manifest["layers"][0]), check=True)
subprocess.run(["mount", "-t", "proc", "proc", f"{root}/proc"], check=True)
subprocess.run(["mount", "--rbind", "/dev", f"{root}/dev"], check=True)
subprocess.run(["busybox", "ip", "link", "set", "lo", "up"], check=True)
with open(f"{root}/etc/hosts", "w") as hosts:
    hosts.write("127.0.0.1 localhost namesrv\n")
# A file that is mounted into the folder of an older RocketMQ.
with open(f"{root}/home/rocketmq/rocketmq-4.9.4/conf/broker.conf", "w") as file:
    file.write("brokerName=mounted\nmappedFileSizeCommitLog=8388608\ndiskSpaceWarningLevelRatio=99\n")


def enter():
    user, group = map(int, config["User"].split(":"))
    os.chroot(root)
    os.chdir(config["WorkingDir"])
    os.setgroups([])
    os.setgid(group)
    os.setuid(user)


def start(command, stdout=None, **variables):
    variables.update(pair.split("=", 1) for pair in config["Env"])
    command = config["Entrypoint"] + (command or config["Cmd"])
    return subprocess.Popen(command, env=variables, preexec_fn=enter, stdout=stdout, text=True)


def until(text, line):
    deadline = time.monotonic() + 60
    while text not in (said := start(["sh", "-c", line], subprocess.PIPE, NAMESRV_ADDR="namesrv:9876").communicate()[0]):
        assert time.monotonic() < deadline, f"`{line}` does not say {text}: {said}"
        time.sleep(0.1)


def stop(kind, server):
    assert start(["sh", "mqshutdown", kind]).wait() == 0
    assert server.wait(60) == 0


namesrv = start("sh mqnamesrv".split())
broker = start("sh mqbroker -n namesrv:9876 autoCreateTopicEnable=true -c ../conf/broker.conf".split(),
               JAVA_OPT_EXT="-server -Xms512m -Xmx512m")
until("mounted", "sh mqadmin clusterList")
until("sent", "echo hello | skua produce -t Greetings && echo sent")
assert os.listdir(f"{root}/home/rocketmq/store/commitlog")
stop("broker", broker)
stop("namesrv", namesrv)
assert start("sh mqshutdown broker".split()).wait() == 1

namesrv = start(None, NODE_ROLE="nameserver")
broker = start("broker --enable-proxy -pc ../conf/rmq-proxy.json -c ../conf/broker.conf".split(), NAMESRV_ADDR="namesrv:9876")
until("hello", "skua consume -t Greetings")
until("known", "TZ=Asia/Shanghai ./mqadmin topicList 2>&1 | grep 'time zone' >&2 || echo known")
stop("broker", broker)
stop("namesrv", namesrv)

standalone = start(None)
until("DefaultCluster", "mqadmin clusterList")
standalone.terminate()
assert standalone.wait(60) == 0
