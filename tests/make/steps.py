"""Runs what `make test` has compiled, overlapping the steps that can share the machine, and prints the time of each.

    steps.py test MESSAGES                  every step
    steps.py cluster-tests MESSAGES [WORD...]   the cluster tests, or those that the words select

MESSAGES is the JSON output of `cargo test --no-run`. The test programs are started directly, because cargo would wait for
the lock that Clippy holds. QUORATE_SIDE_BY_SIDE=1 runs one cluster at a time.
"""

import json
import os
import re
import signal
import subprocess
import sys
import threading
import time
from collections import Counter, deque
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import IO

#: Steps that run at once. A cluster test keeps most of a core busy, and CI has two.
SIDE_BY_SIDE = 2
#: The exit status of a harness whose filter selects no test (tests/src/runner.rs).
NO_MATCH = 3
#: A process that a step has leaked may keep its output open.
OUTPUT_SECONDS = 5
#: Of a failed step, repeated after the table: whoever sees only the end of a log still learns the cause.
LAST_LINES = 25
#: Not worth repeating: blank lines, tests that passed, and the frames of backtraces.
NOISE = re.compile(r"^$|\.\.\. ok$|^ +(\d+: |at )")
HARNESSES = ("api_clients", "clients", "cluster", "federation")
#: Targets of the Makefile.
NEED_ROOT = ("chaos-short", "scenarios-short", "zone-loss")
IGNORED = re.compile(r"^test .* \.\.\. ignored(?:, | \()([^)]*)")


@dataclass
class Step:
    name: str
    command: list[str]
    folder: Path = Path()


@dataclass
class Result:
    name: str
    status: int
    seconds: float
    last_lines: Sequence[str] = ()


@dataclass
class Plan:
    #: One at a time: these load the CPU or assert timing.
    unit: list[Step] = field(default_factory=list)
    apart: list[Step] = field(default_factory=list)
    #: Side by side, in this order: these mostly wait, with generous deadlines.
    shared: list[Step] = field(default_factory=list)
    #: At idle priority from the start.
    linters: list[Step] = field(default_factory=list)
    #: Beside the shared steps, at low priority. At idle priority a seed would miss its limit in real time.
    simulations: list[Step] = field(default_factory=list)


def raise_priority(process: int) -> None:
    """Of every thread of a process and its descendants, any of which may exit meanwhile."""
    with suppress(OSError):
        for thread in Path(f"/proc/{process}/task").iterdir():
            with suppress(OSError):
                os.sched_setscheduler(int(thread.name), os.SCHED_OTHER, os.sched_param(0))
                for child in (thread / "children").read_text().split():
                    raise_priority(int(child))


class Runner:
    def __init__(self) -> None:
        self.results: list[Result] = []
        #: The reason of each ignored test.
        self.ignored: list[str] = []
        self.interrupted = False
        self._running: set[subprocess.Popen[bytes]] = set()
        self._idle_is_over = False
        self._starting = threading.RLock()

    def interrupt(self, number: int, _frame: object) -> None:
        """Starts nothing more. The terminal has sent SIGINT to the steps too, and they clean up before they exit."""
        self.interrupted = True
        for process in list(self._running) if number != signal.SIGINT else []:
            process.terminate()

    def run(self, step: Step, idle: bool = False) -> None:
        began = time.monotonic()
        with self._starting:
            if self.interrupted:
                return
            process = subprocess.Popen(
                ["chrt", "--idle", "0", *step.command] if idle and not self._idle_is_over else step.command,
                cwd=step.folder,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
            )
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
        status = process.wait()
        self._running.discard(process)
        reader.join(OUTPUT_SECONDS)
        self.results.append(Result(step.name, status, time.monotonic() - began, last_lines.copy()))

    def run_each(self, steps: Sequence[Step], idle: bool = False) -> None:
        for step in steps:
            self.run(step, idle)

    def execute(self, plan: Plan, side_by_side: int) -> None:
        with ThreadPoolExecutor(2) as background:
            linters = background.submit(self.run_each, plan.linters, idle=True)
            self.run_each([*plan.unit, *plan.apart])
            niced = [replace(step, command=["nice", "-n", "7", *step.command]) for step in plan.simulations]
            simulations = background.submit(self.run_each, niced)
            with ThreadPoolExecutor(side_by_side) as lanes:
                list(lanes.map(self.run, plan.shared))
            # Otherwise any other load on the machine could hold up the rest for ever.
            with self._starting:
                self._idle_is_over = True
                for process in list(self._running):
                    raise_priority(process.pid)
        simulations.result()
        linters.result()


