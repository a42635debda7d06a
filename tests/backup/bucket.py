"""An S3 server, and a proxy before it that records requests and injects faults."""

import http.client
import http.server
import json
import os
import re
import ssl
import subprocess
import threading
import time
from collections.abc import Callable
from email.message import Message
from hashlib import sha256
from pathlib import Path

KEY, SECRET = "testkey", "testsecret"
S3_PORT, FILER_PORT, PROXY_PORT, TLS_PORT = 8333, 8888, 9000, 9443
# The server also answers at BUCKET.DOMAIN.
DOMAIN = "s3.test"
# Returns None to pass a request on, "hang", "cut", or a status and an S3 error code.
Fault = Callable[[str, str], None | str | tuple[int, str]]


def filer(method: str, path: str, body: bytes | None = None) -> tuple[int, bytes]:
    """The server's own interface to the same objects, which needs no signature."""
    connection = http.client.HTTPConnection("127.0.0.1", FILER_PORT, timeout=60)
    try:
        connection.request(method, f"/buckets/{path}", body, {"Accept": "application/json"})
        response = connection.getresponse()
        return response.status, response.read()
    finally:
        connection.close()


def objects(path: str) -> list[str]:
    status, body = filer("GET", f"{path}/?limit=100000")
    entries = (json.loads(body)["Entries"] or []) if status == 200 else []
    names = [(entry["FullPath"].removeprefix("/buckets/"), entry["Mode"] >> 31) for entry in entries]
    return sorted(found for name, is_folder in names for found in (objects(name) if is_folder else [name]))


def as_owner(method: str, path: str, body: str = "") -> None:
    """A signed request with all rights. A range such as [1-9] in the path makes several."""
    signed = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"owner:{SECRET}", "-H", f"x-amz-content-sha256: {sha256(body.encode()).hexdigest()}"]
    request = ["-X", method, "-H", "Content-Type: application/xml", "--data-binary", body, f"http://127.0.0.1:{S3_PORT}/{path}"]
    subprocess.run(["curl", "--silent", "--fail-with-body", "--noproxy", "*", *signed, *request], check=True)


def start_server(weed: str) -> subprocess.Popen[bytes]:
    identity = {"name": "test", "credentials": [{"accessKey": KEY, "secretKey": SECRET}], "actions": ["Read", "Write", "List"]}
    owner = {"name": "owner", "credentials": [{"accessKey": "owner", "secretKey": SECRET}], "actions": ["Admin"]}
    Path("s3.json").write_text(json.dumps({"identities": [identity, owner]}))
    flags = ["-dir=/tmp", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-master.volumeSizeLimitMB=512"]
    flags += ["-volume.max=200", "-filer", "-s3", f"-s3.domainName={DOMAIN}", "-s3.config=/proc/self/cwd/s3.json"]
    # It puts sockets into /tmp, so it gets one of its own.
    apart = ["unshare", "--mount", "sh", "-c", 'mount -t tmpfs tmpfs /tmp && exec "$@"', "sh"]
    # By default a new bucket gets seven volumes, and uploads hang for 15 s while a fresh server creates them.
    variables = os.environ | {"WEED_MASTER_VOLUME_GROWTH_COPY_1": "1"}
    with open("weed.log", "w") as log:
        return subprocess.Popen([*apart, weed, "server", *flags], stdout=log, stderr=log, env=variables)


class Proxy:
    def __init__(self) -> None:
        self.heal()
        self.requests: list[tuple[str, str]] = []

    def listen(self) -> "Proxy":
        """Writes its certificate to s3.crt in the current folder. It is marked as a CA, as self-signed ones usually are."""
        subject = ["-subj", "/CN=s3", "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=critical,CA:TRUE"]
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "s3.key"]
        subprocess.run(["openssl", "req", "-x509", *key, *subject, "-out", "s3.crt"], check=True, capture_output=True)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain("s3.crt", "s3.key")
        for port in (PROXY_PORT, TLS_PORT):
            server = Server(("127.0.0.1", port), Handler)
            server.proxy = self
            if port == TLS_PORT:
                server.socket = tls.wrap_socket(server.socket, server_side=True)
            threading.Thread(target=server.serve_forever, daemon=True).start()
        return self

    def heal(self) -> None:
        self.fault: Fault = lambda _method, _path: None
        # Refuses an upload by its headers, with a status, an error code and a message.
        self.policy: Callable[[Message], tuple[int, str, str] | None] = lambda _headers: None
        self.reverses_listings = False


class Server(http.server.ThreadingHTTPServer):
    proxy: Proxy
    request_queue_size = 128

    def handle_error(self, request: object, client_address: object) -> None:
        """Clients are killed."""


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Server

    def serve(self) -> None:
        length = int(self.headers.get("Content-Length", 0))
        body, proxy = self.rfile.read(length), self.server.proxy
        if len(body) < length:
            raise ConnectionError
        proxy.requests.append((self.command, self.path))
        while (fault := proxy.fault(self.command, self.path)) == "hang":
            time.sleep(0.1)
        refusal = (*fault, "") if isinstance(fault, tuple) else proxy.policy(self.headers) if self.command == "PUT" else None
        if refusal:
            status, code, message = refusal
            headers = [("x-amz-bucket-region", "eu-north-1")] if status == 301 else []
            answer = f"<Error><Code>{code}</Code><Message>{message}</Message></Error>".encode()
        else:
            connection = http.client.HTTPConnection("127.0.0.1", S3_PORT, timeout=60)
            connection.request(self.command, self.path, body, dict(self.headers))
            response = connection.getresponse()
            status, headers, answer = response.status, response.getheaders(), response.read()
            connection.close()
        if proxy.reverses_listings and "list-type" in self.path:
            entries = re.findall(rb"<Contents>.*?</Contents>", answer)
            answer = answer.replace(b"".join(entries), b"".join(reversed(entries)))
        self.send_response_only(status)
        for name, value in headers:
            if name.lower() not in ("content-length", "transfer-encoding", "connection"):
                self.send_header(name, value)
        self.send_header("Content-Length", dict(headers).get("Content-Length", str(len(answer))))
        self.end_headers()
        if self.command == "HEAD":
            return
        self.wfile.write(answer[: len(answer) // 2] if fault == "cut" else answer)
        self.close_connection = fault == "cut"

    do_GET = do_HEAD = do_PUT = do_DELETE = serve
