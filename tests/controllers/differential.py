"""Generated histories run under our controllers and scheduler, and under upstream's. As root: differential.py QUORATE PEERS [SEED…]

PEERS is the folder of kube-controller-manager and kube-scheduler. Without seeds, HISTORIES of them run from FIRST or a random seed on, JOBS at a time.
After each step, the two sides must come to the same objects. A difference counts if it recurs in a slower run of the history.
"""

import itertools
import os
import random
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import known
import nodes
from harness.commands import setting
from harness.namespaces import loopback_up, run_isolated
from histories import Step, history
from normal import Normaliser, differences
from side import CLUSTER_SCOPED, Side, path, until

FIRST, HISTORIES, JOBS = setting("FIRST", random.randrange(10**9), least=0), setting("HISTORIES", 100), setting("JOBS", 16)
#: Seconds without a change after which equal sides have settled: in the first run, and in the one that confirms a difference.
#: Upstream's Job controller collects changes for a second.
QUIET, CONFIRMING_QUIET = 1.5, 4.0
#: Seconds without a change after which they differ. Upstream's volume binder works every 15 s.
PATIENCE = 18
#: While a pod has had no attempt. It waits behind the unschedulable pods of all histories, which upstream reports one by one.
SCHEDULING_PATIENCE = 120
#: Seconds after which a step's objects should have stopped changing.
SETTLING_LIMIT = 600
#: A run in which fewer histories agree to their end has compared too little.
LEAST_AGREEING = 0.8
MAX_REPEATS = 40
RUNS = itertools.count()
OUTCOMES = {
    "same": "histories that agree to their end",
    "listed": "ended by a listed difference",
    "once": "with a difference that did not recur",
    "unexplained": "with an unexplained difference",
}


class Differs(Exception):
    pass


class DiffersAsListed(Exception):
    pass


class Run:
    def __init__(self, sides: list[Side], seed: int, quiet: float) -> None:
        self.sides, self.quiet = sides, quiet
        self.namespace = f"h{seed}r{next(RUNS)}x"
        self.normaliser = Normaliser(self.namespace)
        self.titles: list[str] = []
        self.is_cut_short = False

    def state(self, side: Side) -> known.State:
        return self.normaliser.state(*side.snapshot(self.namespace))

    def with_steps(self, state: known.State) -> known.State:
        return state | {f"step {number}": [{"title": title}] for number, title in enumerate(self.titles, 1)}

    def compare(self) -> list[str]:
        ours, theirs = map(self.state, self.sides)
        return known.unlisted(differences(ours, theirs), self.with_steps(ours), is_final=False)

    def is_scheduling(self) -> bool:
        pods = (pod for side in self.sides for pod in side.all("Pod", self.namespace))
        return any(not pod["spec"].get("nodeName") and not pod["status"].get("conditions") for pod in pods)

    def settle(self, step: Step) -> None:
        seen, since, found = None, 0.0, None
        is_nudged = False
        deadline = time.monotonic() + SETTLING_LIMIT
        while time.monotonic() < deadline:
            for side in self.sides:
                side.expect_alive()

            changes = [side.changes[self.namespace] for side in self.sides]
            if changes != seen:
                seen, since, found = changes, time.monotonic(), None

            silence = time.monotonic() - since
            if silence >= self.quiet and found is None:
                found = self.compare() + [f"{side.name} has not reacted" for side in self.sides if not step.is_done(side, self.namespace)]
            if found == []:
                return
            if found and not is_nudged:
                self.sides[1].nudge(self.namespace, str(len(self.titles)))
                is_nudged = True
            if found and silence >= step.timer + (SCHEDULING_PATIENCE if self.is_scheduling() else PATIENCE):
                unlisted = known.unlisted(found, self.with_steps(self.state(self.sides[0])), is_final=True)
                raise Differs(*unlisted) if unlisted else DiffersAsListed
            time.sleep(0.1)
        raise Differs(f"the objects still change after {SETTLING_LIMIT} s")

    def take(self, step: Step) -> None:
        for _ in range(MAX_REPEATS):
            self.titles.append(f"{len(self.titles) + 1}. {step.title}")
            self.normaliser.steps.append(nodes.now())
            ours, theirs = (step.act(side, self.namespace) for side in self.sides)
            if ours != theirs:
                raise Differs(f"the answer: {ours}, upstream {theirs}")
            if step.repeats and not ours:
                return

            self.settle(step)
            if not step.repeats:
                return

    def play(self, steps: list[Step]) -> str | None:
        """Returns the steps up to a difference, and that."""
        for side in self.sides:
            side.create("Namespace", "", self.namespace)
            until("the default ServiceAccount", lambda side=side: side.api.call("GET", path("ServiceAccount", self.namespace, "default")))

        try:
            for step in steps:
                self.take(step)
        except DiffersAsListed:
            self.is_cut_short = True
        except Differs as found:
            return "\n".join([*self.titles, *(f"  DIFFERS {line}" for line in found.args)])
        finally:
            self.clean_up()
        return None

    def clean_up(self) -> None:
        for side in self.sides:
            side.request("DELETE", path("Namespace", name=self.namespace))
            for kind in {it["kind"] for it in side.snapshot(self.namespace)[0]} - set(CLUSTER_SCOPED):
                side.request("DELETE", path(kind, self.namespace), {"gracePeriodSeconds": 0})
            for kind in ("Node", "PersistentVolume", "VolumeAttachment"):
                for found in side.all(kind, self.namespace):
                    side.request("DELETE", path(kind, name=found["metadata"]["name"]))


