"""Members are replaced by `quorate member join`, and no endpoint ever answers otherwise: replacement.py QUORATE [--long]

The cluster has OIDC, a rotated token key, static tokens, an audit policy, an admission configuration and --tls-san. All the
while, a client tries each credential and one forbidden pod at each endpoint. The short form replaces a cluster's only
member. The long one replaces all of three in turn, and then changes a setting on one of them. It needs openssl.
"""

import contextlib
import http.client
import json
import os
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from harness.api import client_tls
from harness.commands import attempt, run, spawn
from harness.waiting import Waiter
from stage import Outside, authority, free_port, make_keys, read, sign, write

PROGRAM = os.path.abspath(sys.argv[1])
#: The only name by which the client knows the members.
NAME = "api.example.com"
ACCOUNT = "/api/v1/namespaces/default/serviceaccounts/default"
PODS = "/api/v1/namespaces/default/pods"
REVIEW = "/apis/authentication.k8s.io/v1/selfsubjectreviews"
FORBIDDEN_POD = {
    "metadata": {"name": "root"},
    "spec": {"containers": [{"name": "c", "image": "app", "securityContext": {"privileged": True}}]},
}
EXPECTED = {
    "certificate": "kubernetes-admin",
    "oidc": "oidc:ann",
    "oidc without a required claim": "401",
    "static token": "bob",
    "token of the current key": "system:serviceaccount:default:default",
    "token of the retired key": "401",
    "forbidden pod": "403 by PodSecurity",
}

until = Waiter(120, pause=0.05, tolerate=(OSError, http.client.HTTPException))


def quorate(*words: object) -> str:
    return run(PROGRAM, *words).strip()


class Member:
    def __init__(self, name: str) -> None:
        self.name, self.port, self.peer = name, free_port(), f"127.0.0.1:{free_port()}"
        self.api = f"127.0.0.1:{self.port}"
        self.kubeconfig = f"--kubeconfig={name}.kc"
        self.process: subprocess.Popen[bytes] | None = None
        self.was_ready = False

        quorate("kubeconfig", "--pki-dir=pki", f"--server=https://{self.api}", f"--out={name}.kc")
        self.admin = client_tls(read(f"{name}.kc"))
        self.anonymous = ssl.create_default_context(cafile="pki/ca.crt")
        cleanup.callback(self.stop)

    def start(self, *flags: str) -> None:
        self.stop()
        self.process = spawn(f"{self.name}.log", PROGRAM, "server", *flags, append=True)

    def found(self, founders: list["Member"], *flags: str) -> None:
        members = ",".join(f"{member.name}={member.peer}" for member in founders)
        place = [f"--name={self.name}", f"--data-dir={self.name}", f"--listen={self.api}", f"--listen-peer={self.peer}"]
        self.start(*place, "--pki-dir=pki", f"--initial-members={members}", f"--audit-log-path={self.name}/audit.log", *flags)

    def join(self, through: "Member") -> str:
        """The flag that the command prints."""
        token = quorate("member", "token", through.kubeconfig)
        place = [f"--name={self.name}", f"--data-dir={self.name}", f"--listen={self.api}", f"--peer={self.peer}"]
        return "--config=" + quorate("member", "join", f"--server={through.api}", f"--token={token}", *place).split()[-1]

    def stop(self) -> None:
        if self.process:
            self.process.terminate()
            self.process.wait()

    def ask(self, method: str, path: str, body: object = None, token: str = "", host: str = NAME) -> tuple[int, Any]:
        headers = {"content-type": "application/json"} | ({"authorization": f"Bearer {token}"} if token else {})
        with contextlib.closing(http.client.HTTPConnection(host)) as connection:
            plain = socket.create_connection(("127.0.0.1", self.port), timeout=30)
            connection.sock = (self.anonymous if token else self.admin).wrap_socket(plain, server_hostname=host)
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            answer = connection.getresponse()
            text = answer.read().decode()
        return answer.status, json.loads(text) if text.startswith("{") else text

    def await_ready(self, host: str = NAME) -> None:
        until(f"{self.name} is ready", lambda: self.ask("GET", "/readyz", host=host)[0] == self.ask("GET", ACCOUNT, host=host)[0] == 200)
        self.was_ready = True

    def await_log(self, text: str, times: int) -> None:
        until(text, lambda: read(f"{self.name}.log").count(text) >= times)

    def status(self) -> Any:
        code, status = self.ask("GET", "/quorate/v1/status")
        return status if code == 200 else {"members": [], "warnings": [], "own": None}

    def await_vote(self, of: "Member") -> None:
        until(f"{of.name} votes", lambda: [of.name, "voter"] in [[one["name"], one["role"]] for one in self.status()["members"]])

    def account_token(self) -> str:
        return str(self.ask("POST", f"{ACCOUNT}/token", {"spec": {}})[1]["status"]["token"])


