"""Members that back up to a bucket on loopback, and the runner of the cases that use them."""

import base64
import http.client
import json
import os
import select
import shutil
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

import bucket
from harness.api import client_tls, send
from harness.commands import attempt, run
from harness.namespaces import loopback_up, run_isolated
from harness.waiting import Waiter

QUORATE, WEED, *CHOSEN = sys.argv[1:]
DEADLINE = 180
MAPS, SECRETS = "/api/v1/namespaces/default/configmaps", "/api/v1/namespaces/default/secrets"
ENDPOINT = f"--s3-endpoint=http://127.0.0.1:{bucket.PROXY_PORT}"
S3 = [ENDPOINT, "--s3-credentials-file=credentials"]
KEY = "--recovery-key-file=key"
members: list["Member"] = []
nodes: list[subprocess.Popen[bytes]] = []
proxy = bucket.Proxy()

said = partial(run, QUORATE)
until = Waiter(DEADLINE, tolerate=(OSError, http.client.HTTPException))


def refused(wanted: str, *words: str) -> str:
    done = attempt(QUORATE, *words, timeout=DEADLINE)
    assert done.returncode != 0 and wanted in done.stderr, f"{words}: {done.stdout}{done.stderr}"
    assert bucket.SECRET not in done.stderr
    return done.stderr


def private(name: str, text: str) -> None:
    Path(f"{name}.new").write_text(text)
    os.chmod(f"{name}.new", 0o600)
    os.rename(f"{name}.new", name)


def credentials(secret: str = bucket.SECRET) -> None:
    private("credentials", f"[default]\naws_access_key_id = {bucket.KEY}\naws_secret_access_key = {secret}\n")


def new_key() -> str:
    return base64.b64encode(os.urandom(32)).decode() + "\n"


def now() -> str:
    return datetime.now(UTC).isoformat()


class Member:
    """By default its clients use the kubeconfig that the case's first member wrote."""

    def __init__(self, port: int, *words: str, kubeconfig: str = "kc", binary: str = QUORATE) -> None:
        self.kubeconfig = kubeconfig
        self.port, self.local = port, threading.local()
        with open("log", "a") as log:
            self.process = subprocess.Popen([binary, *words, f"--listen=127.0.0.1:{port}"], stderr=log)
        members.append(self)

    def call(self, method: str, path: str, body: object = None) -> tuple[int, Any]:
        # An idle connection is readable only if the member has closed it.
        idle = getattr(self.local, "connection", None)
        if idle and idle.sock and select.select([idle.sock], [], [], 0)[0]:
            idle.close()

        try:
            if not hasattr(self.local, "connection"):
                tls = client_tls(Path(self.kubeconfig).read_text(), strict=False)
                self.local.connection = http.client.HTTPSConnection("127.0.0.1", self.port, context=tls, timeout=30)
            response = send(self.local.connection, method, path, body, check=False)
            text = response.read().decode()
        except (OSError, http.client.HTTPException):
            vars(self.local).clear()
            raise
        return response.status, json.loads(text) if text.startswith("{") else text

    def insist(self, method: str, path: str, body: object = None) -> Any:
        """Repeats a request that an election may fail. A repeated write may find that it has already taken effect."""
        accepted = {"POST": (201, 409), "DELETE": (200, 404)}.get(method, (200,))

        def answer() -> Any:
            status, found = self.call(method, path, body)
            assert status in accepted or status == 429 or status >= 500, found
            return found if status in accepted else None

        return until(f"{method} {path}", answer)

    def ready(self) -> "Member":
        def is_ready() -> bool:
            assert self.process.poll() is None, "the member has exited"
            return self.call("GET", "/readyz")[0] == 200

        until("readiness", is_ready)
        return self

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def create(self, name: str, data: str = "") -> None:
        status, answer = self.call("POST", MAPS, {"metadata": {"name": name}, "data": {"k": data}})
        assert status == 201, answer

    def post(self, path: str, name: str, **fields: Any) -> None:
        status, answer = self.call("POST", path, {"metadata": {"name": name}} | fields)
        assert status == 201, answer

    def items(self, path: str) -> dict[str, Any]:
        return {item["metadata"]["name"]: item for item in self.call("GET", path)[1]["items"]}

    def warnings(self) -> str:
        return "\n".join(self.call("GET", "/quorate/v1/status")[1]["warnings"])

    def names(self) -> set[str]:
        return {item["metadata"]["name"] for item in self.call("GET", MAPS)[1]["items"]} - {"kube-root-ca.crt"}

    def report(self, kind: str = "s3://") -> dict[str, Any]:
        reports = self.insist("GET", "/quorate/v1/status")["backups"]
        return next((report for report in reports if report["destination"].startswith(kind)), {})

    def is_restorable_past(self, moment: datetime) -> bool:
        return datetime.fromisoformat(self.report().get("restorableTo") or "2000-01-01T00:00Z") > moment

    def save(self, name: str, data: str = "") -> None:
        """Creates an object, and waits until the bucket has it."""
        until("a snapshot", lambda: self.report().get("restorableTo"))
        before = datetime.now(UTC)
        self.create(name, data)
        until(f"{name} is uploaded", lambda: self.is_restorable_past(before))

    def await_problem(self, wanted: str, kind: str = "s3://") -> None:
        until(f"the problem {wanted!r}", lambda: wanted in self.report(kind).get("problem", ""))

    def await_health(self, kind: str = "s3://") -> None:
        until("verified backups", lambda: (report := self.report(kind)).get("verifiedAt") and not report["problem"])


