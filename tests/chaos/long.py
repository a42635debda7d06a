"""The faults that no ready scenario has, and runs that are interrupted or killed. As root: long.py PROGRAMS"""

import signal

from harness import (
    EXAMPLES,
    HERE,
    build_images,
    finish,
    leftovers,
    read_until,
    run_tests,
    scenario,
    start,
)


def machine_faults():
    scenario(HERE / "machine-faults.yaml", 0)


def pod_faults():
    scenario(HERE / "pod-faults.yaml", 0)


def hub_faults():
    scenario(HERE / "hub-faults.yaml", 0)


def an_interrupted_run_cleans_up():
    process = start("scenario", EXAMPLES / "leader-loss.yaml")
    read_until(process, "pause leader for 6s: member-")
    process.send_signal(signal.SIGINT)
    assert "FAIL  the run completes: interrupted" in finish(process, 1)
    assert leftovers(process.pid) == []


def clean_removes_a_killed_run():
    process = start("scenario", EXAMPLES / "leader-loss.yaml")
    read_until(process, "waiting for the load")
    process.kill()
    finish(process, -signal.SIGKILL)
    assert leftovers(process.pid) != []
    finish(start("clean", process.pid), 0)
    assert leftovers(process.pid) == []


build_images()
run_tests(machine_faults, pod_faults, hub_faults, an_interrupted_run_cleans_up, clean_removes_a_killed_run)