class Client(threading.Thread):
    """Asks every endpoint in turn. An endpoint may be down or unavailable, but must never give another answer."""

    def __init__(self, tokens: dict[str, str]) -> None:
        super().__init__(daemon=True)
        self.tokens, self.done = tokens, threading.Event()
        self.endpoints: list[Member] = []
        self.answers: dict[str, set[tuple[str, str]]] = defaultdict(set)

    def run(self) -> None:
        while not self.done.wait(0.05):
            for member in list(self.endpoints):
                for question in EXPECTED:
                    if answer := self.answer(member, question):
                        self.answers[member.name] = self.answers[member.name] | {(question, answer)}

    def answer(self, member: Member, question: str) -> str | None:
        path, body = (PODS, FORBIDDEN_POD) if question == "forbidden pod" else (REVIEW, {})
        # A new member learns the names together with the settings.
        must_have_name = member.was_ready
        try:
            code, answer = member.ask("POST", path, body, self.tokens.get(question, ""))
        except ssl.SSLCertVerificationError as error:
            return error.verify_message if must_have_name else None
        except (OSError, http.client.HTTPException):
            return None

        if code >= 500 or code == 429:
            return None
        if code == 201 and path == REVIEW:
            return str(answer["status"]["userInfo"]["username"])
        return f"{code} by PodSecurity" if "violates PodSecurity" in answer.get("message", "") else str(code)

    def check(self, member: Member) -> None:
        until(f"{member.name} answers all questions", lambda: len(self.answers[member.name]) >= len(EXPECTED))
        assert self.answers[member.name] == set(EXPECTED.items()), (member.name, self.answers[member.name] ^ set(EXPECTED.items()))

        log = Path(member.name, "audit.log")
        until(f"{member.name} audits the pod", lambda: '"name":"root"' in log.read_text())


def settings(issuer: str) -> list[str]:
    security = {"apiVersion": "pod-security.admission.config.k8s.io/v1", "kind": "PodSecurityConfiguration"}
    write("security.yaml", security | {"defaults": {"enforce": "baseline"}})
    admission = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AdmissionConfiguration"}
    write("admission.yaml", admission | {"plugins": [{"name": "PodSecurity", "path": "security.yaml"}]})
    write("audit.yaml", {"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": [{"level": "Metadata", "resources": [{"resources": ["pods"]}]}]})
    write("tokens.csv", "static-secret,bob,1\n")

    return f"""
        --oidc-issuer-url={issuer} --oidc-client-id=a --oidc-ca-file=stranger.crt --oidc-username-prefix=oidc:
        --oidc-required-claim=hd=example --oidc-required-claim=tier=gold --token-auth-file=tokens.csv
        --admission-control-config-file=admission.yaml --audit-policy-file=audit.yaml
    """.split()


def found(names: str, flags: list[str]) -> tuple[list[Member], str]:
    """The members after a rotation of the token key, and a token of the retired key. Only the first has --tls-san."""
    quorate("pki", "create", "--dir=pki")
    members = [Member(name) for name in names]

    def start(member: Member) -> None:
        member.found(members, *flags, *[f"--tls-san={NAME}"] * (member is members[0]))

    for member in members:
        start(member)
    for member in members:
        member.await_ready()
    retired = members[0].account_token()

    for step in ["trust", "sign", "retire"]:
        quorate("pki", "rotate", step, "--token-key", "--dir=pki")
    for member in members:
        start(member)
        member.await_ready()
    return members, retired


