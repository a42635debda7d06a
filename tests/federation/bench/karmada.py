"""Karmada and then a Quorate hub, on the same three member clusters. Prints a table.

Usage, as root: unshare --net python3 karmada.py QUORATE. `make bench-karmada` first builds the peers. Variables:

    SAMPLES=300      creates whose propagation is timed
    RATE=1           of these in a second; few enough that no queue builds up
    OBJECTS=10000    ConfigMaps that are then created as fast as the hub accepts them
    DEADLINE=3600    seconds for those; a hub that needs longer is reported with the copies that it made
    HUBS=karmada,quorate

Karmada pushes to its members, with default feature gates and workers. Its client rate limits are lifted, because they
alone would decide the result. It goes first, since it would cache the other hub's copies.
"""

import base64
import contextlib
import os
import shutil
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException, HTTPResponse
from pathlib import Path

from harness import commands
from harness.commands import run
from harness.waiting import Waiter
from placement import Connection, arrivals, config_map, duplicate, propagation

SAMPLES = int(os.environ.get("SAMPLES", "300"))
RATE = float(os.environ.get("RATE", "1"))
OBJECTS = int(os.environ.get("OBJECTS", "10000"))
DEADLINE = int(os.environ.get("DEADLINE", "3600"))
HUBS = os.environ.get("HUBS", "karmada,quorate").split(",")

TESTS = Path(__file__).resolve().parents[2]
MEMBERS = {"a": 7001, "b": 7002, "c": 7003}
HUB_PORT = 7000
ETCD_PORT = 7010
AGGREGATED_PORT = 7020
WEBHOOK_PORT = 7021
WRITERS = 8
UNLIMITED = 100_000

until = Waiter(300, pause=1, tolerate=(commands.CommandFailed,))


