"""The figures of a node: `figures.py SIDE LOG-DIR`. The kubelet has no Service proxy, so it gets only those of pods."""

import contextlib
import json
import os
import socket
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness.commands import succeeds
from rig import ADDRESS, PODS, TRACE, Rig, sh, until

SAMPLES = 30
CHANGES = 200
SERVICES = "/api/v1/namespaces/default/services"
SLICES = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"
BACKEND_PORT = 8080


def report(rig, what, seconds):
    seconds = sorted(seconds)
    p50, p99 = (seconds[(len(seconds) * share + 99) // 100 - 1] * 1000 for share in (50, 99))
    print(f"{rig.side}: {what}, of {len(seconds)}: p50 {p50:.0f} ms, p99 {p99:.0f} ms", flush=True)


def pod(name):
    """Its container exits when the pipe of its name is closed."""
    os.mkfifo(TRACE / name)
    mounts = [{"name": "trace", "mountPath": "/trace"}]
    return {"metadata": {"name": name}, "spec": {
        "restartPolicy": "Never",
        "volumes": [{"name": "trace", "hostPath": {"path": str(TRACE)}}],
        "containers": [{"name": "c", "image": "busybox:1", "command": ["cat", f"/trace/{name}"], "volumeMounts": mounts}],
    }}


def time_to_state(rig, name, wanted, act):
    with rig.send("GET", f"{PODS}?watch=1&fieldSelector=metadata.name={name}") as watch:
        began = time.monotonic()
        act()
        for line in watch:
            if any(wanted in own["state"] for own in json.loads(line)["object"]["status"].get("containerStatuses", [])):
                return time.monotonic() - began
    raise EOFError(f"the watch of {name} has ended")


def pods(rig):
    names = [f"p{number}" for number in range(SAMPLES)]
    starts = [time_to_state(rig, name, "running", lambda name=name: rig.ask("POST", PODS, pod(name))) for name in names]
    report(rig, "pod create to Running", starts)
    exits = [time_to_state(rig, name, "terminated", lambda name=name: (TRACE / name).write_text("")) for name in names]
    report(rig, "container exit to its status", exits)
    sh("kubectl", "delete", "pods", "--all")


def add_services(rig, numbers):
    def add(number):
        name = f"s{number}"
        rig.ask("POST", SERVICES, {"metadata": {"name": name}, "spec": {"ports": [{"name": "p", "port": 80}]}})
        rig.ask("POST", SLICES, {
            "metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}},
            "addressType": "IPv4",
            "endpoints": [{"addresses": [ADDRESS]}],
            "ports": [{"name": "p", "port": BACKEND_PORT}],
        })

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(add, numbers))
    return rig.ask("GET", f"{SERVICES}/s{numbers[-1]}")["spec"]["clusterIP"]


def await_service(backend, address, port):
    def connects():
        with socket.socket() as probe:
            probe.settimeout(0.005)
            return probe.connect_ex((address, port)) == 0

    until(f"{address}:{port}", connects, pause=0.001)
    backend.accept()[0].close()


def agent_megabytes():
    """The agent and its helper processes, which share their code: so proportional set sizes are added."""
    total = 0
    for process in Path("/proc").glob("[0-9]*"):
        # Short-lived processes, such as nft and runc, exit meanwhile.
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            words = (process / "cmdline").read_text().split("\0")
            # The DNS standby waits as a shell, with the binary among its arguments.
            if os.environ["QUORATE_BIN"] in words and "up" not in words:
                total += int((process / "smaps_rollup").read_text().split("Pss:")[1].split()[0])
    return total * 1024 / 1e6


def services(rig):
    with socket.create_server((ADDRESS, BACKEND_PORT)) as backend:
        for number in range(60):
            time_to_state(rig, f"q{number}", "running", lambda number=number: rig.ask("POST", PODS, pod(f"q{number}")))
        address = add_services(rig, range(1000))
        await_service(backend, address, 80)
        print(f"{rig.side}: memory with 60 pods and 1,000 Services: {agent_megabytes():.0f} MB", flush=True)
        restored = []
        for _ in range(5):
            sh("nft", "flush", "ruleset")
            began = time.monotonic()
            await_service(backend, address, 80)
            restored.append(time.monotonic() - began)
        report(rig, "flushed rules to restored", restored)
        succeeds("kubectl", "delete", "pods", "--all", "--now")
        address = add_services(rig, range(1000, 10000))
        await_service(backend, address, 80)
        changes = []
        for port in range(1000, 1000 + CHANGES):
            began = time.monotonic()
            rig.ask("PATCH", f"{SERVICES}/s9999", {"spec": {"ports": [{"name": "p", "port": port}]}})
            await_service(backend, address, port)
            changes.append(time.monotonic() - began)
        report(rig, "Service changed to programmed, among 10,000", changes)


with Rig(*sys.argv[1:]) as own:
    pods(own)
    if own.side == "quorate":
        services(own)
