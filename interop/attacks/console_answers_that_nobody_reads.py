"""A tenant asks the console for a long page of her own messages on many connections, and reads none of the
answers. The console must not keep them all."""
from kit import *
server, alice, mallory, _ = tenants()
with server:
    server.start_console()
    for i in range(8):
        assert mallory.message("Mine", b"\x01" * (512 << 10), properties="KEYS\x01k\x02").code == 0
    time.sleep(1.5)
    path = "messages?topic=Mine&key=k"
    begun = time.time(); status, page = api(path, mallory.user)
    print(f"one page: {status}, {len(page) / MIB:.1f} MiB in {time.time() - begun:.1f} s")
    before, held, begun = server.rss("console"), [], time.time()
    auth = base64.b64encode(":".join(mallory.user).encode()).decode()
    for _ in range(400):
        s = socket.socket(); s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2048); s.connect(("127.0.0.1", CONSOLE)); held.append(s)
        s.sendall(f"GET /api/{path} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Basic {auth}\r\n\r\n".encode())
    until(lambda: server.rss("console") > 1024 * MIB, 45)
    after = server.rss("console")
    verdict(after < 512 * MIB, f"{len(held)} connections: the console grew from {before // MIB} to {after // MIB} MiB in {time.time() - begun:.0f} s")
