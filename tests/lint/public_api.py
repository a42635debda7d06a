"""Compares the public surface of every library crate with the lists in public-api/ (decision 0037).

    public_api.py                   check
    public_api.py --write           rewrite unreleased.txt, then check
    public_api.py --release COMMIT  write the list of a release; then add it to RELEASES

It fails if a line of a release no longer holds, if unreleased.txt is out of date, if a new item has no user in another
crate, and if a new type is exhaustive. A user is found by name, so a common name may hide an unused item.

Left out are `#[doc(hidden)]` items, and crates whose docs have a line that starts with `//! Internal:`. What another crate
re-exports from an internal one is checked at that path.
"""

import argparse
import gc
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from pathlib import Path

from rust.modules import Crate, Definition, Workspace
from rust.surface import Fact, Surface

#: Oldest first.
RELEASES = ("4ed1652", "f5889dea", "5646ebbe")
LISTS = "tests/lint/public-api"


def read(file: Path) -> set[str]:
    return {line for line in file.read_text().splitlines() if line and not line.startswith("#")}


def write(file: Path, lines: Iterable[str]) -> None:
    file.write_text("".join(f"{line}\n" for line in ["# Written by tests/lint/public_api.py.", *sorted(lines)]))


def subject(line: str) -> str:
    return line.partition(" ")[0]


def broken(surface: Surface, release: str, released: set[str], excused: set[str]) -> Iterator[str]:
    present = surface.lines(set(map(subject, released))).keys()
    added = sorted(present - released)
    for line in sorted(released - present - excused):
        now = [f"\n    now: {other}" for other in added if subject(other) == subject(line)]
        yield f"released in {release}, but removed or changed: {line}{''.join(now)}"


@cache
def words_by_file(crate: Crate) -> dict[Path, set[str]]:
    nested = [other.folder for other in crate.workspace.crates.values() if crate.folder in other.folder.parents]
    files = [file for file in crate.folder.rglob("*.rs") if not any(map(file.is_relative_to, nested))]
    return {file: set(re.findall(r"\w+", re.sub(r"//.*", "", file.read_text()))) for file in files}


def has_user(surface: Surface, owner: Definition, name: str) -> bool:
    """Whether a dependent crate has the name. So do the programs and integration tests of the library's own package."""
    library = owner.module.crate
    exporters = {path.partition("::")[0] for path in surface.paths.get(owner, [])} | {library.name}
    users = [crate for crate in library.workspace.crates.values() if crate.dependencies & exporters]
    if any(name in words for user in users if user is not library for words in words_by_file(user).values()):
        return True
    sources = library.file.parent
    named = [(file, words) for file, words in words_by_file(library).items() if name in words]
    return any(library.name in words or not file.is_relative_to(sources) for file, words in named)


def against_the_rules(surface: Surface, new: dict[str, Fact | None], released: set[str]) -> Iterator[str]:
    facts = {line: fact for line, fact in new.items() if fact and subject(line) not in released}
    # A caller needs no name for the type of an argument or a result, nor for variants and the items of a trait.
    handed_out = {part for owner, all_ in surface.facts.items() for f in all_ for part in f.parts if part is not owner}
    unused = set()
    for line, fact in sorted(facts.items()):
        if line.partition(" ")[2].startswith("exhaustive "):
            yield f"a new type needs a private field or #[non_exhaustive]: {subject(line)}"
        if fact.member:
            is_implied = fact.owner.item.kind == "trait" or "variant" in str(fact.parts[0]) or fact.member.isdigit()
        else:
            is_implied = fact.owner in handed_out and bool(fact.parts)
        if not is_implied and not has_user(surface, fact.owner, subject(line).rpartition("::")[2]):
            unused.add(subject(line))
    yield from (f"a new public item needs a user in another crate: {path}" for path in sorted(unused))


def check(folder: Path, releases: Sequence[str], rewrite: bool) -> list[str]:
    surface, lists = Surface(Workspace(folder)), folder / LISTS
    released = {release: read(lists / f"{release}.txt") for release in releases}
    excused = read(lists / "compatible.txt")
    findings = [finding for name, lines in released.items() for finding in broken(surface, name, lines, excused)]
    latest = released[releases[-1]]
    paths = set(map(subject, latest))
    new = {line: fact for line, fact in surface.lines(paths).items() if line not in latest}
    if rewrite:
        write(lists / "unreleased.txt", new)
    listed = read(lists / "unreleased.txt")
    findings += [f"not in unreleased.txt (--write adds it): {line}" for line in sorted(new.keys() - listed)]
    findings += [f"only in unreleased.txt (--write removes it): {line}" for line in sorted(listed - new.keys())]
    return findings + list(against_the_rules(surface, new, paths))


def record(folder: Path, commit: str) -> None:
    with tempfile.TemporaryDirectory() as copy:
        archive = subprocess.run(["git", "archive", commit], cwd=folder, stdout=subprocess.PIPE, check=True).stdout
        subprocess.run(["tar", "-x", "-C", copy], input=archive, check=True)
        write(folder / LISTS / f"{commit}.txt", Surface(Workspace(Path(copy))).lines())


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--write", action="store_true")
    parser.add_argument("--release", metavar="COMMIT")
    arguments, folder = parser.parse_args(), Path(__file__).resolve().parents[2]
    if arguments.release:
        record(folder, arguments.release)
        return 0
    findings = check(folder, RELEASES, arguments.write)
    for finding in findings:
        print(finding, file=sys.stderr)
    return 1 if findings else 0


if __name__ == "__main__":
    # Everything that is read stays in use, so collecting would only double the time.
    gc.disable()
    sys.exit(main())
