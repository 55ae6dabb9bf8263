"""gRPC calls wait for messages, at a broker and at a proxy, and their user is deleted meanwhile. The
user must not get the next message."""
from kit import *

s = Server(auth=True, grpcServerPort=GRPC)
admin, bob = Conn(user=ADMIN), s.user("bob", [("Topic:T", "Sub"), ("Group:G*", "Sub")])
assert admin.topic("T", 1).code == 0
s.start_proxy()
calls = []
for port in (GRPC, PROXY):
    group = f"G{port}"
    assert admin.group(group).code == 0
    assert until(lambda: b"no new message" in Grpc(port, user=bob).call("ReceiveMessage", grpc_receive(group, "T", 0)))
    pull = field(1, name(group)) + field(2, grpc_queue("T")) + field(4, 8) + field(6, field(1, 18))
    for method, request in (("PullMessage", pull), ("ReceiveMessage", grpc_receive(group, "T", 18))):
        client = Grpc(port, user=bob, timeout=30)
        calls.append((client, client.send(method, request)))
    assert until(lambda: admin.call(200055, dict(consumerGroup=group, topic="T", queueId=-1)).fields["pollingNum"] == "1")
assert admin.call(3003, dict(username="bob")).code == 0
assert admin.message("T", SECRET).code == 0
answers = [client.answer(stream) for client, stream in calls]
verdict(not any(SECRET in answer for answer in answers), *answers)
