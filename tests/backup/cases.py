"""`cases.py QUORATE WEED [CASE...]`, in network, mount and PID namespaces of its own."""

import base64
import contextlib
import http.client
import itertools
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

import bucket
from harness.api import client_tls, send
from harness.commands import attempt, run
from harness.namespaces import loopback_up
from harness.waiting import Waiter

QUORATE, WEED, *CHOSEN = sys.argv[1:]
DEADLINE = 180
MAPS, SECRETS = "/api/v1/namespaces/default/configmaps", "/api/v1/namespaces/default/secrets"
MARK = "q7Zk3xPv9WbY"
ENDPOINT = f"--s3-endpoint=http://127.0.0.1:{bucket.PROXY_PORT}"
S3 = [ENDPOINT, "--s3-credentials-file=credentials"]
KEY = "--recovery-key-file=key"
# The acknowledged writes of so many seconds may be lost.
LOSS_LIMIT = 2
members: list["Member"] = []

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
    """Its clients use the kubeconfig `kc` that the case's first member wrote."""

    def __init__(self, port: int, *words: str) -> None:
        self.port, self.local = port, threading.local()
        with open("log", "a") as log:
            self.process = subprocess.Popen([QUORATE, *words, f"--listen=127.0.0.1:{port}"], stderr=log)
        members.append(self)

    def call(self, method: str, path: str, body: object = None) -> tuple[int, Any]:
        try:
            if not hasattr(self.local, "connection"):
                tls = client_tls(Path("kc").read_text(), strict=False)
                self.local.connection = http.client.HTTPSConnection("127.0.0.1", self.port, context=tls, timeout=30)
            response = send(self.local.connection, method, path, body, check=False)
            text = response.read().decode()
        except (OSError, http.client.HTTPException):
            vars(self.local).clear()
            raise
        return response.status, json.loads(text) if text.startswith("{") else text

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

    def names(self) -> set[str]:
        return {item["metadata"]["name"] for item in self.call("GET", MAPS)[1]["items"]} - {"kube-root-ca.crt"}

    def report(self, kind: str = "s3://") -> dict[str, Any]:
        reports = self.call("GET", "/quorate/v1/status")[1]["backups"]
        return next((report for report in reports if report["destination"].startswith(kind)), {})

    def save(self, name: str, data: str = "") -> None:
        """Creates an object, and waits until the bucket has it."""
        until("a snapshot", lambda: self.report().get("restorableTo"))
        before = datetime.now(UTC)
        self.create(name, data)
        until(f"{name} is uploaded", lambda: datetime.fromisoformat(self.report().get("restorableTo") or "2000-01-01T00:00Z") > before)

    def await_problem(self, wanted: str, kind: str = "s3://") -> None:
        until(f"the problem {wanted!r}", lambda: wanted in self.report(kind).get("problem", ""))

    def await_health(self, kind: str = "s3://") -> None:
        until("verified backups", lambda: (report := self.report(kind)).get("verifiedAt") and not report["problem"])


def up(url: str, *flags: str, directory: str = "data", port: int = 6443, s3: list[str] = S3) -> Member:
    words = ["--runtime=none", "--without=scheduler,controllers", f"--data-dir={directory}", "--kubeconfig=kc"]
    return Member(port, "up", "--name=a", *words, *([f"--backup-url={url}", KEY, *s3] if url else []), *flags).ready()


def restored_names(url: str, *flags: str) -> set[str]:
    directory = tempfile.mkdtemp(dir=".")
    said("snapshot", "restore", url, "--name=a", f"--data-dir={directory}", KEY, *S3, *flags)
    # A rehearsal uploads elsewhere.
    member = Member(6500, "up", f"--config={directory}/restored.yaml", f"--backup-url=s3://test/{Path(directory).name}").ready()
    names = member.names()
    member.kill()
    return names


