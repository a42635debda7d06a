"""The tiers of `make verify`, and every attempt at each of them."""

import json
import re
import tomllib
from dataclasses import asdict, dataclass, field
from pathlib import Path

PASSED = "passed"
FAILED = "failed"
INTERRUPTED = "interrupted"
NOT_RUN = "not run"

#: How libtest, steps.py and the conformance harness, tests/machine, tests/fuzz and unittest name a test that has failed.
FAILED_TEST = re.compile(
    r"^(?:\[[^\]]*\] )?(?:test (.+) \.\.\. FAILED|FAILED +[\d.]+ s  (.+)|machine: (\S+) FAILED|(\S+): FAILED; again|FAIL: (test_\S+))",
    re.MULTILINE,
)


@dataclass(frozen=True)
class Attempt:
    result: str
    commit: str
    #: The arguments of make, since a tier's size may change later.
    make: str
    seconds: int
    log: Path

    def save(self) -> None:
        part = self.log.with_suffix(".part")
        part.write_text(json.dumps(asdict(self) | {"log": self.log.name}))
        part.replace(self.log.with_suffix(".json"))

    def failed_tests(self) -> list[str]:
        output = self.log.read_text(errors="replace") if self.log.exists() else ""
        return list(dict.fromkeys("".join(groups) for groups in FAILED_TEST.findall(output)))


@dataclass
class Tier:
    name: str
    make: str
    estimate: int
    shows: str
    optional: bool = False
    #: Oldest first.
    attempts: list[Attempt] = field(default_factory=list)

    @property
    def last(self) -> Attempt | None:
        """The last attempt that ran to its end."""
        return next((attempt for attempt in reversed(self.attempts) if attempt.result != INTERRUPTED), None)

    @property
    def result(self) -> str:
        return self.last.result if self.last else NOT_RUN


def read_tiers(file: Path) -> list[Tier]:
    return [Tier(name, **({"make": name} | fields)) for name, fields in tomllib.loads(file.read_text()).items()]


def read_attempts(folder: Path, tier: str) -> list[Attempt]:
    records = [json.loads(file.read_text()) for file in sorted(folder.glob(f"{tier}.*.json"))]
    return [Attempt(**record | {"log": folder / record["log"]}) for record in records]


def next_log(folder: Path, tier: str) -> Path:
    numbers = [int(file.suffixes[-2][1:]) for file in folder.glob(f"{tier}.*.json")]
    return folder / f"{tier}.{max(numbers, default=0) + 1:03}.log"
