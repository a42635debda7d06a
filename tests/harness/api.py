"""JSON requests to an API server, with the credentials of a kubeconfig or through `kubectl proxy`."""

import base64
import json
import re
import ssl
import tempfile
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPResponse, HTTPSConnection
from typing import Any, Self
from urllib.parse import urlsplit


class RequestFailed(AssertionError):
    def __init__(self, request: str, response: HTTPResponse) -> None:
        super().__init__(f"{request}: {response.status} {response.read().decode(errors='replace')}")
        self.status = response.status


def _field(kubeconfig: str, name: str) -> str:
    """The last value of that name in YAML or JSON. The standard library has no YAML parser."""
    values: list[str] = re.findall(rf'\b{name}"?: *"?([^\s",}}]+)', kubeconfig)
    if not values:
        raise LookupError(f"the kubeconfig has no {name}")
    return values[-1]


def client_tls(kubeconfig: str, strict: bool = True) -> ssl.SSLContext:
    """From the text of a kubeconfig with embedded credentials. `strict` keeps the X.509 checks that Python 3.13 adds."""

    def pem(name: str) -> str:
        return base64.b64decode(_field(kubeconfig, f"{name}-data")).decode()

    tls = ssl.create_default_context(cadata=pem("certificate-authority"))
    if not strict:
        tls.verify_flags &= ~ssl.VERIFY_X509_STRICT

    # `ssl` loads a key only from a file.
    with tempfile.NamedTemporaryFile("w") as identity:
        print(pem("client-certificate"), pem("client-key"), sep="\n", file=identity, flush=True)
        tls.load_cert_chain(identity.name)
    return tls


def send(connection: HTTPConnection, method: str, path: str, body: object = None, check: bool = True) -> HTTPResponse:
    """The unread response, which with `check` must be a success. A PATCH is a merge patch."""
    content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
    connection.request(method, path, None if body is None else json.dumps(body), {"Content-Type": content_type})

    response = connection.getresponse()
    if check and response.status >= 300:
        raise RequestFailed(f"{method} {path}", response)
    return response


@dataclass
class Api:
    """The server at `address`, which is HOST:PORT. Threads may share it, because each call has its own connection."""

    address: str
    timeout: float | None
    tls: ssl.SSLContext | None = None

    @classmethod
    def from_kubeconfig(cls, kubeconfig: str, timeout: float | None, strict: bool = True) -> Self:
        return cls(urlsplit(_field(kubeconfig, "server")).netloc, timeout, client_tls(kubeconfig, strict))

    def connect(self) -> HTTPConnection:
        if self.tls:
            return HTTPSConnection(self.address, timeout=self.timeout, context=self.tls)
        return HTTPConnection(self.address, timeout=self.timeout)

    def call(self, method: str, path: str, body: object = None) -> Any:
        """The decoded answer to a request that must succeed."""
        with closing(self.connect()) as connection:
            return json.load(send(connection, method, path, body))
