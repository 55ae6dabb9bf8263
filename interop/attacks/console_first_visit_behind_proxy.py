"""Behind the login proxy, all visitors have one address. eve begins her first visit with many slow requests.
The administrator's first page must not wait for them."""
from kit import *
server, _, _, _ = tenants()
with server:
    eve = server.user("eve", [("Topic:Mine", "Sub"), ("Group:MineG", "Sub,Get")])
    # This consumer answers no question.
    deaf = Conn(user=eve)
    assert deaf.beat("deaf", [("MineG", ["Mine"])]).code == 0
    server.spawn("console", "console", "-n", f"127.0.0.1:{NAMESRV}", "--listen", f"127.0.0.1:{CONSOLE}",
                 "--trusted-proxy", "127.0.0.1", port=CONSOLE, SKUA_ACCESS_KEY=ADMIN[0], SKUA_SECRET_KEY=ADMIN[1])
    page = lambda user: http("/api/clusters", CONSOLE, timeout=15, X_Forwarded_User=user)[0]
    assert until(lambda: page("alice") == 200)
    slow = [socket.create_connection(("127.0.0.1", CONSOLE)) for _ in range(200)]
    for sock in slow:
        sock.sendall(b"GET /api/stack?group=MineG&client=deaf HTTP/1.1\r\nHost: localhost\r\nX-Forwarded-User: eve\r\n\r\n")
    time.sleep(1)
    verdict(page("admin") == 200)
