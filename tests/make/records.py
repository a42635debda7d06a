"""The tiers of `make verify`, and every attempt at each of them."""

import json
import re
import tomllib
from dataclasses import asdict, dataclass, field
from pathlib import Path

#: Committed, so that a pass can go on in another clone. One file for each tier, so that tiers can run side by side.
RECORDS = Path("tests/make/records")

PASSED = "passed"
FAILED = "failed"
INTERRUPTED = "interrupted"
NOT_RUN = "not run"

#: How libtest, steps.py and the conformance harness, tests/machine, tests/fuzz and unittest name a test that has failed.
FAILED_TEST = re.compile(
    r"^(?:\[[^\]]*\] )?(?:test (.+) \.\.\. FAILED|FAILED +[\d.]+ s  (?: *[\d.]+ s CPU  )?(.+)|machine: (\S+) FAILED|(\S+): FAILED; again|FAIL: (test_\S+))",
    re.MULTILINE,
)


@dataclass(frozen=True)
class Attempt:
    result: str
    commit: str
    #: The arguments of make, since a tier's size may change later.
    make: str
    seconds: int = 0
    failed_tests: list[str] = field(default_factory=list)


@dataclass
class Tier:
    name: str
    make: str
    estimate: int
    shows: str
    usage: str = ""
    optional: bool = False
    #: Oldest first.
    attempts: list[Attempt] = field(default_factory=list)
    #: The commits of this branch. An attempt on another one gives no result, but its failures are still reported.
    history: frozenset[str] = frozenset()

    @property
    def last(self) -> Attempt | None:
        """The last attempt that ran to its end."""
        finished = (attempt for attempt in reversed(self.attempts) if attempt.result != INTERRUPTED)
        return next((attempt for attempt in finished if attempt.commit in self.history), None)

    @property
    def is_benchmark(self) -> bool:
        """It succeeds by running to its end, which proves nothing."""
        return self.name.startswith("bench")

    @property
    def result(self) -> str:
        return self.last.result if self.last else NOT_RUN


def read_tiers(file: Path) -> list[Tier]:
    return [Tier(name, **({"make": name} | fields)) for name, fields in tomllib.loads(file.read_text()).items()]


def read_attempts(tier: str, version: str) -> list[Attempt]:
    file = RECORDS / f"{tier}.json"
    record = json.loads(file.read_text()) if file.exists() else {}
    return [Attempt(**fields) for fields in record["attempts"]] if record.get("version") == version else []


def save_attempts(tier: Tier, version: str) -> None:
    record = {"version": version, "attempts": [asdict(attempt) for attempt in tier.attempts]}
    RECORDS.mkdir(parents=True, exist_ok=True)

    part = RECORDS / f"{tier.name}.part"
    part.write_text(json.dumps(record, indent=2) + "\n")
    part.replace(part.with_suffix(".json"))


def failed_tests(log: Path) -> list[str]:
    output = log.read_text(errors="replace") if log.exists() else ""
    return list(dict.fromkeys("".join(groups) for groups in FAILED_TEST.findall(output)))
