"""A power cut drops what was not synced, and nothing else. As root: [ROUNDS=10] power.py PROGRAMS"""

import json
import os
import shutil
import tempfile
from pathlib import Path

from scenarios import EXAMPLES, HERE, build_images, run_tests, scenario

ROUNDS = int(os.environ.get("ROUNDS") or 10)


def redis_loses_writes_only_without_fsync() -> None:
    build_images("redis")
    manifest = (EXAMPLES / "app/redis.yaml").read_text()

    with tempfile.TemporaryDirectory() as folder:
        file = shutil.copy(EXAMPLES / "power-cut.yaml", folder)
        Path(folder, "app").mkdir()

        for setting, loses in [("no", True), ("always", False)]:
            Path(folder, "app/redis.yaml").write_text(manifest.replace("always", f'"{setting}"'))
            for _ in range(ROUNDS):
                output = scenario(file, int(loses))
                assert "PASS  fault 1" in output and output.endswith(f"violations: {int(loses)}\n"), output
                assert ("the read gave" in output) == loses, output

            print(f"appendfsync {setting}: lost writes in {ROUNDS * loses} of {ROUNDS} runs", flush=True)


def an_empty_dir_loses_writes_and_the_store_none() -> None:
    url = "http://store:8080/cgi-bin/keys?{id}"
    content = {
        "topology": {"members": 1, "nodes": 1},
        "images": ["~/.cache/quorate/images/busybox.tar"],
        "manifests": [str(HERE / "application.yaml")],
        "allowQuorumLoss": True,
        "settleTimeout": "3m",
        "load": [
            {"http": url, "body": "{id}", "contains": "stored", "readBack": url, "rate": 2, "timeout": "3s"},
            {"apiWrites": "failover", "rate": 2, "timeout": "3s"},
        ],
        "faults": [{"slowDisk": "node", "by": "100ms", "for": "1s"}, {"kill": "all", "for": "2s"}],
        "expect": ["noAcknowledgedWriteLost"],
    }

    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "s.yaml").write_text(json.dumps(content))
        output = scenario(f"{folder}/s.yaml", 1, "--report", f"{folder}/report.json")
        report = json.loads(Path(folder, "report.json").read_text())

    assert output.endswith("violations: 1\n"), output
    assert {lost["member"] for lost in report["writes"]["lost"]} == {""}, output
    assert "killed" in [state for _, state in report["lanes"][1]["states"]], report["lanes"]


build_images()
run_tests(an_empty_dir_loses_writes_and_the_store_none, redis_loses_writes_only_without_fsync)