def disaster() -> None:
    """Three members are destroyed under load, after a change of the leader, and return from one URL and one key."""
    url = "s3://test/disaster"
    said("pki", "create", "--dir=pki")
    private("tokens.csv", "t0ken,ann,1\n")

    def initial(base: int) -> str:
        return "--initial-members=" + ",".join(f"m{own}=127.0.0.1:{base + own}" for own in range(3))

    def start(number: int) -> Member:
        own = [f"--name=m{number}", f"--data-dir=old{number}", f"--listen-peer=127.0.0.1:{2380 + number}", initial(2380)]
        shared = ["--pki-dir=pki", "--service-cidr=10.50.0.0/16", "--token-auth-file=tokens.csv", f"--backup-url={url}", KEY, *S3]
        return Member(6443 + number, "server", *own, *shared, *(["--kubeconfig=kc"] if number == 0 else []))

    old = [member.ready() for member in [start(number) for number in range(3)]]
    assert old[0].call("POST", SECRETS, {"metadata": {"name": "s"}, "data": {"k": MARK}})[0] == 201
    acknowledged: dict[str, float] = {}
    done = threading.Event()

    def write(writer: int) -> None:
        for count in itertools.takewhile(lambda _: not done.wait(0.01), itertools.count()):
            with contextlib.suppress(OSError, http.client.HTTPException, AssertionError):
                old[writer].create(f"w{writer}-{count}", MARK)
                acknowledged[f"w{writer}-{count}"] = time.monotonic()

    writers = [threading.Thread(target=write, args=(number,), daemon=True) for number in range(3)]
    for writer in writers:
        writer.start()
    old[0].await_health()
    assert "restorable to" in next(line for line in said("status", "--kubeconfig=kc").splitlines() if url in line)
    leader = int(old[0].report()["member"][1])
    old[leader].kill()
    other = old[(leader + 1) % 3]
    until("the next leader uploads", lambda: other.report().get("member", f"m{leader}") != f"m{leader}")
    other.await_health()
    old[leader] = start(leader).ready()
    wanted = len(acknowledged) + 300
    until("more writes", lambda: len(acknowledged) > wanted)
    destroyed = time.monotonic()
    for member in old:
        member.process.kill()
    done.set()
    for writer, member in zip(writers, old, strict=True):
        writer.join()
        member.kill()
    for path in ("old0", "old1", "old2", "pki"):
        shutil.rmtree(path)
    os.remove("tokens.csv")
    stored = bucket.objects("test/disaster")
    assert sum(name.endswith(".manifest") for name in stored) == 1, "a change of the leader needs no snapshot"
    assert not any(word in bucket.filer("GET", name)[1] for name in stored for word in (MARK.encode(), b"PRIVATE KEY", b"t0ken"))

    began, new = time.monotonic(), []
    for number in range(3):
        told = said("snapshot", "restore", url, KEY, *S3, f"--name=m{number}", f"--data-dir=new{number}", initial(2480))
        assert f"quorate server --config {os.getcwd()}/new{number}/restored.yaml" in told, told
    new = [member.ready() for member in [Member(6543 + own, "server", f"--config=new{own}/restored.yaml") for own in range(3)]]
    took, lost = time.monotonic() - began, acknowledged.keys() - new[2].names()
    window = max((destroyed - acknowledged[name] for name in lost), default=0)
    print(f"  lost {len(lost)} of {len(acknowledged)} acknowledged writes, of the last {window:.2f} s; served after {took:.1f} s")
    assert window <= LOSS_LIMIT
    assert new[0].call("GET", f"{SECRETS}/s")[1]["data"]["k"] == MARK
    review = new[1].call("POST", "/apis/authentication.k8s.io/v1/tokenreviews", {"spec": {"token": "t0ken"}})[1]
    assert review["status"]["user"]["username"] == "ann"
    assert new[0].call("GET", "/api/v1/namespaces/default/services/kubernetes")[1]["spec"]["clusterIP"] == "10.50.0.1"

    # The next disaster finds the new cluster under the same URL.
    new[0].save("second")
    for member in new:
        member.kill()
    assert len({row["clusterID"] for row in json.loads(said("snapshot", "list", url, *S3, "-o", "json"))}) == 2
    said("snapshot", "restore", url, KEY, *S3, "--name=m", "--data-dir=third")
    assert "second" in Member(6600, "server", "--config=third/restored.yaml").ready().names()


