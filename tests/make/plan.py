"""The steps of `make test`: what each runs, how much company it tolerates, and their order."""

import json
import os
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

# How many steps may run at once while a step runs, itself included.
#: It asserts that a failover takes less than a second, or that writes within one are merged.
ALONE = 1
#: It has bounds of a few seconds, measures load, or keeps both cores busy by itself.
PAIRED = 2
#: It mostly waits, but under leases or load that a long stall would break.
WATCHFUL = 3
#: It mostly waits, with generous deadlines.
PATIENT = 4

HARNESSES = ("api_clients", "clients", "cluster", "federation")
#: From this many seeds on, the simulation fails unless every kind of fault has hit.
STORE_SEEDS = 200
CONTROL_PLANE_SEEDS = 10
#: How the names of the longest steps begin. Among steps that tolerate the same company they start first, in this order.
LONGEST = (
    "store-faults-short",
    "scenarios-short",
    "cluster --apart",
    "cli it",
    "raft-store it",
    "node containerd",
    "node it",
    "apiserver it",
    "node simulated",
    "zone-loss",
    "federation services",
    "federation at-most-one: ",
    "federation divided",
    "federation charts",
    "federation guarantees",
    "cluster --shared",
    "api_clients",
    "backup-short",
    "clients",
)


@dataclass(frozen=True)
class Step:
    name: str
    command: list[str]
    folder: Path = Path()
    company: int = PAIRED
    #: Test programs do not set it: they report what they ignore.
    needs_root: bool = False


@dataclass
class Plan:
    #: In the order in which they start.
    steps: list[Step] = field(default_factory=list)
    #: One after the other, beside the steps and at low priority: they only compute, in simulated time.
    simulations: list[Step] = field(default_factory=list)
    #: The names of the steps that need root, if the user is another.
    left_out: list[str] = field(default_factory=list)


def compiled_tests(messages: Path, flags: Sequence[str]) -> dict[str, Step]:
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


def with_words(step: Step, label: str, words: Sequence[str]) -> Step:
    return replace(step, name=f"{step.name} {label}", command=[*step.command, *words])


def shards(step: Step, *groups: Sequence[str]) -> list[Step]:
    """A step for the tests that each group of words selects, and one for the rest, so that each test runs once."""
    found: list[Step] = []
    skipped: list[str] = []
    for words in groups:
        found.append(with_words(step, " ".join(words), [*words, *skipped]))
        skipped += [f"--skip={word}" for word in words]

    return [*found, with_words(step, "(the rest)", skipped)]


def each_test(step: Step) -> list[Step]:
    """A step for each test of a harness whose tests share no cluster."""
    listing = subprocess.run([*step.command, "--list"], cwd=step.folder, stdout=subprocess.PIPE, text=True, check=True).stdout
    names = [line.removesuffix(": test") for line in listing.splitlines() if line.endswith(": test")]
    if not names:
        sys.exit(f"{step.name} lists no test")

    return [with_words(step, name, ["--exact", name]) for name in names]


def cluster_steps(harnesses: dict[str, Step]) -> list[Step]:
    def part(harness: str, company: int) -> Step:
        name, *flags = harness.split()
        step = harnesses[name]
        return replace(step, name=harness, command=[*step.command, *flags], company=company)

    autoscaler, failovers = shards(part("cluster --apart", ALONE), ["hpa.yaml"])
    return [
        failovers,
        replace(autoscaler, company=PAIRED),
        *each_test(part("federation", WATCHFUL)),
        *shards(part("api_clients", PATIENT), ["kubectl"], ["scheduling:"]),
        *shards(part("cluster --shared", PATIENT), ["volumes:"], ["network:", "workloads:", "probes,"]),
        part("clients", PATIENT),
    ]


def script_steps(programs: Path) -> list[Step]:
    def as_root(name: str, company: int, *command: str | Path) -> Step:
        return Step(name, [str(word) for word in command], company=company, needs_root=True)

    python = ["python3", "-B"]
    zones = [str(programs / "quorate-cluster"), "--nodes", "3", "--zones-apart", "20", "--member-flags=--zone-failover", "--"]
    return [
        as_root("store-faults-short", PAIRED, programs / "quorate-rigs", "run", "--minutes", "0.75"),
        as_root("scenarios-short", PAIRED, *python, "tests/chaos/short.py", programs),
        as_root("operator-short", PATIENT, *python, "tests/chaos/operators.py", programs, "local_webhook"),
        as_root("zone-loss", WATCHFUL, *zones, *python, "tests/zone_loss.py", programs / "quorate"),
        as_root("backup-short", PATIENT, "tests/backup/short", programs),
        as_root("network-short", WATCHFUL, "tests/network/short", programs),
        Step("request-budget", ["make", "--no-print-directory", "--assume-old=programs", "request-budget"], company=ALONE),
        Step("script-tests", ["make", "--no-print-directory", "script-tests"], company=PATIENT),
    ]


def simulations(programs: Path) -> list[Step]:
    """The control plane's is first: its long seeds have a limit in real time, and the first steps leave most CPU."""
    rigs = str(programs / "quorate-rigs")
    return [
        Step("simulation-control-plane", [rigs, "control-plane", "simulate", "--seeds", str(CONTROL_PLANE_SEEDS)]),
        Step("simulation", [rigs, "simulate", "--seeds", str(STORE_SEEDS)]),
    ]


def start_order(step: Step) -> tuple[int, int]:
    ranks = (rank for rank, beginning in enumerate(LONGEST) if step.name.startswith(beginning))
    return step.company, next(ranks, len(LONGEST))


def plan_of(goal: str, compiled: dict[str, Step], programs: Path, words: Sequence[str] = (), root: bool = True) -> Plan:
    harnesses = {name: replace(compiled[f"tests {name}"], name=name) for name in HARNESSES}
    if words:
        return Plan([replace(step, command=[*step.command, *words], company=ALONE) for step in harnesses.values()])

    plan, steps = Plan(), cluster_steps(harnesses)
    if goal == "test":
        steps += [step for name, step in compiled.items() if name.removeprefix("tests ") not in HARNESSES]
        steps += script_steps(programs)
        plan.simulations = simulations(programs)

    plan.steps = sorted((step for step in steps if root or not step.needs_root), key=start_order)
    plan.left_out = [step.name for step in steps if step.needs_root and not root]
    return plan
