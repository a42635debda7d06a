"""Tests of packaging/manual.py, on this clone's manual."""

import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]


class Manual(unittest.TestCase):
    def setUp(self) -> None:
        self.out = Path(self.enterContext(tempfile.TemporaryDirectory()))
        subprocess.run([sys.executable, "-B", REPOSITORY / "packaging/manual.py", REPOSITORY, self.out], check=True)

    def test_every_link_leads_to_a_copied_file(self) -> None:
        subprocess.run(["git", "init", "--quiet", self.out], check=True)
        lint = subprocess.run([sys.executable, "-B", REPOSITORY / "tests/lint/docs.py", self.out], capture_output=True, text=True, check=False)

        self.assertEqual((lint.returncode, lint.stderr), (0, ""))

    def test_only_links_to_the_source_change(self) -> None:
        readme = (REPOSITORY / "README.md").read_text()
        for text, path in ("architecture", "ARCHITECTURE.md"), ("contributing", "CONTRIBUTING.md"), ("performance work", "bench/README.md"):
            readme = readme.replace(f"[{text}]({path})", f"{text} (`{path}` in the source)")

        self.assertEqual((self.out / "README.md").read_text(), readme)


if __name__ == "__main__":
    unittest.main()
