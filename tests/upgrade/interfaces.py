#!/usr/bin/env python3
"""The commands, flags, API resources, routes and metrics of a release must all exist in this version.

    interfaces.py record RELEASED_QUORATE >tests/upgrade/released/RELEASE.txt
    interfaces.py check QUORATE LIST...

A list has lines of the form `subject: item item ...`. Among a command's items, `--flag` is a switch, `--flag=` takes a value, and
`--flag=word` is one of its enumerated values; a bare word is a value of a positional argument.
Needs root, because the servers run in network and PID namespaces of their own.
"""

import contextlib
import json
import os
import re
import ssl
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

from harness.api import Api, client_tls, send
from harness.commands import attempt, run, running
from harness.namespaces import loopback_up
from harness.waiting import Waiter

# A subject and one of its items, such as ("command quorate up", "--hub").
Fact = tuple[str, str]

#: Wrong results that were corrected, as the changelog says: a metric and its released type, and the right type.
CORRECTED = {("quorate_task_panics_total", "gauge"): "counter"}
DEADLINE = 60
# Seconds for controllers to act on the workload. A metric with labels is exported only after its first use.
SETTLE = 10
# A list holds what all of these runs had in common, so that it has no metric that only a race brings about.
RECORDINGS = 3
# Neither help nor the completion script shows these. They are recorded for each release that accepts them.
ALIASES = {
    "quorate federation agent": ["--member-kubeconfig="],
    "quorate store": ["--experimental-max-learners=", "--experimental-watch-progress-notify-interval=", "--log-format=console"],
    **{f"quorate {command}": ["--log-format=console"] for command in ("up", "server", "node")},
}
# Routes that no index lists, and that are recorded for each release that serves them.
API_ROUTES = [
    *(f"GET /quorate/v1/{name}" for name in ("members", "snapshot", "status")),
    *(f"GET /debug/api_priority_and_fairness/dump_{name}" for name in ("priority_levels", "queues", "requests")),
    "GET /",
    "GET /metrics/slis",
    "POST /quorate/v1/join",
    "POST /quorate/v1/members",
]
NODE_ROUTES = [f"GET /{path}" for path in ("healthz", "logs/", "metrics", "metrics/resource", "pods", "runningpods", "runningpods/", "stats/summary")]
STORE_ROUTES = [
    *(f"GET /{path}" for path in ("health", "livez", "metrics", "readyz", "version")),
    *(f"GET /{path}" for path in ("livez/serializable_read", "readyz/linearizable_read")),
    *(
        f"POST /{version}/{call}"
        for version in ("v3", "v3beta")
        for call in ("kv/range", "kv/put", "kv/deleterange", "kv/txn", "lease/grant", "lease/leases", "cluster/member/list", "maintenance/status")
    ),
]
WORKLOAD = """---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, image: nginx}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80}]}}
---
{apiVersion: v1, kind: Pod, metadata: {name: pending}, spec: {nodeSelector: {no-such: node}, containers: [{name: c, image: nginx}]}}
"""

sh = partial(run, stdin="", timeout=2 * DEADLINE)
try_sh = partial(attempt, stdin="", timeout=2 * DEADLINE)
until = Waiter(DEADLINE, pause=0.2)


def documented_flags(text: str) -> Iterator[str]:
    for entry in re.split(r"\n(?= {2}-\w\b| {6}--\w)", text)[1:]:
        head = re.match(r" +(?:(-\w)\b,? ?)?(--[\w-]+)?(?:\.\.\.)?( ?\[=?<| <)?", entry)
        assert head, entry
        short, long, value = head.groups("")
        listed = re.search(r"\[possible\s+values:([^]]*)]", entry)
        values = listed[1].replace(",", " ").split() if listed else re.findall(r"^ +- ([\w-]+)(?::|$)", entry.partition("Possible values:")[2], re.MULTILINE)
        for name in filter(None, (short, long)):
            if value != " <":
                yield name
            if value:
                yield f"{name}="
        yield from (f"{long or short}={word}" for word in values)


def commands(binary: str, *path: str) -> Iterator[Fact]:
    text = sh(binary, *path, "--help")
    subject = " ".join(("command quorate", *path))
    yield from ((subject, flag) for flag in documented_flags(text))
    for name in re.findall(r"^  ([a-z][\w-]*)", text.partition("\nCommands:\n")[2].partition("\n\n")[0], re.MULTILINE):
        if name != "help":
            yield from commands(binary, *path, name)


def undocumented(binary: str, documented: set[Fact]) -> Iterator[Fact]:
    """Candidates from the completion script, which also has hidden flags and the enumerated values of positional arguments."""
    script = sh(binary, "completion", "bash")
    subjects = {subject for subject, _ in documented}
    for subject in subjects:
        label = "__(?:subcmd__)?".join(subject.replace("-", " ").split()[1:])
        words = re.search(rf'^ +{label}\)\n +opts="(.*)"', script, re.MULTILINE)
        assert words, f"the completion script lacks the {subject}"
        for word in words[1].split():
            if word.startswith("--") and not {(subject, word), (subject, f"{word}=")} & documented:
                yield from ((subject, word), (subject, f"{word}="))
            elif word[0].isalpha() and word != "help" and f"{subject} {word}" not in subjects:
                yield subject, word


