"""Pods through an outage of the API, a restart of the agent and a shutdown of the machine; static pods.

`outage.py CASE WORK-DIR` runs one case, in namespaces of its own (see `run`); without arguments it lists them.
"""

import base64
import json
import os
import signal
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

from harness.commands import attempt, succeeds
from rig import ADDRESS, CONTAINERD, SOCKET, TRACE, WORK, sh, until
from settings import (
    DATA,
    Machine,
    apply,
    await_event,
    await_field,
    await_ready_message,
    field,
    pod,
    pod_spec,
    run_in,
)

READY = '.status.conditions[?(@.type=="Ready")].status'
CACHE = Path(DATA) / "node/cache"
MANIFESTS = WORK / "manifests"
TRACE_VOLUME = {"name": "trace", "hostPath": {"path": str(TRACE)}}
TRACE_MOUNT = {"name": "trace", "mountPath": "/trace"}


def server(name: str) -> str:
    return f"exec probe serve 80 {name}"


def pid(name: str) -> int:
    """Of the server with that name, or 0. Only the case's own processes are visible."""
    return int(attempt("pgrep", "-oxf", f"probe serve 80 {name}").stdout or 0)


def crash_and_await(*names: str) -> None:
    before = {name: pid(name) for name in names}
    for process in before.values():
        assert process, before
        os.kill(process, signal.SIGKILL)
    until(f"a restart of {names}", lambda: all(pid(name) not in (0, old) for name, old in before.items()))


def await_ready(*names: str) -> None:
    for name in names:
        await_field(f"pod/{name}", READY, "True")


def stop(process: subprocess.Popen[bytes]) -> None:
    process.terminate()
    assert process.wait(120) == 0


def kill_member(machine: Machine) -> None:
    machine.member.kill()
    machine.member.wait()


def start_member(machine: Machine) -> None:
    machine.start_control_plane(machine.quorate)
    until("the API", lambda: succeeds("kubectl", "get", "serviceaccount", "default"), 0.5)