def up(url: str, *flags: str, directory: str = "data", port: int = 6443, s3: list[str] = S3) -> Member:
    words = ["--runtime=none", "--without=scheduler,controllers", f"--data-dir={directory}", "--kubeconfig=kc"]
    return Member(port, "up", "--name=a", *words, *([f"--backup-url={url}", KEY, *s3] if url else []), *flags).ready()


def restored_names(url: str, *flags: str) -> set[str]:
    directory = tempfile.mkdtemp(dir=".")
    said("snapshot", "restore", url, "--rehearsal", "--name=a", f"--data-dir={directory}", KEY, *S3, *flags)
    command = "up" if "runtime:" in Path(directory, "restored.yaml").read_text() else "server"
    member = Member(6500, command, f"--config={directory}/restored.yaml", kubeconfig=f"{directory}/kubeconfig").ready()
    names = member.names()
    member.kill()
    return names


def run_case(case: Callable[[], None]) -> None:
    shutil.copy("../s3.crt", ".")
    credentials()
    private("key", new_key())
    proxy.heal()
    proxy.requests.clear()
    try:
        case()
    except BaseException:
        print(*Path("log").read_text().splitlines()[-40:], sep="\n", file=sys.stderr)
        raise
    finally:
        while nodes:
            nodes.pop().kill()
        while members:
            members.pop().kill()


def run_cases(cases: list[Callable[[], None]]) -> None:
    """Runs this program again in namespaces that have only loopback, and with which every process and mount ends."""
    if "BACKUP_FOLDER" not in os.environ:
        with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as work:
            sys.exit(run_isolated(Path(sys.argv[0]).resolve(), *sys.argv[1:], variables={"BACKUP_FOLDER": work}, cwd=work))

    for variable in [name for name in os.environ if name.startswith("AWS_")]:
        del os.environ[variable]
    loopback_up()
    bucket.start_server(WEED)
    proxy.listen()
    until("the S3 server", lambda: bucket.filer("PUT", "test/started", b"x" * 4096)[0] == 201)
    until("its S3 port", lambda: http.client.HTTPConnection("127.0.0.1", bucket.S3_PORT).connect() is None)

    for case in cases:
        print(f"backup: {case.__name__}", flush=True)
        folder = Path(os.environ["BACKUP_FOLDER"], case.__name__)
        folder.mkdir()
        os.chdir(folder)
        run_case(case)
