"""Fails if a released type that users can match or build exhaustively has gained or lost a member.

    released_types.py            compare the tree with released-types.txt
    released_types.py COMMIT     print the list for a release
"""

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

LIST = Path(__file__).with_name("released-types.txt")
ITEM = re.compile(r"((?:^#\[[^\n]*\]\n)*)^pub (struct|enum) (\w+)[^{;]*\{\n(.*?)^\}", re.DOTALL | re.MULTILINE)
FIELD = re.compile(r"^    (pub )?(?:pub\(\w+\) )?([\w#]+):", re.MULTILINE)
VARIANT = re.compile(r"^    (\w+)", re.MULTILINE)


def git(*words: str) -> str:
    return subprocess.check_output(["git", *words], text=True)


def library(path: str) -> str | None:
    """The name under which the types of a file are released. The API server's layers count as the API server."""
    found = re.fullmatch(r"(?:apiserver/(?=cel/|validation/)|tests/(?=lab/))?(?!fuzz/|src/)([\w-]+)/src/.*\.rs", path)
    found = found or re.fullmatch(r"(apiserver)/[\w-]+/src/.*\.rs", path)
    return found[1] if found else None


def shapes(path: str, source: str) -> Iterator[str]:
    for attributes, kind, name, body in ITEM.findall(re.sub(r" *//.*\n", "\n", source).replace("\n\n", "\n")):
        fields = FIELD.findall(body)
        if "non_exhaustive" in attributes or (kind == "struct" and not all(public for public, _ in fields)):
            continue
        members = [field for _, field in fields] if kind == "struct" else VARIANT.findall(body)
        yield f"{library(path)} {kind} {name}: {' '.join(sorted(members))}"


def main() -> int:
    if len(sys.argv) > 1:
        paths = filter(library, git("ls-tree", "-r", "--name-only", sys.argv[1]).splitlines())
        print(*sorted({line for path in paths for line in shapes(path, git("show", f"{sys.argv[1]}:{path}"))}), sep="\n")
        return 0
    files = [Path(path) for path in git("ls-files", "--cached", "--others", "--exclude-standard").splitlines() if library(path)]
    present = {line for file in files if file.exists() for line in shapes(str(file), file.read_text())}
    changed = [line for line in LIST.read_text().splitlines() if line not in present]
    for line in changed:
        print(f"lint: a released type has changed; add a new type beside it instead: {line}", file=sys.stderr)
    return 1 if changed else 0


if __name__ == "__main__":
    sys.exit(main())
