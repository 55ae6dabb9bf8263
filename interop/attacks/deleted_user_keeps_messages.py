"""A push consumer takes a message, and its user is deleted. The client keeps its telemetry stream
open. The group must get the message back."""
from kit import *

s, alice, _, _ = tenants(grpcServerPort=GRPC)
bob = s.user("bob", [("Topic:Victim", "Sub"), ("Group:VictimG", "Sub")])
stream = Grpc(GRPC, user=bob)
stream.send("Telemetry", subscriber("VictimG", "Victim"), ends=False)
gets = lambda user: SECRET in Grpc(GRPC, user=user).call("ReceiveMessage", grpc_receive("VictimG", "Victim", 1))
assert until(lambda: gets(bob))
assert Conn(user=ADMIN).call(3003, dict(username="bob")).code == 0
verdict(until(lambda: gets(alice.user)))
