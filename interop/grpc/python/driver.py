"""Drives the Python client `rocketmq-python-client` by commands on standard input; see ../README.md."""

import os
import sys
import threading
import time
import zlib

from rocketmq import ClientConfiguration, Credentials, FilterExpression, Message, Producer, SimpleConsumer

lock = threading.Lock()
out = os.fdopen(os.dup(1), "w")
os.dup2(2, 1)


def tell(line):
    with lock:
        out.write("@ " + line + "\n")
        out.flush()


def shown(body):
    first = body.split(b" ")[0].decode()
    return f"body={first} size={len(body)} crc={zlib.crc32(body)}"


def send(name, producer, values):
    tags = values.get("tags", "").split(",")
    for i in range(int(values["count"])):
        body = f"{values['prefix']}-{i}".encode()
        size = int(values.get("size", 0))
        if len(body) < size:
            body += b" " + b"x" * (size - len(body) - 1)
        message, tag = Message(), tags[i % len(tags)]
        message.topic, message.body = values["topic"], body
        if tag:
            message.tag = tag
        if "ordered" in values:
            message.message_group = values["ordered"]
        producer.send(message)
        tell(f"sent by={name} topic={values['topic']} {shown(body)} tag={tag}")


def receive(name, consumer, invisible):
    while True:
        try:
            for m in consumer.receive(32, invisible) or []:
                tell(
                    f"got by={name} topic={m.topic} {shown(m.body)} tag={m.tag or ''} "
                    f"times={m.delivery_attempt - 1} id={m.message_id}"
                )
                consumer.ack(m)
        except Exception as e:
            print(repr(e), file=sys.stderr)
            time.sleep(0.05)


def main():
    clients = {}
    tell("ready")
    for line in sys.stdin:
        ident, verb, name, *words = line.split()
        values = dict(word.split("=", 1) for word in words)
        configuration = ClientConfiguration(values["namesrv"], Credentials(values.get("ak", ""), values.get("sk", "")))
        try:
            if verb == "producer":
                clients[name] = Producer(configuration, (values["topic"],))
                clients[name].startup()
            elif verb == "send":
                send(name, clients[name], values)
            elif verb == "consumer":
                wanted = {values["topic"]: FilterExpression(values.get("tags", "*"))}
                consumer = SimpleConsumer(configuration, values["group"], wanted, 5)
                consumer.startup()
                invisible = int(values.get("invisible", 30))
                threading.Thread(target=receive, args=(name, consumer, invisible), daemon=True).start()
            else:
                raise ValueError(f"no such verb: {verb}")
            tell(f"end {ident}")
        except Exception as e:
            tell(f"fail {ident} " + repr(e).replace("\n", " "))
    os._exit(0)


main()
