"""Tests of steps.py and verify.py, on fake steps and tiers."""

import io
import os
import re
import subprocess
import sys
import tempfile
import unittest
from contextlib import redirect_stdout
from pathlib import Path

import steps
import verify
from records import read_tiers
from steps import Plan, Result, Step

MAKEFILE = """
good last test extra:
\t@echo $@$(SIZE) >>../ran
bad:
\t@echo $@$(RESUME) >>../ran; [ -e ../fixed ] || { echo '[node it] test a::b ... FAILED'; echo 'FAILED   12 s  [sig] a | b'; exit 1; }
killed:
\t@echo $@$(RESUME) >>../ran; [ -e ../fixed ] || { echo 'machine: reboot FAILED'; kill -KILL $$PPID; }
fatal:
\t@echo $@$(RESUME) >>../ran; [ -e ../fixed ] || { echo 'machine: reboot FAILED'; kill -KILL $$(ps -o ppid= -p $$PPID); }
terminated:
\t@kill -TERM $$(ps -o ppid= -p $$PPID); exec sleep 60
writes:
\t@touch docs/e2e.md
edits:
\t@touch source
"""
FIELDS = {"last": "make = \"last SIZE='-small form'\"", "extra": "optional = true"}


class Verify(unittest.TestCase):
    def setUp(self) -> None:
        self.home = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.clone = self.home / "clone"
        (self.clone / "docs").mkdir(parents=True)
        (self.clone / "Makefile").write_text(MAKEFILE)
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(self.home)}
        self.git("init")
        self.first = self.commit("Cargo.toml", 'workspace.package.version = "1.0.0"')

    def git(self, *words: str) -> str:
        command = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com", *words]
        return subprocess.run(command, cwd=self.clone, env=self.environment, capture_output=True, text=True, check=True).stdout

    def commit(self, file: str, content: str) -> str:
        (self.clone / file).write_text(content)
        self.git("add", ".")
        self.git("commit", "--message=change")
        return self.git("rev-parse", "HEAD")[:8]

    def verify(self, tiers: str, **variables: str) -> tuple[int, list[str]]:
        """The exit status, and the tiers that ran; with a 1 if they were asked to resume."""
        (self.home / "ran").write_text("")
        tables = (f'[{name}]\nestimate = 1\nshows = "It works"\n{FIELDS.get(name, "")}\n' for name in tiers.split())
        (self.home / "tiers.toml").write_text("".join(tables))

        command = [sys.executable, "-B", verify.__file__, str(self.home / "tiers.toml")]
        self.done = subprocess.run(command, cwd=self.clone, env=self.environment | variables, capture_output=True, text=True, check=False)
        return self.done.returncode, (self.home / "ran").read_text().splitlines()

    def page_after(self, heading: str) -> list[str]:
        return (self.clone / verify.PAGE).read_text().partition(f"## {heading}\n")[2].splitlines()

    def test_an_interrupted_run_resumes(self) -> None:
        self.assertEqual(self.verify("good bad killed last"), (1, ["good", "bad", "killed"]))
        table = self.done.stdout.partition("\n\n")[2].partition(";")[0].splitlines()
        self.assertEqual(
            [line[:15].rstrip() for line in table[:-1]] + table[-1:],
            ["tier    result", "good    passed", "bad     failed", "killed  not run", "last    not run"]
            + ["1 passed, 1 failed, 2 not run"],
        )

        (self.home / "fixed").touch()
        self.assertEqual(self.verify("good bad killed last"), (1, ["killed1", "last-small form"]))
        self.assertEqual(
            self.page_after("Failures and second attempts")[2:],
            [
                f"| `bad` | {self.first} | `a::b`<br>`[sig] a \\| b` | **Failed, and has not passed since.** |",
                f"| `killed` | {self.first} | `reboot` | Passed on a later attempt, with no change. |",
            ],
        )

    def test_a_pass_goes_on_in_another_clone_without_the_logs(self) -> None:
        self.assertEqual(self.verify("good bad last", TIERS="good bad"), (1, ["good", "bad"]))
        failures = self.page_after("Failures and second attempts")
        self.commit("docs/e2e.md", "generated")

        self.git("clone", ".", "../other")
        self.clone = self.home / "other"
        self.assertEqual(self.verify("good bad last", QUORATE_CACHE=str(self.home / "empty")), (1, ["last-small form"]))
        self.assertEqual(self.page_after("Failures and second attempts"), failures)

    def test_the_failures_of_a_killed_run_are_reported(self) -> None:
        self.assertEqual(self.verify("fatal"), (-9, ["fatal"]))
        (self.home / "fixed").touch()
        self.assertEqual(self.verify("fatal"), (0, ["fatal1"]))
        self.assertEqual(
            self.page_after("Failures and second attempts")[2:],
            [f"| `fatal` | {self.first} | `reboot` | Passed on a later attempt, with no change. |"],
        )

    def test_sigterm_ends_the_tier_too(self) -> None:
        self.assertEqual(self.verify("terminated good"), (1, []))
        self.assertEqual(self.done.stderr, "verify: terminated was interrupted\n")

    def test_a_failure_stays_on_the_page_after_its_commit_is_amended(self) -> None:
        self.assertEqual(self.verify("bad"), (1, ["bad"]))
        (self.home / "fixed").touch()
        self.git("commit", "--amend", "--message=fixed")
        self.assertEqual(self.verify("bad"), (0, ["bad1"]))

        fix = self.git("rev-parse", "HEAD")[:8]
        self.assertEqual(
            self.page_after("Failures and second attempts")[2:],
            [f"| `bad` | {self.first} | `a::b`<br>`[sig] a \\| b` | Passed on {fix}. |"],
        )

    def test_named_tiers_run_until_they_pass(self) -> None:
        self.assertEqual(self.verify("good bad extra", TIERS="good extra"), (0, ["good", "extra"]))
        self.assertEqual(self.verify("good bad extra", TIERS="good,bad"), (1, ["bad"]))
        (self.home / "fixed").touch()
        self.assertEqual(self.verify("good bad extra", TIERS="good bad"), (0, ["bad1"]))
        self.assertEqual(self.verify("good bad extra", TIERS="bad", AGAIN="1"), (0, ["bad"]))
        self.assertEqual(self.verify("good bad extra", TIERS="god"), (1, []))
        self.assertEqual(self.done.stderr, "verify: unknown tier 'god'; the tiers are: good bad extra\n")

    def test_a_fix_repeats_the_failed_tier_and_test_and_the_page_keeps_the_failure(self) -> None:
        tiers = "bad test last extra"
        self.assertEqual(self.verify(tiers), (1, ["bad", "test", "last-small form"]))
        (self.home / "fixed").touch()
        fix = self.commit("source", "fixed")
        self.assertEqual(self.verify(tiers), (0, ["bad1", "test"]))

        expected = [
            "| tier | what it shows | result | commit |",
            "|---|---|---|---|",
            f"| `bad` | It works | passed, [after a failure](#failures-and-second-attempts) | {fix} |",
            f"| `test` | It works | passed | {fix} |",
            f"| `last` | It works (`SIZE='-small form'`) | passed | {self.first} |",
            "",
            "These tiers are outside the pass, and have no result for this version: `extra`.",
            "",
            "## Failures and second attempts",
            "| tier | commit | what failed | outcome |",
            "|---|---|---|---|",
            f"| `bad` | {self.first} | `a::b`<br>`[sig] a \\| b` | Passed on {fix}. |",
        ]
        self.assertEqual(self.page_after("Results"), expected)
        self.commit("docs/e2e.md", "generated")
        self.assertEqual(self.verify(tiers), (0, []))

    def test_results_belong_to_committed_code_of_one_version_and_branch(self) -> None:
        self.assertEqual(self.verify("writes edits good"), (1, []))
        self.assertIn("1 passed, 0 failed, 2 not run", self.done.stdout)
        self.assertEqual(self.verify("good"), (1, []))

        self.commit("source", "edited")
        self.assertEqual(self.verify("good"), (0, ["good"]))
        self.git("commit", "--amend", "--message=another branch")
        self.assertEqual(self.verify("good"), (0, ["good"]))
        self.commit("Cargo.toml", 'workspace.package.version = "1.1.0"')
        self.assertEqual(self.verify("good"), (0, ["good"]))


class Tiers(unittest.TestCase):
    tiers = read_tiers(Path(__file__).with_name("tiers.toml"))

    def test_the_estimates_fit_into_nine_hours_and_each_tier_into_100_minutes(self) -> None:
        self.assertLessEqual(sum(tier.estimate for tier in self.tiers if not tier.optional), 9 * 60)
        self.assertEqual([tier.name for tier in self.tiers if tier.estimate > 100], [])

    def test_every_tier_is_a_target_and_every_slow_target_is_a_tier(self) -> None:
        makefile = (Path(__file__).parents[2] / "Makefile").read_text().replace("\\\n", " ")
        targets = set(re.findall(r"^([a-z0-9-]+):.*## ", makefile, re.MULTILINE))
        slow = " ".join(re.findall(r"^(?:SLOW|PEER)_TIERS = (.*)", makefile, re.MULTILINE)).split()

        used = {tier.make.split()[0] for tier in self.tiers}
        self.assertEqual(used - targets, set())
        self.assertEqual(set(slow) - used, {"$(PEER_TIERS)"})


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
