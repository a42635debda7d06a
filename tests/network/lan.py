"""A LAN of machines in network namespaces, each with a node and real containers. Tests open sockets inside of pods."""

import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

from harness import commands
from harness.namespaces import in_network, remove_cgroups, run_isolated
from harness.waiting import Waiter

T = TypeVar("T")
PATIENCE = 120.0
#: An attempt without an answer is over after this.
SILENCE = 2.0
API = "172.30.0.11:6443"

run = partial(commands.run, timeout=PATIENCE)
kubectl = partial(run, "kubectl", "--request-timeout=30s")
until = Waiter(PATIENCE, pause=0.3, tolerate=(OSError, LookupError, commands.CommandFailed))


def eventually(what: str, look: Callable[[], T | None]) -> T:
    found = until(what, look)
    print(f"ok: {what}", flush=True)
    return found


def get(name: str) -> Any:
    return json.loads(kubectl("get", name, "-o", "json"))


def apply(kind: str, name: str, spec: dict[str, Any], **metadata: Any) -> Any:
    version = {"NetworkPolicy": "networking.k8s.io/v1", "ServiceExport": "multicluster.x-k8s.io/v1beta1"}.get(kind, "v1")
    manifest = {"apiVersion": version, "kind": kind, "metadata": {"name": name, **metadata}, "spec": spec}
    return json.loads(kubectl("apply", "-f", "-", "-o", "json", stdin=json.dumps(manifest)))


def condition(name: str, kind: str) -> dict[str, str]:
    return next((found for found in get(name)["status"]["conditions"] if found["type"] == kind), {})


class Host:
    """Anything with a network namespace."""

    def __init__(self, name: str, namespace: str, addresses: list[str]) -> None:
        self.name, self.namespace, self.addresses = name, namespace, addresses

    def run(self, command: str, stdin: str | None = None) -> str:
        return run("nsenter", f"--net={self.namespace}", "sh", "-ec", command, stdin=stdin)

    def open(self, address: str, kind: int) -> socket.socket:
        with in_network(self.namespace):
            return socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, kind)

    def serve(self, port: int) -> None:
        """Answers over TCP and UDP with its name, the client's address and the request."""

        def answer(peer: str, request: bytes) -> bytes:
            return f"{self.name} {peer.removeprefix('::ffff:')} ".encode() + request

        def streams(listener: socket.socket) -> None:
            while True:
                with contextlib.suppress(OSError):
                    stream, peer = listener.accept()
                    with stream:
                        stream.settimeout(SILENCE)
                        stream.sendall(answer(peer[0], stream.makefile("rb").read()))

        def datagrams(listener: socket.socket) -> None:
            while True:
                with contextlib.suppress(OSError):
                    request, peer = listener.recvfrom(65535)
                    listener.sendto(answer(peer[0], request), peer)

        for address in self.addresses:
            for kind, work in [(socket.SOCK_STREAM, streams), (socket.SOCK_DGRAM, datagrams)]:
                listener = self.open(address, kind)
                listener.bind((address, port))
                if kind == socket.SOCK_STREAM:
                    listener.listen()
                threading.Thread(target=work, args=[listener], daemon=True).start()

    def ask(self, address: str, port: int, protocol: str = "TCP", size: int = 1, source_port: int = 0) -> list[str]:
        """Who answered, and which client address it saw."""
        request = b"x" * size
        with self.open(address, socket.SOCK_STREAM if protocol == "TCP" else socket.SOCK_DGRAM) as client:
            client.settimeout(SILENCE)
            client.bind(("", source_port))
            client.connect((address, port))
            client.sendall(request)
            if protocol == "TCP":
                client.shutdown(socket.SHUT_WR)
            name, peer, echo = (client.makefile("rb").read() if protocol == "TCP" else client.recv(65535)).split(b" ")
        assert echo == request
        return [name.decode(), peer.decode()]

    def is_dropped(self, address: str, port: int) -> bool:
        try:
            self.ask(address, port)
        except TimeoutError:
            return True
        return False


