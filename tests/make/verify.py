"""Runs the tiers of `make verify`, records each attempt in tests/make/records, and writes docs/verification.md.

    verify.py TIERS-FILE

A result counts for the same version on every later commit. So a run resumes after an interruption, and after a fix it repeats
only the tiers that failed, and `test`. TIERS='A B' in the environment runs only these, failed ones also without a fix;
TIERS=all includes the optional ones; AGAIN=1 repeats the passed ones too. The exit status is 0 if all selected tiers passed.
"""

import os
import shlex
import signal
import subprocess
import sys
import time
import tomllib
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import report
from records import (
    FAILED,
    INTERRUPTED,
    PASSED,
    RECORDS,
    Attempt,
    Tier,
    failed_tests,
    read_attempts,
    read_tiers,
    save_attempts,
)

PAGE = Path("docs/verification.md")
#: Tiers rewrite these, which changes no program.
GENERATED = ("docs/compatibility.md", "docs/conformance.md", "docs/e2e.md", str(PAGE), str(RECORDS))
SOURCES = ("--", ".", *(f":!{path}" for path in GENERATED))
#: The tier that guards every fix.
AFTER_EVERY_CHANGE = "test"


def git(*words: str) -> str:
    return subprocess.check_output(["git", *words], text=True).rstrip()


def clean_commit() -> str | None:
    return None if git("status", "--porcelain", *SOURCES) else git("rev-parse", "HEAD")


def last_log(tier: Tier, folder: Path) -> Path:
    return folder / f"{tier.name}.{len(tier.attempts):03}.log"


def load(tiers: Sequence[Tier], version: str, folder: Path) -> None:
    history = frozenset(git("rev-list", "HEAD").split())
    for tier in tiers:
        tier.history = history
        tier.attempts = read_attempts(tier.name, version)

        # A run that was killed could not record the tests that had failed by then.
        if tier.attempts and tier.attempts[-1].result == INTERRUPTED and (failed := failed_tests(last_log(tier, folder))):
            tier.attempts[-1] = replace(tier.attempts[-1], failed_tests=failed)


def is_due(tier: Tier, named: bool) -> bool:
    if tier.last is None:
        return True

    changed = bool(git("diff", "--name-only", tier.last.commit, "HEAD", *SOURCES))
    if tier.result == FAILED:
        return named or changed
    return changed and tier.name == AFTER_EVERY_CHANGE


def run(tier: Tier, version: str, folder: Path, commit: str) -> str | None:
    """Returns why no further tier may run, if so."""
    command = ["make", "--no-print-directory", "OPTIMISED=1", *shlex.split(tier.make)]
    if tier.attempts and tier.attempts[-1].result != PASSED:
        command.append("RESUME=1")

    # Saved first, so that the failures in its log are reported even if this process is killed.
    tier.attempts.append(Attempt(INTERRUPTED, commit, tier.make))
    save_attempts(tier, version)
    log = last_log(tier, folder)

    print(f"verify: {tier.name}, estimated at {tier.estimate} minutes, with its output in {log}", flush=True)
    began = time.monotonic()
    with log.open("w") as output, subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output) as make:
        # Otherwise a resumed run would start a second copy of the tier.
        signal.signal(signal.SIGTERM, lambda *_: make.terminate())
        try:
            status = make.wait()
        except KeyboardInterrupt:
            # The terminal has interrupted the tier too; leaving the block awaits its cleanup.
            status = -1
    signal.signal(signal.SIGTERM, signal.SIG_DFL)

    result = FAILED if status else PASSED
    stopped = None
    if status < 0:
        stopped = f"{tier.name} was interrupted"
    elif clean_commit() != commit:
        stopped = f"the clone changed while {tier.name} ran (see `git status`), so its result is not recorded"

    seconds = round(time.monotonic() - began)
    tier.attempts[-1] = Attempt(INTERRUPTED if stopped else result, commit, tier.make, seconds, failed_tests(log) if status else [])
    save_attempts(tier, version)
    return stopped


def print_table(tiers: Sequence[Tier], folder: Path) -> None:
    width = max(len("tier"), *(len(tier.name) for tier in tiers))
    print(f"\n{'tier':{width}}  result   commit    minutes  estimate")
    for tier in tiers:
        commit = tier.last.commit[:8] if tier.last else "-"
        minutes = f"{tier.last.seconds / 60:.1f}" if tier.last else "-"
        print(f"{tier.name:{width}}  {tier.result:7}  {commit:8}  {minutes:>7}  {tier.estimate:8}")
    print(f"{report.summary(tiers)}; logs are in {folder}")


def main(tiers: Sequence[Tier]) -> int:
    by_name = {tier.name: tier for tier in tiers}
    named = list(dict.fromkeys(os.environ.get("TIERS", "").replace(",", " ").split()))
    if named == ["all"]:
        named = list(by_name)
    if unknown := [name for name in named if name not in by_name]:
        sys.exit(f"verify: unknown tier {unknown[0]!r}; the tiers are: {' '.join(by_name)}")
    if not (commit := clean_commit()):
        sys.exit("verify: results are recorded by commit, so commit or stash your changes first")

    version = tomllib.loads(Path("Cargo.toml").read_text())["workspace"]["package"]["version"]
    cache = os.environ.get("QUORATE_CACHE") or Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "quorate")
    folder = Path(cache, "verify", version)
    folder.mkdir(parents=True, exist_ok=True)
    load(tiers, version, folder)

    selected = [by_name[name] for name in named] or [tier for tier in tiers if not tier.optional]
    pending = [tier for tier in selected if os.environ.get("AGAIN") or is_due(tier, bool(named))]
    stopped = next(filter(None, (run(tier, version, folder, commit) for tier in pending)), None)

    # Another run may have recorded other tiers meanwhile.
    load(tiers, version, folder)
    PAGE.write_text(report.page(version, tiers))
    print_table([tier for tier in tiers if tier.last or not tier.optional], folder)
    if stopped:
        sys.exit(f"verify: {stopped}")
    return 0 if all(tier.result == PASSED for tier in selected) else 1


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    sys.exit(main(read_tiers(Path(sys.argv[1]))))
