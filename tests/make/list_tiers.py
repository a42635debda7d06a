"""Prints the tiers, for `make tiers`.

    list_tiers.py TIERS-FILE
"""

import re
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

from records import Tier, read_tiers

HEAD = """`make NAME` runs a tier at its full size. `make verify TIERS='A B'` runs tiers at a release's size, and records the results.
Most need root. The numbers are estimated minutes in `make verify`, on two cores."""
LINK = re.compile(r"\[(.*?)\]\(.*?\)")


def lines(tiers: Sequence[Tier]) -> Iterator[str]:
    width = max(len(tier.name) for tier in tiers)
    for heading, optional in ("In the pass of `make verify`", False), ("Outside the pass", True):
        yield from ("", heading)
        for tier in sorted((tier for tier in tiers if tier.optional == optional), key=lambda tier: tier.name):
            shows = LINK.sub(r"\1", tier.shows)
            yield f"  {tier.name:{width}}  {tier.estimate:3}  {shows}"
            if tier.usage:
                yield f"  {'':{width}}       ({tier.usage})"


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    print(HEAD, *lines(read_tiers(Path(sys.argv[1]))), sep="\n")