class Machine(Host):
    """The first one is the cluster's member too."""

    def __init__(self, number: int, program: str) -> None:
        name = f"n{number}"
        super().__init__(name, f"/run/netns/{name}", [f"172.30.0.1{number}", f"fd00:30::1{number}"])
        self.program = program
        self.process: subprocess.Popen[bytes] | None = None
        run("ip", "netns", "add", name)
        run("ip", "link", "add", name, "master", "lan", "up", "type", "veth", "peer", "name", "eth0", "netns", name)
        self.run(
            f"ip link set lo up; ip link set eth0 up; ip address add {self.addresses[0]}/24 dev eth0;"
            f"ip address add {self.addresses[1]}/64 dev eth0 nodad;"
            "ip route add default via 172.30.0.1; ip route add default via fd00:30::1"
        )

    def drop_ipv4(self) -> None:
        self.run(f"ip address delete {self.addresses.pop(0)}/24 dev eth0")

    def start(self, *flags: str) -> None:
        if API.startswith(self.addresses[0]):
            self.up(*flags)
        else:
            self.launch(["node", "--join", API, "--token", run(self.program, "token", "create").strip()], *flags)

    def up(self, *flags: str) -> None:
        """Starts a cluster of its own."""
        self.launch(["up", "--kubeconfig", os.environ["KUBECONFIG"]], *flags)

    def common_flags(self) -> list[str]:
        common = (
            f"--name {self.name} --data-dir {self.name} --runtime containerd "
            f"--cgroup-root {os.environ['LAN_CGROUP']}/{self.name} --shutdown-grace-period 1s "
            "--eviction-hard memory.available<10Mi --image-archives"
        )
        return [*common.split(), f"{os.environ['LAN_IMAGES']}/busybox.tar"]

    def launch(self, role: list[str], *flags: str) -> None:
        # An IPv6-only machine shows that the default is right.
        address = [f"--node-address={it}" for it in self.addresses if ":" not in it]
        self.spawn(*role, *self.common_flags(), *address, *flags)
        if "--listen=[::]:6443" in flags:
            # The kubeconfig names the machine's loopback address.
            path = Path(os.environ["KUBECONFIG"])
            text = eventually("the kubeconfig is written", path.read_text)
            path.write_text(text.replace("[::1]", f"[{self.addresses[1]}]"))
        eventually(f"{self.name} is Ready", lambda: condition(f"node/{self.name}", "Ready")["status"] == "True")

    def spawn(self, *words: str) -> None:
        command = ["nsenter", f"--net={self.namespace}", self.program, *words]
        self.process = commands.spawn(f"{self.name}.log", *command, append=True, env={"PATH": os.environ["PATH"]})

    def stop(self, how: signal.Signals) -> None:
        assert self.process
        self.process.send_signal(how)
        self.process.wait(PATIENCE)

    def pod(self, name: str, labels: dict[str, str], ports: list[dict[str, Any]] | None = None, **spec: Any) -> Host:
        """A pod that answers on port 8080, and has a web server on port 8000."""
        command = ["httpd", "-f", "-p", "8000", "-h", "/etc", "-r", f"pod-{name}"]
        container = {"name": "main", "image": "busybox:1", "command": command, "ports": ports}
        spec |= {"nodeName": self.name, "terminationGracePeriodSeconds": 0, "containers": [container]}
        eventually(f"{name} is created", lambda: apply("Pod", name, spec, labels=labels))
        eventually(f"{name} is Ready", lambda: condition(f"pod/{name}", "Ready").get("status") == "True")
        process = run("pgrep", "-of", f"^httpd .* pod-{name}$").strip()
        pod = Host(name, f"/proc/{process}/ns/net", [found["ip"] for found in get(f"pod/{name}")["status"]["podIPs"]])
        pod.serve(8080)
        return pod


def isolate(images: Path) -> None:
    """Runs this program again in namespaces of its own, with which its processes, mounts and interfaces end."""
    if "LAN_CGROUP" in os.environ:
        return
    cgroup = f"quorate-lan-{os.getpid()}"
    with tempfile.TemporaryDirectory() as folder:
        variables = {"LAN_CGROUP": cgroup, "LAN_IMAGES": str(images.resolve()), "LAN_FOLDER": folder}
        try:
            sys.exit(run_isolated(*sys.argv, variables=variables))
        finally:
            eventually("the cgroups are removed", lambda: remove_cgroups(cgroup))


@contextlib.contextmanager
def lan() -> Iterator[tuple[Host, list[str]]]:
    """For `SCRIPT QUORATE IMAGES [QUORATE...]`. Yields the router, which is a client outside of the cluster, and the programs."""
    isolate(Path(sys.argv[2]))
    programs = [str(Path(path).resolve()) for path in [sys.argv[1], *sys.argv[3:]]]

    os.chdir(os.environ["LAN_FOLDER"])
    os.environ |= {"KUBECONFIG": str(Path("kubeconfig").resolve()), "KUBECACHEDIR": str(Path("cache").resolve())}
    Path("resolv.conf").touch()
    run("mount", "--bind", "resolv.conf", "/etc/resolv.conf")
    for folder in ["/run", "/var/lib", "/var/log"]:
        run("mount", "-t", "tmpfs", "tmpfs", folder)
    outside = Host("outside", f"/proc/{os.getpid()}/ns/net", ["172.30.0.1", "fd00:30::1"])
    outside.run(
        "ip link set lo up; ip link add lan address 02:00:00:00:00:01 up type bridge;"
        "ip address add 172.30.0.1/24 dev lan; ip address add fd00:30::1/64 dev lan nodad"
    )
    try:
        yield outside, programs
    except BaseException:
        for log in sorted(Path().glob("*.log")):
            print(f"--- {log}", *log.read_text().splitlines()[-25:], sep="\n", flush=True)
        raise
