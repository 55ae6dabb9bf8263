"""Situations from public bug reports of other products with a backup in an object store. `SITUATION` names one.
The text of each function names the reports."""

import os
import threading
import time

from kit import Site, records, wait
import long_history
from stores import SECRET_KEY

DAY = 86400
SITUATIONS = {}


def situation(function):
    SITUATIONS[function.__name__] = function
    return function


def with_old_messages(site=None, **keys):
    """A broker whose topic `orders` is only in the object store."""
    site = site or Site()
    broker = site.broker(**keys).start()
    broker.send(500)
    broker.move_out()
    return site, broker


def with_long_restore():
    """A lost broker whose restore needs its whole log, because a delayed message waits in the first file."""
    site = Site()
    broker = site.broker(fileReservedTime=72).start()
    broker.send(1, "delayed", 10, "DELAY\x0118\x02")
    broker.send(1500)
    wait("the indexes", lambda: len(site.store.keys(".index")) >= 14)
    broker.wait_copied()
    broker.lose()
    return site, broker


def start_of(key):
    return int(key.rpartition("/")[2][:20])


@situation
def second_cluster():
    """cloudnative-pg 6137, litestream 454"""
    site, production = with_old_messages()
    staging = site.broker(1, tieredStoreUrl="", namesrvAddr="", fileReservedTime=72).start()
    staging.send(1000)
    staging.stop()
    staging.conf.update(tieredStoreUrl=site.store.url, tieredStoreFileReservedTime=1)
    assert staging.launch().child.wait(60) != 0 and "the backup of another commit log" in staging.output()
    production.restart()
    production.assert_has()


@situation
def deleted_topic():
    """redpanda 13727"""
    site = Site()
    site.gateway.signs, broker = True, site.broker(tieredStoreFileReservedTime=7 * 24)
    broker.set_clock(-100 * DAY)
    broker.start().ask(lambda link: link.topic("orders", 1, attributes="+reserve.time=8760"))
    broker.send(500)
    broker.stop()
    broker.set_clock(0)
    broker.start().move_out()
    broker.call(215, topic="orders")
    broker.send(10, "payments")
    wait("the finding", lambda: "object-store-expiring" in broker.findings())
    broker.wait_copied()
    broker.backup("restore-topic", "-t", "orders", "--folder", site.folder / "scratch")
    broker.assert_has()
    broker.assert_has("payments")
    wait("the end of the finding", lambda: not broker.findings())


@situation
def errors_during_a_restore():
    """pgbackrest 622 and 855, litestream 585"""
    site, broker = with_long_restore()
    middle, refused = site.store.keys(".segment")[8], []
    site.gateway.refuse(403, "AccessDenied", lambda request: request.key == middle)
    broker.backup("restore", status=2)
    site.gateway.requests.clear()
    site.gateway.refuse(503, "SlowDown", lambda request: request.key == middle and len(refused) < 12 and not refused.append(1))
    broker.backup("restore")
    assert len(refused) == 12 and site.store.keys(".segment")[2] not in [it.key for it in site.gateway.requests]
    broker.start().assert_has()


