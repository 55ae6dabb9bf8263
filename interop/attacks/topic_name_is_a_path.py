"""A user who may delete its own topics deletes a topic whose name is a path. No other folder may go."""
from kit import *

server, alice, _, _ = tenants()
with server:
    eve = Conn(user=server.user("eve", [("Topic:eve-*", "Pub,Sub,Create,Delete")]))
    eve.topic("eve-a"), eve.message("eve-a")
    os.makedirs(server.path("outside/folder"))
    until(lambda: os.path.isdir(server.path("store/consumequeue/eve-a")))
    told, gone = [], []
    for path in ("outside", "store/consumequeue/Victim", "store/commitlog"):
        assert os.path.isdir(server.path(path)), path
        told.append(f"{path}: {eve.call(215, dict(topic='eve-a/../../../' + path))}")
        gone += [] if os.path.isdir(server.path(path)) else [path]
    verdict(not gone, *told, f"deleted: {gone}")