def start(quorate: str, peers: Path) -> list[Side]:
    sides = [Side("quorate", quorate, 7001), Side("upstream", quorate, 7002, peers)]
    for side in sides:
        # While no node at all is ready, nothing is evicted.
        nodes.add(side, "spare")
        side.create("CSIDriver", "", nodes.DRIVER, spec={"attachRequired": True})
        side.create("StorageClass", "", "disks", provisioner="kubernetes.io/no-provisioner")
    return sides


def main(quorate: str, peers: str, *chosen: str) -> None:
    known.check_documented()
    loopback_up()
    sides = start(quorate, Path(peers))

    def judge(seed: int) -> str:
        run = Run(sides, seed, QUIET)
        first = run.play(history(seed))
        if not first:
            return "listed" if run.is_cut_short else "same"

        if account := Run(sides, seed, CONFIRMING_QUIET).play(history(seed)):
            print(f"seed {seed}:\n{account}\n", flush=True)
            return "unexplained"
        print(f"seed {seed}, only in its first run:\n{first}\n", flush=True)
        return "once"

    seeds = [int(seed) for seed in chosen] or range(FIRST, FIRST + HISTORIES)
    print(f"seeds {seeds[0]} to {seeds[-1]}", flush=True)
    with ThreadPoolExecutor(JOBS) as pool:
        counts = Counter(pool.map(judge, seeds))
    print(*(f"{text}: {counts[outcome]}" for outcome, text in OUTCOMES.items()), sep="\n", flush=True)

    if not chosen and counts["same"] < LEAST_AGREEING * len(seeds):
        sys.exit(f"fewer than {LEAST_AGREEING:.0%} of the histories agree to their end, so too little was compared; run more of them")
    sys.exit(counts["unexplained"] > 0)


if __name__ == "__main__":
    if not all(seed.isdecimal() for seed in sys.argv[3:]):
        sys.exit(f"expected seeds, which are whole numbers, not {' '.join(sys.argv[3:])}")
    if "CONTROLLERS_ISOLATED" in os.environ:
        main(*sys.argv[1:])
    with tempfile.TemporaryDirectory() as folder:
        programs = [Path(name).resolve() for name in sys.argv[:3]]
        sys.exit(run_isolated(*programs, *sys.argv[3:], variables={"CONTROLLERS_ISOLATED": "1"}, cwd=folder))
