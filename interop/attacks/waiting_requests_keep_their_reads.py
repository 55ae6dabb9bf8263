"""Each one-way poll comes with 60 kB of frames that the broker ignores. The waiting poll keeps its whole read."""
from kit import *
server, _, mallory, _ = tenants(memoryLimitMiB=128)
with server:
    poll = frame(11, dict(consumerGroup="MineG", topic="Mine", queueId=0, queueOffset=0, maxMsgNums=1, sysFlag=6,
                          suspendTimeoutMillis=20000, subscription="*"), user=mallory.user)
    late_answers = frame(0, body=bytes(3900)).replace(b'"flag":0', b'"flag":1') * 15
    mallory.sock.settimeout(2)
    try:
        for _ in range(4000):
            mallory.sock.sendall(poll.replace(b'"flag":0', b'"flag":2') + late_answers)
    except TimeoutError:
        print("the broker reads no further")
    verdict(server.peak < 128 * MIB, f"{server.peak // MIB} of 128 MiB")
