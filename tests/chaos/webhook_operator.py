"""An operator without a client library. Its webhook labels ConfigMaps, and it creates a Secret for each labelled one.

With the argument `restless`, it never stops sending requests. With `listing`, it begins with a list that may be stale.
"""

import base64
import json
import os
import ssl
import sys
import threading
from http.client import HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

CONFIG = json.loads(Path(os.environ["KUBECONFIG"]).read_text())
CLUSTER = CONFIG["clusters"][0]["cluster"]
TRUST = ssl.create_default_context(cadata=base64.b64decode(CLUSTER["certificate-authority-data"]).decode())


def request(method, path, body=None):
    headers = {"Authorization": f"Bearer {CONFIG['users'][0]['user']['token']}", "Content-Type": "application/json"}
    connection = HTTPSConnection(CLUSTER["server"].removeprefix("https://"), context=TRUST)
    connection.request(method, f"/api/v1/namespaces/default/{path}", body and json.dumps(body), headers)
    return connection.getresponse()


class Webhook(BaseHTTPRequestHandler):
    def do_POST(self):
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        patch = json.dumps([{"op": "add", "path": "/metadata/labels/admitted", "value": "yes"}])
        review["response"] = {"uid": review.pop("request")["uid"], "allowed": True, "patchType": "JSONPatch", "patch": base64.b64encode(patch.encode()).decode()}
        body = json.dumps(review).encode()

        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def serve_webhook():
    folder = Path(os.environ["WEBHOOK_CERT_DIR"])
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "tls.crt", folder / "tls.key")

    server = ThreadingHTTPServer(("127.0.0.1", int(os.environ["WEBHOOK_PORT"])), Webhook)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()


serve_webhook()
if "listing" in sys.argv:
    request("GET", "configmaps?resourceVersion=0").read()
events = request("GET", "configmaps?watch=true&labelSelector=admitted")
while "restless" in sys.argv:
    request("GET", "secrets").read()
for line in events:
    request("POST", "secrets", {"metadata": {"name": json.loads(line)["object"]["metadata"]["name"]}}).read()
