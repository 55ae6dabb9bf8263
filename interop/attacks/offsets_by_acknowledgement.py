"""A user acknowledges "ordered" messages for groups that do not exist and have very long names.
Other users must still be able to commit offsets and to pop."""
from kit import *

server, alice, _, _ = tenants()
with server:
    eve = Conn(user=server.user("eve", [("Topic:Mine", "Sub"), ("Group:eve-*", "Sub")]))
    for n in range(300):
        acked = eve.call(200051, dict(consumerGroup=f"eve-{n}" + "x" * 50000, topic="Mine", queueId=0,
                                      offset=0, extraInfo="0 1 1 999 0 b"))
    server.stop("broker"), server.start_broker()
    done = Conn(user=alice.user).call(15, dict(consumerGroup="VictimG", topic="Victim", queueId=0, commitOffset=1))
    verdict(done.code == 0, f"eve: {acked}", f"alice commits after a restart: {done}")
