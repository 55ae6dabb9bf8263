"""A broker has a certificate of the cluster's authority, but for another name, as each client has one. The proxy
must not pass messages to it. With the servers' name in its certificate, the same broker gets them."""
from kit import *

folder = temporary_folder("certificates")


def issue(common_name, *signer):
    key, cert = folder / f"{common_name}.key", folder / f"{common_name}.pem"
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
                    "-subj", f"/CN={common_name}", "-keyout", key, "-out", cert, *signer], check=True, capture_output=True)
    return {"tls.test.mode.enable": "false", "tls.server.keyPath": key, "tls.server.certPath": cert}


issue("authority")
signer = "-CA", folder / "authority.pem", "-CAkey", folder / "authority.key", "-addext", "basicConstraints=CA:FALSE"
of_servers, of_client = issue("skua", *signer), issue("mallory", *signer)
calls = {"tls.enable": "true", "tls.test.mode.enable": "false", "tls.client.authServer": "true",
         "tls.client.serverName": "skua", "tls.client.trustCertPath": str(folder / "authority.pem"),
         **{key: str(value) for key, value in of_servers.items()}}


def stored_through_proxy(certificate):
    with Server(namesrv=False, namesrvAddr=f"127.0.0.1:{NAMESRV}", **certificate) as server:
        server.start_namesrv(**of_servers)
        assert Conn().topic("T", 1).code == 0
        assert until(lambda: Conn(NAMESRV).call(105, dict(topic="T")).code == 0)
        server.start_proxy(**calls)
        answer = Grpc(PROXY, timeout=30).call("SendMessage", grpc_message("T"))
        print(answer[:300])
        return until(lambda: Conn().call(30, dict(topic="T", queueId=0)).fields["offset"] != "0", 2)


verdict(stored_through_proxy(of_servers) and not stored_through_proxy(of_client))
