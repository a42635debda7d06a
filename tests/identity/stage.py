"""What the scenes are played on: keys and certificates by openssl, an issuer with two webhooks, and the server."""

import base64
import contextlib
import http.client
import http.server
import json
import os
import pathlib
import re
import socket
import ssl
import subprocess
import threading
from functools import partial

from harness.commands import spawn
from harness.waiting import Waiter

DEADLINE = 60
# By algorithm: the bytes of a coordinate, and the curve.
CURVES = {"ES256": (32, "P-256"), "ES384": (48, "P-384"), "ES512": (66, "P-521")}

until = partial(Waiter(DEADLINE, pause=0.05), "the scene's condition")


def say(what, outcome):
    text = outcome if isinstance(outcome, str) else json.dumps(outcome, sort_keys=True)
    print(f"{what}: " + re.sub(r"[0-9a-f]{64}|[0-9a-f-]{36}|(?<=127\.0\.0\.1:)\d+", "…", text.strip()), flush=True)


def openssl(*words, given=b""):
    return subprocess.run(["openssl", *words], input=given, capture_output=True, check=True).stdout


def write(name, content):
    pathlib.Path("part").write_text(content if isinstance(content, str) else json.dumps(content))
    os.replace("part", name)
    return os.path.abspath(name)


def read(name):
    return pathlib.Path(name).read_text()


def b64(data):
    return base64.urlsafe_b64encode(data if isinstance(data, bytes) else json.dumps(data).encode()).decode().rstrip("=")


def make_keys():
    openssl("genrsa", "-traditional", "-out", "RSA.key", "2048")
    for name, (_, curve) in CURVES.items():
        openssl("ecparam", "-name", curve, "-genkey", "-out", f"{name}.key")


def jwk(name):
    if name == "RSA":
        modulus = openssl("rsa", "-in", "RSA.key", "-noout", "-modulus").decode().split("=")[1]
        return {"kty": "RSA", "kid": name, "n": b64(bytes.fromhex(modulus)), "e": "AQAB"}
    (size, curve), point = CURVES[name], openssl("pkey", "-in", f"{name}.key", "-pubout", "-outform", "DER")
    return {"kty": "EC", "kid": name, "crv": curve, "x": b64(point[-2 * size : -size]), "y": b64(point[-size:])}


def sign(claims, alg="RS256", **header):
    signed = b64({"alg": alg, **header}) + "." + b64({key: value for key, value in claims.items() if value is not None})
    if alg == "none":
        return signed + "."
    how = ["-sign", f"{alg}.key" if alg in CURVES else "RSA.key"]
    if alg.startswith("PS"):
        how += ["-sigopt", "rsa_padding_mode:pss", "-sigopt", "rsa_pss_saltlen:digest"]
    if alg.startswith("HS"):
        how = ["-hmac", openssl("pkey", "-in", "RSA.key", "-pubout").decode()]
    signature = openssl("dgst", f"-sha{alg[2:]}", "-binary", *how, given=signed.encode())
    if alg in CURVES:
        numbers = re.findall(rb"INTEGER +:(\w+)", openssl("asn1parse", "-inform", "DER", given=signature))
        signature = b"".join(int(number, 16).to_bytes(CURVES[alg][0], "big") for number in numbers)
    return signed + "." + b64(signature)


def authority(name):
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", f"{name}.key"]
    openssl("req", "-x509", *key, "-subj", f"/CN={name}", "-out", f"{name}.crt")


def certificate(subject, by="clients", extension="extendedKeyUsage=clientAuth", more=(), mask="utf8only", side=ssl.PROTOCOL_TLS_CLIENT):
    """A TLS context that shows it."""
    config = write("req.cnf", f"oid_section=o\n[o]\nk8sUid=1.3.6.1.4.1.57683.2\n[req]\nstring_mask={mask}\ndistinguished_name=n\n[n]\n")
    request = openssl("req", "-new", "-utf8", "-config", config, "-key", "ES256.key", "-subj", subject)
    extensions = ["-extfile", write("extensions", extension)] if extension else []
    openssl("x509", "-req", "-CA", f"{by}.crt", "-CAkey", f"{by}.key", *extensions, *more, "-out", "leaf.crt", given=request)
    context = tls(side)
    context.load_cert_chain("leaf.crt", "ES256.key")
    return context


def tls(side=ssl.PROTOCOL_TLS_CLIENT):
    context = ssl.SSLContext(side)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_ciphers("DEFAULT:@SECLEVEL=0")
    return context


def free_port():
    """Kept from others as chaos/lab/src/port.rs tells."""
    with socket.create_server(("127.0.0.1", 0)) as held, socket.create_connection(held.getsockname()):
        held.accept()[0].close()
        return held.getsockname()[1]


