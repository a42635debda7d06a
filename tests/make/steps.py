"""Runs what `make test` has compiled, overlapping the steps that can share the machine, and prints the time of each.

    steps.py test MESSAGES                  every step
    steps.py cluster-tests MESSAGES [WORD...]   the cluster tests, or those that the words select

MESSAGES is the JSON output of `cargo test --no-run`, and QUORATE_BIN names the `quorate` beside which the other programs are.
The test programs are started directly, because cargo would wait for its lock. plan.py has the steps.
QUORATE_SIDE_BY_SIDE=N runs at most N steps at once.
"""

import os
import re
import signal
import subprocess
import sys
import threading
import time
from collections import Counter, deque
from collections.abc import Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import IO

from plan import PATIENT, Plan, Step, compiled_tests, plan_of

#: The exit status of a harness whose filter selects no test (tests/src/runner.rs).
NO_MATCH = 3
#: What a shell reports for a command that it cannot start.
NOT_STARTED = 127
#: A process that a step has leaked may keep its output open.
OUTPUT_SECONDS = 5
#: Of a failed step, repeated after the table: whoever sees only the end of a log still learns the cause.
LAST_LINES = 25
#: Not worth repeating: blank lines, tests that passed, and the frames of backtraces.
NOISE = re.compile(r"^$|\.\.\. ok$|^ +(\d+: |at )")
#: At idle priority, a seed would miss its limit in real time.
LOW_PRIORITY = ("nice", "-n", "7")
IGNORED = re.compile(r"^test .* \.\.\. ignored(?:, | \()([^)]*)")


@dataclass
class Result:
    name: str
    status: int
    seconds: float = 0
    #: Of the step and the descendants that were waited for, which leaves out containers.
    cpu_seconds: float = 0
    last_lines: Sequence[str] = ()


def wait_for(process: subprocess.Popen[bytes]) -> tuple[int, float]:
    """Its exit status and CPU seconds."""
    _, status, usage = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    return process.returncode, usage.ru_utime + usage.ru_stime


class Runner:
    def __init__(self) -> None:
        self.results: list[Result] = []
        #: The reason of each ignored test.
        self.ignored: list[str] = []
        self.interrupted = False
        self._running: set[subprocess.Popen[bytes]] = set()
        self._starting = threading.RLock()

    def interrupt(self, number: int, _frame: object) -> None:
        """Starts nothing more. The terminal has sent SIGINT to the steps too, and they clean up before they exit."""
        self.interrupted = True
        for process in list(self._running) if number != signal.SIGINT else []:
            # `terminate` would reap a process that has just exited, and `wait_for` would miss it.
            with suppress(ProcessLookupError):
                os.kill(process.pid, signal.SIGTERM)

    def run(self, step: Step) -> None:
        began = time.monotonic()
        with self._starting:
            if self.interrupted:
                return
            try:
                process = subprocess.Popen(step.command, cwd=step.folder, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
            except OSError as error:
                self.results.append(Result(step.name, NOT_STARTED, last_lines=[str(error)]))
                return
            self._running.add(process)

        last_lines: deque[str] = deque(maxlen=LAST_LINES)

        def forward(output: IO[bytes]) -> None:
            with output:
                for line in output:
                    text = line.decode(errors="replace").rstrip()
                    print(f"[{step.name}] {text}\n", end="", flush=True)
                    self.ignored.extend(IGNORED.findall(text))
                    if not NOISE.search(text):
                        last_lines.append(text)

        reader = threading.Thread(target=forward, args=[process.stdout], daemon=True)
        reader.start()
        status, cpu_seconds = wait_for(process)
        self._running.discard(process)
        reader.join(OUTPUT_SECONDS)
        self.results.append(Result(step.name, status, time.monotonic() - began, cpu_seconds, last_lines.copy()))

    def run_at_low_priority(self, steps: Sequence[Step]) -> None:
        for step in steps:
            self.run(replace(step, command=[*LOW_PRIORITY, *step.command]))

    def execute(self, plan: Plan, side_by_side: int) -> None:
        """Starts the steps in their order, each as soon as it and all that are running tolerate one more."""
        with ThreadPoolExecutor(side_by_side + 1) as threads:
            simulations = threads.submit(self.run_at_low_priority, plan.simulations)

            running: dict[Future[None], Step] = {}
            for step in plan.steps:
                while len(running) >= min(side_by_side, step.company, *(other.company for other in running.values())):
                    for finished in wait(running, return_when=FIRST_COMPLETED).done:
                        finished.result()
                        del running[finished]
                running[threads.submit(self.run, step)] = step

            for future in [*running, simulations]:
                future.result()


def conclude(results: Sequence[Result], filtered: bool, seconds: float, notes: Sequence[str] = ()) -> bool:
    ran = [result for result in results if not (filtered and result.status == NO_MATCH)]
    print()
    for result in ran:
        print(f"{'FAILED' if result.status else 'ok':6} {result.seconds:7.1f} s  {result.cpu_seconds:6.1f} s CPU  {result.name}")
    cpu_seconds = sum(result.cpu_seconds for result in ran)
    print(f"total  {seconds:7.1f} s  {cpu_seconds:6.1f} s CPU" if ran else "no test has such a name")

    failures = [result for result in ran if result.status]
    for result in failures:
        print(f"\n{result.name} exited with status {result.status}; its last lines:", *result.last_lines, sep="\n    ")

    print(*notes, f"{len(ran) - len(failures)} passed, {len(failures)} failed", sep="\n")
    return bool(ran) and not failures


def left_out(reasons: Sequence[str], steps: Sequence[str]) -> str:
    tests = [f"{count} tests ({reason})" for reason, count in sorted(Counter(reasons).items())]
    return f"left out: {', '.join([*tests, *steps])}; run make test as root for all of it"


def main() -> int:
    if len(sys.argv) < 3 or sys.argv[1] not in ("test", "cluster-tests") or "QUORATE_BIN" not in os.environ:
        sys.exit(__doc__)
    goal, messages, *words = sys.argv[1:]
    side_by_side = os.environ.get("QUORATE_SIDE_BY_SIDE") or str(PATIENT)
    if not side_by_side.isdecimal() or int(side_by_side) < 1:
        sys.exit(f"QUORATE_SIDE_BY_SIDE={side_by_side}: expected a positive number")
    began, runner = time.monotonic(), Runner()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, runner.interrupt)

    root = os.geteuid() == 0
    compiled = compiled_tests(Path(messages), ["--include-ignored"] if root else [])
    plan = plan_of(goal, compiled, Path(os.environ["QUORATE_BIN"]).parent, words, root)
    runner.execute(plan, int(side_by_side))

    notes = [] if root else [left_out(runner.ignored, plan.left_out)]
    if runner.interrupted:
        notes.append("interrupted: the other steps were not run")
    passed = conclude(runner.results, bool(words), time.monotonic() - began, notes)
    return 0 if passed and not runner.interrupted else 1


if __name__ == "__main__":
    sys.exit(main())
