"""Real object stores, and a gateway in front of them that adds delays and faults.

Each test has its own network, so all ports are fixed."""

import base64
import collections
import email.utils
import hashlib
import hmac
import http.client
import http.server
import re
import shutil
import ssl
import subprocess
import threading
import time
import urllib.parse

from harness.process import PROJECT, Process, cannot_run, until

STORE_PORT, GATEWAY_PORT = 9000, 9100
BUCKET, PREFIX = "messages", "skua"
ACCESS_KEY, SECRET_KEY = "skua-tests", "skua-tests-secret"


def program(name):
    own = PROJECT / "interop/.cache/programs" / name / "bin"
    return shutil.which(name) or shutil.which(name, path=own) or cannot_run(f"`{name}` is missing. `./test object_stores` gets it.")


def exchange(method, target, body, headers):
    """Returns the status, the headers and the body of the store's answer."""
    link = http.client.HTTPConnection("127.0.0.1", STORE_PORT, timeout=120)
    try:
        link.request(method, target, body, headers)
        answer = link.getresponse()
        return answer.status, answer.getheaders(), answer.read()
    finally:
        link.close()


class S3:
    """MinIO or SeaweedFS, with the bucket `BUCKET`."""

    url = f"s3://{BUCKET}/{PREFIX}?endpoint=http://127.0.0.1:{GATEWAY_PORT}&region=us-east-1"
    credentials = dict(AWS_ACCESS_KEY_ID=ACCESS_KEY, AWS_SECRET_ACCESS_KEY=SECRET_KEY)

    def __init__(self, name, folder, bucket_headers=None, options=()):
        (folder / name / "data").mkdir(parents=True)
        if name == "minio":
            command = [program("minio"), *options, "server", "--address", f"127.0.0.1:{STORE_PORT}", "data"]
            env = dict(MINIO_ROOT_USER=ACCESS_KEY, MINIO_ROOT_PASSWORD=SECRET_KEY, MINIO_BROWSER="off", MINIO_UPDATE="off")
        else:
            # SeaweedFS has sockets with fixed names in /tmp.
            own_tmp = ["unshare", "--mount", "sh", "-c", 'mount -t tmpfs none /tmp && exec "$@"', "-"]
            command = [*own_tmp, program("weed"), "server", "-dir=/tmp", "-ip=127.0.0.1", "-s3", f"-s3.port={STORE_PORT}",
                       "-master.peers=none", "-master.volumeSizeLimitMB=256", "-volume.max=100"]
            env = dict(self.credentials, WEED_MASTER_VOLUME_GROWTH_COPY_1="1")
        self.process = Process(folder / name, name, *command, port=STORE_PORT, env=env).start()
        creates = lambda: self.ask("PUT", "", headers=bucket_headers)[0] in (200, 409)
        # SeaweedFS can need 15 s for its first objects.
        stores = lambda: all(self.ask("PUT", key, bytes(100_000))[0] == 200 and self.ask("GET", key)[0] == 200 for key in "ab")
        assert until(creates, 60, 0.3) and until(stores, 60, 0.3), self.process.tail()

    @staticmethod
    def signed(method, target, headers):
        """Amazon's signature, version 4, by the real clock."""
        path, _, query = target.partition("?")
        at = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        headers = {**{k.lower(): v for k, v in headers.items()}, "x-amz-content-sha256": "UNSIGNED-PAYLOAD",
                   "host": f"127.0.0.1:{STORE_PORT}", "x-amz-date": at}
        names = sorted(name for name in headers if name == "host" or name.startswith("x-amz-"))
        pairs = sorted(urllib.parse.parse_qsl(query, keep_blank_values=True))
        lines = [method, path, urllib.parse.urlencode(pairs, quote_via=urllib.parse.quote),
                 *(f"{name}:{headers[name]}" for name in names), "", ";".join(names), headers["x-amz-content-sha256"]]
        scope, key = f"{at[:8]}/us-east-1/s3/aws4_request", f"AWS4{SECRET_KEY}".encode()
        text = "\n".join(["AWS4-HMAC-SHA256", at, scope, hashlib.sha256("\n".join(lines).encode()).hexdigest()])
        for part in [*scope.split("/"), text]:
            key = hmac.digest(key, part.encode(), "sha256")
        proof = f"AWS4-HMAC-SHA256 Credential={ACCESS_KEY}/{scope}, SignedHeaders={';'.join(names)}, Signature={key.hex()}"
        return {**headers, "authorization": proof}

    def ask(self, method, key, body=b"", headers=None):
        """Returns the status and the body. `key` may end with a query."""
        target = f"/{BUCKET}{'' if key[:1] in ('', '?') else '/'}{key}"
        headers = {"content-md5": base64.b64encode(hashlib.md5(body).digest()).decode(), **(headers or {})}
        status, _, body = exchange(method, target, body, self.signed(method, target, headers))
        return status, body

    def must(self, *request):
        status, body = self.ask(*request)
        assert status < 300, (request[:2], status, body)
        return body

    def keys(self, end=""):
        """The keys of Skua's objects that end with this text, ascending."""
        found = []
        while True:
            after = f"&start-after={urllib.parse.quote(found[-1], safe='')}" if found else ""
            page = self.must("GET", f"?list-type=2&prefix={PREFIX}%2F{after}").decode()
            found += re.findall("<Key>(.*?)</Key>", page)
            if "<IsTruncated>true" not in page:
                return [key for key in found if key.endswith(end)]