def accepts(binary: str, fact: Fact) -> bool:
    """Asks the parser itself, which also knows hidden flags and aliases. It stops at `--help`, so the command does not run."""
    subject, flag = fact
    takes_any = flag.endswith("=")
    # A flag that wants a value may take the next word for it. Then `--version` is what stops the parser.
    done = try_sh(binary, *subject.split()[2:], flag + "1" * takes_any, "--help", "--version")
    return "Usage:" in done.stdout or (takes_any and done.stderr.startswith("error: invalid value '1'"))


class Server:
    def __init__(self, name: str, port: int, tls: ssl.SSLContext | None = None) -> None:
        self.name, self.port, self.tls = name, port, tls

    def request(self, method: str, path: str) -> tuple[int, str]:
        with contextlib.closing(Api(f"127.0.0.1:{self.port}", DEADLINE, self.tls).connect()) as connection:
            response = send(connection, method, path, {} if method == "POST" else None, check=False)
            return response.status, response.read().decode(errors="replace")

    def get(self, path: str) -> Any:
        status, body = self.request("GET", path)
        assert status == 200, f"{self.name}: GET {path}: {status} {body}"
        return json.loads(body)

    def is_ready(self) -> bool:
        try:
            return self.request("GET", "/readyz")[0] == 200
        except OSError:
            return False

    def routes(self, candidates: list[str]) -> Iterator[Fact]:
        for method, path in map(str.split, candidates):
            status = self.request(method, path)[0]
            # A route that rejects the empty body exists.
            if status == 200 or (method == "POST" and status in (400, 401, 403, 422)):
                yield f"route {self.name} {path}", method

    def metrics(self, path: str = "/metrics") -> Iterator[Fact]:
        for name, kind in re.findall(r"^# TYPE (\S+) (\S+)$", self.request("GET", path)[1], re.MULTILINE):
            yield f"metric {self.name} {path} {name}", kind

    def api(self) -> Iterator[Fact]:
        versions = [version["groupVersion"] for group in self.get("/apis")["groups"] for version in group["versions"]]
        # That list leaves out the old APIs, and the index leaves out the built-in metrics.
        versions += [path.removeprefix("/apis/") for path in self.get("/")["paths"] if re.fullmatch(r"/apis/[^/]+/[^/]+", path)]
        for version, path in [("v1", "/api/v1"), *((version, f"/apis/{version}") for version in sorted(set(versions)))]:
            for resource in self.get(path)["resources"]:
                yield from ((f"resource {self.name} {version} {resource['name']}", verb) for verb in resource["verbs"])
        indexed = [f"GET {path}" for path in self.get("/")["paths"] if not path.startswith("/apis/")]
        yield from self.routes(indexed + API_ROUTES)
        yield from self.metrics()
        yield from self.metrics("/metrics/slis")


def credentials(kubeconfig: str) -> ssl.SSLContext:
    tls = client_tls(sh("kubectl", kubeconfig, "config", "view", "--raw", "--minify", "--output=json"))
    # A node's certificate is from the same CA, but names no loopback address.
    tls.check_hostname = False
    return tls


@contextlib.contextmanager
def up(binary: str, name: str, port: int, flag: str) -> Iterator[Server]:
    kubeconfig = f"--kubeconfig={name}.kc"
    with running("log", binary, "up", f"--name={name}", f"--data-dir={name}", f"--listen=127.0.0.1:{port}", kubeconfig, flag, append=True):
        until(f"the {name}", lambda: os.path.exists(f"{name}.kc") and try_sh("kubectl", kubeconfig, "get", "--raw=/readyz").returncode == 0)
        # Its metric appears only after one, and an older kubectl sends none.
        streamed_list = "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true&timeoutSeconds=1"
        sh("kubectl", kubeconfig, "get", f"--raw=/api/v1/namespaces?{streamed_list}")
        yield Server(name, port, credentials(kubeconfig))


def start_workload(binary: str, subjects: set[str]) -> None:
    kubectl = ("kubectl", "--kubeconfig=cluster.kc")
    until("the ServiceAccount", lambda: try_sh(*kubectl, "get", "serviceaccount", "default").returncode == 0)
    if "command quorate install" in subjects:
        for api in ("quota-pools", "rescheduler"):
            sh(binary, "install", api, kubectl[1])
    sh(*kubectl, "apply", "-f-", stdin=WORKLOAD)
    sh(*kubectl, "rollout", "status", "deployment/web", f"--timeout={DEADLINE}s")
    sh(*kubectl, "rollout", "restart", "deployment/web")
    sh(*kubectl, "rollout", "status", "deployment/web", f"--timeout={DEADLINE}s")


