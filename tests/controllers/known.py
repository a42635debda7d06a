"""The differences that are meant. Each title heads an item with its reason in docs/compatibility.md."""

import re
from pathlib import Path

#: Patterns for the lines of `normal.differences`, by title.
KNOWN = {
    "Nodes have no `node.alpha.kubernetes.io/ttl`.": r"^Node .*\.node\.alpha\.kubernetes\.io/ttl: absent",
    "A disruption budget that cannot be computed has an `observedGeneration`.": r"^PodDisruptionBudget .*observedGeneration: \d+, upstream absent",
    "An autoscaler words a missing metric differently.": r"^HorizontalPodAutoscaler .*\.ScalingActive\.message: .*unable to compute",
}


def check_documented() -> None:
    page = (Path(__file__).parents[2] / "docs/compatibility.md").read_text()
    missing = [title for title in KNOWN if f"**{title}**" not in page]
    assert not missing, f"docs/compatibility.md lacks {missing}"


def is_known(difference: str) -> bool:
    return any(re.search(pattern, difference) for pattern in KNOWN.values())