class Azurite:
    """Microsoft's emulator of Azure, with the container `BUCKET`."""

    ACCOUNT, KEY = "skua", base64.b64encode(SECRET_KEY.encode()).decode()
    url = f"az://{BUCKET}/{PREFIX}?account_name={ACCOUNT}&endpoint=http://127.0.0.1:{GATEWAY_PORT}/{ACCOUNT}"
    credentials = dict(AZURE_STORAGE_ACCOUNT_KEY=KEY)

    def __init__(self, name, folder):
        command = [program("azurite-blob"), "--blobPort", str(STORE_PORT), "--silent", "--skipApiVersionCheck"]
        env = dict(AZURITE_ACCOUNTS=f"{self.ACCOUNT}:{self.KEY}")
        self.process = Process(folder / name, name, *command, port=STORE_PORT, env=env).start()
        headers = {"x-ms-date": email.utils.formatdate(usegmt=True), "x-ms-version": "2023-11-03"}
        path = f"/{self.ACCOUNT}/{BUCKET}"
        text = "\n".join(["PUT", *[""] * 11, *(f"{k}:{v}" for k, v in headers.items()), f"/{self.ACCOUNT}{path}", "restype:container"])
        proof = base64.b64encode(hmac.digest(SECRET_KEY.encode(), text.encode(), "sha256")).decode()
        answer = exchange("PUT", f"{path}?restype=container", b"", {**headers, "Authorization": f"SharedKey {self.ACCOUNT}:{proof}"})
        assert answer[0] == 201, answer


Request = collections.namedtuple("Request", "verb key query range")


def refusal(status, code):
    return status, [], f"<Error><Code>{code}</Code><Message>{code}</Message></Error>".encode()


class Gateway(http.server.ThreadingHTTPServer):
    """Passes requests to the store.

    `intercept(request, forward)` returns the answer instead, or None for no answer at all. `latency` is in seconds
    for each request, and `rate` in bytes a second for each connection. With `signs`, the gateway signs each request
    again, so that a broker can have a wrong clock."""

    daemon_threads, request_queue_size = True, 256

    def __init__(self):
        super().__init__(("127.0.0.1", GATEWAY_PORT), GatewayHandler)
        self.intercept, self.latency, self.rate, self.signs = lambda _, forward: forward(), 0, 0, False
        self.requests, self.tls = [], None
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def use_tls(self, folder):
        """Serves only HTTPS from now on. Returns the file with the certificate."""
        certificate, key = folder / "gateway.crt", folder / "gateway.key"
        words = "req -x509 -newkey rsa:2048 -nodes -subj /CN=gateway -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
        subprocess.run(["openssl", *words.split(), "-out", certificate, "-keyout", key], check=True, capture_output=True)
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain(certificate, key)
        return certificate

    def finish_request(self, request, address):
        with self.tls.wrap_socket(request, server_side=True) if self.tls else request as connection:
            super().finish_request(connection, address)

    def handle_error(self, *_):
        """Clients give calls up."""

    def refuse(self, status, code, is_refused=lambda request: True):
        self.intercept = lambda request, forward: refusal(status, code) if is_refused(request) else forward()


class GatewayHandler(http.server.BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

    def log_message(self, *_):
        pass

    def paced(self, size, move):
        rate, began = self.server.rate, time.monotonic()
        step = max(rate // 100, 16384) if rate else max(size, 1)
        for at in range(0, size, step):
            end = min(at + step, size)
            if rate:
                time.sleep(max(0, began + end / rate - time.monotonic()))
            move(at, end)

    def serve(self):
        gateway, url = self.server, urllib.parse.urlsplit(self.path)
        body = memoryview(bytearray(int(self.headers.get("Content-Length", 0))))

        def read(at, end):
            if self.rfile.readinto(body[at:end]) < end - at:
                raise OSError("the client has given up")

        self.paced(len(body), read)
        query = dict(urllib.parse.parse_qsl(url.query, keep_blank_values=True))
        verb, key = self.command.lower(), urllib.parse.unquote(url.path.partition(f"/{BUCKET}/")[2])
        if "prefix" in query:
            verb, key = "list", query["prefix"]
        elif "delete" in query:
            verb, key = "delete", re.search(b"<Key>(.*?)</Key>", body)[1].decode()
        request = Request(verb, key, query, [int(at) for at in re.findall(r"\d+", self.headers.get("Range", ""))])
        gateway.requests.append(request)
        time.sleep(gateway.latency)
        headers = S3.signed(self.command, self.path, self.headers) if gateway.signs else dict(self.headers)
        answer = gateway.intercept(request, lambda: exchange(self.command, self.path, body, headers))
        if answer is None:
            self.close_connection = True
            return self.rfile.read(1)
        status, headers, content = answer
        self.send_response_only(status)
        for name, value in headers:
            if name.lower() not in ("content-length", "transfer-encoding", "connection"):
                self.send_header(name, value)
        self.send_header("Content-Length", len(content))
        self.end_headers()
        self.paced(len(content), lambda at, end: self.wfile.write(memoryview(content)[at:end]))

    do_GET = do_PUT = do_POST = do_DELETE = serve