class Outside(http.server.ThreadingHTTPServer):
    """Answers GETs from `pages`, and reviews from `statuses`, by the token, the object's name or the first image."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Answer)
        context = certificate("/CN=outside", "stranger", "subjectAltName=IP:127.0.0.1", side=ssl.PROTOCOL_TLS_SERVER)
        self.socket = context.wrap_socket(self.socket, server_side=True)
        self.url, self.reviews, self.statuses = f"https://127.0.0.1:{self.server_port}", [], {}
        self.pages = {
            "/.well-known/openid-configuration": {"issuer": self.url, "jwks_uri": self.url + "/keys"},
            "/keys": {"keys": [jwk(name) for name in ["RSA", "ES256", "ES512"]]},
        }
        cluster = {"server": self.url + "/review", "certificate-authority": os.path.abspath("stranger.crt")}
        self.kubeconfig = write("webhook.conf", {
            "apiVersion": "v1", "kind": "Config", "current-context": "a", "clusters": [{"name": "a", "cluster": cluster}],
            "users": [{"name": "a", "user": {"token": "t"}}], "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
        })
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def asked_about(self, word):
        return [[review["apiVersion"], review["spec"]] for review in self.reviews if f'"{word}"' in json.dumps(review["spec"])]


class Answer(http.server.BaseHTTPRequestHandler):
    disable_nagle_algorithm = True

    def do_GET(self):
        self.answer(self.server.pages[self.path + self.headers.get("authorization", "")])

    def do_POST(self):
        review = json.loads(self.rfile.read(int(self.headers["content-length"])))
        self.server.reviews.append(review)
        about = review["spec"].get("token") or review["spec"].get("resourceAttributes", {}).get("name")
        about = about or review["spec"].get("containers", [{}])[0].get("image")
        if about == "slow":
            # Until the caller hangs up.
            with contextlib.suppress(OSError):
                self.rfile.read(1)
        else:
            self.answer({**review, "status": self.server.statuses.get(about, {})})

    def answer(self, page):
        body = (page if isinstance(page, str) else json.dumps(page)).encode()
        self.send_response_only(200)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", len(body))
        self.send_header("connection", "close")
        self.end_headers()
        self.wfile.write(body)


class Api:
    """The `program` quorate, or without one kube-apiserver with its controllers; each start finds the data of the last."""

    def __init__(self, program, flags):
        self.port, self.admin, self.is_ours = free_port(), certificate("/CN=root/O=system:masters"), bool(program)
        command, variables = [program, "server", "--data-dir=data", f"--listen=127.0.0.1:{self.port}", *flags], {}
        if not program:
            command = [pathlib.Path(__file__).parent / "../peers/serve", "data"]
            flags = [*flags, "--enable-bootstrap-token-auth", "--enable-admission-plugins=NodeRestriction"]
            variables = {"API_PORT": self.port, "ETCD_PORT": free_port(), "ETCD_PEER_PORT": free_port(), "ALL_PARTS": 1, "FLAGS": " ".join(flags)}
        variables = {**os.environ, **{name: str(value) for name, value in variables.items()}}
        self.process = spawn("log", *command, env=variables)

    def close(self):
        self.process.terminate()
        self.process.wait()

    def is_ready(self):
        assert self.process.poll() is None, read("log")
        with contextlib.suppress(OSError):
            return self.ask("GET /readyz")[0] == self.ask("GET /api/v1/~/serviceaccounts/default")[0] == 200

    def connect(self, by):
        connection = http.client.HTTPSConnection("127.0.0.1", self.port, context=by, timeout=DEADLINE)
        connection.connect()
        return contextlib.closing(connection)

    def ask(self, line, body=None, by=None, headers=None):
        """Code and body. `by` is a token or a TLS context; `~` is the default namespace."""
        method, path = line.replace("~", "namespaces/default").split()
        headers = {"content-type": "application/merge-patch+json" if method == "PATCH" else "application/json", **(headers or {})}
        if isinstance(by, str):
            headers["authorization"], by = f"Bearer {by}", tls()
        with self.connect(by or self.admin) as connection:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            answer = connection.getresponse()
            text, self.warning = answer.read().decode(), answer.getheader("warning")
        return answer.status, json.loads(text) if text.startswith("{") else text

    def must(self, line, body=None, **how):
        code, answer = self.ask(line, body, **how)
        assert code < 300, (line, answer)
        return answer

    def create(self, path, name, **fields):
        return self.must(f"POST {path}", {**fields, "metadata": {"name": name, **fields.get("metadata", {})}})

    def outcome(self, line, body=None, **how):
        code, answer = self.ask(line, body, **how)
        return str(code) if code < 400 else f"{code} {answer if isinstance(answer, str) else answer.get('message')}"

    def who(self, by, headers=None):
        code, answer = self.ask("POST /apis/authentication.k8s.io/v1/selfsubjectreviews", {}, by, headers)
        return answer["status"]["userInfo"] if code == 201 else f"{code} {answer['message']}"

    def review(self, token, *audiences):
        return self.must("POST /apis/authentication.k8s.io/v1/tokenreviews", {"spec": {"token": token, "audiences": audiences}})["status"]

    def may(self, user, groups, **attributes):
        spec = {"user": user, "groups": groups, "resourceAttributes": attributes}
        return self.must("POST /apis/authorization.k8s.io/v1/subjectaccessreviews", {"spec": spec})["status"]

    def reloads(self, what, status):
        return re.search(rf'{what}_config_controller_automatic_reloads_total.*status="{status}"', self.must("GET /metrics"))
