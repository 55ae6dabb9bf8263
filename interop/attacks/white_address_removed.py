"""With ACL 1.0, an address leaves the white list while it reads the replication port. It must lose that connection,
and get no new one, also if it has named the brokers' account before."""
from kit import *

with tempfile.TemporaryDirectory() as home:
    def allow(addresses):
        Path(home, "conf/plain_acl.yml").write_text(f"globalWhiteRemoteAddresses: [{addresses}]\naccounts: []\n")

    os.mkdir(home + "/conf")
    allow("127.0.0.1, 127.0.0.5")
    with Server(aclEnable="true", rocketmqHome=home, innerClientAuthenticationCredentials='{"accessKey":"brokers","secretKey":"brokers-pw"}'):
        assert Conn().message("T", SECRET).code == 0
        assert Conn(source="127.0.0.5").call(43, dict(AccessKey="brokers")).code == 0
        connect = lambda: socket.create_connection(("127.0.0.1", HA), 30, ("127.0.0.5", 0))
        link = connect()

        def is_open():
            """Reports an offset as a slave does, so that the master does not close the link for silence."""
            try:
                link.sendall(struct.pack(">q", 0))
                return bool(Conn().message("T").code == 0 and link.recv(1 << 20))
            except ConnectionError:
                return False

        assert is_open() and is_open()
        allow("127.0.0.1")
        has_closed = until(lambda: not is_open(), 10)
        link = connect()
        verdict(has_closed and not is_open(), f"the first link has closed: {has_closed}")