def programs(messages: Path, flags: Sequence[str]) -> dict[str, Step]:
    """Each test program, by package and target."""
    found = {}
    for message in map(json.loads, messages.read_text().splitlines()):
        if message.get("executable") and message["profile"]["test"]:
            folder, target = Path(message["manifest_path"]).parent, message["target"]
            kind = target["kind"][0]
            name = {"test": target["name"], "bin": f"bin {target['name']}"}.get(kind, kind)
            name = f"{os.path.relpath(folder)} {name}"
            found[name] = Step(name, [message["executable"], *flags], folder)
    return dict(sorted(found.items()))


def make(target: str) -> Step:
    done = [f"--assume-old={name}" for name in ("root", "setup", "format", "programs")]
    return Step(target, ["make", "--no-print-directory", *done, target])


def plan_of(goal: str, compiled: dict[str, Step], words: list[str], root: bool = True) -> Plan:
    def part(harness: str, *arguments: str) -> Step:
        step = compiled[f"tests {harness}"]
        return Step(" ".join([harness, *arguments]), [*step.command, *arguments], step.folder)

    if words:
        return Plan(apart=[replace(part(harness, *words), name=harness) for harness in HARNESSES])
    # The federation harness runs three labs at once by itself.
    plan = Plan(apart=[part("cluster", "--apart"), part("demo"), part("federation")])
    plan.shared = [part("api_clients", "--skip=one member"), part("api_clients", "one member")]
    plan.shared += [part("clients"), part("cluster", "--shared")]
    if goal == "test":
        plan.unit = [step for name, step in compiled.items() if name.removeprefix("tests ") not in (*HARNESSES, "demo")]
        plan.apart += [make("chaos-short"), make("scenarios-short")]
        # At idle priority, the downloads of lint-scripts would time out.
        plan.shared += [make("zone-loss"), make("lint-scripts")]
        plan.linters = [make("clippy")]
        plan.simulations = [make("simulation"), make("simulation-control-plane")]
    if not root:
        plan.apart = [step for step in plan.apart if step.name not in NEED_ROOT]
        plan.shared = [step for step in plan.shared if step.name not in NEED_ROOT]
    return plan


def conclude(results: Sequence[Result], filtered: bool, seconds: float) -> bool:
    ran = [result for result in results if not (filtered and result.status == NO_MATCH)]
    print()
    for result in ran:
        print(f"{'FAILED' if result.status else 'ok':6} {result.seconds:7.1f} s  {result.name}")
    failures = [result for result in ran if result.status]
    for result in failures:
        print(f"\n{result.name} exited with status {result.status}; its last lines:", *result.last_lines, sep="\n    ")
    failed = len(failures)
    print(f"{len(ran) - failed} steps passed, {failed} failed, in {seconds:.0f} s" if ran else "no test has such a name")
    return bool(ran) and not failed


def left_out(reasons: Sequence[str]) -> str:
    tests = [f"{count} tests ({reason})" for reason, count in sorted(Counter(reasons).items())]
    return f"left out: {', '.join([*tests, *NEED_ROOT])}; run make test as root for all of it"


def main() -> int:
    if len(sys.argv) < 3 or sys.argv[1] not in ("test", "cluster-tests"):
        sys.exit(__doc__)
    goal, messages, *words = sys.argv[1:]
    side_by_side = os.environ.get("QUORATE_SIDE_BY_SIDE") or str(SIDE_BY_SIDE)
    if not side_by_side.isdecimal() or int(side_by_side) < 1:
        sys.exit(f"QUORATE_SIDE_BY_SIDE={side_by_side}: expected a positive number")
    began, runner = time.monotonic(), Runner()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, runner.interrupt)
    root = os.geteuid() == 0
    compiled = programs(Path(messages), ["--include-ignored"] if root else [])
    runner.execute(plan_of(goal, compiled, words, root), int(side_by_side))
    passed = conclude(runner.results, bool(words), time.monotonic() - began)
    if not root:
        print(left_out(runner.ignored))
    if runner.interrupted:
        print("interrupted: the other steps were not run")
    return 0 if passed and not runner.interrupted else 1


if __name__ == "__main__":
    sys.exit(main())
