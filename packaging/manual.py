"""Copies the manual and the examples out of a clone: manual.py CLONE OUT-DIR

A link to a file that is not copied would lead nowhere, so it becomes the file's path in the source.
"""

import os
import re
import shutil
import sys
from pathlib import Path

FILES = ("README.md", "CHANGELOG.md", "LICENSE", "SECURITY.md")
FOLDERS = ("docs", "examples")
#: Code is matched too, so that what resembles a link in it is left alone.
CODE_OR_LINK = re.compile(r"(`+)(?s:.*?)\1|\[(?P<text>[^\]]*)\]\((?P<path>[^\s):#]+)(#[^\s)]*)?\)")


def unlinked(text: str, folder: Path) -> str:
    def replacement(match: re.Match[str]) -> str:
        if not match["path"]:
            return match[0]

        target = Path(os.path.normpath(folder / match["path"]))
        if target.parts and target.parts[0] in (*FILES, *FOLDERS):
            return match[0]
        return f"{match['text']} (`{target}` in the source)"

    return CODE_OR_LINK.sub(replacement, text)


def main(clone: Path, out: Path) -> None:
    for folder in FOLDERS:
        shutil.copytree(clone / folder, out / folder)
    for file in FILES:
        shutil.copy(clone / file, out)

    for page in out.rglob("*.md"):
        text = unlinked(page.read_text(encoding="utf-8"), page.parent.relative_to(out))
        page.write_text(text, encoding="utf-8")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(Path(sys.argv[1]), Path(sys.argv[2]))