class Processes(contextlib.ExitStack):
    """Processes that are measured together, and killed at the end of the block."""

    def __init__(self) -> None:
        super().__init__()
        self.pids: list[int] = []

    def start(self, name: str, *words: object) -> None:
        self.pids.append(self.enter_context(commands.running(f"{name}.log", *words)).pid)

    def cpu_seconds(self) -> float:
        stats = (Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in self.pids)
        return sum(int(stat[11]) + int(stat[12]) for stat in stats) / os.sysconf("SC_CLK_TCK")

    def resident(self) -> str:
        pages = sum(int(Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in self.pids)
        return f"{pages * os.sysconf('SC_PAGE_SIZE') >> 20} MiB"


def start_cluster(processes: Processes, name: str, port: int, *flags: str) -> None:
    Path(f"{name}.kc").unlink(missing_ok=True)
    places = [f"--data-dir={name}", f"--listen=127.0.0.1:{port}", f"--kubeconfig={name}.kc"]
    processes.start(name, "quorate", "up", *places, *flags)
    until(f"cluster {name}", lambda: run("on", name, "get", "--raw", "/readyz"))


def start_quorate(processes: Processes) -> None:
    start_cluster(processes, "hub", HUB_PORT, "--hub")
    for name in MEMBERS:
        run("quorate", "federation", "join", name, "--member-kubeconfig", f"{name}.kc")


def apply(manifests: str) -> None:
    until("the manifests", lambda: run("kubectl", "apply", "--server-side", "--validate=false", "-f-", stdin=manifests))


def create_client_certificate(pki: str, subject: str) -> None:
    run(TESTS / "peers/pki", pki)
    request = f"""req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -CA {pki}/ca.crt -CAkey {pki}/ca.key
        -keyout {pki}/client.key -out {pki}/client.crt -subj {subject} -addext basicConstraints=CA:false"""
    run("openssl", *request.split())


def start_kubernetes(processes: Processes) -> None:
    """The part of Karmada's control plane that is upstream's."""
    create_client_certificate("pki", "/O=system:masters/CN=admin")
    create_client_certificate("proxy", "/CN=front-proxy-client")
    Path("hub.kc").write_text(f"""
        current-context: hub
        contexts: [{{name: hub, context: {{cluster: hub, user: admin}}}}]
        clusters: [{{name: hub, cluster: {{server: 'https://127.0.0.1:{HUB_PORT}', certificate-authority: pki/ca.crt}}}}]
        users: [{{name: admin, user: {{client-certificate: pki/client.crt, client-key: pki/client.key}}}}]""")

    settings = {
        "PKI": str(Path("pki").resolve()),
        "API_PORT": str(HUB_PORT),
        "ETCD_PORT": str(ETCD_PORT),
        "ETCD_PEER_PORT": str(ETCD_PORT + 1),
        "FLAGS": """--disable-admission-plugins=StorageObjectInUseProtection,ServiceAccount
            --proxy-client-cert-file=proxy/client.crt --proxy-client-key-file=proxy/client.key
            --requestheader-client-ca-file=proxy/ca.crt --requestheader-username-headers=X-Remote-User
            --requestheader-group-headers=X-Remote-Group --requestheader-extra-headers-prefix=X-Remote-Extra-""",
    }
    serve = processes.enter_context(commands.spawn("serve.log", TESTS / "peers/serve", ".", env=os.environ | settings))
    processes.callback(serve.terminate)
    until("kube-apiserver", lambda: run("kubectl", "get", "--raw", "/readyz"))
    processes.pids += map(int, Path("pids").read_text().split())


def start_karmada(processes: Processes) -> None:
    programs = Path(run(TESTS / "peers/karmada/build").strip())
    upstream = Path(run(TESTS / "peers/build", "--held", "kube-controller-manager").strip())

    def start(program: Path, flags: str) -> None:
        processes.start(program.name, program, "--kubeconfig=hub.kc", *flags.split())

    start_kubernetes(processes)
    run("kubectl", "create", "--validate=false", "--recursive", "-f", programs / "source/charts/karmada/_crds/bases")
    run("kubectl", "create", "namespace", "karmada-system")

    start(
        programs / "aggregated-apiserver",
        f"""--authentication-kubeconfig=hub.kc --authorization-kubeconfig=hub.kc --etcd-servers=http://127.0.0.1:{ETCD_PORT}
        --bind-address=127.0.0.1 --secure-port={AGGREGATED_PORT}
        --tls-cert-file=pki/serving.crt --tls-private-key-file=pki/serving.key""",
    )
    apply(f"""
        apiVersion: v1
        kind: List
        items:
        - apiVersion: v1
          kind: Service
          metadata: {{name: aggregated, namespace: karmada-system}}
          spec: {{type: ExternalName, externalName: localhost}}
        - apiVersion: apiregistration.k8s.io/v1
          kind: APIService
          metadata: {{name: v1alpha1.cluster.karmada.io}}
          spec: {{group: cluster.karmada.io, version: v1alpha1, groupPriorityMinimum: 2000, versionPriority: 10,
            insecureSkipTLSVerify: true, service: {{name: aggregated, namespace: karmada-system, port: {AGGREGATED_PORT}}}}}""")
    until("the aggregated API", lambda: run("kubectl", "get", "--raw", "/apis/cluster.karmada.io/v1alpha1/clusters"))

    common = f"""--kube-api-qps={UNLIMITED} --kube-api-burst={UNLIMITED}
        --metrics-bind-address=127.0.0.1:0 --health-probe-bind-address=127.0.0.1:0"""
    start(
        programs / "webhook",
        f"""{common} --bind-address=127.0.0.1 --secure-port={WEBHOOK_PORT}
        --cert-dir=pki --tls-cert-file-name=serving.crt --tls-private-key-file-name=serving.key""",
    )
    webhooks = (programs / "source/artifacts/deploy/webhook-configuration.yaml").read_text()
    webhooks = webhooks.replace("karmada-webhook.karmada-system.svc:443", f"127.0.0.1:{WEBHOOK_PORT}")
    apply(webhooks.replace("{{caBundle}}", base64.b64encode(Path("pki/ca.crt").read_bytes()).decode()))

    common += f" --leader-elect=false --rate-limiter-qps={UNLIMITED} --rate-limiter-bucket-size={UNLIMITED}"
    start(programs / "scheduler", common)
    start(programs / "controller-manager", f"{common} --cluster-api-qps={UNLIMITED} --cluster-api-burst={UNLIMITED}")
    start(upstream / "kube-controller-manager", "--leader-elect=false --secure-port=0 --controllers=namespace,garbagecollector")

    for name in MEMBERS:
        join_karmada(name)
    until("the members", lambda: run("kubectl", "wait", "clusters", "--all", "--for=condition=Ready"))


def join_karmada(name: str) -> None:
    run("on", name, "create", "serviceaccount", "karmada")
    run("on", name, "create", "clusterrolebinding", "karmada", "--clusterrole=cluster-admin", "--serviceaccount=default:karmada")
    token = run("on", name, "create", "token", "karmada", "--duration=24h").strip()
    ca = run("on", name, "config", "view", "--raw", "--flatten", "--minify", "-o", "jsonpath={..certificate-authority-data}")

    secret = f"{{name: {name}, namespace: karmada-system}}"
    apply(f"""
        apiVersion: v1
        kind: List
        items:
        - {{apiVersion: v1, kind: Secret, metadata: {secret}, data: {{caBundle: {ca}}}, stringData: {{token: {token}}}}}
        - apiVersion: cluster.karmada.io/v1alpha1
          kind: Cluster
          metadata: {{name: {name}}}
          spec: {{id: {name}, syncMode: Push, apiEndpoint: 'https://127.0.0.1:{MEMBERS[name]}', secretRef: {secret}}}""")


def duplicate_by_karmada(namespace: str) -> None:
    run("kubectl", "create", "namespace", namespace)
    apply(f"""
        apiVersion: policy.karmada.io/v1alpha1
        kind: PropagationPolicy
        metadata: {{name: all, namespace: {namespace}}}
        spec:
          resourceSelectors: [{{apiVersion: v1, kind: ConfigMap}}]
          placement: {{clusterAffinity: {{clusterNames: {list(MEMBERS)}}}}}""")


def create_in_bulk(namespace: str) -> str:
    """The time from the first create until every member has every object."""
    path = f"/api/v1/namespaces/{namespace}/configmaps"
    copies: list[str] = []

    def follow(watch: HTTPResponse) -> None:
        # After a missed deadline, the watch ends with its member.
        with contextlib.suppress(OSError, HTTPException):
            copies.extend(arrivals(watch, OBJECTS))

    def create(hub: Connection, first: int) -> None:
        for index in range(first, OBJECTS, WRITERS):
            hub.call("POST", path, config_map(index))

    watches = [Connection(name, None).open("GET", f"{path}?watch=true&timeoutSeconds={2 * DEADLINE}") for name in MEMBERS]
    followers = [threading.Thread(target=follow, args=[watch], daemon=True) for watch in watches]
    writers = [Connection("hub") for _ in range(WRITERS)]
    for follower in followers:
        follower.start()

    started = time.monotonic()
    with ThreadPoolExecutor(WRITERS) as pool:
        list(pool.map(create, writers, range(WRITERS)))
    for follower in followers:
        follower.join(started + DEADLINE - time.monotonic())
    seconds = time.monotonic() - started

    if len(copies) == OBJECTS * len(MEMBERS):
        return f"{seconds:.1f} s"
    if seconds < DEADLINE:
        sys.exit("a watch of a member ended before the last copy")
    return f"only {len(copies)} copies in {seconds:.0f} s"


def measure(hub: str, start: Callable[[Processes], None], place: Callable[[str], None]) -> None:
    def report(what: str, figure: str) -> None:
        print(f"| {hub}: {what} | {figure} |", flush=True)

    def warm_up(namespace: str) -> None:
        place(namespace)
        run("kubectl", "-n", namespace, "create", "configmap", "first")
        until("the first copies", lambda: all(run("on", name, "-n", namespace, "get", "cm/first") for name in MEMBERS))

    with Processes() as processes:
        start(processes)
        warm_up(f"bulk-{hub}")
        report("resident memory of the control plane with 3 members", processes.resident())

        before = processes.cpu_seconds()
        delays = propagation(f"latency-{hub}", SAMPLES, warm_up, RATE)
        report(f"propagation: median, p99 of {SAMPLES} at {RATE:g}/s; CPU", f"{delays}; {processes.cpu_seconds() - before:.1f} s")

        before = processes.cpu_seconds()
        took = create_in_bulk(f"bulk-{hub}")
        report(f"{OBJECTS} objects to 3 members; CPU", f"{took}; {processes.cpu_seconds() - before:.1f} s")
        report("resident memory after that", processes.resident())


def main(quorate: str) -> None:
    hubs = {"karmada": (start_karmada, duplicate_by_karmada), "quorate": (start_quorate, duplicate)}
    if unknown := set(HUBS) - hubs.keys():
        sys.exit(f"unknown HUBS {sorted(unknown)}; choose from {sorted(hubs)}")

    directory = tempfile.mkdtemp(prefix="quorate-karmada-")
    print(f"the logs are in {directory}, which stays after a failure", file=sys.stderr)
    os.environ.setdefault("XDG_CACHE_HOME", str(Path.home() / ".cache"))
    os.environ["PATH"] = f"{Path(quorate).resolve().parent}:{TESTS}/federation/bin:{TESTS}/../demo/bin:{os.environ['PATH']}"
    os.environ.update(HOME=directory, KUBECONFIG=f"{directory}/hub.kc")
    os.chdir(directory)
    run("ip", "link", "set", "lo", "up")

    with Processes() as members:
        for index, (name, port) in enumerate(MEMBERS.items()):
            start_cluster(members, name, port, "--runtime=simulated", f"--cluster-cidr=10.{241 + index}.0.0/16")
        for hub in HUBS:
            measure(hub, *hubs[hub])
    shutil.rmtree(directory)


if __name__ == "__main__":
    main(*sys.argv[1:])
