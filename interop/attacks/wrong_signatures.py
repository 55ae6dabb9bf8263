"""A stranger sends thousands of wrong signatures, over many connections. New clients at the same address
(behind a NAT or a balancer) must still be served: by gRPC at a broker and a proxy, and by remoting."""
from kit import *

CALLS, WRONG = 9000, ("ann", "wrong")  # The server needs 14 s for so many.
s = Server(auth=True, grpcServerPort=GRPC)
ann = s.user("ann", [("Topic:T", "Pub")])
assert Conn(user=ADMIN).topic("T", 1).code == 0
s.start_proxy()
assert until(lambda: b"OK" in Grpc(PROXY, user=ann).call("SendMessage", grpc_message("T")))
for port in (GRPC, PROXY):
    for _ in range(70):
        eve = Grpc(port, user=WRONG)
        eve.call("Heartbeat", b"")
    for _ in range(CALLS):
        eve.send("Heartbeat", b"")
    client = Grpc(port, user=ann)
    assert all(b"OK" in client.call("SendMessage", grpc_message("T")) for _ in range(10))
for _ in range(70):
    eve = Conn(user=WRONG)
    eve.call(26)
eve.sock.sendall(frame(26, user=WRONG) * CALLS)
client = Conn(user=ann)
verdict(all(client.message("T").code == 0 for _ in range(10)))
