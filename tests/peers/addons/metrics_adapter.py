"""A custom metrics API for tests: metrics_adapter.py ADDRESS PORT

It reads the current folder. A metric's value is in the file of its name, and the file `pod` names the pod that has a sample.
`adapter.crt` and `adapter.key` are its serving certificate.
"""

import json
import ssl
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import urlsplit

METRICS = ("http_requests_per_second", "hits")


def answer(path: str) -> tuple[int, dict[str, object]]:
    match path.strip("/").split("/"):
        case ["apis", group, version]:
            return 200, {"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": f"{group}/{version}", "resources": []}
        case ["apis", group, version, "namespaces", _, _, name, metric] if metric in METRICS:
            described = {"name": Path("pod").read_text() if name == "*" else name}
            item = {"describedObject": described, "metric": {"name": metric}, "value": Path(metric).read_text().strip()}
            return 200, {"kind": "MetricValueList", "apiVersion": f"{group}/{version}", "items": [item]}
        case _:
            status = {"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": 404, "reason": "NotFound"}
            return 404, {**status, "message": "the adapter has no such metric"}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        code, document = answer(urlsplit(self.path).path)
        body = json.dumps(document).encode()
        self.send_response(code)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def main() -> None:
    server = ThreadingHTTPServer((sys.argv[1], int(sys.argv[2])), Handler)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("adapter.crt", "adapter.key")
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    server.serve_forever()


if __name__ == "__main__":
    main()
