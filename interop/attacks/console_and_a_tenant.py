"""A tenant tries to see the console's own measurements, to fill its memory, and to take all its places."""
from kit import *
import select, zlib

server, alice, mallory, _ = tenants(traceTopicEnable="true")
server.start_console()
assert until(lambda: b"Victim" in api("topics", ADMIN)[1])
rows = json.loads(api("topics?search=Victim", server.user("xCLIENT_INNER_PRODUCER", []))[1])["rows"]
assert all(row["kept"] is None for row in rows), rows

for steps in (5000, 1_000_000):
    trace = zlib.compress(b"SubAfter\x01\x01X\x011\x02" * steps)
    assert Conn(user=ADMIN).message("RMQ_SYS_TRACE_TOPIC", trace, "KEYS\x01X\x02", sys_flag=0x301).code == 0
assert len(until(lambda: json.loads(api("fate?topic=Mine&broker=b&id=X", ADMIN)[1])["trace"])) == 1000
mallory.message("Mine", "€".encode() * MIB)
shown, = until(lambda: json.loads(api("messages?topic=Mine", ADMIN)[1]))
assert len(shown["body"]) < 65536 and "(body cut)" in shown["properties"]

eve = server.user("eve", [("Group:MineG", "Sub,Get")])
assert api("messages?topic=Mine", eve)[0] == 403
mallory.beat("mute", [("MineG", ["Mine"])])
slow = [socket.create_connection(("127.0.0.1", CONSOLE)) for _ in range(64)]
for sock in slow:
    sock.sendall(b"GET /api/stack?group=MineG&client=mute HTTP/1.1\r\nAuthorization: Basic %s\r\n\r\n"
                 % base64.b64encode(":".join(eve).encode()))
assert until(lambda: mallory.read()[0]["code"] == 307)
served = all(api("topics", ADMIN)[0] == 200 for _ in range(3))
ended = select.select(slow, [], [], 0)[0]
verdict(served and len(ended) < 32, f"the administrator waited for {len(ended)} slow requests")
