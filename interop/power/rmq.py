"""A small client of RocketMQ's remoting protocol for the power checks: it blocks, writes JSON
headers and needs only Python's standard library."""

import itertools
import json
import socket
import struct
import time
import zlib

OK, NO_MESSAGE, RETRY_AT_ONCE, OFFSET_MOVED, UNKNOWN = 0, 19, 20, 21, 22
COMMIT, ROLLBACK = 8, 12


class Gone(Exception):
    """The server did not answer, because the connection ended or the time limit passed."""


class Refused(Exception):
    def __init__(self, code, remark):
        super().__init__(f"{code}: {remark}")
        self.code, self.remark = code, remark


class Client:
    def __init__(self, port, timeout=10):
        self.port, self.timeout, self.sock = port, timeout, None
        self.opaque = itertools.count(1)

    def close(self):
        if self.sock:
            self.sock.close()
        self.sock = None

    def _read(self, size):
        data = bytearray()
        while len(data) < size:
            piece = self.sock.recv(size - len(data))
            if not piece:
                raise OSError("closed")
            data += piece
        return bytes(data)

    def _write(self, code, ext, body):
        if not self.sock:
            self.sock = socket.create_connection(("127.0.0.1", self.port), timeout=self.timeout)
            self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        opaque = next(self.opaque)
        fields = {k: str(v).lower() if isinstance(v, bool) else str(v) for k, v in ext.items()}
        head = json.dumps(
            {
                "code": code,
                "language": "JAVA",
                "version": 513,
                "opaque": opaque,
                "flag": 0,
                "extFields": fields,
            }
        ).encode()
        size = 4 + len(head) + len(body)
        self.sock.sendall(struct.pack(">II", size, len(head)) + head + body)
        return opaque

    def _answer(self, opaque, timeout):
        end = time.time() + timeout
        while True:
            self.sock.settimeout(max(0.001, end - time.time()))
            size, mark = struct.unpack(">II", self._read(8))
            data = self._read(size - 4)
            head_size = mark & 0xFFFFFF
            head = json.loads(data[:head_size])
            # Requests from the broker are ignored.
            if head.get("flag", 0) & 1 and head["opaque"] == opaque:
                return (
                    head["code"],
                    head.get("extFields") or {},
                    data[head_size:],
                    head.get("remark"),
                )

    def call(self, code, ext=None, body=b"", timeout=None, good=(OK,)):
        """Returns (code, fields, body, remark). Raises an error if the code is not in `good`; None
        accepts all codes."""
        try:
            answer = self._answer(self._write(code, ext or {}, body), timeout or self.timeout)
        except OSError as why:
            self.close()
            raise Gone(str(why)) from None
        if good and answer[0] not in good:
            raise Refused(answer[0], answer[3])
        return answer

    # --- messages
    def send(
        self, topic, body, queue=0, props=None, sys_flag=0, group="P", timeout=None, good=(OK,)
    ):
        """Returns (code, queue offset, fields). The codes 10, 11 and 12 mean that the message is
        stored, but not on the disk, not at a slave, or late at the slave."""
        text = "".join(f"{k}\x01{v}\x02" for k, v in (props or {}).items())
        ext = dict(
            producerGroup=group,
            topic=topic,
            defaultTopic="TBW102",
            defaultTopicQueueNums=4,
            queueId=queue,
            sysFlag=sys_flag,
            bornTimestamp=int(time.time() * 1000),
            flag=0,
            properties=text,
            reconsumeTimes=0,
            unitMode=False,
            batch=False,
        )
        body = body if isinstance(body, bytes) else body.encode()
        code, ext, _, _ = self.call(10, ext, body, timeout, good)
        return code, int(ext.get("queueOffset", -1)), ext

    def pull(self, topic, queue, offset, group="G", most=32):
        """Returns (code, next offset, offset after the last message, messages)."""
        ext = dict(
            consumerGroup=group,
            topic=topic,
            queueId=queue,
            queueOffset=offset,
            sysFlag=4,
            maxMsgNums=most,
            commitOffset=0,
            suspendTimeoutMillis=0,
            subscription="*",
            subVersion=0,
            expressionType="TAG",
        )
        good = (OK, NO_MESSAGE, RETRY_AT_ONCE, OFFSET_MOVED)
        code, ext, body, _ = self.call(11, ext, good=good)
        found = list(records(body)) if code == OK else []
        return code, int(ext["nextBeginOffset"]), int(ext["maxOffset"]), found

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
        return [m["body"].decode() for m in self.drain(topic, queue, offset)]

    def found(self, topic, key):
        """Returns the number of messages that a query by key finds."""
        ext = dict(topic=topic, key=key, maxNum=32, beginTimestamp=0, endTimestamp=1 << 50)
        return len(list(records(self.call(12, ext, good=None)[2])))

    def consume(self, topic, wanted=(), group="G", queue=0, seconds=10, offset=None):
        """Receives messages like a consumer that starts at the committed offset and commits what it
        has read. Ends when it has all of `wanted`, or after this number of seconds."""
        got, end = [], time.time() + seconds
        if offset is None:
            offset = self.committed(topic, queue, group) or 0
        while time.time() < end:
            _, following, _, found = self.pull(topic, queue, offset, group)
            got += [m["body"].decode() for m in found]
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
            offset=m["physical"],
            group=group,
            delayLevel=level,
            originMsgId="",
            unitMode=False,
            originTopic=m["topic"],
            maxReconsumeTimes=16,
        )
        self.call(36, ext)

    # --- offsets
    def max_offset(self, topic, queue=0):
        return int(self.call(30, dict(topic=topic, queueId=queue))[1]["offset"])

    def min_offset(self, topic, queue=0):
        return int(self.call(31, dict(topic=topic, queueId=queue))[1]["offset"])

    def commit(self, topic, offset, group="G", queue=0, good=(OK,)):
        ext = dict(consumerGroup=group, topic=topic, queueId=queue, commitOffset=offset)
        return self.call(15, ext, good=good)

    def committed(self, topic, queue=0, group="G"):
        """Returns the committed offset, or None."""
        ext = dict(consumerGroup=group, topic=topic, queueId=queue, setZeroIfNotFound=False)
        code, ext, _, _ = self.call(14, ext, good=(OK, UNKNOWN))
        return int(ext["offset"]) if code == OK else None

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
        self.call(
            17,
            dict(
                topic=topic,
                defaultTopic="TBW102",
                readQueueNums=queues,
                perm=6,
                order=False,
                writeQueueNums=queues,
                topicFilterType="SINGLE_TAG",
                topicSysFlag=0,
                **more,
            ),
        )

    def delete_topic(self, topic):
        self.call(215, dict(topic=topic))

    def make_group(self, group, **more):
        self.call(
            200,
            {},
            json.dumps(
                {
                    "groupName": group,
                    "consumeEnable": True,
                    "retryQueueNums": 1,
                    "retryMaxTimes": 16,
                    **more,
                }
            ).encode(),
        )

    def make_user(self, name):
        user = dict(username=name, password="secret12", userType="Normal")
        self.call(3001, dict(username=name), json.dumps(user).encode())

    def topic_exists(self, topic):
        return self.call(351, dict(topic=topic), good=None)[0] == OK

    def group_exists(self, group):
        return self.call(352, dict(group=group), good=None)[0] == OK

    def user_exists(self, name):
        return bool(self.call(3004, dict(username=name))[2])


