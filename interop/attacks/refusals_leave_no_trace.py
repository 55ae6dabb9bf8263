"""A stranger tries the ports that have no requests, and a proxy refuses a client by itself. Do the tools show that?"""
from kit import *

with Server(auth=True, haListenPort=HA) as s:
    ann = s.user("ann", [("Topic:T", "Pub")])
    Conn(user=ADMIN).topic("T", 1)
    s.start_proxy()

    def knock(port, first):
        with socket.create_connection(("127.0.0.1", port), timeout=10) as sock:
            sock.sendall(first)
            try:
                while sock.recv(4096):
                    pass
            except OSError:
                pass

    def tool(*words):
        env = dict(os.environ, SKUA_ACCESS_KEY=ADMIN[0], SKUA_SECRET_KEY=ADMIN[1], LC_ALL="C")
        return subprocess.run([SKUA, *words, "-n", f"127.0.0.1:{NAMESRV}"], env=env, capture_output=True,
                              text=True).stdout

    bad_handshake = b"\x16\x03\x01\x00\x04none"
    knock(BROKER, bad_handshake)
    knock(HA, bytes(8))

    def is_audited(words):
        knock(PROXY, bad_handshake)
        return words in tool("changes", "--refused")

    def proxy_refusal_is_shown():
        # The proxy refuses a message without a body, so no broker sees this send.
        Grpc(PROXY, user=ann).call("SendMessage", field(1, field(1, name("T")) + field(3, field(3, "id"))))
        return f"proxy 127.0.0.1:{PROXY}" in tool("topic", "why", "T")

    seen = {words: bool(until(lambda: is_audited(words))) for words in
            ("TLS handshake", "the port for replication", "the proxy at")}
    seen["why"] = bool(until(proxy_refusal_is_shown))
    verdict(all(seen.values()), str(seen))