def replace(old: Member, new: Member, through: Member, client: Client, forgets_policy: bool) -> None:
    config = new.join(through)
    client.endpoints.append(new)
    if forgets_policy:
        new.start(config, "--authorization-config=" + write("invalid.yaml", "authorizers: ["))
        new.await_log("invalid.yaml", times=1)
        assert through.ask("GET", ACCOUNT)[0] == 200

        lax = write("lax.yaml", {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AdmissionConfiguration"})
        for starts in [1, 2]:
            new.start(config, f"--admission-control-config-file={lax}")
            new.await_log("withholds its API: --admission-control-config-file differs", times=starts)
            through.await_vote(new)
            assert [new.ask("POST", PODS, FORBIDDEN_POD)[0], new.ask("GET", "/readyz")[0]] == [503, 500]
        until("the others know", lambda: "withholds its API" in str(through.status()["warnings"]))
        if old is through:
            refusal = attempt(PROGRAM, "member", "remove", old.name, old.kubeconfig).stderr
            assert "no ready member would be left" in refusal, refusal

    new.start(config)
    new.await_ready(host="localhost")
    through.await_vote(new)
    client.check(new)

    until(f"{old.name} is removed", lambda: "there is no member" in attempt(PROGRAM, "member", "remove", old.name, new.kubeconfig).stderr)
    old.stop()
    print(f"{old.name} was replaced by {new.name}")


def change_one(members: list[Member], client: Client) -> None:
    """A member with another setting serves on, and the status fails until the change is undone."""
    changed, asked = members[0], members[1]
    config = f"--config={changed.name}/server.yaml"
    changed.start(config, "--token-auth-file=" + write("more.csv", read("tokens.csv") + "second-secret,eve,2\n"))
    changed.await_ready()

    until("the warning", lambda: "--token-auth-file differs" in quorate("status", asked.kubeconfig))
    failure = until("the status fails", lambda: attempt(PROGRAM, "status", asked.kubeconfig).stderr, pause=1)
    assert "differed in --token-auth-file for over a minute" in failure, failure
    assert attempt(PROGRAM, "status", asked.kubeconfig).returncode == 1
    client.check(changed)

    changed.start(config)
    until("the status passes", lambda: attempt(PROGRAM, "status", asked.kubeconfig).returncode == 0, pause=1)


def play(founders: str, successors: str) -> None:
    make_keys()
    authority("stranger")
    issuer = Outside().url
    members, retired = found(founders, settings(issuer))

    claims = {"iss": issuer, "aud": "a", "sub": "ann", "exp": int(time.time()) + 3600, "hd": "example"}
    client = Client({
        "oidc": sign(claims | {"tier": "gold"}), "oidc without a required claim": sign(claims), "static token": "static-secret",
        "token of the current key": members[0].account_token(), "token of the retired key": retired,
    })
    client.endpoints += members
    client.start()
    for member in members:
        client.check(member)

    for name in successors:
        members.append(Member(name))
        replace(members[0], members[-1], members[-2], client, forgets_policy=name in "be")
        members.pop(0)

    own = until("a report", lambda: members[0].status()["own"])
    assert "digests" not in own and "static-secret" not in json.dumps(own), own
    if len(members) > 1:
        change_one(members, client)

    client.done.set()
    client.join()
    for member in client.endpoints:
        client.check(member)


@contextlib.contextmanager
def logs_on_failure() -> Iterator[None]:
    try:
        yield
    except Exception:
        for log in sorted(Path().glob("*.log")):
            print(f"{log}:", *log.read_text().splitlines()[-15:], sep="\n", file=sys.stderr)
        raise


with contextlib.ExitStack() as cleanup:
    os.chdir(cleanup.enter_context(tempfile.TemporaryDirectory()))
    os.umask(0o077)
    with logs_on_failure():
        play(*(("abc", "def") if "--long" in sys.argv else ("a", "b")))
