"""A random administrator of a hub. As root: administrator.py FOLDER PLAYER…

PLAYER is the command that plays a script in the federation's lab. SEEDS scripts run, from FIRST on or from a random seed, and JOBS at a time.
One that fails is saved in FOLDER, and so is its shortest form that fails alike, unless REDUCE is 0.
"""

import os
import random
import re
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import draw

Steps = list[str]


def setting(name: str, default: int) -> int:
    return int(os.environ.get(name) or default)


def play(player: list[str], file: Path, steps: Steps) -> list[str]:
    """Returns the violations, and leaves the output beside the script."""
    file.write_text(draw.script(steps))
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


def judge(player: list[str], folder: Path, seed: int) -> bool:
    file = folder / f"{seed}.txt"
    steps = draw.Administrator(seed).steps()
    found = play(player, file, steps)
    print(f"seed {seed}: {'; '.join(found) or 'ok'}", flush=True)
    if not found:
        file.unlink()
        file.with_suffix(".log").unlink()
        return True

    if setting("REDUCE", 1):
        file = folder / f"{seed}-shortest.txt"
        steps = reduce(steps, lambda shorter: found[0] in play(player, file, shorter))
        play(player, file, steps)
    print(f"seed {seed}: {len(steps)} steps; repeat them with make cluster-tests FILTER={file}", flush=True)
    return False


def main(folder: Path, player: list[str]) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    first = setting("FIRST", random.randrange(10**9))
    seeds = range(first, first + setting("SEEDS", 20))

    with ThreadPoolExecutor(setting("JOBS", 3)) as pool:
        passed = sum(pool.map(lambda seed: judge(player, folder, seed), seeds))
    print(f"seeds {seeds[0]} to {seeds[-1]}: {len(seeds) - passed} with a violation")
    sys.exit(passed < len(seeds))


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve(), sys.argv[2:])
