"""A user creates a topic with batch queues and sends nothing. After a restart, the messages of another
user's deleted topic must not come back."""
from kit import *

server, alice, mallory, _ = tenants()
with server:
    admin, eve = Conn(user=ADMIN), Conn(user=server.user("eve", [("Topic:eve", "Create")]))
    mallory.message("Mine"), admin.call(215, dict(topic="Victim")), admin.topic("Victim")
    eve.topic("eve", attributes="+queue.type=BatchCQ")
    server.stop("broker"), server.start_broker()
    pulled = Conn(user=alice.user).pull("VictimG", "Victim")
    verdict(SECRET not in pulled.body, f"in the new topic of that name: {pulled}")