def records(body):
    """Decodes the messages of an answer."""
    at = 0
    while at + 8 < len(body):
        size, magic, _, queue, _, offset, physical, sys_flag, _ = struct.unpack_from(
            ">IIIiIqqIq", body, at
        )
        p = at + 48
        p += 20 if sys_flag & 16 else 8
        p += 8 + (20 if sys_flag & 32 else 8)
        reconsumed, _, n = struct.unpack_from(">iqI", body, p)
        p += 16
        text, p = body[p : p + n], p + n
        if magic == 0xDAA320AB:
            n, p = struct.unpack_from(">H", body, p)[0], p + 2
        else:
            n, p = body[p], p + 1
        topic, p = body[p : p + n].decode(), p + n
        (n,) = struct.unpack_from(">H", body, p)
        props = dict(
            x.split("\x01", 1) for x in body[p + 2 : p + 2 + n].decode().split("\x02") if x
        )
        if sys_flag & 1:
            text = zlib.decompress(text)
        yield dict(
            topic=topic,
            queue=queue,
            offset=offset,
            physical=physical,
            body=text,
            props=props,
            reconsumed=reconsumed,
        )
        at += size


class Pop(Client):
    """Pops and transactions."""

    def pop(self, topic, group="G", queue=-1, most=32, invisible_ms=3000, ordered=False):
        """Returns messages, each with the handle for its acknowledgement."""
        ext = dict(
            consumerGroup=group,
            topic=topic,
            queueId=queue,
            maxMsgNums=most,
            initMode=0,
            invisibleTime=invisible_ms,
            pollTime=0,
            bornTime=int(time.time() * 1000),
            expType="TAG",
            exp="*",
            order=ordered,
        )
        code, ext, body, _ = self.call(200050, ext, good=None)
        if code != OK:
            return []
        starts = {}
        for part in (ext.get("startOffsetInfo") or "").split(";"):
            if part:
                kind, queue, start = part.split(" ")[:3]
                starts[kind, int(queue)] = start
        out = list(records(body))
        for m in out:
            kind = "0" if m["topic"] == topic else "1"
            start = starts.get((kind, m["queue"]), m["offset"])
            handle = [
                start,
                ext["popTime"],
                ext["invisibleTime"],
                ext["reviveQid"],
                kind,
                "broker-a",
                m["queue"],
                m["offset"],
            ]
            m["handle"] = m["props"].get("POP_CK") or " ".join(map(str, handle))
        return out

    def ack(self, m, topic, group="G"):
        # A message that comes again is in a retry topic, which its handle names.
        kind, _, queue, offset = m["handle"].split(" ")[4:8]
        where = {"1": f"%RETRY%{group}_{topic}", "2": f"%RETRY%{group}+{topic}"}.get(kind, topic)
        self.call(
            200051,
            dict(
                consumerGroup=group,
                topic=where,
                queueId=queue,
                extraInfo=m["handle"],
                offset=offset,
            ),
        )

    def pop_all(self, topic, wanted, group="G", seconds=10, **more):
        """Pops and acknowledges until it has all of `wanted`, or for this number of seconds."""
        got, end = [], time.time() + seconds
        while time.time() < end and not set(wanted) <= set(got):
            found = self.pop(topic, group, **more)
            for m in found:
                got.append(m["body"].decode())
                self.ack(m, topic, group)
            if not found:
                time.sleep(0.05)
        return got

    def half(self, topic, body, queue=0, group="TXP"):
        """Sends a half message and returns the arguments for `end`."""
        key = f"{time.time_ns():032X}"
        props = {"TRAN_MSG": "true", "PGROUP": group, "UNIQ_KEY": key}
        _, offset, ext = self.send(topic, body, queue, props, 4, group)
        return dict(
            topic=topic,
            producerGroup=group,
            tranStateTableOffset=offset,
            msgId=key,
            commitLogOffset=int(ext["msgId"][16:], 16),
            fromTransactionCheck=False,
            transactionId=ext.get("transactionId") or key,
        )

    def end(self, transaction, how=COMMIT):
        self.call(37, dict(transaction, commitOrRollback=how))

    def answer_checks(self, decisions, seconds, group="TXP"):
        """Runs a producer for this number of seconds. It answers when the broker asks for the
        outcome of a transaction (request 39). `decisions` has COMMIT or ROLLBACK by message id."""
        beat = {
            "clientID": "answering",
            "consumerDataSet": [],
            "producerDataSet": [{"groupName": group}],
        }
        self.call(34, {}, json.dumps(beat).encode())
        end = time.time() + seconds
        while time.time() < end:
            try:
                self._answer_check(decisions, group)
            except TimeoutError:
                pass
            except OSError as why:
                self.close()
                raise Gone(str(why)) from None

    def _answer_check(self, decisions, group):
        self.sock.settimeout(0.5)
        size, mark = struct.unpack(">II", self._read(8))
        data = self._read(size - 4)
        head = json.loads(data[: mark & 0xFFFFFF])
        if head["code"] == 39 and not head.get("flag", 0) & 1:
            ext = head["extFields"]
            same = {
                key: ext[key]
                for key in ("msgId", "transactionId", "tranStateTableOffset", "commitLogOffset")
            }
            how = decisions.get(ext["msgId"], ROLLBACK)
            self._write(
                37,
                dict(
                    same,
                    producerGroup=group,
                    topic=ext.get("topic", ""),
                    commitOrRollback=how,
                    fromTransactionCheck=True,
                ),
                b"",
            )
