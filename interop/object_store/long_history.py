"""The objects of ten years at 50 MB/s, for the gateway. It makes their names and the heads of their indexes when
they are asked for. `docs/inside/object-store.md` has the formats."""

import email.utils
import re
import shutil
import struct
import time
import zlib

FILE, SEGMENT = 1 << 30, 16 << 20
YEARS, BYTES_PER_SECOND = 10, 50_000_000
FILES = YEARS * 365 * 86400 * BYTES_PER_SECOND // FILE
# The physical offset at which the real log goes on.
END = FILES * FILE
# A name has the length and the CRC of its head. All heads get the same ones, so a name needs no other head.
HEAD_LEN, HEAD_CRC, PAGE = 24_000, 1, bytes(6)
BEGAN_MS = int(time.time() * 1000) - END * 1000 // BYTES_PER_SECOND - 60_000


def name(kind, start):
    end = start + (FILE if kind == "index" else SEGMENT)
    # The chain of the real log begins with the checksum 0.
    before, after = (at % END // SEGMENT for at in (start, end))
    stored = BEGAN_MS + end * 1000 // BYTES_PER_SECOND
    return f"{start:020}-{end}-{before:08x}-{after:08x}-{stored}-{HEAD_LEN + len(PAGE)}-{HEAD_LEN}-{HEAD_CRC:08x}.{kind}"


def text(value):
    return struct.pack(">H", len(value)) + value.encode()


def with_crc(start, crc):
    """Appends four bytes, so that the result has this CRC."""
    state = crc ^ 0xFFFFFFFF
    for _ in range(32):
        state = (state ^ 0xEDB88320) << 1 & 0xFFFFFFFF | 1 if state >> 31 else state << 1
    return start + struct.pack("<I", state ^ zlib.crc32(start) ^ 0xFFFFFFFF)


def index(number):
    links = {0} if number else set()
    for step in (16**level for level in range(7)):
        links.update(range(max(0, -((16 * step - number) // step) * step), number, step))
    rest = struct.pack(">QHQQQQqI", FILE, 0, 0, 2**64 - 1, 0, 0, 0, FILE // SEGMENT)
    rest += b"".join(text(name("segment", at)) for at in range(number * FILE, (number + 1) * FILE, SEGMENT))
    rest += struct.pack(">I", len(links)) + b"".join(struct.pack(">I", n) + text(name("index", n * FILE)) for n in sorted(links))
    rest += struct.pack(">BIIIIHIQQI", 3, 0, len(PAGE), len(PAGE), zlib.crc32(PAGE), 0, 0, 0, 0, 0)
    return with_crc(b"\x02" + text("x" * (HEAD_LEN - len(rest) - 7)) + rest, HEAD_CRC) + PAGE


def intercept(request, forward):
    """For `Gateway.intercept`."""
    folder, _, own = request.key.rpartition("/")
    kind = {"index": "index", "log": "segment"}.get(folder.rpartition("/")[2])
    if request.verb == "get" and kind == "index" and int(own[:20]) < END:
        content, (first, last) = index(int(own[:20]) // FILE), request.range
        return 206, [("ETag", '"1"'), ("Last-Modified", email.utils.formatdate(usegmt=True)),
                     ("Content-Range", f"bytes {first}-{last}/{len(content)}")], content[first:last + 1]
    after = request.query.get("start-after", "").rpartition("/")[2]
    if request.verb != "list" or not kind or "continuation-token" in request.query or after >= f"{END:020}":
        return forward()
    step = FILE if kind == "index" else SEGMENT
    first = int(after[:20].ljust(20, "0")) // step * step if after[:1].isdigit() else 0
    names = [n for n in (name(kind, at) for at in range(first, min(END, first + 1002 * step), step)) if n > after][:1001]
    rows = [f"<Contents><Key>{folder}/{n}</Key><Size>{HEAD_LEN + len(PAGE)}</Size>"
            "<LastModified>2020-01-01T00:00:00.000Z</LastModified></Contents>" for n in names]
    if len(rows) <= 1000:
        rows += re.findall("<Contents>.*?</Contents>", forward()[2].decode(), re.S)
    more = "<NextContinuationToken>more</NextContinuationToken>" if len(rows) > 1000 else ""
    return 200, [], f"<ListBucketResult>{''.join(rows[:1000])}{more}</ListBucketResult>".encode()


def begin(site, broker):
    """Starts a new broker whose log follows the ten years."""
    folder = broker.store / "commitlog"
    broker.conf, keys = {**broker.conf, "tieredStoreUrl": ""}, broker.conf
    broker.start().stop()
    # A log that has only its first, empty file begins at the offset in that name.
    for path in [*folder.iterdir(), *(it for it in broker.store.iterdir() if it.name not in ("commitlog", "config"))]:
        shutil.rmtree(path) if path.is_dir() else path.unlink()
    with open(folder / f"{END:020}", "wb") as file:
        file.truncate(keys["mappedFileSizeCommitLog"])
    broker.conf = keys
    broker.start().send(1, "first", 10)
    broker.stop()
    site.gateway.intercept = intercept
    broker.start()
