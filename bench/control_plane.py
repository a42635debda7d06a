"""A control plane under measurement, ours or upstream's, and the clients that drive it."""

import ctypes
import json
import os
import re
import signal
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from day_objects import Object
from harness import commands
from harness.waiting import Waiter

ROOT = Path(__file__).resolve().parent.parent
CIDR = "--cluster-cidr=10.128.0.0/9"
UNTHROTTLED = "--kube-api-qps=100000 --kube-api-burst=100000"
NAME = "{.metadata.namespace}/{.metadata.name}"
#: By then a watch that was opened again has made its list.
LIST_SECONDS = 5

until = Waiter(1200, pause=0.05)
until_started = Waiter(180, pause=0.3, tolerate=(OSError, AssertionError))


def tool(name: str) -> str:
    return commands.run(ROOT / "tests/tool", name).strip()


def cpu_seconds(pid: int) -> float:
    """With that of its ended children. /proc alone counts in steps of 10 ms, which is more than many changes cost."""
    clock = ctypes.c_int()
    if error := ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock)):
        raise OSError(error, f"process {pid}: {os.strerror(error)}")

    children = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[13:15]
    return time.clock_gettime(clock.value) + sum(map(int, children)) / os.sysconf("SC_CLK_TCK")


class ControlPlane:
    """Its processes and files end with the stack. With `peers`, the folder of upstream's programs, it is upstream's."""

    def __init__(self, stack: ExitStack, quorate: Path, peers: Path | None = None, *flags: str, has_controllers: bool = True) -> None:
        self.stack = stack
        self.quorate = quorate
        self.is_upstream = peers is not None
        self.home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="quorate-bench-")))
        self.kubeconfig = self.home / "kubeconfig"
        self.client = [tool("kubectl"), f"--kubeconfig={self.kubeconfig}", f"--cache-dir={self.home / 'cache'}"]

        #: The processes that are measured.
        self.pids = self.start_upstream(peers, has_controllers) if peers else self.start_ours(flags, has_controllers)
        until_started("the API", lambda: self.kubectl("get", "serviceaccount/default" if has_controllers else "namespace/default"))

    def spawn(self, log: str, *words: object, **variables: str) -> int:
        process = self.stack.enter_context(commands.spawn(self.home / log, *words, env=os.environ | variables))
        self.stack.callback(process.terminate)
        return process.pid

    def start_ours(self, flags: Iterable[str], has_controllers: bool) -> list[int]:
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = free.getsockname()[1]

        own = [f"--listen=127.0.0.1:{port}", f"--data-dir={self.home / 'data'}", f"--kubeconfig={self.kubeconfig}", *flags]
        if "--hub" not in flags:
            own += ["--runtime=none", CIDR]
        if not has_controllers:
            own.append("--without=scheduler,controllers")
        return [self.spawn("server.log", self.quorate, "up", "--log-level=warn", *own)]

    def start_upstream(self, peers: Path, has_controllers: bool) -> list[int]:
        parts = {"SCHEDULER_FLAGS": UNTHROTTLED, "CONTROLLER_FLAGS": f"{UNTHROTTLED} --allocate-node-cidrs {CIDR}"} if has_controllers else {}
        self.spawn("server.log", ROOT / "tests/peers/serve", self.home, PEERS_BIN=str(peers), **parts)
        return [int(pid) for pid in until_started("upstream's processes", (self.home / "pids").read_text).split()]

    def add_nodes(self, count: int) -> None:
        """Simulated ones, sim-0 and up. Their process is not measured."""
        flags = [f"--simulated-nodes={count}", "--name=sim", "--zone=a,b,c", f"--kubeconfig={self.kubeconfig}"]
        self.spawn("nodes.log", self.quorate, "node", "--log-level=error", *flags)
        self.wait_for(count, "nodes", '{.status.conditions[?(@.type=="Ready")].status}', "True")

    def kubectl(self, *words: str, stdin: str | None = None) -> str:
        return commands.run(*self.client, *words, stdin=stdin)

    def apply(self, objects: Iterable[Object]) -> None:
        self.kubectl("apply", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": list(objects)}))

    def helm(self, *words: object) -> str:
        return commands.run(tool("helm-4"), f"--kubeconfig={self.kubeconfig}", *words)

    def chart(self, objects: Iterable[Object]) -> Path:
        """Strings in the objects may be templates."""
        folder = Path(tempfile.mkdtemp(dir=self.home))
        (folder / "Chart.yaml").write_text(json.dumps({"apiVersion": "v2", "name": "application", "version": "1.0.0"}))
        (folder / "templates").mkdir()
        (folder / "templates/all.yaml").write_text("\n---\n".join(map(json.dumps, objects)))
        return folder

    def client_go(self, *words: object) -> str:
        built = commands.run(ROOT / "tests/peers/build", "client-go").strip()
        return commands.run("env", f"KUBECONFIG={self.kubeconfig}", f"{built}/client-go", *words, "application/vnd.kubernetes.protobuf")

    @contextmanager
    def watch(self, resource: str, fields: str, *flags: str) -> Iterator[dict[str, str]]:
        """The fields of each object, kept current. Polling would add to the server's CPU."""
        states: dict[str, str] = {}
        template = "{.type} " + f"{NAME} {fields}".replace("{.", "{.object.") + '{"\\n"}'
        # Of a list with several pages, kubectl would print each page as one object.
        words = ["get", resource, "-A", "--watch", "--chunk-size=0", "--output-watch-events", f"-o=jsonpath={template}", *flags]
        ended = threading.Event()

        def follow(lines: Any) -> None:
            for line in lines:
                change, name, state = line.rstrip("\n").split(" ", 2)
                states[name] = "deleted" if change == "DELETED" else state

        def note_deletions(known: list[str]) -> None:
            listed = self.kubectl("get", resource, "-A", f"-o=jsonpath={{range .items[*]}}{NAME} {{end}}", *flags).split()
            states.update(dict.fromkeys(set(known).difference(listed), "deleted"))

        def keep_watching() -> None:
            # kubectl exits when the server ends its watch, as upstream's does if the client falls behind.
            while not ended.is_set():
                known = list(states)
                with subprocess.Popen([*self.client, *words], stdout=subprocess.PIPE, text=True) as watcher:
                    follower = threading.Thread(target=follow, args=[watcher.stdout])
                    follower.start()
                    if known and not ended.wait(LIST_SECONDS):
                        note_deletions(known)

                    while follower.is_alive() and not ended.wait(0.2):
                        pass
                    watcher.kill()
                    follower.join()

        keeper = threading.Thread(target=keep_watching)
        keeper.start()
        try:
            yield states
        finally:
            ended.set()
            keeper.join()

    def wait_for(self, count: int, resource: str, fields: str, state: object) -> None:
        with self.watch(resource, fields) as states:
            until(f"{count} {resource} with {fields} = {state}", lambda: list(states.values()).count(str(state)) >= count)

    def cpu_seconds(self) -> float:
        return sum(map(cpu_seconds, self.pids))

    def megabytes(self) -> float:
        """Of heaps and stacks. The programs' own pages do not grow with the load."""
        statuses = "".join(Path(f"/proc/{pid}/status").read_text() for pid in self.pids)
        return sum(map(int, re.findall(r"RssAnon:\s*(\d+)", statuses))) / 1024


class RealCluster(ControlPlane):
    """One member and one node with containerd, in network namespaces. Both are measured, but not containerd."""

    def start_ours(self, flags: Iterable[str], has_controllers: bool) -> list[int]:
        #: The node's folder of static pods.
        self.manifests = self.home / "manifests"
        self.manifests.mkdir()

        sizes = ["--members=1", "--nodes=1", f"--node-flags=--pod-manifest-path={self.manifests}"]
        hold = ["sh", "-c", 'echo "holder $$ $KUBECONFIG"; exec sleep infinity']
        self.spawn("cluster.log", self.quorate.with_name("quorate-cluster"), *sizes, "--", *hold, QUORATE_BIN=str(self.quorate.resolve()))
        holder, kubeconfig = until_started("the cluster", lambda: re.search(r"holder (\d+) (.+)\n", (self.home / "cluster.log").read_text())).groups()

        # The cluster ends with its command.
        self.stack.callback(os.kill, int(holder), signal.SIGTERM)

        self.kubeconfig.symlink_to(kubeconfig)
        self.client = ["nsenter", f"--target={holder}", "--net", *self.client]
        return [int(pid) for pid in commands.run("pgrep", "--full", rf"^\S*quorate (server|node) .*{re.escape(str(Path(kubeconfig).parent))}").split()]
