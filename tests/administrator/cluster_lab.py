"""The machines of the random administrator's cluster. Members and the bucket run on the LAN's router, each member at an address of its own."""

import base64
import contextlib
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cached_property
from http.client import HTTPException
from pathlib import Path
from typing import Self

import bucket
from harness import commands
from harness.api import Api, RequestFailed
from harness.namespaces import cgroups
from harness.waiting import Waiter
from lan import Machine, run

URL = "s3://test/cluster"
S3 = [f"--s3-endpoint=http://127.0.0.1:{bucket.PROXY_PORT}", "--s3-credentials-file=credentials", "--recovery-key-file=recovery.key"]
#: No namespace admits a privileged pod.
POLICY = {"apiVersion": "pod-security.admission.config.k8s.io/v1", "kind": "PodSecurityConfiguration", "defaults": {"enforce": "baseline"}}
ADMISSION = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AdmissionConfiguration", "plugins": [{"name": "PodSecurity", "configuration": POLICY}]}

#: Seconds from the start of a join until a node knows the member. The manual says that it asks every 10 s.
LEARNING = 20

UNANSWERED = (OSError, HTTPException, RequestFailed)
until = Waiter(90, pause=0.5, tolerate=(*UNANSWERED, LookupError, commands.CommandFailed))


def write_private(file: Path, text: str) -> None:
    draft = file.with_suffix(".new")
    draft.touch(0o600)
    draft.write_text(text)
    draft.rename(file)


def add_key(file: Path) -> None:
    earlier = file.read_text() if file.exists() else ""
    write_private(file, f"{base64.b64encode(os.urandom(32)).decode()}\n{earlier}")


def install(program: str, machine: str) -> str:
    """Each machine has a file of its own, which an upgrade replaces."""
    own = Path("bin", machine, "quorate").resolve()
    own.parent.mkdir(parents=True)
    own.hardlink_to(program)
    return str(own)


def start_bucket(weed: str) -> bucket.Proxy:
    bucket.start_server(weed)
    until("the S3 server", lambda: bucket.filer("PUT", "test/started", b"x" * 4096)[0] == 201)
    until("its S3 port", lambda: socket.create_connection(("127.0.0.1", bucket.S3_PORT))).close()

    write_private(Path("credentials"), f"[default]\naws_access_key_id = {bucket.KEY}\naws_secret_access_key = {bucket.SECRET}\n")
    add_key(Path("recovery.key"))
    return bucket.Proxy().listen()


@dataclass
class Member:
    program: str
    number: int
    #: Those of `quorate server`, but for the list of members.
    flags: list[str] = field(default_factory=list)
    #: Its `--initial-members`, unless its flags name a file with them.
    initial: str = ""
    joins: bool = False
    process: subprocess.Popen[bytes] | None = None

    def __post_init__(self) -> None:
        self.name = f"m{self.number}"
        self.program = install(self.program, self.name)
        self.created = time.time()
        self.host = f"172.30.0.{100 + self.number}"
        self.address, self.peer = f"{self.host}:6443", f"{self.host}:2380"
        self.data = Path(self.name).resolve()
        self.kubeconfig = Path(f"{self.name}.kubeconfig").resolve()
        run("ip", "address", "add", f"{self.host}/24", "dev", "lan")

    @property
    def own_flags(self) -> list[str]:
        return [f"--name={self.name}", f"--data-dir={self.data}", f"--listen={self.address}", f"--listen-peer={self.peer}"]

    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def start(self, *once: str) -> None:
        if not self.is_running():
            initial = [f"--initial-members={self.initial}"] if self.initial else []
            initial += ["--join"] * self.joins
            words = ["server", "--allow-upgrades", *self.flags, *initial, *once]
            self.process = commands.spawn(f"{self.name}.log", self.program, *words, append=True, process_group=0)

    def found_with(self, members: list[Self]) -> None:
        """For the start after a restore or a recovery."""
        self.initial = peers(members)
        self.joins = False

        if (config := self.data / "server.yaml").exists():
            config.write_text(re.sub(r'(?m)^"?join"?:.*\n', "", config.read_text()))

    def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        if self.process and self.is_running():
            # As its service would, this also kills a new binary that is on trial.
            (os.killpg if how == signal.SIGKILL else os.kill)(self.process.pid, how)
            self.process.wait(120)

    def issue_kubeconfig(self) -> None:
        write_private(self.kubeconfig, run(self.program, "kubeconfig", f"--pki-dir={self.data}/pki", f"--server=https://{self.address}"))
        vars(self).pop("api", None)

    @cached_property
    def api(self) -> Api:
        if not self.kubeconfig.exists():
            self.issue_kubeconfig()
        return Api.from_kubeconfig(self.kubeconfig.read_text(), 5, strict=False)

    def serves(self) -> bool:
        with contextlib.suppress(*UNANSWERED):
            return self.is_running() and bool(self.api.call("GET", "/api/v1/namespaces/default"))
        return False

    def set_aside(self, folder: Path) -> None:
        """Keeps it out of the way, as `mv` would."""
        if folder.exists():
            shutil.move(folder, f"aside-{os.urandom(4).hex()}")


def peers(members: Sequence[Member]) -> str:
    return ",".join(f"{it.name}={it.peer}" for it in members)


def found_cluster(program: str) -> list[Member]:
    members = [Member(program, number) for number in range(3)]
    Path("admission.json").write_text(json.dumps(ADMISSION))
    run(program, "pki", "create", "--dir=pki")

    for member in members:
        shutil.copytree("pki", member.data / "pki")
        member.flags = [*member.own_flags, f"--admission-control-config-file={Path('admission.json').resolve()}", f"--backup-url={URL}", *S3]
        member.initial = peers(members)
        member.start()
    until("the members serve", lambda: all(it.serves() for it in members))
    return members


class Node(Machine):
    def __init__(self, number: int, program: str, members: list[Member], token: str) -> None:
        super().__init__(number, install(program, f"n{number}"))
        #: The addresses of its `--join`, and those that it has had the time to learn.
        self.join = [it.address for it in members]
        self.known = set(self.join)
        self.token = token
        self.words = ["node", *self.common_flags(), f"--node-address={self.addresses[0]}", "--kubelet-paths=false", "--allow-upgrades"]
        self.is_connected = True

    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def power_on(self) -> None:
        if not self.is_running():
            self.spawn(*self.words, "--join", ",".join(self.join), "--token", self.token)

    def learn(self, members: list[Member]) -> None:
        if self.is_connected and self.is_running() and self.known & {it.address for it in members}:
            self.known |= {it.address for it in members if time.time() - it.created > LEARNING}

    def join_anew_if_lost(self, members: list[Member]) -> None:
        """As the manual says, if every member that it knew has been replaced."""
        if not self.known & {it.address for it in members}:
            self.join = [it.address for it in members]
            self.known = set(self.join)
            if self.is_running():
                self.stop(signal.SIGTERM)

    def connect(self, is_connected: bool) -> None:
        run("ip", "link", "set", self.name, *(["master", "lan"] if is_connected else ["nomaster"]))
        self.is_connected = is_connected

    def power_off(self) -> None:
        """Kills the agent, its runtime and its containers. Unlike a real loss of power, it leaves the disk's cache."""
        self.connect(False)
        if self.is_running():
            self.stop(signal.SIGKILL)

        roots = [root / self.name for root in cgroups(os.environ["LAN_CGROUP"])]
        contained = [pid for root in roots for file in root.rglob("cgroup.procs") for pid in file.read_text().split()]
        for pid in {*run("ip", "netns", "pids", self.name).split(), *contained}:
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(pid), signal.SIGKILL)
