"""What the notices and the SBOM know about one part of a release."""

import re
import subprocess
from dataclasses import dataclass, field
from pathlib import Path


class Incomplete(Exception):
    """The inventory lacks something. The message names it, and the next step."""


@dataclass(frozen=True)
class Text:
    origin: str
    body: str


@dataclass
class Component:
    name: str
    version: str
    #: Its package URL, which also identifies it within the SBOM.
    purl: str
    #: An SPDX expression. Debian's packages have none.
    licence: str | None
    #: How it gets into the release.
    role: str
    texts: list[Text]
    sha256: str | None = None
    #: Package URLs.
    dependencies: set[str] = field(default_factory=set)


def output_of(*command: str) -> str:
    try:
        return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout.strip()
    except (OSError, subprocess.CalledProcessError) as error:
        raise Incomplete(f"`{' '.join(command)}` failed ({error}); fix that, and run this again") from error


def read(file: Path, owner: str, pattern: str = r"\S.*") -> str:
    """The part of a file that matches the pattern; by default all of it."""
    content = file.read_text(encoding="utf-8", errors="replace") if file.is_file() else ""
    found = re.search(pattern, content, re.DOTALL)
    if not found:
        raise Incomplete(f"{owner}: expected a licence text or version in {file}; restore it, or correct packaging/")
    return found[0].rstrip()
