"""Starts the containers of each file, waits for their probes, and follows RocketMQ's quick start."""
import argparse
import functools
import os
import re
import tempfile
import time
from pathlib import Path

import yaml

import read
from engine import Image, new_folder, start_network

parser = argparse.ArgumentParser()
parser.add_argument("work")
parser.add_argument("images", type=Path)
parser.add_argument("--again", action="store_true", help="new containers must find the messages in the volumes")
parser.add_argument("files", type=Path, nargs="+")
arguments = parser.parse_args()
load = functools.cache(lambda name: Image(next(arguments.images.glob(f"{name}-image-*.tar"))))


def image_for(name):
    """Replaces the name of an image. Nothing else in a file is changed."""
    if re.search("(apache/rocketmq|skua)(:|$)", name):
        return load("skua")
    if re.search("apacherocketmq/rocketmq-(broker|nameserver|controller)", name):
        return load("skua-operator")
    print(f"left out: {name}")


def until(container, pattern, *command):
    """Waits until a command succeeds and its output matches. Without a command, reads the log."""
    deadline = time.monotonic() + 120
    while True:
        assert container.process.poll() is None, f"{container.pod.names[0]} has ended"
        status, said = container.execute(*command) if command else (0, container.log.read_text())
        if status == 0 and re.search(pattern, said):
            return said
        assert time.monotonic() < deadline, f"{container.pod.names[0]}: {command} lacks {pattern}: {said}"
        time.sleep(0.3)


def check(containers, sends):
    logs = [(one, until(one, "boot success|startup successfully|are running")) for one in containers]
    namesrvs = [one for one, log in logs if re.search("Name Server boot|are running", log)]
    brokers = [one for one, log in logs if re.search(r"The broker\[|are running", log)]
    assert namesrvs and brokers
    for container, log in logs:
        for probe in container.probes:
            until(container, "", *probe)
        if "rocketmq-proxy startup" in log:
            until(container, "", "wget", "-qO-", "127.0.0.1:8084/ready")

    def shell(namesrv, pattern, line):
        return until(namesrv, pattern, "bash", "-c", f"export NAMESRV_ADDR=localhost:9876; {line}")

    for namesrv in namesrvs:
        for broker in brokers:
            addresses = "|".join([broker.pod.ip, *broker.pod.names])
            listed = shell(namesrv, f" ({addresses}):", "TZ=Asia/Shanghai sh mqadmin clusterList")
            assert "time zone" not in listed, listed
    example = "sh tools.sh org.apache.rocketmq.example.quickstart"
    if sends:
        cluster = listed.splitlines()[1].split()[0]
        shell(namesrv, "success", f"sh mqadmin updatetopic -t TopicTest -c {cluster}")
        shell(namesrv, "", f"{example}.Producer")
    shell(namesrv, r"^1000\n", f"{example}.Consumer | grep -o 'Hello RocketMQ [0-9]*' | sort -u | wc -l")
    for container in sorted(containers, key=lambda one: one not in brokers):
        container.stop()


assert os.getpid() == 1, "start this with the script `run`"
os.umask(0o022)
tempfile.tempdir = arguments.work
start_network()
for file in arguments.files:
    documents = list(filter(None, yaml.safe_load_all(file.read_text())))
    if "services" in documents[0]:
        containers = list(read.compose(documents[0], file.parent, image_for))
    else:
        containers = list(read.kubernetes(documents, image_for))
    hosts = new_folder() / "hosts"
    lines = {f"{one.pod.ip} {' '.join(one.pod.names)}\n" for one in containers}
    hosts.write_text("127.0.0.1 localhost\n" + "".join(sorted(lines)))
    for sends in [True] + [False] * arguments.again:
        for container in containers:
            container.start(hosts)
        try:
            check(containers, sends)
        finally:
            for container in containers:
                print(f"--- {container.pod.names[0]}\n{container.log.read_text()}")
    print(f"{file}: {len(containers)} containers work", flush=True)