def federate(binary: str) -> None:
    hub = "--kubeconfig=hub.kc"
    until("the hub's kinds", lambda: try_sh("kubectl", hub, "get", "clusters,placements").returncode == 0)
    sh(binary, "federation", "join", "cluster", "--member-kubeconfig=cluster.kc", f"--timeout={DEADLINE}s", hub)
    sh("kubectl", hub, "create", "namespace", "shop")
    sh(binary, "federation", "place", "shop", hub)
    sh("kubectl", hub, "--namespace=shop", "create", "deployment", "web", "--image=nginx")
    sh("kubectl", hub, "--namespace=shop", "expose", "deployment", "web", "--port=80")
    sh(binary, "federation", "export", "shop/web", hub)
    sh("kubectl", hub, "--namespace=shop", "rollout", "status", "deployment/web", f"--timeout={DEADLINE}s")


@contextlib.contextmanager
def servers(binary: str, subjects: set[str]) -> Iterator[Callable[[], set[Fact]]]:
    """Starts a cluster, a store and a hub with some work to do, and yields a function that reads their interfaces."""
    with tempfile.TemporaryDirectory() as home, contextlib.chdir(home), contextlib.ExitStack() as stack:
        os.environ.update(HOME=home, KUBECACHEDIR=f"{home}/cache")
        try:
            urls = ("--listen-client-urls=http://127.0.0.1:7002", "--listen-peer-urls=http://127.0.0.1:7003")
            stack.enter_context(running("log", binary, "store", "--data-dir=store", *urls, append=True))
            store = Server("store", 7002)
            apis = [stack.enter_context(up(binary, "cluster", 7001, "--runtime=simulated"))]
            node = Server("node", 10250, apis[0].tls)
            start_workload(binary, subjects)
            if "command quorate federation" in subjects:
                apis.append(stack.enter_context(up(binary, "hub", 7000, "--hub")))
                federate(binary)
            until("the store", store.is_ready)

            def read() -> set[Fact]:
                facts = {*store.routes(STORE_ROUTES), *store.metrics(), *node.routes(NODE_ROUTES), *node.metrics(), *node.metrics("/metrics/resource")}
                return facts.union(*(server.api() for server in apis))

            yield read
        except (AssertionError, OSError):
            print(sh("tail", "-n", "30", "log"), file=sys.stderr)
            raise


def record(binary: str) -> None:
    facts = set(commands(binary))
    aliases = ((f"command {command}", flag) for command, flags in ALIASES.items() for flag in flags)
    facts |= {fact for fact in (*aliases, *undocumented(binary, facts)) if accepts(binary, fact)}
    recordings = []
    for _ in range(RECORDINGS):
        with servers(binary, {subject for subject, _ in facts}) as read:
            read()
            time.sleep(SETTLE)
            recordings.append(read())
    items: dict[str, list[str]] = {}
    for subject, item in sorted(facts | set.intersection(*recordings)):
        items.setdefault(subject, []).append(item)
    print("# Written by `tests/upgrade/interfaces.py record` from the release's binary. Do not edit.")
    for subject, own in items.items():
        print(f"{subject}: {' '.join(own)}")


def load(path: Path) -> set[Fact]:
    lines = (line.split(": ") for line in path.read_text().splitlines() if not line.startswith("#"))
    facts = {(subject, CORRECTED.get((subject.split()[-1], item), item)) for subject, items in lines for item in items.split()}
    assert facts, f"{path} is empty"
    return facts


def check(binary: str, paths: list[Path]) -> None:
    releases = {path.stem: load(path) for path in paths}
    documented = set(commands(binary))
    wanted = set().union(*releases.values()) - documented
    flags = {fact for fact in wanted if fact[0].startswith("command ")}
    missing = wanted - flags
    with servers(binary, {subject for subject, _ in documented}) as read:
        deadline = time.monotonic() + DEADLINE
        while (missing := missing - read()) and time.monotonic() < deadline:
            time.sleep(2)
    missing |= {fact for fact in flags if not accepts(binary, fact)}
    for release, facts in releases.items():
        for subject, item in sorted(facts & missing):
            print(f"upgrade: gone since {release}: {subject}: {item}")
        print(f"upgrade: {len(facts - missing)} of the {len(facts)} interfaces of {release} exist")
    sys.exit(bool(missing))


def main() -> None:
    match sys.argv[1:]:
        case ["record", _] | ["check", _, _, *_] if os.getpid() != 1:
            os.execvp("unshare", ["unshare", "--net", "--pid", "--fork", "--kill-child", sys.executable, "-B", *sys.argv])
        case ["record", binary]:
            loopback_up()
            record(os.path.abspath(binary))
        case ["check", binary, *lists] if lists:
            loopback_up()
            check(os.path.abspath(binary), [Path(name) for name in lists])
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
