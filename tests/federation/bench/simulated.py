"""Many member clusters in one process: an API server that stores what is applied and runs no controller.

Usage: simulated.py ADDRESS PORT CERTIFICATE KEY. The bearer token names the cluster. GET /totals answers with the
number of ConfigMaps, of writes to them and of searches for stray copies, over all clusters. GET /spread/NAME gives every
cluster the ConfigMaps of that one, which saves a million writes before a measurement.

It shares the cores with the hub, and so does without asyncio, whose TLS costs several times as much.
"""

import contextlib
import functools
import itertools
import json
import resource
import selectors
import socket
import ssl
import sys
import uuid
from collections import defaultdict
from typing import Any
from urllib.parse import parse_qsl, urlsplit

Object = dict[str, Any]
Labels = frozenset[tuple[str, str]]
# Revision, labels and JSON text, by namespace and name.
Collection = dict[tuple[str, str], tuple[int, Labels, str]]

REVISIONS = itertools.count(1)
COLLECTIONS: dict[tuple[str, str], Collection] = defaultdict(dict)
WATCHES: dict[tuple[str, str], dict["Connection", str]] = defaultdict(dict)
TOTALS = {"objects": 0, "writes": 0, "surveys": 0}
SOCKETS = selectors.DefaultSelector()


@functools.cache
def selects(selector: str, labels: Labels) -> bool:
    terms, found = (term.partition("=") for term in selector.split(",") if term), dict(labels)
    return all(key in found and (not equals or found[key] == value) for key, equals, value in terms)


def send_event(writer: "Connection", text: str) -> None:
    line = f'{{"type":"MODIFIED","object":{text}}}\n'.encode()
    writer.write(b"%x\r\n%s\r\n" % (len(line), line))


def store(collection: tuple[str, str], key: tuple[str, str], body: Object, manager: str) -> str:
    revision, metadata = next(REVISIONS), body["metadata"]
    metadata.update(uid=str(uuid.uuid5(uuid.NAMESPACE_URL, f"{collection}{key}")), resourceVersion=str(revision))
    fields = {f"f:{part}": {f"f:{name}": {} for name in metadata.get(part, {})} for part in ("labels", "annotations")}
    metadata["managedFields"] = [{"manager": manager, "operation": "Apply", "fieldsV1": {"f:metadata": fields}}]
    if collection[1] == "configmaps":
        TOTALS["objects"] += key not in COLLECTIONS[collection]
        TOTALS["writes"] += 1
    text, labels = json.dumps(body), frozenset(metadata.get("labels", {}).items())
    COLLECTIONS[collection][key] = (revision, labels, text)
    for writer, selector in WATCHES[collection].items():
        if selects(selector, labels):
            send_event(writer, text)
    return text


def spread(source: str) -> None:
    objects = COLLECTIONS[f"Bearer {source}", "configmaps"]
    for cluster in {cluster for cluster, _ in COLLECTIONS}:
        TOTALS["objects"] += len(objects.keys() - COLLECTIONS[cluster, "configmaps"].keys())
        COLLECTIONS[cluster, "configmaps"].update(objects)


def answer(cluster: str, method: str, target: str, body: bytes, writer: "Connection") -> tuple[int, str] | None:
    """The status and the body of the response, or None for a watch."""
    url = urlsplit(target)
    query, parts = dict(parse_qsl(url.query)), url.path.strip("/").split("/")
    if parts[0] == "spread":
        spread(parts[1])
    if parts[0] not in ("api", "apis"):
        return 200, json.dumps(TOTALS if parts == ["totals"] else {"gitVersion": "v1.37.0"})
    parts, namespace = parts[2 if parts[0] == "api" else 3 :], ""
    if len(parts) > 2 and parts[0] == "namespaces":
        namespace, parts = parts[1], parts[2:]
    collection, selector = (cluster, parts[0]), query.get("labelSelector", "")
    objects = COLLECTIONS[collection]
    if len(parts) > 1:
        key = (namespace, parts[1])
        if method == "PATCH":
            return 200, store(collection, key, json.loads(body), query.get("fieldManager", ""))
        if key == ("", "kube-system") and key not in objects:
            store(collection, key, {"metadata": {"name": "kube-system"}}, "bootstrap")
        return (200, objects[key][2]) if key in objects and method == "GET" else (404, "{}")
    selected = [(revision, text) for revision, labels, text in objects.values() if selects(selector, labels)]
    if "watch" in query:
        writer.write(b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ntransfer-encoding: chunked\r\n\r\n")
        since = int(query.get("resourceVersion", 0))
        for _, text in sorted(found for found in selected if found[0] > since):
            send_event(writer, text)
        writer.watched = collection
        WATCHES[collection][writer] = selector
        return None
    TOTALS["surveys"] += query.get("limit") == "1"
    start = int(query.get("continue", 0))
    end = start + int(query.get("limit", len(selected)))
    metadata = {"resourceVersion": str(next(REVISIONS)), "continue": str(end) if end < len(selected) else ""}
    return 200, f'{{"metadata":{json.dumps(metadata)},"items":[{",".join(text for _, text in selected[start:end])}]}}'


class Connection:
    def __init__(self, stream: ssl.SSLSocket) -> None:
        self.stream, self.received, self.unsent, self.is_secured = stream, b"", b"", False
        self.watched: tuple[str, str] | None = None
        SOCKETS.register(stream, selectors.EVENT_READ, self.proceed)

    def write(self, data: bytes) -> None:
        self.unsent += data
        # A failure shows when the socket is read.
        with contextlib.suppress(OSError):
            while self.unsent:
                self.unsent = self.unsent[self.stream.send(self.unsent) :]
        SOCKETS.modify(self.stream, selectors.EVENT_READ | (selectors.EVENT_WRITE if self.unsent else 0), self.proceed)

    def proceed(self) -> None:
        try:
            if not self.is_secured:
                self.stream.do_handshake()
                self.is_secured = True
            if self.unsent:
                self.write(b"")
            if data := self.stream.recv(1 << 16):
                self.received += data
                self.respond()
                return
        except (ssl.SSLWantReadError, ssl.SSLWantWriteError):
            return
        except OSError:
            pass
        if self.watched:
            del WATCHES[self.watched][self]
        SOCKETS.unregister(self.stream)
        self.stream.close()

    def respond(self) -> None:
        """Answers the request if all of it has arrived."""
        head, ended, body = self.received.partition(b"\r\n\r\n")
        request, *lines = head.decode().split("\r\n")
        headers = {name.lower(): value for name, _, value in (line.partition(": ") for line in lines)}
        if not ended or len(body) < int(headers.get("content-length", 0)):
            return
        self.received = b""
        method, target, _ = request.split()
        if response := answer(headers.get("authorization", ""), method, target, body, self):
            head = b"HTTP/1.1 %d -\r\ncontent-type: application/json\r\ncontent-length: %d\r\n\r\n"
            self.write(head % (response[0], len(response[1])) + response[1].encode())


def main(address: str, port: str, certificate: str, key: str) -> None:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    tls.num_tickets = 0
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    listener = socket.create_server((address, int(port)), backlog=4096)
    listener.setblocking(False)

    def accept() -> None:
        with contextlib.suppress(OSError):
            while stream := listener.accept()[0]:
                stream.setblocking(False)
                stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                Connection(tls.wrap_socket(stream, server_side=True, do_handshake_on_connect=False))

    SOCKETS.register(listener, selectors.EVENT_READ, accept)
    while True:
        for ready, _ in SOCKETS.select():
            ready.data()


main(*sys.argv[1:])
