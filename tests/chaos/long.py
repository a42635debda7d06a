"""The faults that no ready scenario has, and runs that are interrupted or killed. As root: long.py PROGRAMS"""

import json
import signal
import tempfile
from pathlib import Path

from scenarios import (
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


def partial_faults() -> None:
    scenario(HERE / "partial-faults.yaml", 0)


def pod_faults():
    scenario(HERE / "pod-faults.yaml", 0)


def hub_faults():
    scenario(HERE / "hub-faults.yaml", 0)


def application_faults():
    with tempfile.TemporaryDirectory() as folder:
        report = Path(folder) / "report.json"
        scenario(HERE / "application-faults.yaml", 0, "--report", report)
        faults = json.loads(report.read_text())["faults"]
    assert all(fault["recovery"] is not None for fault in faults), faults
    assert any("httpd" in line for line in faults[-1]["excerpt"]), faults[-1]


def an_outside_database_loses_writes_only_without_fsync():
    build_images("redis")
    scenario(EXAMPLES / "outside-database.yaml", 0)
    text = (EXAMPLES / "outside-database.yaml").read_text() + f"directory: {EXAMPLES}\n"
    with tempfile.TemporaryDirectory() as name:
        file = Path(name, "s.yaml")
        file.write_text(text.replace("--appendfsync, always", '--appendfsync, "no"'))
        assert "FAIL  no acknowledged write" in scenario(file, 1)
        file.write_text(text.replace("{kill: host/", "{stop: host/"))
        scenario(file, 0)
        file.write_text(text.replace("image: redis:7", "image: redis:1"))
        assert "s.yaml:8: image redis:1 is in no archive" in scenario(file, 1)


def redis_loses_writes_only_without_its_log():
    build_images("redis")
    scenario(EXAMPLES / "redis.yaml", 0)
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "app").mkdir()
        (folder / "redis.yaml").write_text((EXAMPLES / "redis.yaml").read_text())
        manifest = (EXAMPLES / "app/redis.yaml").read_text()
        (folder / "app/redis.yaml").write_text(manifest.replace(', --appendonly, "yes", --appendfsync, always', ""))
        output = scenario(folder / "redis.yaml", 1)
        assert "FAIL  no acknowledged write" in output, output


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
run_tests(
    machine_faults,
    partial_faults,
    pod_faults,
    hub_faults,
    application_faults,
    redis_loses_writes_only_without_its_log,
    an_outside_database_loses_writes_only_without_fsync,
    an_interrupted_run_cleans_up,
    clean_removes_a_killed_run,
)
