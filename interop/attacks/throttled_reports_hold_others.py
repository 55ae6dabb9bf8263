"""eve mixes slow reports with wrong signatures, so that all her requests are throttled. A throttled report of
the administrator must not wait for hers."""
from kit import *
server, _, _, _ = tenants()
with server:
    eve = server.user("eve", [("Topic:E*", "Create,Sub,Get"), ("Group:E*", "Create,Sub,Get")])
    conn, topics = Conn(user=eve, timeout=120), [f"E{n}" for n in range(12)]
    assert conn.group("EG").code == 0 and all(conn.topic(topic, 4096).code == 0 for topic in topics)
    wrong = frame(26, user=("eve", "guessed"))
    report = frame(208, dict(consumerGroup="EG", topicList=";".join(topics)), user=eve)
    hostile = Conn(timeout=60)
    hostile.sock.sendall((wrong * 2 + report.replace(b'"flag":0', b'"flag":2')) * 1500)
    threading.Thread(target=lambda: all(iter(lambda: hostile.sock.recv(MIB), b"")), daemon=True).start()
    time.sleep(9)

    admin, start = Conn(timeout=15), time.time()
    admin.sock.sendall(wrong * 20 + frame(202, dict(topic="Victim"), user=ADMIN))
    try:
        codes = [admin.read()[0]["code"] for _ in range(21)]
    except TimeoutError:
        codes = []
    verdict(0 in codes, f"the administrator waits {time.time() - start:.1f} s")
