"""Pods through a restart of their agent and an outage of the API: `differential_outage.py SIDE LOG-DIR` prints one fact per line."""

import json
import os
import signal
import sys
from collections.abc import Callable
from pathlib import Path

from harness.commands import attempt, succeeds
from rig import DEADLINE, PODS, WORK, Rig, sh, until

MANIFESTS = WORK / "manifests"
SERVERS = ["variables", "volumes", "probed", "late", "undisturbed", "static"]


def pid(name: str) -> int:
    """Of the server with that name, or 0. Only the test's own processes are visible."""
    return int(attempt("pgrep", "-oxf", f"probe serve 80 {name}").stdout or 0)


def pids() -> dict[str, int]:
    return {name: until(f"the server {name}", lambda name=name: pid(name)) for name in SERVERS}


def report(fact: str, probe: Callable[[], object]) -> None:
    """For what only one side may do."""
    try:
        until(fact, probe, 0.5)
        print(f"{fact}: yes")
    except AssertionError:
        print(f"{fact}: no")


def require(fact: str, probe: Callable[[], object]) -> None:
    until(fact, probe, 0.5)
    print(fact)


def crash(name: str) -> Callable[[], bool]:
    """Returns a probe for the server's restart."""
    old = until(f"the server {name}", lambda: pid(name))
    os.kill(old, signal.SIGKILL)
    return lambda: pid(name) not in (0, old)


def add_static_pod(name: str) -> None:
    container = {"name": "c", "image": "busybox:1", "command": ["probe", "serve", "80", name]}
    spec = {"terminationGracePeriodSeconds": 1, "containers": [container]}
    draft = WORK / "draft"
    draft.write_text(json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}))
    draft.replace(MANIFESTS / f"{name}.yaml")


def restart_agent(rig: Rig, phase: str, marker: str) -> None:
    """The new agent is at work once it has started the static pod `marker`."""
    before = pids()
    rig.agent.terminate()
    rig.agent.wait(DEADLINE)

    add_static_pod(marker)
    rig.agent = rig.start(f"node-{marker}", *rig.agent.args)
    require(f"{phase}: a new static pod starts", lambda: pid(marker))
    require(f"{phase}: the other pods keep their processes", lambda: pids() == before)


def without_api(rig: Rig) -> None:
    rig.member.kill()
    rig.member.wait()

    for name in ("variables", "volumes"):
        require(f"no API: {name} restarts after a crash", crash(name))
    sick = pid("probed")
    Path(f"/proc/{sick}/root/sick").touch()
    require("no API: a failed liveness probe restarts its container", lambda: pid("probed") not in (0, sick))

    restart_agent(rig, "new agent, no API", "second")
    require("new agent, no API: a static pod restarts after a crash", crash("static"))
    report("new agent, no API: another pod restarts after a crash", crash("late"))


def report_statuses(rig: Rig) -> None:
    def status(name: str, restarts: int) -> dict | None:
        found = rig.ask("GET", f"{PODS}/{name}")["status"]["containerStatuses"][0]
        return found if found["ready"] and found["restartCount"] >= restarts else None

    for name in ("variables", "volumes", "probed", "late", "static-one", "undisturbed"):
        found = until(f"the status of {name}", lambda name=name: status(name, int(name != "undisturbed")), 0.5)
        exit_code = found["lastState"].get("terminated", {}).get("exitCode")
        print(f"API is back: {name} has restarts={found['restartCount']} last exit code={exit_code}")


def mirror_pods(rig: Rig) -> None:
    def mirror_uid() -> str:
        return sh("kubectl", "get", "pod", "second-one", "--ignore-not-found", "-o", "jsonpath={.metadata.uid}")

    require("mirror: appears for a pod that started without the API", mirror_uid)
    metadata = rig.ask("GET", f"{PODS}/second-one")["metadata"]
    for annotation in sorted(metadata["annotations"]):
        print(f"mirror: annotation {annotation}")
    for owner in metadata["ownerReferences"]:
        print(f"mirror: owner {owner['kind']} {owner['name']} controller={owner.get('controller')}")

    (MANIFESTS / "second.yaml").unlink()
    require("mirror: goes with its file and its pod", lambda: not pid("second") and not mirror_uid())


class StaticPodRig(Rig):
    agent_flags = (f"--pod-manifest-path={MANIFESTS}",)

    def isolate(self) -> None:
        super().isolate()
        MANIFESTS.mkdir()
        add_static_pod("static")


def main(side: str, logs: str) -> None:
    with StaticPodRig(side, logs) as rig:
        sh("kubectl", "create", "-f", Path(__file__).with_name("outage-pods.yaml"))
        sh("kubectl", "wait", "--for=condition=Ready", "pods", "--all", f"--timeout={3 * DEADLINE}s")

        restart_agent(rig, "new agent", "first")
        # The kubelet has read a pod's Secrets only once it has set up the pod's volumes again.
        until("the new agent's statuses", lambda: succeeds("kubectl", "wait", "--for=condition=Ready", "pod/first-one"), 0.5)
        without_api(rig)

        rig.start_control_plane(os.environ["QUORATE_BIN"])
        until("the API", lambda: succeeds("kubectl", "get", "serviceaccount", "default"), 0.5)
        report_statuses(rig)
        mirror_pods(rig)


main(*sys.argv[1:])
