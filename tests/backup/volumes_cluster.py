"""A cluster for the backups of volumes. Members and the S3 server run on the LAN's router, so no node can reach the bucket."""

import base64
import json
import os
import signal
import subprocess
import uuid
from functools import cache
from http.client import HTTPException
from pathlib import Path
from typing import Any

import bucket
from harness import commands
from harness.api import Api, RequestFailed
from harness.waiting import Waiter
from lan import Machine, apply, kubectl

DEADLINE = 300 + int(os.environ.get("MEGABYTES", "0"))
ROUTER = "172.30.0.1"
S3 = [f"--s3-endpoint=http://127.0.0.1:{bucket.PROXY_PORT}", "--s3-credentials-file=credentials", "--recovery-key-file=key"]
URL = "s3://test/cluster"
PREFIX = "volumes.quorate.io"

until = Waiter(DEADLINE, pause=1, tolerate=(OSError, HTTPException, RequestFailed, LookupError, TypeError, commands.CommandFailed))


@cache
def api(kubeconfig: str) -> Api:
    return Api.from_kubeconfig(kubeconfig, timeout=60, strict=False)


def get(reference: str) -> Any:
    """Polling with kubectl would take more CPU than the backups."""
    kind, name = reference.split("/")
    collections = {"node": "nodes", "pv": "persistentvolumes", "pvc": "namespaces/default/persistentvolumeclaims"}
    collection = collections.get(kind, f"namespaces/default/{kind}s")
    return api(Path(os.environ["KUBECONFIG"]).read_text()).call("GET", f"/api/v1/{collection}/{name}")


def condition(reference: str, kind: str) -> dict[str, str]:
    return next((found for found in get(reference)["status"]["conditions"] if found["type"] == kind), {})


def private(name: str, text: str) -> None:
    Path(name).touch(0o600)
    Path(name).write_text(text)


def add_key() -> None:
    earlier = Path("key").read_text() if Path("key").exists() else ""
    private("key", base64.b64encode(os.urandom(32)).decode() + "\n" + earlier)


class Cluster:
    def __init__(self, program: str, proxy: bucket.Proxy, images: list[str]) -> None:
        self.images = images
        self.program = program
        self.proxy = proxy
        self.members: dict[str, subprocess.Popen[bytes]] = {}
        self.nodes: dict[str, Machine] = {}
        private("credentials", f"[default]\naws_access_key_id = {bucket.KEY}\naws_secret_access_key = {bucket.SECRET}\n")
        add_key()

    def quorate(self, *words: str) -> str:
        return commands.run(self.program, *words, timeout=DEADLINE)

    def start(self, nodes: int, members: int = 1) -> None:
        self.quorate("pki", "create", "--dir=pki")
        initial = ",".join(f"m{number}=127.0.0.1:{2380 + number}" for number in range(members))
        for number in range(members):
            own = [f"--name=m{number}", f"--data-dir=m{number}", f"--listen-peer=127.0.0.1:{2380 + number}"]
            self.member(number, *own, "--pki-dir=pki", f"--initial-members={initial}", f"--backup-url={URL}", "--backup-keep=2", *S3)

        self.connect("m0")
        for number in range(1, nodes + 1):
            self.node(number)

    def member(self, number: int, *flags: str) -> None:
        own = [f"--listen={ROUTER}:{6443 + number}", f"--kubeconfig=m{number}.kubeconfig"]
        self.members[f"m{number}"] = commands.spawn(f"m{number}.log", self.program, "server", *own, *flags, append=True)

    def connect(self, member: str) -> None:
        os.environ["KUBECONFIG"] = str(Path(f"{member}.kubeconfig").resolve())
        until("the API", lambda: get("serviceaccount/default"))

    def kill_member(self, name: str) -> None:
        self.members[name].kill()
        self.members[name].wait()

    def restart_member(self, name: str) -> None:
        """With the current `program`."""
        self.kill_member(name)
        words = self.members[name].args
        assert isinstance(words, list)
        self.members[name] = commands.spawn(f"{name}.log", self.program, *words[1:], append=True)
        self.connect(name)

    def node(self, number: int) -> None:
        name = f"n{number}"
        if name not in self.nodes:
            self.nodes[name] = Machine(number, self.program)

        machine = self.nodes[name]
        join = ["--join", f"{ROUTER}:6443", "--token", self.quorate("token", "create").strip()]
        images = [f"--image-archives={os.environ['LAN_IMAGES']}/{image}.tar" for image in self.images]
        machine.spawn("node", *join, *machine.common_flags(), *images, f"--node-address={machine.addresses[0]}", "--kubelet-paths=false")
        until(f"{name} is Ready", lambda: condition(f"node/{name}", "Ready")["status"] == "True")

    def destroy(self) -> None:
        """Nothing is left but the bucket, its credentials and the key."""
        for name in self.members:
            self.kill_member(name)
        for machine in self.nodes.values():
            machine.stop(signal.SIGINT)

        grave = Path(f"destroyed-{uuid.uuid4()}")
        grave.mkdir()
        for path in map(Path, ["pki", "m0.kubeconfig", *self.members, *self.nodes]):
            if path.exists():
                path.rename(grave / path)

    def restore(self, *flags: str) -> None:
        self.quorate("snapshot", "restore", URL, *S3, "--name=m0", "--data-dir=m0", "--initial-members=m0=127.0.0.1:2380", *flags)
        self.member(0, "--config=m0/restored.yaml")
        self.connect("m0")

    def status(self) -> Any:
        return json.loads(kubectl("get", "--raw=/quorate/v1/status"))


