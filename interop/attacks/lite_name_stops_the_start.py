"""A user subscribes to a lite topic whose name is too long for a folder, at an offset. The broker must
start again, and others must still commit."""
from kit import *

server, alice, mallory, _ = tenants(flushConsumerOffsetInterval=200)
with server:
    commit = lambda queue: Conn(user=alice.user).call(
        15, dict(consumerGroup="VictimG", topic="Victim", queueId=queue, commitOffset=0))
    for n in range(15):
        entry = dict(action="PARTIAL_ADD", clientId="c", group="MineG", topic="Mine",
                     liteTopicSet=[str(n) + "x" * (MIB if n else 300)], offsetOption=dict(type="OFFSET", value=5))
        asked = mallory.call(200071, {}, json.dumps(dict(subscriptionSet=[entry])).encode())
    first = commit(0)
    print(f"mallory: {asked}\nalice commits: {first}")
    server.stop("broker")
    server.start_broker()
    try:
        second = commit(1)
    except OSError:
        time.sleep(1)
        verdict(False, f"runs: {server.alive()}", server.log()[-600:])
    verdict(first.code == second.code == 0, f"after the start: {second}")
