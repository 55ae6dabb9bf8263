"""A user without any right names a new client id in each call to a proxy. The proxy opens a connection to
the broker for each id. Other users must still be served."""
from kit import *
import resource

FILES = 512
s = Server(auth=True, grpcServerPort="-1")
eve, ann = s.user("eve", []), s.user("ann", [("Topic:T", "Pub")])
assert Conn(user=ADMIN).topic("T", 1).code == 0
resource.setrlimit(resource.RLIMIT_NOFILE, (FILES, FILES))
s.start_proxy()
sends = lambda client: b"OK" in Grpc(PROXY, user=ann, client=client).call("SendMessage", grpc_message("T"))
assert until(lambda: sends("first"))
g = LongGrpc(PROXY, user=eve)
for n in range(FILES):
    g.client = f"e{n}"
    last = g.call("GetOffset", field(1, name("G")) + field(2, grpc_queue("T")))
verdict(all(sends(f"ann-{n}") for n in range(5)), f"eve gets {last}")
