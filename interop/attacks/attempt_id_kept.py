"""An ordered pop has a very long attempt id. The broker must not keep it once for each queue."""
from kit import *

server, _, mallory, _ = tenants()
with server:
    Conn(user=ADMIN).topic("Mine", 16)
    for queue in range(16):
        mallory.message("Mine", queue=queue)
    time.sleep(.5)
    popped = mallory.call(200050, dict(consumerGroup="MineG", topic="Mine", queueId=-1, maxMsgNums=32, order="true",
                                       invisibleTime=99000, pollTime=0, bornTime=0, initMode=0, attemptId="x" * 4 * MIB))
    server.stop("broker")
    file = server.path("store/config/consumerOrderInfo.json")
    size = os.path.getsize(file) // MIB if os.path.exists(file) else 0
    verdict(size < 1, f"pop: {popped.code}", f"file: {size} MiB, peak of memory: {server.peak // MIB} MiB")
