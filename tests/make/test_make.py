"""Tests of steps.py and verify.py, on fake steps and tiers."""

import io
import os
import subprocess
import sys
import tempfile
import unittest
from contextlib import redirect_stdout
from pathlib import Path

import steps
import verify
from steps import Plan, Result, Step

TIERS = """
good bad last:
\t@echo $@ $(OPTIMISED) >>../ran; [ $@ != bad ] || [ -e ../fixed ]
killed:
\t@echo $@ $(OPTIMISED) >>../ran; [ -e ../fixed ] || kill -KILL $$PPID
writes:
\t@mkdir docs; touch docs/e2e.md
edits:
\t@touch source
"""


class Verify(unittest.TestCase):
    def setUp(self) -> None:
        self.home = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.clone = self.home / "clone"
        self.clone.mkdir()
        (self.clone / "Makefile").write_text(TIERS)
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(self.home)}
        self.git("init")
        self.commit()

    def git(self, *words: str) -> None:
        command = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com", *words]
        subprocess.run(command, cwd=self.clone, env=self.environment, capture_output=True, check=True)

    def commit(self) -> None:
        self.git("add", ".")
        self.git("commit", "--allow-empty", "--message=change")

    def verify(self, tiers: str, **variables: str) -> tuple[int, list[str]]:
        """The exit status, and the tiers that ran."""
        (self.home / "ran").write_text("")
        command, environment = [sys.executable, "-B", verify.__file__, *tiers.split()], self.environment | variables
        self.done = subprocess.run(command, cwd=self.clone, env=environment, capture_output=True, text=True, check=False)
        return self.done.returncode, [line.removesuffix(" 1") for line in (self.home / "ran").read_text().splitlines()]

    def test_an_interrupted_run_resumes(self) -> None:
        self.assertEqual(self.verify("good bad killed last"), (1, ["good", "bad", "killed"]))
        table = self.done.stdout.partition("\n\n")[2].partition(";")[0].splitlines()
        self.assertEqual(
            [line[:15].rstrip() for line in table[:-1]] + table[-1:],
            ["tier    result", "good    passed", "bad     failed", "killed  not run", "last    not run"]
            + ["1 passed, 1 failed, 2 not run"],
        )
        (self.home / "fixed").touch()
        self.assertEqual(self.verify("good bad killed last"), (1, ["killed", "last"]))

    def test_named_tiers_run_until_they_pass(self) -> None:
        self.assertEqual(self.verify("good bad last", TIERS="good"), (0, ["good"]))
        self.assertEqual(self.verify("good bad last", TIERS="good,bad"), (1, ["bad"]))
        (self.home / "fixed").touch()
        self.assertEqual(self.verify("good bad last", TIERS="good bad"), (0, ["bad"]))
        self.assertEqual(self.verify("good bad last", TIERS="good", AGAIN="1"), (0, ["good"]))
        self.assertEqual(self.verify("good bad last", TIERS="god"), (1, []))
        self.assertEqual(self.done.stderr, "verify: unknown tier 'god'; the tiers are: good bad last\n")

    def test_results_belong_to_one_commit(self) -> None:
        self.assertEqual(self.verify("writes good"), (0, ["good"]))
        self.assertEqual(self.verify("edits last"), (1, []))
        self.assertIn("0 passed, 0 failed, 2 not run", self.done.stdout)
        self.assertEqual(self.verify("last"), (1, []))
        self.commit()
        self.assertEqual(self.verify("good"), (0, ["good"]))


class Steps(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.output = self.enterContext(redirect_stdout(io.StringIO()))

    def step(self, name: str, script: str) -> Step:
        return Step(name, ["timeout", "120", "sh", "-c", script], self.folder)

    def execute(self, plan: Plan) -> dict[str, int]:
        runner = steps.Runner()
        runner.execute(plan, 2)
        return {result.name: result.status for result in runner.results}

    def test_shared_steps_overlap_and_follow_the_others(self) -> None:
        meet = "test -e apart && touch {} && until test -e {}; do sleep 0.01; done"
        shared = [self.step("a", meet.format("a", "b")), self.step("b", meet.format("b", "a"))]
        plan = Plan(unit=[self.step("unit", "exit 7")], apart=[self.step("apart", "touch apart")], shared=shared)
        self.assertEqual(self.execute(plan), {"unit": 7, "apart": 0, "a": 0, "b": 0})

    def test_linters_run_beside_the_tests_and_simulations_beside_the_shared_ones(self) -> None:
        linter = self.step("linter", "chrt -p $$ | grep -q SCHED_IDLE && touch linted")
        waits = self.step("waits", "until test -e linted && test -e simulated; do sleep 0.01; done")
        simulation = self.step("simulation", "touch simulated && test -e apart")
        apart = self.step("apart", "touch apart")
        results = self.execute(Plan(apart=[apart], shared=[waits], linters=[linter], simulations=[simulation]))
        self.assertEqual(results, {"apart": 0, "waits": 0, "linter": 0, "simulation": 0})

    def test_make_test_runs_every_compiled_program(self) -> None:
        names = [f"tests {name}" for name in (*steps.HARNESSES, "demo", "architecture")] + ["node it", "node cluster"]
        plan = steps.plan_of("test", {name: Step(name, [name]) for name in names}, [])
        self.assertEqual({step.command[0] for step in plan.unit + plan.apart + plan.shared}, {*names, "make"})

    def test_without_root_what_is_left_out_is_named(self) -> None:
        compiled = {f"tests {name}": Step(name, [name]) for name in (*steps.HARNESSES, "demo")}
        plan = steps.plan_of("test", compiled, [], root=False)
        names = {step.name.split()[0] for step in plan.apart + plan.shared}
        self.assertEqual(names, {*steps.HARNESSES, "demo", "lint-scripts"})

        runner = steps.Runner()
        runner.run(self.step("some", "seq -f 'test %g ... ignored, needs root' 2; echo test ignored ... ok"))
        expected = "left out: 2 tests (needs root), chaos-short, scenarios-short, zone-loss"
        self.assertEqual(steps.left_out(runner.ignored).partition(";")[0], expected)

    def test_the_cause_of_a_failure_follows_the_table(self) -> None:
        runner = steps.Runner()
        runner.run(self.step("bad", "echo panicked; seq -f '  %g: frame' 99; seq -f 'test %g ... ok' 99; exit 101"))
        runner.run(self.step("good", "echo fine"))
        self.assertFalse(steps.conclude(runner.results, False, 0))
        end = "\nbad exited with status 101; its last lines:\n    panicked\n1 steps passed, 1 failed, in 0 s\n"
        self.assertEqual(self.output.getvalue()[-len(end) :], end)

    def test_a_filter_must_select_something(self) -> None:
        nothing, passed = Result("a", steps.NO_MATCH, 0), Result("b", 0, 0)
        cases = [([nothing, passed], True), ([nothing], True), ([nothing, passed], False)]
        self.assertEqual([steps.conclude(results, filtered, 0) for results, filtered in cases], [True, False, False])


if __name__ == "__main__":
    unittest.main()