def faults() -> None:
    """Whatever the bucket does, the cluster serves, says why backups fail, prunes nothing, and catches up."""
    url, written = "s3://test/faults", set()
    member = up(url, "--backup-interval=4s", "--backup-keep=1")
    member.await_health()
    injected: dict[str, bucket.Fault] = {
        "the bucket is full": lambda method, _path: (403, "QuotaExceeded") if method == "PUT" else None,
        "the bucket does not exist": lambda _method, _path: (404, "NoSuchBucket"),
        "the bucket's server fails": lambda _method, _path: (503, "SlowDown"),
        "too slow": lambda _method, _path: "hang",
        "cannot remove old backups": lambda method, _path: (403, "AccessDenied") if method == "DELETE" else None,
        "cannot verify": lambda method, path: "cut" if method == "GET" and ".snapshot" in path else None,
    }
    for number, (problem, fault) in enumerate(injected.items()):
        proxy.fault = fault
        member.create(f"during-{number}")
        written.add(f"during-{number}")
        member.await_problem(problem)
        assert any(problem in warning for warning in member.call("GET", "/quorate/v1/status")[1]["warnings"])
        if problem == "cannot verify":
            before = {name for name in bucket.objects("test/faults") if name.endswith(".manifest")}
            until("more snapshots than are kept", lambda: sum(name.endswith(".manifest") for name in bucket.objects("test/faults")) > 3)
            assert before <= set(bucket.objects("test/faults")), "nothing is pruned while nothing newer is verified"
        proxy.heal()
        member.await_health()
    credentials("wrong")
    member.create("refused")
    member.await_problem("refuses the credentials")
    assert "quorate_backup_problems 1" in member.call("GET", "/metrics")[1]
    credentials()
    member.await_health()
    assert re.search(r'backup_verified_timestamp_seconds\{destination="s3://test/faults",member="a"\} [1-9]', member.call("GET", "/metrics")[1])
    events = member.call("GET", "/api/v1/namespaces/kube-system/events")[1]["items"]
    assert {"BackupFailing", "BackupRecovered"} <= {event["reason"] for event in events}
    assert bucket.filer("DELETE", "test/faults?recursive=true")[0] == 204
    until("new backups in the emptied bucket", lambda: any(name.endswith(".verified") for name in bucket.objects("test/faults")))
    member.save("last")
    member.kill()
    assert restored_names(url) == written | {"refused", "last"}


def bad_input() -> None:
    """A restore over TLS, through paged listings and a flaky server; and what it refuses."""
    url, tls = "s3://test/input", [f"--s3-endpoint=https://127.0.0.1:{bucket.TLS_PORT}", S3[1], "--s3-ca-file=s3.crt"]
    start = ["up", "--runtime=none", "--data-dir=none", "--listen=127.0.0.1:6443", f"--backup-url={url}"]
    refused("--recovery-key-file", *start, *S3)
    refused("the bucket needs credentials", *start, KEY, ENDPOINT)
    assert not proxy.requests and not Path("none/store").exists()
    early, member = now(), up(url, s3=tls)
    member.save("first")
    between = now()
    member.save("second")
    member.kill()
    log = [name for name in bucket.objects("test/input") if name.endswith(".log")]
    # They sort between the log's first and last objects.
    for number in range(1100):
        assert bucket.filer("PUT", f"{log[-2]}.foreign{number}", b"x")[0] == 201
    count = itertools.count()
    proxy.fault = lambda _method, _path: {1: (500, "InternalError"), 3: "cut"}.get(next(count) % 7)
    assert restored_names(url) == {"first", "second"}
    assert any("continuation-token" in path for _method, path in proxy.requests)
    proxy.heal()
    assert restored_names(url, f"--to-time={between}") == {"first"}
    restore = ["snapshot", "restore", "--name=a", "--data-dir=none"]
    private("other", new_key())
    refused("wrong key", *restore, url, "--recovery-key-file=other", *S3)
    refused("need --recovery-key-file", *restore, url, *S3)
    refused("the backups begin at", *restore, url, KEY, *S3, f"--to-time={early}")
    refused("the backups end at", *restore, url, KEY, *S3, f"--to-time={now()}")
    refused("there are no backups there", *restore, "s3://test/nothing", KEY, *S3)
    refused("the bucket does not exist", *restore, "s3://missing/x", KEY, *S3)
    refused("certificate", *restore, url, KEY, *tls[:2])
    refused("Connection refused", *restore, url, KEY, "--s3-endpoint=http://127.0.0.1:9", S3[1])
    bucket.filer("PUT", log[-1], bucket.filer("GET", log[-1])[1][:-9])
    hint = refused("truncated or damaged", *restore, url, KEY, *S3).split()[-1]
    assert "first" in restored_names(url, f"--to-time={hint}")
    [snapshot] = [name for name in bucket.objects("test/input") if ".snapshot" in name]
    bucket.filer("PUT", snapshot, bucket.filer("GET", snapshot)[1][:-512])
    refused("is unusable", *restore, url, KEY, *S3)
    assert os.listdir("none") in ([], ["pki"]), "a refused restore leaves no store"


