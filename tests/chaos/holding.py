"""A fault holds for its whole time, or the run fails. As root: holding.py PROGRAMS"""

import json
import tempfile
from pathlib import Path
from typing import Any

from harness.commands import run, succeeds
from scenarios import (
    HERE,
    build_images,
    finish,
    leftovers,
    read_until,
    run_tests,
    scenario,
    start,
    wait,
)

#: A fault begins before its rules are on every node.
SET_UP_SECONDS = 3


def good_latencies(report: dict[str, Any], start: float, end: float) -> dict[str, list[float]]:
    """By load, those of the good requests within this time. A load that had none is left out."""
    found = {}
    for load in report["loads"]:
        inside = [request for request in load["requests"] if start < request["start"] < end - request["latency"]]
        assert inside, (load["name"], start, end)
        found[load["name"]] = [request["latency"] for request in inside if "error" not in request]

    return {name: latencies for name, latencies in found.items() if latencies}


def faults_follow_their_pods_on_every_path() -> None:
    with tempfile.TemporaryDirectory() as folder:
        output = scenario(HERE / "holding.yaml", 0, "--report", f"{folder}/report.json")
        report = json.loads(Path(folder, "report.json").read_text())

    def fault(title: str) -> Any:
        return next(fault for fault in report["faults"] if fault["title"].startswith(title))

    def during(title: str) -> dict[str, list[float]]:
        return good_latencies(report, fault(title)["start"] + SET_UP_SECONDS, fault(title)["end"] - 0.5)

    for title, reachable in [
        ("partition pod/app=db", set()),
        ("partition pods/app=front", {"admin"}),
        ("partition node/node-1", {"service", "node-port"}),
        ("delay", {"service", "node-port", "admin"}),
        ("failDns", {"node-port"}),
    ]:
        assert set(during(title)) == reachable, (title, during(title), output)

    # Two round trips, in each direction of which both delays apply.
    assert min(map(min, during("delay").values())) >= 4 * 0.25, during("delay")

    for title in ["partition pod/app=db", "stress", "pause"]:
        assert len(fault(title)["targets"]) == 2, fault(title)
    assert good_latencies(report, fault("pause")["end"] - 7, fault("pause")["end"]) == {}, output


def a_fault_that_lapses_fails_the_run() -> None:
    faults = [
        {"partition": "pods/app=db", "for": "10m"},
        {"parallel": [{"pause": "pods/app=db", "for": "10m"}, {"pause": "node/node-2", "for": "5s"}]},
    ]
    content = {
        "topology": {"members": 1, "nodes": 2},
        "images": ["~/.cache/quorate/images/busybox.tar"],
        "manifests": [str(HERE / "two-tiers.yaml")],
        "settleTimeout": "3m",
        "faults": faults,
    }

    with tempfile.NamedTemporaryFile("w", suffix=".yaml") as file:
        Path(file.name).write_text(json.dumps(content))
        process = start("scenario", file.name, "--continue-on-failure")
        read_until(process, "partition pods/app=db for 600s: default/db-")

        nft = ["nsenter", f"--net=/proc/{process.pid}/root/run/netns/quorate-{process.pid}-2", "nft"]
        wait("the rules", lambda: succeeds(*nft, "list table inet quorate_chaos_0"))
        run(*nft, "delete table inet quorate_chaos_0")
        output = finish(process, 1)

    failures = [line for line in output.splitlines() if line.startswith("FAIL")]
    assert len(failures) == 2, output
    assert "its rules on node-2 are gone" in failures[0], output
    assert "it lapsed after" in failures[1] and "was continued" in failures[1], output
    assert leftovers(process.pid) == []


build_images()
run_tests(faults_follow_their_pods_on_every_path, a_fault_that_lapses_fails_the_run)
