"""In a Raft group, eve creates, fills and deletes her topic, and meanwhile asks the members for an offset by time. All members must
stay alive, and alice's send must work."""
from kit import *
server, alice = raft_group()
NAMES, PORTS = list(MEMBERS), list(MEMBERS.values())
with server:
    eve = server.user("eve", [("Topic:E", "Create,Delete,Pub,Get")])
    time.sleep(2)
    begun, rounds = time.time(), 0
    alive = lambda: [name for name in NAMES if server.alive(name)]
    goes_on = lambda: time.time() < begun + 30 and len(alive()) > 1
    def read(port):
        ask, c = frame(29, dict(topic="E", queueId=0, timestamp=1), user=eve), Conn(port)
        try:
            while goes_on():
                c.sock.sendall(ask * 8)
                for _ in range(8): c.read()
        except OSError: pass
    for port in PORTS * 2:
        if http("/master", port + 3)[0] != 200: threading.Thread(target=read, args=(port,), daemon=True).start()
    c = Conn(next(port for port in PORTS if http("/master", port + 3)[0] == 200), user=eve)
    while goes_on():
        c.topic("E", 1); [c.message("E") for _ in range(10)]; c.call(215, dict(topic="E")); rounds += 1
    try: sent = Conn(c.sock.getpeername()[1], user=alice).message("Victim")
    except OSError as error: sent = error
    verdict(len(alive()) == 3, f"{rounds} deletions in {time.time() - begun:.0f} s; alive: {alive()}; alice's send: {sent}",
            *[l[:260] for name in NAMES for l in server.log(name).splitlines() if "panicked" in l])