def key_rotation() -> None:
    """A new recovery key above the old one soon suffices; in the old one's place it is refused."""
    url, first, second = "s3://test/rotation", Path("key").read_text(), new_key()
    member = up(url)
    member.save("before")
    member.kill()
    private("key", second)
    member = up(url)
    member.await_problem("wrong recovery key")
    member.kill()
    private("key", second + first)
    member = up(url)
    until("a snapshot under the new key", lambda: sum(name.endswith(".manifest") for name in bucket.objects("test/rotation")) == 2)
    member.save("after")
    member.kill()
    private("key", second)
    assert restored_names(url) == {"before", "after"}


def small_disk() -> None:
    """Local backups stay within their share, and take nothing of a disk that is small or nearly full."""
    os.mkdir("disk")
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=900m", "tmpfs", "disk"], check=True)
    member = up("", "--backup-disk-percent=2", "--backup-interval=20s", directory="disk/data")
    member.await_problem("paused for lack of disk space", "/")
    assert not Path("disk/data/backups").exists()

    def resize(megabytes: int) -> None:
        subprocess.run(["mount", "-o", f"remount,size={megabytes}m", "disk"], check=True)

    def used() -> int:
        return int(subprocess.run(["du", "-sb", "disk/data/backups"], capture_output=True, check=False).stdout.split()[0])

    def snapshots() -> list[dict[str, Any]]:
        return list(json.loads(said("snapshot", "list", "disk/data", "-o", "json")))

    resize(3000)
    member.await_health("/")
    budget, most = 3000 * 2**20 // 50, 0
    member.create("churn")
    for count in range(200):
        body = {"metadata": {"name": "churn"}, "data": {"k": f"{count}" + "x" * 500_000}}
        assert member.call("PUT", f"{MAPS}/churn", body)[0] == 200
        most = max(most, used())
        assert any(row["verifiedAt"] for row in snapshots())
    print(f"  100 MB of writes: the backups took at most {most >> 20} of {budget >> 20} MiB")
    assert most <= budget
    member.await_health("/")
    resize(1000)
    member.create("on-a-full-disk")
    member.await_problem("paused for lack of disk space", "/")
    until("one verified backup is left", lambda: sum(bool(row["verifiedAt"]) for row in snapshots()) == 1)
    resize(3000)
    member.await_health("/")
    member.kill()
    subprocess.run(["umount", "--lazy", "disk"], check=True)


def bench(*words: str) -> str:
    program = Path(QUORATE).with_name("quorate-bench")
    return run(program, *words, "--kubeconfig=kc")


def restore_figure() -> None:
    """From the bucket to a member that serves 50,000 pods."""
    member = up("s3://test/pods")
    bench("pods", "--pods=50000")
    member.save("last")
    member.kill()
    began = time.monotonic()
    said("snapshot", "restore", "s3://test/pods", "--name=a", "--data-dir=new", KEY, *S3)
    member = Member(6443, "up", "--config=new/restored.yaml").ready()
    rest = member.call("GET", "/api/v1/pods?limit=1")[1]["metadata"]["remainingItemCount"]
    print(f"  {rest + 1} pods are served after {time.monotonic() - began:.1f} s")
    assert rest + 1 == 50_000 and "last" in member.names()


