"""Pulls with subscriptions of several megabytes. The server must not keep them when the connection
is closed."""
from kit import *

COUNT, SIZE = int(os.environ.get("COUNT", "30")), 15 * MIB
# Otherwise the allocator keeps freed frames for later, about 100 MiB of them.
os.environ["MALLOC_MMAP_THRESHOLD_"] = str(MIB)
server = Server()
with server:
    Conn().topic("T")
    before = server.rss()
    conn = Conn(timeout=30)
    for i in range(COUNT):
        answer = conn.pull(f"G{i}", "T", subscription="x" * SIZE)
    conn.close()
    time.sleep(3)
    kept = server.rss() - before
    verdict(kept < 100 * MIB, f"last answer: {answer}",
            f"{COUNT} pulls of {SIZE // MIB} MiB, connection closed: {kept // MIB} MiB more than before")
