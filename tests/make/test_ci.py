"""Tests of .ci/run, on a fake Makefile."""

import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

#: The tests end only after the linters have begun. A target fails if FAILS names it.
MAKEFILE = """
.SILENT:
result = $(if $(filter $@,$(FAILS)),false,true)
root:
\ttrue
test-programs:
\techo built; $(result)
test: test-programs
\techo '[unit] ran'; timeout 60 sh -c 'until test -e linting; do sleep 0.01; done'; printf '\\nthe summary\\n'; $(result)
lint:
\tchrt -p $$$$ | grep -o 'SCHED_.*' >policy; touch linting; echo linted; $(result)
"""


class Ci(unittest.TestCase):
    def run_ci(self, fails: str = "") -> tuple[int, list[str]]:
        self.clone = Path(self.enterContext(tempfile.TemporaryDirectory()))
        shutil.copytree(Path(__file__).resolve().parents[2] / ".ci", self.clone / ".ci")
        (self.clone / "Makefile").write_text(MAKEFILE)
        for name in (".cargo/prebuilt-rocksdb", "tests/lint/run"):
            script = self.clone / name
            script.parent.mkdir(parents=True)
            script.write_text("#!/bin/sh\necho found\n")
            script.chmod(0o755)

        environment = {"PATH": os.environ["PATH"], "HOME": str(self.clone), "FAILS": fails}
        done = subprocess.run([self.clone / ".ci/run"], env=environment, capture_output=True, text=True, check=False)
        return done.returncode, [line for line in done.stdout.splitlines() if "make: " not in line]

    def test_lint_runs_beside_the_tests_and_their_summary_comes_last(self) -> None:
        self.assertEqual(self.run_ci(), (0, ["built", "[unit] ran", "[lint] linted", "make lint passed", "", "the summary"]))
        self.assertEqual((self.clone / "policy").read_text(), "SCHED_IDLE\n")

    def test_each_runs_and_fails_by_itself(self) -> None:
        linted, lint_failed = ["[lint] linted", "make lint passed"], "make lint FAILED: see the lines that begin with [lint]"
        self.assertEqual(self.run_ci("test"), (1, ["built", "[unit] ran", *linted, "", "the summary"]))
        self.assertEqual(self.run_ci("lint"), (1, ["built", "[unit] ran", "[lint] linted", "", "the summary", lint_failed]))
        self.assertEqual(self.run_ci("test-programs"), (1, ["built", *linted]))


if __name__ == "__main__":
    unittest.main()
