"""Tests of verify.py and list_tiers.py, on fake tiers."""

import os
import re
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

import list_tiers
import report
import verify
from records import PASSED, Attempt, Tier, read_tiers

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
        self.assertEqual(self.verify("good bad extra", TIERS="all", AGAIN="1"), (0, ["good", "bad", "extra"]))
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

    def test_the_benchmarks_of_the_pass_come_last_and_fit_into_an_hour(self) -> None:
        in_pass = [tier for tier in self.tiers if not tier.optional]
        first = next(index for index, tier in enumerate(in_pass) if tier.is_benchmark)
        self.assertLessEqual(sum(tier.estimate for tier in in_pass[first:]), 60)

    def test_the_tiers_are_the_targets_of_tiers_mk_and_make_test(self) -> None:
        recipes = Path(__file__).with_name("tiers.mk").read_text()
        targets = set(re.findall(r"^([a-z0-9-]+):", recipes, re.MULTILINE))
        self.assertEqual({tier.name for tier in self.tiers}, targets | {"test"})
        self.assertEqual([tier.name for tier in self.tiers if tier.make.split()[0] != tier.name], [])

    def test_a_benchmark_does_not_count_as_a_passed_test(self) -> None:
        ended = [Attempt(PASSED, "c", "")]
        tiers = [Tier(name, name, 1, "", attempts=ended, history=frozenset("c")) for name in ("test", "bench-api")]
        self.assertEqual(report.summary(tiers), "1 passed, 0 failed, 0 not run, 1 measured")

    def test_every_record_is_of_a_tier(self) -> None:
        recorded = {file.stem for file in Path(__file__).with_name("records").iterdir()}
        self.assertEqual(recorded - {tier.name for tier in self.tiers}, set())

    def test_the_list_groups_the_tiers_and_gives_their_usage(self) -> None:
        tiers = [Tier("long", "long", 30, "It lasts", "HOURS=N", optional=True), Tier("b", "b N=1", 5, "[It](it.md) works"), Tier("a", "a", 1, "A")]
        expected = [
            "",
            "In the pass of `make verify`",
            "  a       1  A",
            "  b       5  It works",
            "",
            "Outside the pass",
            "  long   30  It lasts",
            "             (HOURS=N)",
        ]
        self.assertEqual(list(list_tiers.lines(tiers)), expected)


if __name__ == "__main__":
    unittest.main()
