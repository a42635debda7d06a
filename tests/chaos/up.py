"""A topology stays up, and is reached from the machine. As root, with kubectl: up.py PROGRAMS"""

import contextlib
import os
import re
import signal
import tempfile
from collections.abc import Iterator
from pathlib import Path

from harness.commands import attempt, run, succeeds
from scenarios import CHAOS, IMAGES, build_images, leftovers, run_tests, wait

NOBODY = 65534


@contextlib.contextmanager
def topology(*flags: object) -> Iterator[tuple[list[object], str, str]]:
    """Gives the words of kubectl, the run's number and the output of `up`."""
    with tempfile.TemporaryDirectory() as folder:
        kubeconfig = Path(folder, "kubeconfig")
        output = run("env", f"SUDO_UID={NOBODY}", CHAOS, "up", "--detach", "--out", kubeconfig, *flags)
        number = re.findall(r"quorate-chaos down (\d+)", output)[0]

        try:
            assert kubeconfig.stat().st_uid == NOBODY
            assert "name a new file with --out" in attempt(CHAOS, "up", "--out", kubeconfig).stderr
            yield ["kubectl", "--kubeconfig", kubeconfig], number, output
        finally:
            run(CHAOS, "down", number)

        assert (leftovers(number), kubeconfig.exists()) == ([], False)
        assert "no such topology is up" in attempt(CHAOS, "down", number).stderr


def three_zones_run_a_loaded_image_and_outlive_a_member() -> None:
    with topology() as (kubectl, number, output):
        assert run(*kubectl, "get", "nodes", "-o", r"jsonpath={..labels.topology\.kubernetes\.io/zone}") == "a b c"

        run(CHAOS, "load-image", IMAGES / "busybox.tar", number)
        run(*kubectl, "run", "one", "--image=busybox:1", "--", "sleep", "3600")
        run(*kubectl, "wait", "pod/one", "--for=condition=Ready", "--timeout=3m")
        assert run(*kubectl, "exec", "one", "--", "echo", "inside") == "inside\n"

        os.kill(int(re.findall(r"member-1: .* process (\d+)", output)[0]), signal.SIGSTOP)
        wait("a write without member-1", lambda: succeeds(*kubectl, "label", "--overwrite", "pod/one", "seen=yes"))


def a_federation_has_a_context_for_each_cluster() -> None:
    with topology("--federation") as (kubectl, _, _):
        assert run(*kubectl, "get", "clusters", "-o", "jsonpath={.items[*].metadata.name}") == "eu us"
        assert run(*kubectl, "--context", "us", "get", "nodes", "-o", "name") == "node/us-node-1\n"


def a_file_needs_no_faults() -> None:
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "app.yaml").write_text("{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}}")
        Path(folder, "lab.yaml").write_text("topology: {members: 1, nodes: 0}\nnamespaces: shop\nmanifests: app.yaml")

        with topology(f"{folder}/lab.yaml") as (kubectl, _, _):
            run(*kubectl, "-n", "shop", "get", "configmap/settings")


build_images()
run_tests(a_file_needs_no_faults, three_zones_run_a_loaded_image_and_outlive_a_member, a_federation_has_a_context_for_each_cluster)
