"""Tests of steps.py and plan.py, on fake steps."""

import io
import os
import tempfile
import unittest
from contextlib import redirect_stdout
from pathlib import Path

import steps
from plan import ALONE, HARNESSES, PAIRED, PATIENT, Plan, Step, plan_of, shards
from records import FAILED_TEST
from steps import Result


class Running(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.output = self.enterContext(redirect_stdout(io.StringIO()))
        self.runner = steps.Runner()

    def step(self, name: str, script: str, company: int = PAIRED) -> Step:
        return Step(name, ["timeout", "120", "sh", "-c", script], self.folder, company)

    def meeting(self, name: str, others: str, company: int) -> Step:
        """A step that ends only after the others, a letter each, have begun."""
        return self.step(name, f"touch {name}; for other in {' '.join(others)}; do until test -e $other; do sleep 0.01; done; done", company)

    def execute(self, plan: Plan, side_by_side: int = PATIENT) -> dict[str, int]:
        self.runner.execute(plan, side_by_side)
        return {result.name: result.status for result in self.runner.results}

    def test_patient_steps_overlap_also_after_a_failure(self) -> None:
        plan = Plan([self.step("bad", "exit 7", ALONE), *(self.meeting(name, "abcd", PATIENT) for name in "abcd")])
        self.assertEqual(self.execute(plan), {"bad": 7, "a": 0, "b": 0, "c": 0, "d": 0})

    def test_no_step_gets_more_company_than_it_or_the_user_allows(self) -> None:
        exclusive = "mkdir held && sleep 0.1 && rmdir held"
        for companies, side_by_side in [([ALONE, PATIENT], PATIENT), ([PATIENT, ALONE], PATIENT), ([PATIENT, PATIENT], 1)]:
            self.runner = steps.Runner()
            plan = Plan([self.step(name, exclusive, company) for name, company in zip("ab", companies)])
            self.assertEqual(self.execute(plan, side_by_side), {"a": 0, "b": 0})

    def test_simulations_run_beside_any_step_at_low_priority(self) -> None:
        simulation = self.step("s", f"touch s && test $(nice) = {min(os.nice(0) + 7, 19)}")
        self.assertEqual(self.execute(Plan([self.meeting("a", "s", ALONE)], [simulation])), {"a": 0, "s": 0})

    def test_a_missing_program_fails_only_its_step(self) -> None:
        plan = Plan([Step("missing", [str(self.folder / "none")]), self.step("good", "true")])
        self.assertEqual(self.execute(plan), {"missing": steps.NOT_STARTED, "good": 0})

    def test_the_cpu_of_a_step_includes_its_children(self) -> None:
        self.runner.run(self.step("busy", "python3 -c 'import time\nwhile time.process_time() < 0.2: pass'; true"))
        self.assertGreaterEqual(self.runner.results[0].cpu_seconds, 0.19)

    def test_ignored_tests_and_steps_are_named(self) -> None:
        self.runner.run(self.step("some", "seq -f 'test %g ... ignored, needs root' 2; echo test ignored ... ok"))
        self.assertEqual(steps.left_out(self.runner.ignored, ["zone-loss"]).partition(";")[0], "left out: 2 tests (needs root), zone-loss")

    def test_the_cause_of_a_failure_follows_the_table_and_the_counts_are_last(self) -> None:
        self.runner.run(self.step("bad", "echo panicked; seq -f '  %g: frame' 99; seq -f 'test %g ... ok' 99; exit 101"))
        self.runner.run(self.step("good", "echo fine"))
        self.assertFalse(steps.conclude(self.runner.results, False, 0, ["a note"]))

        output = self.output.getvalue()
        end = "\nbad exited with status 101; its last lines:\n    panicked\na note\n1 passed, 1 failed\n"
        self.assertEqual(output[-len(end) :], end)
        self.assertEqual(["".join(groups) for groups in FAILED_TEST.findall(output)], ["bad"])

    def test_a_filter_must_select_something(self) -> None:
        nothing, passed = Result("a", steps.NO_MATCH), Result("b", 0)
        cases = [([nothing, passed], True), ([nothing], True), ([nothing, passed], False)]
        self.assertEqual([steps.conclude(results, filtered, 0) for results, filtered in cases], [True, False, False])


class Planning(unittest.TestCase):
    names = (*(f"tests {name}" for name in HARNESSES), "tests demo", "tests architecture", "node it", "node cluster")

    def plan(self, root: bool = True) -> Plan:
        compiled = {name: Step(name, ["sh", "-c", "printf '%s: test\n' one two", name]) for name in self.names}
        return plan_of("test", compiled, Path("programs"), root=root)

    def test_make_test_runs_every_compiled_program(self) -> None:
        self.assertEqual({step.command[3] for step in self.plan().steps if step.command[0] == "sh"}, set(self.names))

    def test_each_federation_test_is_a_step(self) -> None:
        words = [step.command[4:] for step in self.plan().steps if step.name.startswith("federation")]
        self.assertEqual(words, [["--exact", "one"], ["--exact", "two"]])

    def test_shards_skip_what_earlier_ones_select(self) -> None:
        commands = [shard.command for shard in shards(Step("harness", []), ["a", "b"], ["c"])]
        self.assertEqual(commands, [["a", "b"], ["c", "--skip=a", "--skip=b"], ["--skip=a", "--skip=b", "--skip=c"]])

    def test_without_root_the_steps_that_need_it_are_left_out(self) -> None:
        plan = self.plan(root=False)
        self.assertEqual(plan.left_out, ["store-faults-short", "scenarios-short", "operator-short", "zone-loss", "backup-short", "network-short"])
        self.assertEqual({step.name for step in self.plan().steps} - {step.name for step in plan.steps}, set(plan.left_out))


if __name__ == "__main__":
    unittest.main()