def without_api(machine: Machine) -> None:
    """Containers restart with their variables and volumes while the API hangs, and under an agent that has never reached it."""
    password = "correct-horse-battery"
    machine.node(keep_pods=True)
    apply("Secret", "s", stringData={"PASSWORD": password})
    apply("PersistentVolumeClaim", "data", spec={"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}})
    sources = [{"secretRef": {"name": "s"}}, {"configMapRef": {"name": "absent", "optional": True}}]
    pod("variables", server("variables"), {"envFrom": sources})
    pod("volumes", f"test -s /s/PASSWORD && echo start >>/data/log && {server('volumes')}",
        {"volumeMounts": [{"name": "s", "mountPath": "/s"}, {"name": "data", "mountPath": "/data"}]},
        volumes=[{"name": "s", "secret": {"secretName": "s"}}, {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}])
    liveness = {"exec": {"command": ["sh", "-c", "! test -e /sick"]}, "periodSeconds": 1, "timeoutSeconds": 30}
    pod("probed", server("probed"), {"livenessProbe": liveness})
    await_ready("variables", "volumes", "probed")
    until("the servers", lambda: pid("variables") and pid("volumes") and pid("probed"))
    variables = Path(f"/proc/{pid('variables')}/environ").read_text()

    machine.member.send_signal(signal.SIGSTOP)
    crash_and_await("variables")
    kill_member(machine)
    stop(machine.agent)
    machine.node(keep_pods=True)
    crash_and_await("variables", "volumes")
    assert Path(f"/proc/{pid('variables')}/environ").read_text() == variables
    sick = pid("probed")
    Path(f"/proc/{sick}/root/sick").touch()
    until("the liveness probe's restart", lambda: pid("probed") not in (0, sick))

    holders = sh("grep", "-rlF", "--exclude-dir=containerd", "-e", password, "-e", base64.b64encode(password.encode()).decode(), DATA).split()
    assert f"{CACHE}/objects.v1.json" in holders
    assert set(sh("stat", "-f", "-c", "%T", *holders).split()) == {"tmpfs"}

    start_member(machine)
    await_field("pod/variables", "..restartCount", "2")
    assert run_in("volumes", "cat /data/log") == "start\nstart"
    apply("Secret", "s", stringData={"PASSWORD": "new"})
    until("the new Secret", lambda: run_in("volumes", "cat /s/PASSWORD") == "new", 0.5)
    sh("kubectl", "delete", "pods", "--all")
    until("no cache", lambda: not CACHE.is_mount())


def forbid_listing_pods(machine: Machine) -> None:
    rules = [rule for rule in json.loads(field("clusterrole/system:node", ".rules")) if "pods" not in rule.get("resources", [])]
    apply("ClusterRole", "no-pods", "rbac.authorization.k8s.io/v1", rules=rules)
    sh("kubectl", "create", "clusterrolebinding", "no-pods", "--clusterrole=no-pods", "--group=system:nodes")
    kill_member(machine)
    assert isinstance(machine.member.args, list)
    machine.member = machine.start("member", *machine.member.args, "--authorization-mode=RBAC")


def interrupted_start(machine: Machine) -> None:
    """Containers restart under an agent that has registered, but got no list of pods or could not set up their volumes."""
    machine.node(keep_pods=True)
    apply("Secret", "s", stringData={"KEY": "old"})
    pod("web", f"test -s /s/KEY && {server('web')}", {"volumeMounts": [{"name": "s", "mountPath": "/s"}]}, volumes=[{"name": "s", "secret": {"secretName": "s"}}])
    await_ready("web")
    stop(machine.agent)

    forbid_listing_pods(machine)
    await_ready("web")
    machine.node(keep_pods=True)
    crash_and_await("web")

    sh("kubectl", "delete", "secret/s")
    sh("kubectl", "create", "clusterrolebinding", "all", "--clusterrole=system:node", "--group=system:nodes")
    await_event("pod/web", "FailedMount")
    kill_member(machine)
    crash_and_await("web")
    start_member(machine)
    apply("Secret", "s", stringData={"KEY": "new"})
    until("the new Secret", lambda: Path(f"/proc/{pid('web')}/root/s/KEY").read_text() == "new")


def long_absence(machine: Machine) -> None:
    """Without the API, a pod that stopped while no agent ran restarts only if it cannot have been replaced."""
    machine.node(keep_pods=True)
    pod("movable", server("movable"))
    pod("running", server("running"))
    pod("tolerant", server("tolerant"), tolerations=[{"operator": "Exists"}])
    await_ready("movable", "running", "tolerant")
    stop(machine.agent)
    kill_member(machine)

    sh("kill", "-KILL", pid("movable"), pid("tolerant"))
    tasks = ("ctr", "-a", f"{DATA}/node/containerd/c.sock", "-n", "k8s.io", "tasks", "list", "-q")
    until("three sandboxes and one container", lambda: len(sh(*tasks).split()) == 4)
    sh("touch", "-d", "1 hour ago", CACHE / "pods.v1.json")
    machine.node(keep_pods=True)
    until("the pod that tolerates any absence", lambda: pid("tolerant"))
    crash_and_await("running")
    assert not pid("movable")

    start_member(machine)
    until("the pod that has not moved after all", lambda: pid("movable"))


def eviction_without_api(machine: Machine) -> None:
    """An agent that has never reached the API evicts under pressure, and reports that later."""
    machine.node(keep_pods=True)
    pod("victim", server("victim"))
    pod("critical", server("critical"), priorityClassName="system-node-critical")
    await_ready("victim", "critical")
    stop(machine.agent)
    kill_member(machine)

    machine.node(keep_pods=True, eviction_hard="pid.available<1G")
    until("the eviction", lambda: not pid("victim"))
    start_member(machine)
    await_field("pod/victim", ".status.reason", "Evicted")
    assert pid("critical")


def keep_pods(machine: Machine) -> None:
    """No request fails through a restart, also with a damaged cache. The file overrides the unit's variable, which overrides Ctrl-C."""
    def answers() -> bool:
        return succeeds("curl", "-sf", "--noproxy", "*", "-m", "30", f"{ADDRESS}:30080")

    machine.node()
    pod("web", server("web"))
    apply("Service", "web", spec={"type": "NodePort", "selector": {"app": "web"}, "ports": [{"port": 80, "nodePort": 30080}]})
    until("the node port", answers)
    before = pid("web")
    results: list[bool] = []
    done = threading.Event()

    def load() -> None:
        while not done.wait(0.03):
            results.append(answers())

    client = threading.Thread(target=load, daemon=True)
    client.start()
    stop(machine.agent)
    os.environ["NO_PROXY"] = os.environ.get("NO_PROXY", "") + ",changed.example"
    os.environ["QUORATE_KEEP_PODS"] = "true"
    machine.node()
    containerd = Path(DATA, "node/containerd/pid").read_text()
    assert "changed.example" in Path(f"/proc/{containerd}/environ").read_text()
    machine.shut_down()
    moved = attempt(machine.quorate, "node", "--config", WORK / "node.yaml", f"--containerd-address={SOCKET}", timeout=60)
    assert "left running in the previous containerd" in moved.stderr
    (CACHE / "pods.v1.json").write_text("[{")
    machine.node(keep_pods=False)
    await_event("node/one", "pods.v1.json is damaged")
    done.set()
    client.join()
    print(f"{results.count(False)} of {len(results)} requests failed")
    assert set(results) == {True} and pid("web") == before

    stop(machine.agent)
    assert not pid("web") and not CACHE.is_mount()
    del os.environ["QUORATE_KEEP_PODS"]
    machine.node()
    until("the node port", answers)
    stop(machine.agent)
    sh(machine.quorate, "reset", "--yes", "--data-dir", DATA)
    assert not pid("web") and not CACHE.exists()


def slow_import(machine: Machine) -> None:
    """A restarted agent manages its pods while it imports archives, and reports a late failure."""
    machine.node(keep_pods=True)
    pod("web", server("web"))
    await_ready("web")
    stop(machine.agent)

    gate = WORK / "gate"
    ctr = WORK / "slow/ctr"
    ctr.parent.mkdir()
    ctr.write_text(f"#!/bin/sh\nuntil [ -e {gate} ]; do sleep 0.1; done\necho truncated archive >&2\nexit 1\n")
    ctr.chmod(0o755)
    os.environ["PATH"] = f"{ctr.parent}:{os.environ['PATH']}"
    machine.node(keep_pods=True)
    crash_and_await("web")

    gate.touch()
    await_event("node/one", "truncated archive")


def shutdown(machine: Machine) -> None:
    """A single node keeps its pods. Beside another node, Deployments and StatefulSets move, and the other pods stay."""
    def pods_on(node: str) -> set[str]:
        return set(field("pods", f'.items[?(@.spec.nodeName=="{node}")].metadata.uid').split())

    def all_are(ready: str) -> bool:
        return field("pods", f".items[*]{READY}").split() == [ready] * 4

    machine.node()
    pod("bare", server("bare"))
    for kind in ("Deployment", "StatefulSet", "DaemonSet"):
        labels = {"app": kind.lower()}
        spec = pod_spec(server(kind), terminationGracePeriodSeconds=1)
        apply(kind, kind.lower(), "apps/v1", spec={"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": spec}})
    until("four ready pods", lambda: all_are("True"), 0.5)
    before = pods_on("one")

    machine.shut_down()
    await_ready_message("node is shutting down")
    assert all_are("False")
    machine.node()
    until("four ready pods", lambda: all_are("True"), 0.5)
    assert pods_on("one") == before

    machine.start("other", machine.quorate, "node", "--simulated-nodes=1", "--name=other", f"--kubeconfig={WORK}/kubeconfig")
    await_field("node/other-0", READY, "True")
    machine.shut_down()
    until("the replacements", lambda: len(pods_on("other-0")) == 3, 0.5)
    assert len(pods_on("one") & before) == 2 and field("pod/bare", ".status.phase") == "Running"


def shutdown_without_api(machine: Machine) -> None:
    """The agent waits for its pods to stop, and not for the rest of the grace period."""
    machine.node(shutdown_grace_period="10m")
    pod("web", server("web"))
    await_ready("web")
    kill_member(machine)
    machine.shut_down()
    assert not pid("web")


def shutdown_outside_a_unit(machine: Machine) -> None:
    """SIGTERM stops the pods of an agent that is no service, if systemd says that the machine is stopping."""
    systemctl = WORK / "bin/systemctl"
    systemctl.parent.mkdir()
    systemctl.write_text("#!/bin/sh\necho stopping; exit 1\n")
    systemctl.chmod(0o755)
    Path("/run/systemd/system").mkdir(parents=True)
    os.environ.pop("INVOCATION_ID", None)
    os.environ["PATH"] = f"{systemctl.parent}:{os.environ['PATH']}"

    machine.node()
    pod("web", server("web"))
    until("the server", lambda: pid("web"))
    stop(machine.agent)
    assert not pid("web")


def shutdown_before_the_list(machine: Machine) -> None:
    """An agent that still waits for its list of pods runs the preStop hooks of the cached ones."""
    machine.node(keep_pods=True)
    hook = {"preStop": {"exec": {"command": ["touch", "/trace/hook"]}}}
    pod("web", server("web"), {"lifecycle": hook, "volumeMounts": [TRACE_MOUNT]}, volumes=[TRACE_VOLUME])
    await_ready("web")
    stop(machine.agent)

    forbid_listing_pods(machine)
    await_ready("web")
    health = f"/api/v1/nodes/{field('pod/web', '.spec.nodeName')}/proxy/healthz"
    machine.node(shutdown_grace_period="1m")
    until("the agent's server", lambda: succeeds("kubectl", "get", "--raw", health))
    machine.shut_down()
    assert (TRACE / "hook").exists()


def logind(machine: Machine) -> None:
    """With the machine's containerd and --keep-pods, pods stop for a shutdown alone, and return if it is cancelled."""
    def await_locks(count: int) -> None:
        until(f"{count} inhibitor locks", lambda: (WORK / "locks").exists() and (WORK / "locks").read_text() == str(count))

    def start_bus() -> subprocess.Popen[bytes]:
        for name in ("bus", "locks"):
            (WORK / name).unlink(missing_ok=True)
        bus = machine.start("bus", "dbus-daemon", "--session", f"--address=unix:path={WORK}/bus")
        until("the bus", (WORK / "bus").exists)
        machine.start("logind", sys.executable, Path(__file__).with_name("logind.py"), WORK)
        return bus

    def start_node() -> None:
        machine.node(keep_pods=True, containerd_address=str(SOCKET), image_archives=[f"{machine.images}/{name}.tar" for name in ("pause", "busybox")])
        await_locks(1)

    (WORK / "containerd.toml").write_text(CONTAINERD)
    machine.start("containerd", "containerd", "--config", WORK / "containerd.toml")
    systemctl = WORK / "bin/systemctl"
    systemctl.parent.mkdir()
    systemctl.write_text("#!/bin/sh\necho running\n")
    systemctl.chmod(0o755)
    Path("/run/systemd/system").mkdir(parents=True)
    os.environ.update(INVOCATION_ID="test", DBUS_SYSTEM_BUS_ADDRESS=f"unix:path={WORK}/bus", PATH=f"{systemctl.parent}:{os.environ['PATH']}")
    bus = start_bus()
    start_node()
    hook = {"preStop": {"exec": {"command": ["sh", "-c", "echo hook >>/trace/log"]}}}
    pod("web", server("web"), {"lifecycle": hook, "volumeMounts": [TRACE_MOUNT]}, volumes=[TRACE_VOLUME], terminationGracePeriodSeconds=5)
    await_ready("web")
    before = until("the server", lambda: pid("web"))

    for end in (machine.crash, lambda: stop(machine.agent)):
        end()
        await_locks(0)
        until("no monitor", lambda: not succeeds("pgrep", "-f", "busctl monitor"))
        start_node()
    bus.kill()
    until("logind's end", lambda: not succeeds("pgrep", "-f", "logind.py"))
    start_bus()
    await_locks(1)
    assert pid("web") == before

    # A query that fails after the announcement must not release the lock.
    busctl = systemctl.with_name("busctl")
    busctl.write_text('#!/bin/sh\nrm "$0"; exit 1\n')
    busctl.chmod(0o755)
    (WORK / "preparing").touch()
    await_locks(0)
    assert not pid("web") and (TRACE / "log").read_text() == "hook\n"
    await_ready_message("node is shutting down")
    (WORK / "preparing").unlink()
    assert machine.agent.wait(60) == 1
    start_node()
    await_ready("web")

    # A shutdown that logind does not announce.
    systemctl.write_text("#!/bin/sh\necho stopping; exit 1\n")
    stop(machine.agent)
    assert not pid("web") and (TRACE / "log").read_text() == "hook\nhook\n"


def write_manifest(name: str, version: str, **spec: Any) -> None:
    spec = pod_spec(f"echo {version}; {server(version)}", **spec)
    (MANIFESTS / ".new").write_text(json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}))
    (MANIFESTS / ".new").replace(MANIFESTS / f"{name}.yaml")


