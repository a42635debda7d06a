"""A random administrator. As root: administrator.py hub|cluster FOLDER PLAYER…

PLAYER is the command that plays a script of that subject. SEEDS scripts run, from FIRST on or from a random seed, and JOBS at a time.
One that fails is saved in FOLDER, and so is its shortest form that fails alike, unless REDUCE is 0.
Players append the outcome of each command that they did not kill to the file that ADMINISTRATOR_OUTCOMES names.
"""

import os
import random
import re
import shlex
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import ModuleType

import cluster_draw
import hub_draw
import outcomes
from harness.commands import setting

Steps = list[str]
SUBJECTS: dict[str, ModuleType] = {"hub": hub_draw, "cluster": cluster_draw}
FIRST, SEEDS, JOBS = setting("FIRST", random.randrange(10**9), least=0), setting("SEEDS", 20), setting("JOBS", 3)
REDUCES = setting("REDUCE", 1, least=0)
#: Any command may fail, but one that fails this often and never succeeds has not been judged.
ENOUGH_ATTEMPTS = 10

interrupted = threading.Event()


def play(player: list[str], file: Path, script: str) -> list[str]:
    """Returns the violations, and leaves the output beside the script."""
    file.write_text(script)
    ended = subprocess.run([*player, file], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    file.with_suffix(".log").write_text(ended.stdout)

    if interrupted.is_set():
        raise KeyboardInterrupt
    if ended.returncode == 0:
        return []
    return re.findall(r"^VIOLATION (.*)", ended.stdout, re.MULTILINE) or ["the script broke off"]


def reduce(steps: Steps, fails: Callable[[Steps], bool]) -> Steps:
    """Leaves out halves, then quarters and so on, until no single step can go."""
    size = max(len(steps) // 2, 1)
    while True:
        count = len(steps)
        for start in reversed(range(0, count, size)):
            shorter = steps[:start] + steps[start + size :]
            if fails(shorter):
                steps = shorter

        if size == 1 and len(steps) == count:
            return steps
        size = max(size // 2, 1)


def judge(subject: ModuleType, player: list[str], folder: Path, seed: int) -> bool:
    file = folder / f"{seed}.txt"
    steps = subject.steps(seed)
    found = play(player, file, subject.script(steps))
    print(f"seed {seed}: {'; '.join(found) or 'ok'}", flush=True)
    if not found:
        file.unlink()
        file.with_suffix(".log").unlink()
        return True

    if REDUCES:
        shortest = folder / f"{seed}-shortest.txt"

        def fails_alike(shorter: Steps) -> bool:
            return found[0] in play(player, shortest, subject.script(shorter))

        if fails_alike(steps) and fails_alike(reduced := reduce(steps, fails_alike)):
            file, steps = shortest, reduced
        else:
            print(f"seed {seed}: the failure does not recur in every run, so it is not reduced", flush=True)

    print(f"seed {seed}: {len(steps)} steps, whose output is in {file.with_suffix('.log')}; repeat them with {shlex.join([*player, str(file)])}", flush=True)
    return False


def summary(lines: list[str]) -> tuple[str, list[str]]:
    """Of lines `STATUS COMMAND`: how often each command has succeeded, and those that never did."""
    pairs = [line.split(" ", 1) for line in lines]
    attempts = Counter(command for _, command in pairs)
    successes = Counter(command for status, command in pairs if status == "0")

    text = ", ".join(f"{command} {successes[command]} of {count}" for command, count in sorted(attempts.items()))
    return text, [command for command, count in attempts.items() if count >= ENOUGH_ATTEMPTS and not successes[command]]


def main(subject: ModuleType, folder: Path, player: list[str]) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    seeds = range(FIRST, FIRST + SEEDS)
    reported = folder / f"outcomes-{FIRST}.txt"
    reported.write_text("")
    os.environ[outcomes.VARIABLE] = str(reported)
    print(f"seeds {seeds[0]} to {seeds[-1]}; each takes a few minutes", flush=True)

    with ThreadPoolExecutor(JOBS) as pool:
        try:
            passed = sum(pool.map(lambda seed: judge(subject, player, folder, seed), seeds))
        except KeyboardInterrupt:
            interrupted.set()
            sys.exit("interrupted; the running scripts are cleaning up")

    text, failing = summary(reported.read_text().splitlines())
    print(f"commands that succeeded: {text or 'none'}\nseeds {seeds[0]} to {seeds[-1]}: {len(seeds) - passed} with a violation")
    if not text:
        sys.exit(f"the player has reported no command to ${outcomes.VARIABLE}")
    sys.exit(f"never succeeded: {', '.join(failing)}" if failing else passed < len(seeds))


if __name__ == "__main__":
    main(SUBJECTS[sys.argv[1]], Path(sys.argv[2]).resolve(), sys.argv[3:])
