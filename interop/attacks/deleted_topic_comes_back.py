"""A user creates a topic with batch queues and sends nothing. This must not make the next start rebuild the
queues. If they are rebuilt, the messages of another user's deleted topic must not come back."""
from kit import *
import shutil

server, alice, mallory, _ = tenants()
with server:
    admin, eve = Conn(user=ADMIN), Conn(user=server.user("eve", [("Topic:eve", "Create")]))
    mallory.message("Mine"), admin.call(215, dict(topic="Victim")), admin.topic("Victim")
    eve.topic("eve", attributes="+queue.type=BatchCQ")
    server.stop("broker")
    has_folder = os.path.isdir(server.path("store/batchconsumequeue/eve"))
    shutil.rmtree(server.path("store/consumequeue"))
    server.start_broker()
    pulled = Conn(user=alice.user).pull("VictimG", "Victim")
    verdict(has_folder and SECRET not in pulled.body, f"the batch topic has a folder: {has_folder}",
            f"in the new topic of that name: {pulled}")
