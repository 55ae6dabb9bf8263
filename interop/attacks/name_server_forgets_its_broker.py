"""A stranger sends a name server a change that is too long to be passed on to the broker that checks
signatures. The name server must go on serving administrators, and must not call the stranger's address."""
from kit import *

with Server(auth=True) as server:
    put = lambda: Conn(NAMESRV, user=ADMIN).call(100, dict(namespace="n", key="k", value="v"))
    assert until(lambda: "checks the signatures" in server.log("namesrv"))
    told = [f"administrator before: {put()}"]
    body = b"x" * (16 * MIB - len(frame(100)) - 60)
    told.append(f"stranger: {Conn(NAMESRV).call(100, {}, body)}")
    after = put()
    trap = socket.create_server(("127.0.0.1", PORT + 50))
    trap.settimeout(1)
    stranger = Conn(NAMESRV)
    stranger.send(103, dict(brokerName="x", brokerAddr=f"127.0.0.1:{PORT + 50}", clusterName="x",
                            haServerAddr="x", brokerId=0, compressed="false", AccessBinding="x"))
    try:
        called = bool(trap.accept())
    except OSError:
        called = False
    verdict(after.code == 0 and not called, *told, f"administrator after: {after}", f"called the stranger's address: {called}")
