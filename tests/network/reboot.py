"""A node's network after a reboot, and `quorate up` at a new address: reboot.py QUORATE IMAGES (as root)"""

import json
import os
import shutil
import signal
import uuid
from pathlib import Path

from harness.commands import succeeds
from lan import API, Host, Machine, apply, condition, eventually, get, lan, run

STATIC = "probe serve 80 static"


def install_nft_gate() -> Path:
    """While the returned file exists, agents cannot write their Service rules, and so write no routes."""
    gate = Path("gate").resolve()
    wrapper = Path("bin/nft").resolve()
    wrapper.parent.mkdir()
    wrapper.write_text(f"""#!/bin/sh
[ "$*" = "-f -" ] || exec {shutil.which("nft")} "$@"
rules=$(cat)
case $rules in *services*) while [ -e {gate} ]; do touch {gate}.reached; sleep 0.1; done ;; esac
printf '%s\\n' "$rules" | {shutil.which("nft")} "$@"
""")
    wrapper.chmod(0o755)
    os.environ["PATH"] = f"{wrapper.parent}:{os.environ['PATH']}"
    return gate


def power_off(node: Machine) -> None:
    """Pods, rules and routes go, and the API hears nothing of it. The API stays blocked."""
    node.run("nft -f -", stdin="table ip cut {\nchain out { type filter hook output priority 0; tcp dport 6443 drop; }\n}\n")
    node.stop(signal.SIGINT)

    boot = Path(str(uuid.uuid4()))
    boot.write_text(f"{boot}\n")
    run("mount", "--bind", boot, "/proc/sys/kernel/random/boot_id")


def ready(node: Machine) -> str:
    return condition(f"node/{node.name}", "Ready")["status"]


def ready_only_with_routes(node: Machine, gate: Path) -> None:
    route = f"ip route show {get('node/n1')['spec']['podCIDR']}"
    power_off(node)
    node.run("nft delete table ip cut")
    gate.touch()
    node.spawn("node", f"--join={API}", *node.common_flags())

    eventually("the agent has come as far as its rules", gate.with_suffix(".reached").exists)
    eventually("it withdraws the Ready of before the reboot", lambda: ready(node) == "False")
    assert not node.run(route)

    gate.unlink()
    eventually("the node is Ready", lambda: ready(node) == "True")
    assert node.run(route)


def static_pod() -> Host:
    pod = Host("static", f"/proc/{run('pgrep', '-oxf', STATIC).strip()}/ns/net", [])
    pod.addresses = [pod.run("ip -4 -br address show eth0").split()[2].split("/")[0]]
    return pod


def static_pods_have_a_network(member: Machine, node: Machine) -> None:
    manifest = Path("manifests/static.yaml")
    manifest.parent.mkdir()
    container = {"name": "main", "image": "busybox:1", "command": STATIC.split(), "ports": [{"containerPort": 8080, "hostPort": 8081}]}
    metadata = {"name": "static", "labels": {"app": "static"}}
    manifest.write_text(json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": [container]}}))

    admitted = member.pod("admitted", {"app": "web"})
    refused = member.pod("refused", {})
    service = apply("Service", "web", {"selector": {"app": "web"}, "ports": [{"port": 8080}]})["spec"]["clusterIP"]
    ingress = [{"from": [{"podSelector": {"matchLabels": {"app": "web"}}}]}]
    apply("NetworkPolicy", "static", {"podSelector": {"matchLabels": {"app": "static"}}, "ingress": ingress})

    def start_and_check(when: str) -> None:
        node.spawn("node", f"--join={API}", "--pod-manifest-path=manifests", *node.common_flags())
        pod = eventually(f"the static pod runs {when}", static_pod)
        pod.serve(8080)
        eventually("it reaches a Service", lambda: pod.ask(service, 8080))
        eventually("its policy admits one pod", lambda: admitted.ask(pod.addresses[0], 8080))
        eventually("and refuses another", lambda: refused.is_dropped(pod.addresses[0], 8080))
        eventually("its host port answers", lambda: node.ask(node.addresses[0], 8081))

    node.pod("ordinary", {})
    node.stop(signal.SIGKILL)
    start_and_check("with the API")
    manifest.write_text("spec: [")
    power_off(node)
    assert not succeeds("pgrep", "-xf", STATIC)
    start_and_check("after a reboot, with a broken file and without the API")
    assert not succeeds("pgrep", "-f", "pod-ordinary$")

    node.run("nft delete table ip cut")
    eventually("the other pod starts with the API", lambda: succeeds("pgrep", "-f", "pod-ordinary$"))
    manifest.unlink()
    eventually("the copy goes with its file", lambda: not list(Path(node.name, "node/static-pods").iterdir()))


def up_follows_its_address(machine: Machine) -> None:
    def local(words: str) -> str:
        return machine.run(f"kubectl --kubeconfig=own --request-timeout=30s {words}")

    machine.spawn("up", "--kubeconfig=own", *machine.common_flags())
    eventually("a pod is created", lambda: local("run web --image=busybox:1 --command -- probe serve 80 moved"))
    server = eventually("it runs", lambda: run("pgrep", "-xf", "probe serve 80 moved"))

    machine.run("ip -4 address flush dev eth0; ip address add 172.30.0.23/24 dev eth0; ip route add default via 172.30.0.1")
    eventually("the Node has the new address", lambda: "172.30.0.23" in local("get nodes -o wide"))
    eventually("the pod reaches the API", lambda: local("exec web -- sh -c 'probe connect kubernetes:443 && echo ok'"))
    assert run("pgrep", "-xf", "probe serve 80 moved") == server

    machine.stop(signal.SIGINT)
    assert machine.process and machine.process.returncode == 0 and not succeeds("pgrep", "-xf", "probe serve 80 moved")


def main(quorate: str) -> None:
    up_follows_its_address(Machine(3, quorate))

    member = Machine(1, quorate)
    member.start(f"--listen={API}")
    gate = install_nft_gate()
    node = Machine(2, quorate)
    node.start()
    ready_only_with_routes(node, gate)
    static_pods_have_a_network(member, node)


if __name__ == "__main__":
    with lan() as (_, programs):
        main(programs[0])