def undo_figure() -> None:
    """A deleted namespace of 1,000 ConfigMaps, Secrets, Services and Deployments."""
    member = Member(6443, "up", "--name=a", "--runtime=none", "--data-dir=data", "--kubeconfig=kc").ready()
    member.await_health("/")
    template = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "web"}]}}
    kinds: dict[str, dict[str, Any]] = {
        "/api/v1/namespaces/shop/configmaps": {"data": {"k": "v" * 256}},
        "/api/v1/namespaces/shop/secrets": {"data": {"k": MARK}},
        "/api/v1/namespaces/shop/services": {"spec": {"ports": [{"port": 80}]}},
        "/apis/apps/v1/namespaces/shop/deployments": {"spec": {"replicas": 0, "selector": {"matchLabels": {"a": "b"}}, "template": template}},
    }

    def contents() -> list[Any]:
        items = [item for path in kinds for item in member.call("GET", path)[1]["items"] if item["metadata"]["name"].startswith("o")]
        return [(item["metadata"]["name"], item["metadata"]["labels"], item.get("data"), item.get("spec")) for item in items]

    assert member.call("POST", "/api/v1/namespaces", {"metadata": {"name": "shop"}})[0] == 201
    for (path, fields), number in itertools.product(kinds.items(), range(250)):
        assert member.call("POST", path, {"metadata": {"name": f"o{number}", "labels": {"n": str(number)}}, **fields})[0] == 201
    before, moment = contents(), now()
    member.call("DELETE", "/api/v1/namespaces/shop")
    until("the namespace's end", lambda: member.call("GET", "/api/v1/namespaces/shop")[0] == 404)
    began = time.monotonic()
    said("restore", "--namespace=shop", f"--to-time={moment}", "--yes", "--kubeconfig=kc")
    print(f"  {len(before)} objects are back after {time.monotonic() - began:.1f} s")
    assert contents() == before


def cost_figure() -> None:
    """ConfigMap creates of new members without and with the default backups, in turns."""
    rates: dict[int, list[float]] = {0: [], 10: []}
    for percent in (0, 10, 10, 0, 0, 10):
        member = up("", f"--backup-disk-percent={percent}")
        rates[percent].append(float(re.findall(r"\| ([\d.]+) */s", bench("creates", "--duration=15"))[0]))
        member.kill()
        shutil.rmtree("data")
        os.remove("kc")
    print(f"  creates a second, by --backup-disk-percent: {rates}; lost: {100 * (1 - sum(rates[10]) / sum(rates[0])):.1f} %")


CASES = {case.__name__: case for case in (disaster, faults, bad_input, key_rotation, small_disk)}
CHOSEN = CHOSEN or list(CASES)
CASES |= {case.__name__: case for case in (restore_figure, undo_figure, cost_figure)}

assert set(CHOSEN) <= CASES.keys(), f"the cases are {list(CASES)}"
for variable in [name for name in os.environ if name.startswith("AWS_")]:
    del os.environ[variable]
loopback_up()
with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as work:
    os.chdir(work)
    server, proxy = bucket.start_server(WEED), bucket.Proxy()
    until("the S3 server", lambda: bucket.filer("PUT", "test/started", b"x" * 4096)[0] == 201)
    until("its S3 port", lambda: http.client.HTTPConnection("127.0.0.1", bucket.S3_PORT).connect() is None)
    for name in CHOSEN:
        print(f"backup: {name}", flush=True)
        os.mkdir(f"{work}/{name}")
        os.chdir(f"{work}/{name}")
        shutil.copy("../s3.crt", ".")
        credentials()
        private("key", new_key())
        proxy.heal()
        proxy.requests.clear()
        try:
            CASES[name]()
        except BaseException:
            print(*Path("log").read_text().splitlines()[-40:], sep="\n", file=sys.stderr)
            server.kill()
            raise
        finally:
            while members:
                members.pop().kill()
    server.kill()
