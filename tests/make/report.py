"""Writes the text of docs/verification.md from the records of `make verify`."""

from collections import Counter
from collections.abc import Iterator, Sequence

from records import FAILED, INTERRUPTED, NOT_RUN, PASSED, Attempt, Tier

MEASURED = "measured"


def row(*cells: str) -> str:
    return f"| {' | '.join(cells)} |"


def code(text: str) -> str:
    return "`" + text.replace("`", "'").replace("|", r"\|") + "`"


def outcome_word(tier: Tier) -> str:
    return MEASURED if tier.is_benchmark and tier.result == PASSED else tier.result


def summary(tiers: Sequence[Tier]) -> str:
    counts = Counter(outcome_word(tier) for tier in tiers)
    words = [PASSED, FAILED, NOT_RUN, *[MEASURED] * (MEASURED in counts)]
    return ", ".join(f"{counts[word]} {word}" for word in words)


def result_row(tier: Tier) -> str:
    last = tier.last
    size = (last.make if last else tier.make).removeprefix(tier.name + " ")
    shows = tier.shows if size == tier.name else f"{tier.shows} ({code(size)})"

    result = outcome_word(tier) if tier.result == PASSED else f"**{tier.result}**"
    if tier.result == PASSED and any(failure_rows(tier)):
        result += ", [after a failure](#failures-and-second-attempts)"
    return row(code(tier.name), shows, result, last.commit[:8] if last else "")


def outcome(later: Sequence[Attempt], failed: Attempt) -> str:
    finished = [attempt for attempt in later if attempt.result != INTERRUPTED]
    if not finished:
        return "**Failed, and has not passed since.**"
    if finished[-1].result == FAILED:
        return "**The tier still fails.**"

    passed = next(attempt for attempt in finished if attempt.result == PASSED)
    if passed.commit == failed.commit:
        return "Passed on a later attempt, with no change."
    return f"Passed on {passed.commit[:8]}."


def failure_rows(tier: Tier) -> Iterator[str]:
    for index, attempt in enumerate(tier.attempts):
        if attempt.result == FAILED or attempt.failed_tests:
            what = "<br>".join(map(code, attempt.failed_tests)) or "The tier; its log names no single test."
            yield row(code(tier.name), attempt.commit[:8], what, outcome(tier.attempts[index + 1 :], attempt))


def page(version: str, tiers: Sequence[Tier]) -> str:
    shown = [tier for tier in tiers if tier.last or not tier.optional]
    left_out = [code(tier.name) for tier in tiers if tier not in shown]
    failures = [line for tier in tiers for line in failure_rows(tier)]

    lines = [
        "# Verification",
        "",
        "<!-- Written by `make verify` from tests/make/records. -->",
        "",
        f"The results of [`make verify`](../tests/README.md#make-verify) for version {version}, on optimised programs: **{summary(shown)}.**",
        "After a fix, only the tier that failed and `test` run again, so each result names its commit. Brackets give the size of a tier that differs",
        "from its make target's default. A benchmark that runs to its end counts as measured, not as passed; [Benchmarks](benchmarks.md) has its figures.",
        "",
        "## Results",
        row("tier", "what it shows", "result", "commit"),
        "|---|---|---|---|",
        *map(result_row, shown),
    ]
    if left_out:
        lines += ["", f"These tiers are outside the pass, and have no result for this version: {', '.join(left_out)}."]

    lines += ["", "## Failures and second attempts"]
    if failures:
        lines += [row("tier", "commit", "what failed", "outcome"), "|---|---|---|---|", *failures]
    else:
        lines.append("No attempt has failed.")
    return "\n".join(lines) + "\n"
