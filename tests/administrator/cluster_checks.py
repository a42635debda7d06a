"""What the applications of one cluster were told, and the pure checks of that. Each check yields its counterexamples."""

from collections.abc import Iterator
from dataclasses import dataclass, field


@dataclass(frozen=True)
class Write:
    """A count that the database has synced."""

    at: float
    #: Random for each start of the container, and for each start on an empty volume.
    run: str
    data: str
    count: int


@dataclass(frozen=True)
class Entry:
    """A count that the API has acknowledged, with the one that it had just before."""

    at: float
    read: int
    written: int | None = None
    revision: int = 0


@dataclass(frozen=True)
class Consent:
    """A command has said that what was stored after `since` may be lost."""

    at: float
    since: float


@dataclass
class Record:
    writes: list[Write] = field(default_factory=list)
    entries: list[Entry] = field(default_factory=list)
    #: Of the store, of the database's volume, and to start on an empty one.
    rewinds: list[Consent] = field(default_factory=list)
    recoveries: list[Consent] = field(default_factory=list)
    fresh_starts: list[float] = field(default_factory=list)
    #: By Job: when it began to run, and when the API first showed it as complete.
    starts: dict[str, list[float]] = field(default_factory=dict)
    completions: dict[str, float] = field(default_factory=dict)
    #: What was judged on the spot, each as `PROMISE: TEXT`.
    seen: list[str] = field(default_factory=list)


def least(history: list[tuple[float, int]], consents: list[Consent], at: float) -> int:
    """The count that must be there at that time, after these acknowledgements."""
    last, count = history[-1]
    times = [it.since for it in consents if last <= it.at <= at]
    if not times:
        return count

    # Any count since that moment will do, and an earlier consent may have lowered one of them.
    then = next((count for when, count in reversed(history) if when <= min(times)), 0)
    return min([then, *(count for when, count in history if when > min(times))])


def lost_entries(record: Record) -> Iterator[str]:
    history: list[tuple[float, int]] = []
    revision = 0
    for entry in record.entries:
        if history and entry.read < least(history, record.rewinds, entry.at):
            yield "data: the API has lost a write that it acknowledged"
        history.append((entry.at, entry.read if entry.written is None else entry.written))

        if entry.written is not None:
            if entry.revision <= revision:
                yield "data: a resourceVersion went back"
            revision = entry.revision


def lost_writes(record: Record) -> Iterator[str]:
    histories: dict[str, list[tuple[float, int]]] = {}
    began = 0.0
    highest: dict[str, int] = {}
    for write in record.writes:
        # A run counts in its memory, so a lower count of the same run is a report that was overtaken.
        if write.count <= highest.get(write.run, 0):
            continue
        highest[write.run] = write.count

        if write.data not in histories:
            if histories and not any(began <= at <= write.at for at in record.fresh_starts):
                yield "data: the database started on an empty volume"
            began = write.at
        elif write.count <= least(histories[write.data], record.recoveries, write.at):
            yield "data: the database went back to older data"
        histories.setdefault(write.data, []).append((write.at, write.count))


def two_databases(record: Record) -> Iterator[str]:
    """One late report of a run that has ended proves nothing, since it may have been on its way."""
    order = list(dict.fromkeys(write.run for write in record.writes))
    latest, late = 0, dict.fromkeys(order, 0)
    for write in record.writes:
        latest = max(latest, order.index(write.run))
        late[write.run] += order.index(write.run) < latest

    if any(count > 1 for count in late.values()):
        yield "once: two containers of the database wrote at the same time"


def repeated_jobs(record: Record) -> Iterator[str]:
    for name, completed in record.completions.items():
        for start in (at for at in record.starts.get(name, []) if at > completed):
            if not any(it.since < completed and it.at < start for it in record.rewinds):
                yield "once: a Job ran again after it was complete"


def violations(record: Record) -> list[str]:
    found = (text for check in (lost_entries, lost_writes, two_databases, repeated_jobs) for text in check(record))
    return list(dict.fromkeys([*found, *record.seen]))
