"""Runs the tiers of `make verify` on the commit that is checked out, and records each result outside the clone.

    verify.py TIER...      each a make target

A tier that has a result for this commit is not run again, so an interrupted run resumes. TIERS='A B' in the environment
runs only these, failed ones again; AGAIN=1 repeats the passed ones too. The exit status is 0 if all selected tiers passed.
"""

import json
import os
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

#: Tiers rewrite these, which changes no program.
GENERATED = ("docs/compatibility.md", "docs/conformance.md", "docs/e2e.md")
PASSED, FAILED, NOT_RUN = "passed", "failed", "not run"


def git(*words: str) -> str:
    return subprocess.check_output(["git", *words], text=True).rstrip()


def clean_commit() -> str | None:
    changed = git("status", "--porcelain", "--", ".", *(f":!{path}" for path in GENERATED))
    return None if changed else git("rev-parse", "HEAD")


def recorded(records: Path, tier: str) -> tuple[str, float]:
    file = records / f"{tier}.json"
    if not file.exists():
        return NOT_RUN, 0
    record = json.loads(file.read_text())
    return record["result"], record["seconds"]


def run(records: Path, tier: str, commit: str) -> str | None:
    """Returns why no further tier may run, if so."""
    record, log, began = records / f"{tier}.json", records / f"{tier}.log", time.monotonic()
    record.unlink(missing_ok=True)
    print(f"verify: {tier}, with its output in {log}", flush=True)
    command = ["make", "--no-print-directory", "OPTIMISED=1", "PEER=1", tier]
    with log.open("w") as output, subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output) as make:
        try:
            status = make.wait()
        except KeyboardInterrupt:
            # The terminal has interrupted the tier too; leaving the block awaits its cleanup.
            status = -1
    if status < 0:
        return f"{tier} was interrupted"
    if clean_commit() != commit:
        return f"the clone changed while {tier} ran (see `git status`), so its result is not recorded"
    part = record.with_suffix(".part")
    part.write_text(json.dumps({"result": FAILED if status else PASSED, "seconds": round(time.monotonic() - began)}))
    part.replace(record)
    return None


def print_table(records: Path, tiers: Sequence[str]) -> None:
    results = {tier: recorded(records, tier) for tier in tiers}
    width = max(map(len, ["tier", *tiers]))
    print(f"\n{'tier':{width}}  result   minutes")
    for tier, (result, seconds) in results.items():
        print(f"{tier:{width}}  {result:7}  {'-' if result == NOT_RUN else f'{seconds / 60:.1f}':>7}")
    counts = (f"{[result for result, _ in results.values()].count(kind)} {kind}" for kind in (PASSED, FAILED, NOT_RUN))
    print(f"{', '.join(counts)}; logs are in {records}")


def main(tiers: Sequence[str]) -> int:
    named = os.environ.get("TIERS", "").replace(",", " ").split()
    if unknown := [tier for tier in named if tier not in tiers]:
        sys.exit(f"verify: unknown tier {unknown[0]!r}; the tiers are: {' '.join(tiers)}")
    if not (commit := clean_commit()):
        sys.exit("verify: results are recorded by commit, so commit or stash your changes first")
    cache = os.environ.get("QUORATE_CACHE") or Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "quorate")
    records = Path(cache, "verify", commit)
    records.mkdir(parents=True, exist_ok=True)
    kept = () if os.environ.get("AGAIN") else (PASSED,) if named else (PASSED, FAILED)
    pending = [tier for tier in named or tiers if recorded(records, tier)[0] not in kept]
    stopped = next(filter(None, (run(records, tier, commit) for tier in pending)), None)
    print_table(records, tiers)
    if stopped:
        sys.exit(f"verify: {stopped}")
    return 0 if all(recorded(records, tier)[0] == PASSED for tier in named or tiers) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