@situation
def bad_object_before_a_restore():
    """litestream 224 and 805"""
    site, broker = with_long_restore()
    key = site.store.keys(".segment")[3]
    content = bytearray(site.store.must("GET", key))
    content[len(content) // 2] ^= 1
    site.store.must("PUT", key, bytes(content))
    assert key.rpartition("/")[2] in broker.backup("restore", status=2)
    assert key.rpartition("/")[2] in broker.backup("restore", "--skip-damaged", status=1)
    broker.start().assert_has(offset=600)


@situation
def old_objects_are_gone():
    """loki 6590 and 7053"""
    site, broker = with_old_messages()
    kept = [it.body for it in broker.read() if it.physical >= 3 << 20]
    broker.stop()
    for key in site.store.keys(".segment") + site.store.keys(".index"):
        if start_of(key) < 3 << 20:
            site.store.must("DELETE", key)
    assert "is missing" in broker.start().read() and "object-store-damaged" in broker.findings()
    broker.backup("accept-loss", "--yes")
    wait("the end of the finding", lambda: not broker.findings())
    assert [it.body for it in broker.read()] == kept
    broker.backup("verify")


@situation
def archived_objects():
    """thanos 7975. Neither server has an archive, so the gateway gives Amazon's answer."""
    site, broker = with_old_messages(tieredStoreFileReservedTime=8760)
    old = {key for key in site.store.keys(".segment") + site.store.keys(".index") if start_of(key) < 4 << 20}
    site.gateway.refuse(403, "InvalidObjectState", lambda request: request.verb == "get" and request.key in old)
    broker.restart()
    assert "is archived" in broker.read()
    broker.move_out()
    # Rules often leave small objects out.
    old -= set(site.store.keys(".index"))
    broker.lose()
    assert "is archived" in broker.backup("restore", status=1)


@situation
def slow_link():
    """thanos 8912. Each put needs longer than the time limit of a small call."""
    site = Site()
    broker = site.broker(mappedFileSizeCommitLog=4 << 20).start()
    site.gateway.rate = 200_000
    broker.send(45, size=100_000)
    broker.wait_copied()
    site.gateway.rate = 0
    broker.lose_and_restore()


@situation
def expired_credentials():
    """loki 8964, thanos 3225"""
    site = Site()
    broker, file = site.broker(), site.folder / "credentials"
    key = broker.env["AWS_ACCESS_KEY_ID"]
    write = lambda secret: file.write_text(f"[default]\naws_access_key_id = {key}\naws_secret_access_key = {secret}\n")
    write(SECRET_KEY)
    broker.env = dict(AWS_SHARED_CREDENTIALS_FILE=str(file))
    broker.start().send(100)
    broker.move_out()
    write("expired")
    broker.kill()
    broker.start().send(10)
    wait("the error", lambda: "SignatureDoesNotMatch" in (broker.state().get("error") or ""))
    broker.assert_has(offset=100)
    write(SECRET_KEY)
    broker.lose_and_restore()


@situation
def read_only_rights():
    """elasticsearch-cloud-aws 167, velero 9626. The gateway refuses all writes."""
    site, broker = with_old_messages()
    site.gateway.refuse(403, "AccessDenied", lambda request: request.verb in ("put", "delete"))
    broker.lose()
    broker.backup("drill", "--folder", site.folder / "scratch")
    assert "not fenced" in broker.backup("restore")
    broker.start().assert_has()


@situation
def wrong_clock():
    """pgbackrest 788"""
    site, broker = with_old_messages()
    broker.stop()
    broker.set_clock(3600)
    broker.start().send(10)
    # Not every server checks the time of a request.
    state = wait("an answer", lambda: (it := broker.state()) and (it.get("error") or it.get("behindBytes") == 0) and it)
    assert "RequestTimeTooSkewed" in (state.get("error") or "RequestTimeTooSkewed"), state
    broker.assert_has(offset=500)
    broker.kill()
    broker.set_clock(0)
    broker.start().lose_and_restore()


@situation
def long_listing():
    """thanos 6030. The gateway adds the names of ten years."""
    site = Site()
    broker = site.broker()
    long_history.begin(site, broker)
    broker.send(500)
    broker.move_out()
    broker.kill()
    site.gateway.requests.clear()
    broker.start().assert_has(offset=490)
    broker.wait_copied()
    assert len(site.gateway.requests) < 200, len(site.gateway.requests)


@situation
def slow_reads():
    """Aiven's tiered storage 297. A reader must not wait for one call after the other."""
    site, broker = with_old_messages()
    broker.restart()
    running, most, lock = [0], [0], threading.Lock()

    def count(request, forward):
        with lock:
            running[0] += request.verb == "get"
            most[0] = max(most[0], running[0])
        time.sleep(0.5)
        with lock:
            running[0] -= request.verb == "get"
        return forward()

    site.gateway.intercept = count
    broker.assert_has()
    assert most[0] >= 4, most


@situation
def deleted_topic_stays():
    """pulsar 14693 and 16687"""
    site, broker = with_old_messages()
    broker.send(200, "secrets")
    broker.call(215, topic="secrets")
    broker.move_out()
    has_secret = lambda: any(broker.sent["secrets"][100] in site.store.must("GET", key) for key in site.store.keys(".segment"))
    assert has_secret() and "erased 200 messages" in broker.backup("erase-topic", "-t", "secrets", "--yes")
    assert not has_secret()
    broker.backup("verify")
    broker.lose_and_restore()


@situation
def upload_hangs():
    """Aiven's tiered storage 820"""
    site, broker = with_old_messages()
    hanging = []
    is_first = lambda request: request.verb == "put" and request.key.endswith(".segment") and not hanging and not hanging.append(1)
    site.gateway.intercept = lambda request, forward: None if is_first(request) else forward()
    broker.send(200)
    broker.lose_and_restore()
    assert hanging


@situation
def backup_after_a_restore():
    """litestream 781"""
    site, broker = with_old_messages()
    for _ in range(2):
        broker.lose_and_restore()
        broker.send(200)
        broker.move_out()
    broker.backup("verify")
    broker.backup("drill", "--folder", site.folder / "scratch")
    broker.lose_and_restore()


@situation
def no_writes():
    """litestream 422"""
    site, broker = with_old_messages()
    listings = lambda: sum(it.verb == "list" and it.key.endswith("/claim/") for it in list(site.gateway.requests))
    for is_idle in (False, True):
        site.gateway.requests.clear()
        wait("ten rounds", lambda: listings() >= 10)
        assert not (is_idle and [it for it in site.gateway.requests if it.verb == "put"])


@situation
def searches_across_the_border():
    """rocketmq 7345, 9358 and 7363"""
    site, broker = with_old_messages()
    time.sleep(0.01)
    between = int(time.time() * 1000)
    broker.send(3, size=10)
    broker.restart()
    search = lambda at: int(broker.call(29, topic="orders", queueId=0, timestamp=at).fields["offset"])
    assert (search(0), search(between)) == (0, 500)
    for number in (0, 499, 500):
        found = broker.call(12, topic="orders", key=number, maxNum=9, beginTimestamp=0, endTimestamp=2**62)
        assert [it.offset for it in records(found.body)] == [number]
    broker.assert_has(offset=495)


@situation
def object_lock():
    """tikv 13442, pgbackrest 2615"""
    site = Site(bucket_headers={"x-amz-bucket-object-lock-enabled": "true"})
    rule = "<DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention>"
    site.store.must("PUT", "?object-lock=", f"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>"
                    f"<Rule>{rule}</Rule></ObjectLockConfiguration>".encode())
    _, broker = with_old_messages(site, tieredStoreUrl=f"{site.store.url}&checksum_algorithm=sha256")
    broker.lose_and_restore()
    broker.backup("verify")


@situation
def unfinished_uploads():
    """Aiven's tiered storage 295"""
    site = Site()
    broker = site.broker(mappedFileSizeCommitLog=64 << 20, tieredStoreCopyMillis=60_000).start()
    site.gateway.rate = 2_000_000
    broker.send(200, size=100_000)
    wait("the first bytes", lambda: broker.state()["requests"]["puts"] > 3)
    broker.kill()
    site.gateway.rate = 0
    broker.start().lose_and_restore()
    assert b"<Upload>" not in site.store.must("GET", "?uploads=") and not [it for it in site.gateway.requests if "uploads" in it.query]


if __name__ == "__main__":
    SITUATIONS[os.environ["SITUATION"]]()
