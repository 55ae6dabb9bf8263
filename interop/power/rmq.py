"""Producers, consumers and administrators for the power checks. Import `lab` first, because it puts
`harness` on the module path."""

import time

from harness.client import Connection, now, physical, records

OK, NO_MESSAGE, RETRY_AT_ONCE, OFFSET_MOVED, UNKNOWN = 0, 19, 20, 21, 22
NOT_AVAILABLE = 14
COMMIT = 8


class Gone(Exception):
    """The server did not answer, because the connection ended or the time limit passed."""


class Refused(Exception):
    def __init__(self, code, remark):
        super().__init__(f"{code}: {remark}")
        self.code, self.remark = code, remark


class Client:
    """Connects with its first request, and again after the server was gone."""

    def __init__(self, port, timeout=10):
        self.port, self.timeout, self.connection = port, timeout, None

    def close(self):
        if self.connection:
            self.connection.close()
        self.connection = None

    def ask(self, request, *args, timeout=None, good=(OK,), **more):
        """Calls `request`, a method of `Connection`, and returns its answer. Raises Refused if the
        code is not in `good`; None accepts all codes."""
        try:
            self.connection = self.connection or Connection(self.port, timeout=self.timeout)
            self.connection.sock.settimeout(timeout or self.timeout)
            answer = request(self.connection, *args, **more)
        except OSError as why:
            self.close()
            raise Gone(str(why)) from None
        if good and answer.code not in good:
            raise Refused(answer.code, answer.remark)
        return answer

    def call(self, code, fields=None, body=b"", good=(OK,)):
        return self.ask(Connection.call, code, fields, body, good=good)

    # --- messages
    def send(self, topic, body, queue=0, props=None, **more):
        """Returns (code, queue offset, answer). The codes 10, 11 and 12 mean that the message is
        stored, but not on the disk, not at a slave, or late at the slave."""
        text = "".join(f"{k}\x01{v}\x02" for k, v in (props or {}).items())
        body = body if isinstance(body, bytes) else body.encode()
        sent = self.ask(Connection.message, topic, body, text, queue, code=10, **more)
        return sent.code, int(sent.fields.get("queueOffset", -1)), sent

    def pull(self, topic, queue, offset, group="G"):
        """Returns (code, next offset, offset after the last message, messages)."""
        good = (OK, NO_MESSAGE, RETRY_AT_ONCE, OFFSET_MOVED, NOT_AVAILABLE)
        got = self.ask(Connection.pull, group, topic, queue, offset, good=good)
        if got.code == NOT_AVAILABLE:
            return got.code, offset, None, []
        found = records(got.body) if got.code == OK else []
        return got.code, int(got.fields["nextBeginOffset"]), int(got.fields["maxOffset"]), found

    def wait_for_pause(self):
        """Returns when a pause after a possible loss is over, so that pulls get all messages."""
        self.make_topic("Pause")
        offset, deadline = self.send("Pause", "over?")[1], time.time() + 60
        while self.max_offset("Pause") <= offset:
            if time.time() > deadline:
                raise RuntimeError("the pause does not end")
            time.sleep(0.05)

    def drain(self, topic, queue=0, offset=0, group="DRAIN"):
        """Returns all messages of a queue from an offset on."""
        out, end = [], self.max_offset(topic, queue)
        deadline = time.time() + 120
        while offset < end:
            if time.time() > deadline:
                raise RuntimeError(f"{topic} ends at {end}, but pulls get nothing from {offset} on")
            code, offset, _, found = self.pull(topic, queue, offset, group)
            out += found
            if not found and code != OFFSET_MOVED:
                time.sleep(0.05)
        return out

    def bodies(self, topic, queue=0, offset=0):
        return [m.body.decode() for m in self.drain(topic, queue, offset)]

    def found(self, topic, key):
        """Returns the number of messages that a query by key finds."""
        ext = dict(topic=topic, key=key, maxNum=32, beginTimestamp=0, endTimestamp=1 << 50)
        return len(records(self.call(12, ext, good=None).body))

    def consume(self, topic, wanted=(), group="G", queue=0, seconds=10, offset=None):
        """Receives messages like a consumer that starts at the committed offset and commits what it
        has read. Ends when it has all of `wanted`, or after this number of seconds."""
        got, end = [], time.time() + seconds
        if offset is None:
            offset = self.committed(topic, queue, group) or 0
        while time.time() < end:
            _, following, _, found = self.pull(topic, queue, offset, group)
            got += [m.body.decode() for m in found]
            if following != offset:
                offset = following
                self.commit(topic, offset, group, queue)
            elif wanted and set(wanted) <= set(got):
                break
            else:
                time.sleep(0.05)
        return got

    def send_back(self, m, group="G", level=0):
        """Sends a message back, like a consumer that could not process it."""
        ext = dict(
            offset=m.physical,
            group=group,
            delayLevel=level,
            originMsgId="",
            unitMode=False,
            originTopic=m.topic,
            maxReconsumeTimes=16,
        )
        self.call(36, ext)

    # --- offsets
    def max_offset(self, topic, queue=0):
        """Waits while a pause holds messages of the queue back."""
        ext, deadline = dict(topic=topic, queueId=queue), time.time() + 60
        while True:
            answer = self.call(30, ext, good=(OK, NOT_AVAILABLE) if time.time() < deadline else (OK,))
            if answer.code == OK:
                return int(answer.fields["offset"])
            time.sleep(0.05)

    def min_offset(self, topic, queue=0):
        return int(self.call(31, dict(topic=topic, queueId=queue)).fields["offset"])

    def commit(self, topic, offset, group="G", queue=0, good=(OK,)):
        ext = dict(consumerGroup=group, topic=topic, queueId=queue, commitOffset=offset)
        return self.call(15, ext, good=good)

    def committed(self, topic, queue=0, group="G"):
        """Returns the committed offset, or None."""
        ext = dict(consumerGroup=group, topic=topic, queueId=queue, setZeroIfNotFound=False)
        answer = self.call(14, ext, good=(OK, UNKNOWN))
        return int(answer.fields["offset"]) if answer.code == OK else None

    def reset(self, topic, offset, group="G", queue=0):
        """Like `mqadmin resetOffsetByTime`, with an offset instead of a time."""
        self.call(
            222,
            dict(
                topic=topic, group=group, queueId=queue, offset=offset, timestamp=-1, isForce=True
            ),
        )

    # --- administration
    def make_topic(self, topic, queues=1, **more):
        self.ask(Connection.topic, topic, queues, **more)

    def delete_topic(self, topic):
        self.call(215, dict(topic=topic))

    def make_group(self, group, **more):
        self.ask(Connection.group, group, consumeEnable=True, retryQueueNums=1, retryMaxTimes=16, **more)

    def make_user(self, name):
        self.ask(Connection.account, name, "secret12")

    def topic_exists(self, topic):
        return self.call(351, dict(topic=topic), good=None).code == OK

    def user_exists(self, name):
        return bool(self.call(3004, dict(username=name)).body)

    # --- pops and transactions
    def pop(self, topic, group="G", queue=-1, most=32, invisible_ms=3000, ordered=False):
        """Returns messages, each with the handle for its acknowledgement in the property POP_CK."""
        ext = dict(
            consumerGroup=group,
            topic=topic,
            queueId=queue,
            maxMsgNums=most,
            initMode=0,
            invisibleTime=invisible_ms,
            pollTime=0,
            bornTime=now(),
            expType="TAG",
            exp="*",
            order=ordered,
        )
        answer = self.call(200050, ext, good=None)
        if answer.code != OK:
            return []
        ext, starts = answer.fields, {}
        for part in (ext.get("startOffsetInfo") or "").split(";"):
            if part:
                kind, queue, start = part.split(" ")[:3]
                starts[kind, int(queue)] = start
        out = records(answer.body)
        for m in out:
            kind = "0" if m.topic == topic else "1"
            start = starts.get((kind, m.queue), m.offset)
            handle = [
                start,
                ext["popTime"],
                ext["invisibleTime"],
                ext["reviveQid"],
                kind,
                "broker-a",
                m.queue,
                m.offset,
            ]
            m.properties["POP_CK"] = m.properties.get("POP_CK") or " ".join(map(str, handle))
        return out

    def ack(self, m, topic, group="G"):
        # A message that comes again is in a retry topic, which its handle names.
        kind, _, queue, offset = m.properties["POP_CK"].split(" ")[4:8]
        where = {"1": f"%RETRY%{group}_{topic}", "2": f"%RETRY%{group}+{topic}"}.get(kind, topic)
        self.call(
            200051,
            dict(
                consumerGroup=group,
                topic=where,
                queueId=queue,
                extraInfo=m.properties["POP_CK"],
                offset=offset,
            ),
        )

    def pop_all(self, topic, wanted, group="G", seconds=10, **more):
        """Pops and acknowledges until it has all of `wanted`, or for this number of seconds."""
        got, end = [], time.time() + seconds
        while time.time() < end and not set(wanted) <= set(got):
            found = self.pop(topic, group, **more)
            for m in found:
                got.append(m.body.decode())
                self.ack(m, topic, group)
            if not found:
                time.sleep(0.05)
        return got

    def half(self, topic, body, queue=0, group="TXP", key=None):
        """Sends a half message and returns the arguments for `end`."""
        key = key or f"{time.time_ns():032X}"
        props = {"TRAN_MSG": "true", "PGROUP": group, "UNIQ_KEY": key}
        _, offset, sent = self.send(topic, body, queue, props, sys_flag=4, group=group)
        return dict(
            topic=topic,
            producerGroup=group,
            tranStateTableOffset=offset,
            msgId=key,
            commitLogOffset=physical(sent),
            fromTransactionCheck=False,
            transactionId=sent.fields.get("transactionId") or key,
        )

    def end(self, transaction, how=COMMIT):
        self.call(37, dict(transaction, commitOrRollback=how))
