"""`cases.py RELEASE RELEASED_QUORATE QUORATE FEATURE_LEVEL`, in network and PID namespaces of its own."""

import hashlib
import itertools
import json
import os
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

from harness.commands import attempt, run, succeeds
from harness.namespaces import loopback_up
from harness.waiting import Waiter

RELEASE, OLD, NEW, NEW_LEVEL = sys.argv[1:]
DEADLINE = 120
KINDS = "configmaps,secrets,services,deployments,customresourcedefinitions,widgets"
# kubectl takes a text that starts with a brace for JSON.
OBJECTS = """---
{apiVersion: v1, kind: Secret, metadata: {name: s}, stringData: {password: kept}}
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: NodePort, selector: {app: web}, ports: [{port: 80}]}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, image: nginx}]}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: widgets, kind: Widget}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
"""
CLAIMED = """---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers: [{name: c, image: nginx, volumeMounts: [{name: data, mountPath: /data}]}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
"""

until = Waiter(DEADLINE)


class Member:
    def __init__(self, number, count, *flags):
        self.server = f"--server=https://127.0.0.1:{6443 + number}"
        self.directory = tempfile.mkdtemp(dir=".")
        members = ",".join(f"m{own}=127.0.0.1:{2380 + own}" for own in range(count))
        self.identity = [f"--name=m{number}", f"--initial-members={members}", f"--data-dir={self.directory}"]
        self.flags = ["--pki-dir=pki", f"--listen=127.0.0.1:{6443 + number}", f"--listen-peer=127.0.0.1:{2380 + number}", *flags]

    def start(self, binary):
        with open("log", "a") as log:
            self.process = subprocess.Popen([binary, "server", *self.identity, *self.flags], stderr=log)
        return self

    def await_ready(self):
        until("readiness", lambda: self.process.poll() is None and succeeds("kubectl", self.server, "get", "--raw=/readyz"))
        return self

    def stop(self):
        self.process.terminate()
        assert self.process.wait(DEADLINE) == 0


class Cluster:
    """`quorate up`, which writes a kubeconfig of its own."""

    def __init__(self, name, port, *flags):
        self.kubeconfig = f"--kubeconfig={name}.kc"
        self.flags = [f"--name={name}", f"--data-dir={name}", f"--listen=127.0.0.1:{port}", self.kubeconfig, *flags]

    def start(self, binary):
        with open("log", "a") as log:
            self.process = subprocess.Popen([binary, "up", *self.flags], stderr=log)
        until("readiness", lambda: self.process.poll() is None and succeeds("kubectl", self.kubeconfig, "get", "--raw=/readyz"))
        return self

    def kill(self):
        self.process.kill()
        self.process.wait()

    def kubectl(self, *words, stdin=None):
        return run("kubectl", self.kubeconfig, *words, stdin=stdin)

    def items(self, kinds):
        return json.loads(self.kubectl("get", kinds, "--all-namespaces", "-o", "json"))["items"]

    def uids(self, kinds):
        return {item["metadata"]["uid"] for item in self.items(kinds)}


def fill():
    until("the namespace", lambda: succeeds("kubectl", "get", "configmap", "kube-root-ca.crt"))
    run("kubectl", "apply", "-f-", stdin=OBJECTS)
    widget = "---\n{apiVersion: example.com/v1, kind: Widget, metadata: {name: w}, size: 3}"
    until("the CRD", lambda: succeeds("kubectl", "apply", "-f-", stdin=widget))
    until("the Deployment's pod", lambda: run("kubectl", "get", "pods", "-o", "name"))


def stored():
    """Without what controllers write, and without versions, which a restore raises."""
    items = json.loads(run("kubectl", "get", f"{KINDS},pods", "-o", "json"))["items"]
    kept = {item["metadata"]["uid"]: {key: item[key] for key in item.keys() - {"metadata", "status"}} for item in items}
    assert {item["kind"] for item in items} >= {"Secret", "Widget", "Pod"}
    return kept


def feature_level():
    return json.loads(run(NEW, "status", "-o", "json"))["featureLevel"]


def data_directory(*flags):
    member = Member(0, 1, *flags).start(OLD).await_ready()
    fill()
    before = stored()
    member.process.kill()
    member.process.wait()
    member.start(NEW).await_ready()
    assert stored() == before
    until("a default backup", lambda: json.loads(run(NEW, "snapshot", "list", member.directory, "-o", "json")))
    member.stop()
    restored = Member(0, 1, *flags)
    run(NEW, "snapshot", "restore", member.directory, *restored.identity)
    restored.start(NEW).await_ready()
    assert stored() == before
    restored.stop()