def static_pods(machine: Machine) -> None:
    """Only its file starts, changes and stops a static pod, and a broken file does not."""
    flags = {"pod_manifest_path": str(MANIFESTS)}
    MANIFESTS.mkdir()
    write_manifest("host", "v1", hostNetwork=True)
    write_manifest("inner", "inner")
    inner = MANIFESTS / "inner.yaml"
    inner.write_text(f"---\n# As PowerShell saves a chart's output.\n---\n{inner.read_text()}", encoding="utf-16")
    machine.node(**flags)
    pod("ordinary", server("ordinary"))
    await_ready("host-one", "inner-one", "ordinary")
    before = until("the server", lambda: pid("v1"))
    assert sh("kubectl", "logs", "host-one").startswith("v1") and run_in("inner-one", "echo $HOSTNAME") == "inner-one"

    sh("kubectl", "delete", "pod", "host-one")
    await_ready("host-one")
    sh("cp", MANIFESTS / "host.yaml", MANIFESTS / "copy.yaml")
    await_event("node/one", "copy.yaml is not applied: another file")
    (MANIFESTS / "copy.yaml").unlink()
    (MANIFESTS / "host.yaml").write_text("spec: [")
    await_event("node/one", "host.yaml is not applied")
    write_manifest("host", "invalid", dnsPolicy="None")
    await_event("node/one", "spec.dnsConfig: Required value")
    machine.node(**flags)
    (MANIFESTS / "inner.yaml").unlink()
    until("the removed pod's end", lambda: not pid("inner") and not field("pod/inner-one", ".metadata.uid"), 0.5)
    assert pid("v1") == before

    # Both versions need the same port.
    write_manifest("host", "v2", hostNetwork=True)
    await_field("pod/host-one", "..command", "v2")
    await_ready("host-one")
    assert not pid("v1") and field("pod/host-one", "..restartCount") == "0"

    # After a shutdown, only the node's copy has the last good version.
    write_manifest("host", "invalid", restartPolicy="always")
    await_event("node/one", "spec.restartPolicy: Unsupported value")
    kill_member(machine)
    machine.shut_down()
    assert not pid("v2")
    machine.node(**flags)
    until("the static pod without the API", lambda: pid("v2"))
    assert not pid("ordinary")
    start_member(machine)
    await_field("pod/host-one", "..restartCount", "1")
    until("the ordinary pod", lambda: pid("ordinary"))

    machine.node()
    until("the end of pod and mirror", lambda: not pid("v2") and not field("pod/host-one", ".metadata.uid"), 0.5)


