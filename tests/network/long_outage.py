"""All members are down while each agent restarts and each container is killed once: long_outage.py QUORATE IMAGES (as root)

OUTAGE_SECONDS (30) is the least length of the outage. The faults are spread over it.
"""

import os
import signal
import time
from functools import partial

from harness.commands import attempt
from lan import API, Machine, apply, condition, eventually, get, kubectl, lan, run
from members import start_members

DURATION = float(os.environ.get("OUTAGE_SECONDS", "30"))
KINDS = ("variables", "volumes", "claim")


def create(name: str, kind: str, node: Machine) -> None:
    """A Service, and a pod that serves only if it has what its `kind` names."""
    checks = {"variables": 'test "$KEY" = value', "volumes": "test -s /data/KEY", "claim": "echo start >>/data/log"}
    source = {"persistentVolumeClaim": {"claimName": name}} if kind == "claim" else {"secret": {"secretName": "s"}}
    if kind == "claim":
        apply("PersistentVolumeClaim", name, {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}})

    container = {
        "name": "main",
        "image": "busybox:1",
        "command": ["sh", "-c", f"{checks[kind]} && exec probe serve 80 {name}"],
        "envFrom": [{"secretRef": {"name": "s"}}] if kind == "variables" else [],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    }
    spec = {"nodeSelector": {"kubernetes.io/hostname": node.name}, "containers": [container], "volumes": [{"name": "data", **source}]}
    apply("Pod", name, spec, labels={"app": name})
    apply("Service", name, {"selector": {"app": name}, "ports": [{"port": 80}]})


def pid(name: str) -> str:
    return attempt("pgrep", "-oxf", f"probe serve 80 {name}").stdout.strip()


def serves(name: str) -> bool:
    """By the Service's name, for a pod on the other node."""
    client = pid("variables-n5" if name.endswith("n4") else "variables-n4")
    return name in run("nsenter", f"--target={client}", "--net", "--mount", "/bin/probe", "fetch", f"http://{name}/")


def kill_container(name: str) -> None:
    old = pid(name)
    os.kill(int(old), signal.SIGKILL)
    began = time.monotonic()
    eventually(f"{name} serves again", lambda: pid(name) not in ("", old) and serves(name))
    print(f"that took {time.monotonic() - began:.1f} s")


def restart_agent(node: Machine, how: signal.Signals) -> None:
    node.stop(how)
    node.spawn("node", f"--join={API}", "--keep-pods", *node.common_flags())


def is_reported(name: str) -> bool:
    restarts = get(f"pod/{name}")["status"]["containerStatuses"][0]["restartCount"]
    return restarts == 1 and condition(f"pod/{name}", "Ready")["status"] == "True"


def main(quorate: str) -> None:
    members = start_members(quorate)
    nodes = [Machine(number, quorate) for number in (4, 5)]
    kubectl("create", "secret", "generic", "s", "--from-literal=KEY=value")
    for node in nodes:
        node.start("--keep-pods")
        for kind in KINDS:
            create(f"{kind}-{node.name}", kind, node)
    names = [f"{kind}-{node.name}" for kind in KINDS for node in nodes]
    eventually("all pods serve", lambda: all(map(serves, names)))

    # Some containers die under the agent that lost the API, and some under one that never had it.
    faults = [partial(kill_container, name) for name in names]
    faults.insert(0, partial(restart_agent, nodes[0], signal.SIGKILL))
    faults.insert(5, partial(restart_agent, nodes[1], signal.SIGTERM))

    for member in members:
        member.stop(signal.SIGKILL)
    began = time.monotonic()
    requests = 0
    for index, fault in enumerate(faults, 1):
        while time.monotonic() < began + DURATION * index / len(faults):
            assert serves(names[requests % len(names)])
            requests += 1
            time.sleep(0.5)  # The pace of the load.
        fault()
    print(f"the outage lasted {time.monotonic() - began:.0f} s; all {requests} requests to running containers succeeded")

    processes = list(map(pid, names))
    for member in members:
        member.serve_api()
    eventually("the API shows one restart of each", lambda: all(map(is_reported, names)))
    assert list(map(pid, names)) == processes
    for node in nodes:
        assert kubectl("exec", f"claim-{node.name}", "--", "cat", "/data/log") == "start\nstart\n"


if __name__ == "__main__":
    with lan() as (_, programs):
        main(programs[0])
