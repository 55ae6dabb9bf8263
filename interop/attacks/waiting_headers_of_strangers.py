"""Requests with wrong signatures wait for their turn. Their headers must count as their bodies do."""
from kit import *

with Server(auth=True, rss_max=900 * MIB) as server:
    wrong = dict(AccessKey="x", Signature="x")
    conns = [Conn() for _ in range(40)]
    try:
        for conn in conns:
            conn.call(26, wrong)
        for conn in conns:
            conn.sock.sendall(frame(26, wrong) * 600)
        long = frame(26, dict(wrong, x="x" * 2 * MIB))
        for conn in conns * 8:
            conn.sock.sendall(long)
    except OSError as error:
        print(error)
    time.sleep(1)
    verdict(server.peak < 450 * MIB, f"peak: {server.peak // MIB} MiB")
