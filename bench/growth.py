"""Runs each feature at a usual size and at ten times that, and prints how its CPU and memory grow.

The goals: ten times the work costs at most 13 times as much, and one change at most twice as much.
The rows of a node need root, containerd, and `quorate-cluster` beside QUORATE.
"""

import argparse
import signal
from contextlib import ExitStack
from pathlib import Path

from growth_features import FEATURES, Feature
from growth_trial import CHANGES, Cost, Trial

FACTOR = 10
WORK_GOAL, CHANGE_GOAL = 13, 2
#: Smaller costs are within the noise of an idle control plane, and count as these.
LEAST_SECONDS, LEAST_MEGABYTES = 0.002, 2


def measure(feature: Feature, size: int, quorate: Path, peers: Path | None) -> Cost:
    with ExitStack() as stack:
        trial = Trial(feature.plane(stack, quorate, peers, *feature.flags, has_controllers=feature.has_controllers))
        feature.run(trial, size)
        return trial.cost


def growth(usual: float, large: float, least: float, goal: float) -> str:
    ratio = max(large, least) / max(usual, least)
    return f"**{ratio:.1f} ×**" if ratio > goal else f"{ratio:.1f} ×"


def cells(usual: Cost, large: Cost) -> list[str]:
    work = f"{usual.work:.2f} → {large.work:.2f}: {growth(usual.work, large.work, LEAST_SECONDS, WORK_GOAL)}"
    memory = f"{usual.megabytes:.0f} → {large.megabytes:.0f}: {growth(usual.megabytes, large.megabytes, LEAST_MEGABYTES, WORK_GOAL)}"
    if usual.change is None or large.change is None:
        return [work, memory, ""]
    return [work, memory, f"{usual.change * 1000:.0f} → {large.change * 1000:.0f}: {growth(usual.change, large.change, LEAST_SECONDS, CHANGE_GOAL)}"]


def comparison(ours: Cost, upstream: Cost) -> str:
    pairs = [(ours.work, upstream.work), (ours.change, upstream.change)]
    return "; ".join(f"{theirs / max(own, LEAST_SECONDS):.1f} ×" for own, theirs in pairs if own is not None and theirs is not None)


def main() -> None:
    # So that the control planes and their files end too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)

    rows = "\n".join(f"  {name:18}{feature.title}" for name, feature in FEATURES.items())
    parser = argparse.ArgumentParser(description=__doc__, epilog=f"rows (the work; one change):\n{rows}", formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("quorate", type=Path)
    parser.add_argument("rows", nargs="*", choices=FEATURES, metavar="ROW", help="by default all")
    parser.add_argument("--peers", type=Path, help="also run the larger size on upstream's control plane, from this folder of tests/peers/build")
    parser.add_argument("--scale", type=float, default=1, help="multiplies the sizes")
    options = parser.parse_args()

    headings = ["row", "the work; one change", "size", "CPU of the work, s", "its memory, MB", "CPU of one change, ms", "upstream's CPU is"]
    print(f"| {' | '.join(headings)} |\n|---|---|{'--:|' * (len(headings) - 2)}", flush=True)
    for name in options.rows or FEATURES:
        feature = FEATURES[name]
        size = max(round(feature.size * options.scale), CHANGES)
        usual, large = (measure(feature, own, options.quorate, None) for own in (size, FACTOR * size))

        is_compared = options.peers and feature.has_upstream
        upstream = comparison(large, measure(feature, FACTOR * size, options.quorate, options.peers)) if is_compared else ""
        print(f"| {' | '.join([name, feature.title, f'{size} → {FACTOR * size}', *cells(usual, large), upstream])} |", flush=True)


if __name__ == "__main__":
    main()
