"""A random administrator. As root: administrator.py hub|cluster FOLDER PLAYER…

PLAYER is the command that plays a script of that subject. SEEDS scripts run, from FIRST on or from a random seed, and JOBS at a time.
One that fails is saved in FOLDER, and so is its shortest form that fails alike, unless REDUCE is 0.
"""

import os
import random
import re
import shlex
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import ModuleType

import cluster_draw
import hub_draw

Steps = list[str]
SUBJECTS: dict[str, ModuleType] = {"hub": hub_draw, "cluster": cluster_draw}


def setting(name: str, default: int) -> int:
    return int(os.environ.get(name) or default)


def play(player: list[str], file: Path, script: str) -> list[str]:
    """Returns the violations, and leaves the output beside the script."""
    file.write_text(script)
    ended = subprocess.run([*player, file], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    file.with_suffix(".log").write_text(ended.stdout)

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

    if setting("REDUCE", 1):
        file = folder / f"{seed}-shortest.txt"
        steps = reduce(steps, lambda shorter: found[0] in play(player, file, subject.script(shorter)))
        play(player, file, subject.script(steps))
    print(f"seed {seed}: {len(steps)} steps; repeat them with {shlex.join([*player, str(file)])}", flush=True)
    return False


def main(subject: ModuleType, folder: Path, player: list[str]) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    first = setting("FIRST", random.randrange(10**9))
    seeds = range(first, first + setting("SEEDS", 20))

    with ThreadPoolExecutor(setting("JOBS", 3)) as pool:
        passed = sum(pool.map(lambda seed: judge(subject, player, folder, seed), seeds))
    print(f"seeds {seeds[0]} to {seeds[-1]}: {len(seeds) - passed} with a violation")
    sys.exit(passed < len(seeds))


if __name__ == "__main__":
    main(SUBJECTS[sys.argv[1]], Path(sys.argv[2]).resolve(), sys.argv[3:])
