"""A tenant writes faster than a Raft group copies, by sends, acknowledgements and returned messages.
The sends of another tenant must not time out behind them."""
from kit import *
import contextlib

server, alice = raft_group(memoryLimitMiB=512)
with server:
    mallory = server.user("m", [("Topic:Victim", "Pub,Sub"), ("Group:G", "Sub")])
    port = int(until(lambda: re.search(rb'"0":"127.0.0.1:(\d+)"', Conn(NAMESRV).call(106).body))[1])
    assert Conn(port, user=alice).message("Victim").code == 0
    assert Conn(port, user=ADMIN).group("G").code == 0
    send = frame(310, dict(a="P", b="Victim", c="T", d=4, e=0, f=0, g=1, h=0, i="WAIT\x01false\x02"), bytes(4_000_000), mallory)
    long = physical(Conn(port, user=mallory).message("Victim", bytes(4_000_000)))
    back = frame(36, dict(group="G", offset=long, delayLevel=18, unitMode="false"), b"", mallory)
    items = [dict(c="G", t="Victim", r="0", so=0, q=0, rq=0, pt=now(), it=1000, b="AQ==")] * 5000
    acks = frame(200151, {}, json.dumps(dict(brokerName="b" * 127, acks=items)).encode(), mallory)

    def write(request, end):
        conn = Conn(port, timeout=60)
        with contextlib.suppress(OSError):
            while time.time() < end:
                conn.sock.sendall(request.replace(b'"flag":0', b'"flag":2', 1))

    def others_are_served(request, connections, seconds=6):
        probe, end = Probe("Victim", alice, port), time.time() + seconds
        writers = [threading.Thread(target=write, args=(request, end)) for _ in range(connections)]
        [it.start() for it in writers]
        [it.join() for it in writers]
        time.sleep(6 - seconds)
        seen = probe.end()
        print(seen)
        return not seen["failed"]

    verdict(all([others_are_served(send, 20), others_are_served(acks, 4), others_are_served(back * 200, 1, 0.1)]))