def node_settings(machine: Machine) -> None:
    """Unsafe sysctls, another default runtime, an image imported while the node runs, and refused flags."""
    for flag, cause in [("--allowed-unsafe-sysctls=kernel.*", "whole machine"), ("--node-monitor-grace-period=5s", "at least 20s"),
                        ("--pod-manifest-path=/run/absent", "no such directory")]:
        assert cause in attempt(machine.quorate, "up", flag, "--data-dir", WORK / "refused", timeout=60).stderr

    wrapper = WORK / "wrapper"
    wrapper.write_text(f'#!/bin/sh\ntouch {TRACE}/wrapped\nexec runc "$@"\n')
    wrapper.chmod(0o755)
    machine.node(allowed_unsafe_sysctls=["net.core.*"], runtime_handlers=f"runc={wrapper}", image_archives=f"{machine.images}/pause.tar")
    sh("ctr", "-a", f"{DATA}/node/containerd/c.sock", "-n", "k8s.io", "images", "import", f"{machine.images}/busybox.tar")

    backlog = {"sysctls": [{"name": "net.core.somaxconn", "value": "777"}]}
    pod("allowed", securityContext=backlog)
    pod("other", securityContext={"sysctls": [{"name": "kernel.msgmax", "value": "777"}]})
    await_ready("allowed")
    assert run_in("allowed", "cat /proc/sys/net/core/somaxconn") == "777" and (TRACE / "wrapped").exists()
    await_field("pod/other", ".status.reason", "SysctlForbidden")


CASES = {case.__name__: case for case in (without_api, interrupted_start, long_absence, eviction_without_api, keep_pods, slow_import,
                                          shutdown, shutdown_without_api, shutdown_outside_a_unit, shutdown_before_the_list, logind,
                                          static_pods, node_settings)}

if __name__ == "__main__":
    if len(sys.argv) == 1:
        print(*CASES)
    else:
        with Machine("quorate", sys.argv[2]) as started:
            try:
                CASES[sys.argv[1]](started)
            except BaseException:
                subprocess.run(["kubectl", "events", "--request-timeout=5s"], stdout=sys.stderr, check=False)
                raise
