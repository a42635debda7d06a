"""Nodes avoid a dead node on the word of its witnesses: witnesses.py QUORATE IMAGES (as root)

Seven nodes are real. Further ones exist only as names in an EndpointSlice, and take the cluster beyond the size at which every node
probes all others.
"""

import json
import re
import time
from pathlib import Path

from lan import (
    API,
    Machine,
    apply,
    condition,
    eventually,
    get,
    kubectl,
    lan,
    run,
)

ANNOTATION = "quorate.io/unreachable-nodes"
PROBED_MAX, WITNESSES = 64, 4
#: So many connections in a row reach one of two endpoints only by a chance of one in a million.
IN_A_ROW = 20


def reports() -> dict[str, str]:
    annotations = {node["metadata"]["name"]: node["metadata"].get("annotations", {}) for node in get("nodes")["items"]}
    return {name: own[ANNOTATION] for name, own in annotations.items() if ANNOTATION in own}


def add_crowd() -> None:
    apply("Service", "crowd", {"ports": [{"port": 80}]})
    endpoints = [{"addresses": [f"192.0.2.{number + 1}"], "nodeName": f"absent-{number}"} for number in range(PROBED_MAX)]
    metadata = {"name": "crowd", "labels": {"kubernetes.io/service-name": "crowd"}}
    crowd = {"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": metadata, "addressType": "IPv4"}
    kubectl("apply", "-f", "-", stdin=json.dumps(crowd | {"endpoints": endpoints, "ports": [{"port": 80}]}))


def await_probes(victim: Machine) -> None:
    """A witness judges only a node that has answered it."""
    rule = f"ip daddr {victim.addresses[0]} tcp dport 10250 tcp flags syn counter"
    victim.run("nft -f -", stdin=f"table ip probes {{\nchain in {{ type filter hook input priority 0; {rule}; }}\n}}\n")
    eventually(
        "its witnesses probe it",
        lambda: int(re.findall(r"packets (\d+)", victim.run("nft list table ip probes"))[0]) >= 3 * WITNESSES,
    )


def avoids(machine: Machine, victim: Machine) -> bool:
    verdicts = [line for line in Path(f"{machine.name}.log").read_text().splitlines() if "fail their probes" in line]
    return bool(verdicts) and f'"{victim.name}"' in verdicts[-1]


def main(quorate: str) -> None:
    *others, victim = machines = [Machine(number, quorate) for number in range(1, 8)]
    for machine in machines:
        machine.start(*([f"--listen={API}"] if machine is machines[0] else []))
    others[0].pod("stays", {"app": "web"})
    victim.pod("dies", {"app": "web"})
    service = apply("Service", "web", {"selector": {"app": "web"}, "ports": [{"port": 8080}]})["spec"]["clusterIP"]

    def all_reach(pods: set[str]) -> bool:
        return all({machine.ask(service, 8080)[0] for _ in range(IN_A_ROW)} == pods for machine in others)

    eventually("every node reaches both pods", lambda: all_reach({"stays", "dies"}))
    assert not reports(), "a small cluster has no witnesses"
    add_crowd()
    eventually("every node is a witness", lambda: list(reports().values()) == [""] * len(machines))
    await_probes(victim)

    run("ip", "link", "set", victim.name, "nomaster")
    lost = time.monotonic()
    eventually("all other nodes take it for dead", lambda: all(avoids(machine, victim) for machine in others))
    print(f"that took {time.monotonic() - lost:.1f} s")
    eventually("all other nodes avoid its pod", lambda: all_reach({"stays"}))
    assert condition("pod/dies", "Ready")["status"] == "True", "the control plane has not noticed yet"
    eventually("only its witnesses have probed it", lambda: list(reports().values()).count(victim.name) == WITNESSES)

    run("ip", "link", "set", victim.name, "master", "lan")
    eventually("the reports are withdrawn", lambda: victim.name not in reports().values())
    eventually("every node reaches both pods again", lambda: all_reach({"stays", "dies"}))


if __name__ == "__main__":
    with lan() as (_, programs):
        main(programs[0])
