"""Checks every Markdown page for cited commits, ticked roadmap items, and broken relative links or anchors.

    docs.py [CLONE]

A commit is recognised by its form, so the result does not depend on how much history the clone has.
"""

import re
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import unquote

ROADMAP = "docs/roadmap.md"
RELEASES = "docs/compatibility-promise.md"
#: These say which commit each result is from.
RESULTS = ("docs/benchmarks.md", "docs/verification.md")
#: The links of a template are relative to the page that is generated from it.
TEMPLATES = {"tests/src/differential/document.md": "docs/compatibility.md"}

RELEASE_ROW = re.compile(r"\| \d+\.\d+\.\d+ \|")
#: Digits alone are a number, and 12 or 16 hex digits are a digest or an id, unless the text calls them a commit.
BARE_COMMIT = re.compile(r"(?<![\w-])(?!ed25519)(?=\d*[a-f])(?=[a-f]*\d)([0-9a-f]{7,10}|[0-9a-f]{40})(?![\w-])")
NAMED_COMMIT = re.compile(r"\b[Cc]ommits?[:/ ]+`?([0-9a-f]{7,40})\b")
TICKED = re.compile(r"\s*([-*+]|\d+\.) +\[[xX]\]")
FENCED_CODE = re.compile(r"^ *(`{3,}|~{3,}).*?^ *\1", re.MULTILINE | re.DOTALL)
INLINE_CODE = re.compile(r"(`+).*?\1")
LINK = re.compile(r"(?:\]\(|^\[[^\]^]+\]: +)([^\s)]+)")
URL = re.compile(r"[a-z][a-z0-9+.-]*:|//")


def prose(page: Path) -> str:
    """The page with its code blocks blanked, so that lines keep their numbers."""
    return FENCED_CODE.sub(lambda block: "\n" * block[0].count("\n"), page.read_text(encoding="utf-8"))


def anchors(page: Path) -> Iterator[str]:
    """The anchors that GitHub gives to the page's headings."""
    seen: Counter[str] = Counter()
    for heading in re.findall(r"^#{1,6} +(.*\S)", prose(page), re.MULTILINE):
        anchor = re.sub(r"\]\(.*?\)|[^\w -]", "", heading.lower()).replace(" ", "-")
        yield f"{anchor}-{seen[anchor]}" if seen[anchor] else anchor
        seen[anchor] += 1


def broken_links(page: Path, line: str) -> Iterator[str]:
    for link in LINK.findall(INLINE_CODE.sub("", line)):
        if URL.match(link):
            continue

        path, _, anchor = unquote(link).partition("#")
        target = page.parent / path if path else page
        if not target.exists():
            yield f"the link {link} leads to no file; correct its path"
        elif anchor and target.suffix == ".md" and anchor not in anchors(target):
            yield f"the link {link} leads to no heading; correct its anchor"


def cited_commits(name: str, line: str) -> Iterator[str]:
    if name in RESULTS or (name == RELEASES and RELEASE_ROW.match(line)):
        return

    for commit in sorted({*BARE_COMMIT.findall(line), *NAMED_COMMIT.findall(line)}):
        yield f"cites the commit {commit}; name a version from {RELEASES} instead"


def problems(root: Path, name: str) -> Iterator[tuple[int, str]]:
    page = root / name
    for number, line in enumerate(page.read_text(encoding="utf-8").split("\n"), 1):
        for problem in cited_commits(name, line):
            yield number, problem
        if name == ROADMAP and TICKED.match(line):
            yield number, "the roadmap lists only open work; remove the ticked item"

    for number, line in enumerate(prose(page).split("\n"), 1):
        for problem in broken_links(root / TEMPLATES.get(name, name), line):
            yield number, problem


def main(root: Path) -> int:
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", "*.md"]
    listed = subprocess.check_output(command, cwd=root, text=True).split("\0")
    names = sorted(name for name in listed if (root / name).is_file())

    found = [f"{name}:{number}: {problem}" for name in names for number, problem in sorted(problems(root, name))]
    for problem in found:
        print(problem, file=sys.stderr)
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]) if sys.argv[1:] else Path(__file__).resolve().parents[2]))