def snapshot_and_archive():
    os.mkdir("archive")
    old = Member(0, 1, "--archive-dir=archive").start(OLD).await_ready()
    fill()
    run(OLD, "snapshot", "save", "backup")
    at_snapshot = stored()
    run("kubectl", "create", "configmap", "later", "--from-literal=a=b")
    at_end = stored()
    # 4ed1652 archives twice a second, and not at its exit.
    until("the archive", lambda: succeeds("grep", "--recursive", "later", "archive"))
    old.stop()
    for flags, wanted in (([], at_snapshot), (["--archive=archive"], at_end)):
        new = Member(0, 1)
        run(NEW, "snapshot", "restore", "backup", *new.identity, *flags)
        new.start(NEW).await_ready()
        assert stored() == wanted
        new.stop()


def rolling_upgrade():
    members = [Member(number, 3).start(OLD) for number in range(3)]
    for member in members:
        member.await_ready()
    level, acknowledged, done = feature_level(), set(), threading.Event()

    def write():
        for number in itertools.takewhile(lambda _: not done.is_set(), itertools.count()):
            if succeeds("kubectl", members[number % 3].server, "create", "configmap", f"c{number}"):
                acknowledged.add(f"configmap/c{number}")

    def await_writes():
        wanted = len(acknowledged) + 10
        until("writes", lambda: len(acknowledged) >= wanted)

    writer = threading.Thread(target=write, daemon=True)
    writer.start()
    for member in members:
        await_writes()
        assert feature_level() == level
        member.stop()
        member.start(NEW).await_ready()
    until("the feature level of this version", lambda: feature_level() == int(NEW_LEVEL))
    await_writes()
    done.set()
    writer.join()
    for member in members:
        assert acknowledged <= set(run("kubectl", member.server, "get", "configmaps", "-o", "name").split())
    for member in members:
        member.process.kill()


def token_key_under_a_hold():
    """The release knows no retired keys, so none is retired while it can still be put back."""
    member = Member(0, 1).start(OLD).await_ready()
    fill()
    token = run("kubectl", "create", "token", "default").strip()
    run(OLD, "upgrade", "--hold")
    run(NEW, "pki", "create", "--dir=other")

    def restart(binary, *flags):
        member.stop()
        member.flags = [*member.flags[:3], *flags]
        member.start(binary)

    def is_accepted():
        review = json.dumps({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token}})
        return attempt("kubectl", "create", "-f-", "-ojsonpath={.status.authenticated}", stdin=review).stdout == "true"

    replaced = "--service-account-signing-key-file=other/sa.key"
    for binary, flags, accepted in ((NEW, [replaced], False), (NEW, [], True), (OLD, [], True), (NEW, [replaced], False)):
        restart(binary, *flags)
        member.await_ready()
        assert is_accepted() == accepted

    run(NEW, "upgrade", "--finish")
    until("the feature level of this version", lambda: feature_level() == int(NEW_LEVEL))
    member.stop()
    refused = attempt(OLD, "server", *member.identity, *member.flags, timeout=DEADLINE)
    assert f"feature level {NEW_LEVEL}" in refused.stderr, refused.stderr


def three_old_members():
    members = [Member(number, 3).start(OLD) for number in range(3)]
    for member in members:
        member.await_ready()
    fill()
    return members


def digests(directory):
    return {path: hashlib.sha256(path.read_bytes()).hexdigest() for path in Path(directory).rglob("*") if path.is_file()}


def refusal_beside_older_members():
    members = three_old_members()
    before = stored()
    refused = attempt(NEW, "upgrade", f"--to={NEW}", f"--sha256={run('sha256sum', NEW).split()[0]}")
    assert refused.returncode != 0 and "upgrade to 0.3.0 first" in refused.stderr, refused.stderr

    first = members[0]
    first.stop()
    files = digests(first.directory)
    refused = attempt(NEW, "server", *first.identity, *first.flags, timeout=DEADLINE)
    assert refused.returncode != 0 and "stop all members" in refused.stderr, refused.stderr
    assert digests(first.directory) == files

    # Only the log names the others, as for the first member of a cluster that has grown.
    alone = [flag.partition(",")[0] for flag in first.identity]
    refused = attempt(NEW, "server", *alone, *first.flags, timeout=DEADLINE)
    assert refused.returncode != 0 and "stop all members" in refused.stderr, refused.stderr

    first.start(OLD).await_ready()
    assert stored() == before
    for member in members:
        member.process.kill()