class Claim:
    def __init__(self, name: str) -> None:
        self.name = name
        apply("PersistentVolumeClaim", name, {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "8Gi"}}})

    @property
    def volume(self) -> str:
        return str(get(f"pvc/{self.name}")["spec"]["volumeName"])

    def annotations(self) -> dict[str, str]:
        return dict(get(f"pv/{self.volume}")["metadata"]["annotations"])

    def node(self) -> str:
        return self.annotations()["quorate.io/node"]

    def directory(self) -> Path:
        return Path(self.node(), "node/volumes", self.volume)

    def record(self) -> Any:
        return json.loads(self.annotations()[f"{PREFIX}/backups"])

    def folder(self) -> str:
        return f"{URL.removeprefix('s3://')}/volumes/{self.volume}"

    def repository(self) -> str:
        return f"{self.folder()}/{self.record()['last']['repository']}"

    def request_backup(self) -> str:
        token = str(uuid.uuid4())
        kubectl("annotate", "--overwrite", f"pv/{self.volume}", f"{PREFIX}/backup-request={token}")
        return token

    def await_backup(self, token: str) -> None:
        until(f"a verified backup of {self.name}", lambda: self.record()["verified"]["request"] == token)
        until("pruning", lambda: not self.record()["needsPruning"])

    def back_up(self) -> None:
        self.await_backup(self.request_backup())

    def await_condition(self, reason: str, words: str = "") -> None:
        def matches() -> bool:
            found = condition(f"pvc/{self.name}", "BackedUp")
            if found["reason"] != reason or words not in found["message"]:
                raise LookupError(found)
            return True

        until(f"the condition {reason}: {words}", matches)


def schedule(interval: str | None) -> None:
    kubectl("annotate", "--overwrite", "storageclass/quorate-local", f"{PREFIX}/backup-interval" + (f"={interval}" if interval else "-"))


def workload(name: str, claims: list[Claim], **container: Any) -> None:
    """A StatefulSet whose pod has each claim at /NAME."""
    container = container or {"image": "busybox:1", "command": ["sh", "-c", "trap exit TERM; sleep 100000 & wait"]}
    mounts = [{"name": claim.name, "mountPath": f"/{claim.name}"} for claim in claims]
    volumes = [{"name": claim.name, "persistentVolumeClaim": {"claimName": claim.name}} for claim in claims]
    pod = {"containers": [{"name": "main", "volumeMounts": mounts, **container}], "volumes": volumes}
    spec = {"selector": {"matchLabels": {"app": name}}, "template": {"metadata": {"labels": {"app": name}}, "spec": pod}}

    kubectl("apply", "-f-", stdin=json.dumps({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": name}, "spec": spec}))
    until(f"{name} runs", lambda: condition(f"pod/{name}-0", "Ready")["status"] == "True")
