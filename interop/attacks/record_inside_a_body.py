"""The body of a user's message looks like a stored half message. The user rolls it back by its offset.
This must not end the transaction of another user."""
from kit import *
import zlib


def record(at, topic, queue_offset, properties):
    host, topic, properties = bytes([127, 0, 0, 1, 0, 0, 0, 1]), topic.encode(), properties.encode()
    rest = (struct.pack(">iIiiqqiq", -626843481, zlib.crc32(b"x") & 0x7FFFFFFF, 0, 0, queue_offset, at, 0, now())
            + host + struct.pack(">q", now()) + host + struct.pack(">iqi", 0, 0, 1) + b"x"
            + bytes([len(topic)]) + topic + struct.pack(">h", len(properties)) + properties)
    return struct.pack(">i", len(rest) + 4) + rest


def plant(*parts):
    """Stores a record as a body, and returns its offset."""
    first, second = (physical(mallory.message("Mine")) for _ in range(2))
    at = 2 * second - first + 88
    mallory.message("Mine", record(at, *parts))
    return at


server, alice, mallory, _ = tenants(enableLmq="true", enableMultiDispatch="true")  # for the second part
with server:
    end = lambda who, at, how: who.call(37, dict(producerGroup="P", tranStateTableOffset=0,
                                                 commitOrRollback=how, commitLogOffset=at))
    half = alice.message("Victim", b"paid", "TRAN_MSG\x01true\x02PGROUP\x01P\x02", sys_flag=4)
    at = plant("RMQ_SYS_TRANS_HALF_TOPIC", 0, "REAL_TOPIC\x01Mine\x02PGROUP\x01P\x02")
    told = [f"mallory rolls back: {end(mallory, at, 12)}", f"alice commits: {end(alice, physical(half), 8)}"]
    at = plant("Mine", 0, "INNER_MULTI_DISPATCH\x01%LMQ%$Victim$a\x02")
    told.append(f"sent back: {mallory.call(36, dict(offset=at, group='MineG', delayLevel=-1))}")
    alice.message("Victim", b"the last one")
    until(lambda: b"the last one" in alice.pull("VictimG", "Victim").body)
    arrived = b"paid" in alice.pull("VictimG", "Victim").body
    forged = len(records(alice.pull("VictimG", "%LMQ%$Victim$a").body))
    verdict(arrived and not forged, *told, f"alice's message arrived: {arrived}",
            f"forged messages in alice's lite topic: {forged}")