def all_stopped_and_one_dead():
    *majority, dead = three_old_members()
    before = stored()
    for member in (*majority, dead):
        member.process.kill()
        member.process.wait()

    for member in majority:
        member.start(NEW)
    for member in majority:
        member.await_ready()
    assert feature_level() == 9
    assert stored() == before

    # It returns with its old binary, and is shut out. The others go on, and restart beside it.
    seen = Path("log").stat().st_size
    dead.start(OLD)
    until("the complaint", lambda: b"takes no part until it is upgraded" in Path("log").read_bytes()[seen:])
    for member in majority:
        member.process.kill()
        member.process.wait()
    refused = attempt(OLD, "server", *majority[0].identity, *majority[0].flags, timeout=DEADLINE)
    assert "feature level 9" in refused.stderr, refused.stderr
    for member in majority:
        member.start(NEW)
    for member in majority:
        member.await_ready()
    run("kubectl", "create", "configmap", "later")
    assert not succeeds("kubectl", dead.server, "--request-timeout=5s", "get", "configmap", "later")

    dead.process.kill()
    dead.process.wait()
    dead.start(NEW).await_ready()
    run("kubectl", dead.server, "get", "configmap", "later")
    for member in (*majority, dead):
        member.process.kill()


def node_with_a_local_volume():
    """The node is simulated, so the volume has no files."""
    cluster = Cluster("single", 7003, "--runtime=simulated").start(OLD)
    kinds = "nodes,persistentvolumes,persistentvolumeclaims"

    def running():
        pods = [pod for pod in cluster.items("pods") if pod["metadata"]["namespace"] == "default"]
        return {pod["metadata"]["uid"] for pod in pods if pod["status"].get("phase") == "Running"}

    until("the default StorageClass", lambda: cluster.items("storageclasses"))
    cluster.kubectl("apply", "-f-", stdin=CLAIMED)
    until("the pod", running)
    pods, before, [volume] = running(), cluster.uids(kinds), cluster.items("persistentvolumes")
    cluster.kill()
    cluster.start(NEW)
    cluster.kubectl("delete", "pods", "--all", f"--timeout={DEADLINE}s")
    until("a new pod", lambda: running() - pods)
    assert cluster.uids(kinds) == before
    assert [(now["spec"], now["status"]["phase"]) for now in cluster.items("persistentvolumes")] == [(volume["spec"], "Bound")]
    cluster.kill()


def hub_with_a_placement():
    """The member clusters keep running the release."""
    hub = Cluster("hub", 7000, "--hub").start(OLD)
    members = {name: Cluster(name, port, "--runtime=simulated").start(OLD) for name, port in (("eu", 7001), ("us", 7002))}

    def replicas():
        copies = [member.items("deployments") for member in members.values()]
        return [copy["spec"]["replicas"] for own in copies for copy in own if copy["metadata"]["namespace"] == "shop"]

    def uids():
        return [hub.uids("clusters,placements,deployments"), *(member.uids("deployments") for member in members.values())]

    until("the hub's kinds", lambda: succeeds("kubectl", hub.kubeconfig, "get", "clusters,placements"))
    for name in members:
        run(OLD, "federation", "join", name, f"--member-kubeconfig={name}.kc", f"--timeout={DEADLINE}s", hub.kubeconfig)
    hub.kubectl("create", "namespace", "shop")
    run(OLD, "federation", "place", "shop", "--divide=eu=2,us=1", hub.kubeconfig)
    hub.kubectl("--namespace=shop", "create", "deployment", "web", "--image=nginx", "--replicas=3")
    until("the copies", lambda: replicas() == [2, 1])
    before = uids()
    hub.kill()
    hub.start(NEW)
    hub.kubectl("--namespace=shop", "scale", "deployment/web", "--replicas=6")
    until("the scaled copies", lambda: replicas() == [4, 2])
    assert uids() == before
    for cluster in (hub, *members.values()):
        cluster.kill()


CASES = {
    "a plain data directory": lambda: data_directory("--unseal"),
    "an encrypted data directory": data_directory,
    "a snapshot and its log archive": snapshot_and_archive,
}
if "feature level: 9" in run(OLD, "version"):
    CASES |= {"three members under writes": rolling_upgrade, "a token key under a hold": token_key_under_a_hold}
else:
    CASES |= {"the refusal beside its members": refusal_beside_older_members, "three members, one of them dead": all_stopped_and_one_dead}
# That release had neither persistent volumes nor federation.
if RELEASE != "4ed1652":
    CASES |= {"a node with a local volume": node_with_a_local_volume, "a hub with a Placement": hub_with_a_placement}

loopback_up()
with tempfile.TemporaryDirectory() as home:
    os.chdir(home)
    os.environ.update(KUBECONFIG="kubeconfig", KUBECACHEDIR="cache")
    run(OLD, "pki", "create", "--dir=pki")
    run(OLD, "kubeconfig", "--pki-dir=pki", "--server=https://127.0.0.1:6443", "--out=kubeconfig")
    for name, case in CASES.items():
        try:
            case()
        except AssertionError:
            print(run("tail", "-n", "30", "log"))
            raise
        print(f"upgrade: {name}: ok", flush=True)
