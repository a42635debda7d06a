"""Runs docs.py on small clones."""

import subprocess
import sys
import tempfile
import unittest
from pathlib import Path


class Docs(unittest.TestCase):
    def check(self, pages: dict[str, str], *expected: str) -> None:
        with tempfile.TemporaryDirectory() as clone:
            subprocess.run(["git", "init", "--quiet", clone], check=True)
            Path(clone, "docs").mkdir()
            for name, text in pages.items():
                Path(clone, "docs", name).write_text(text)

            command = [sys.executable, str(Path(__file__).with_name("docs.py")), clone]
            result = subprocess.run(command, capture_output=True, text=True, check=False)

        self.assertEqual(result.stderr.splitlines(), list(expected))
        self.assertEqual(result.returncode, 1 if expected else 0)

    def test_only_results_and_the_table_of_releases_cite_commits(self) -> None:
        advice = "name a version from docs/compatibility-promise.md instead"
        self.check(
            {
                "a.md": "| 1.0.0 | abc1234 |\nat commit 12345678",
                "benchmarks.md": "abc1234",
                "compatibility-promise.md": "| 1.0.0 | abc1234 |\nsince `abc1234`",
            },
            f"docs/a.md:1: cites the commit abc1234; {advice}",
            f"docs/a.md:2: cites the commit 12345678; {advice}",
            f"docs/compatibility-promise.md:2: cites the commit abc1234; {advice}",
        )

    def test_numbers_words_and_ids_are_not_commits(self) -> None:
        self.check({"a.md": "10485760 defaced ranks-3f9c2a71 4c10aeaefa31 ed25519"})

    def test_the_roadmap_has_no_ticked_item(self) -> None:
        self.check(
            {"roadmap.md": "- [ ] open\n- [x] done", "a.md": "- [x] done"},
            "docs/roadmap.md:2: the roadmap lists only open work; remove the ticked item",
        )

    def test_links_need_their_file_and_heading(self) -> None:
        self.check(
            {
                "a.md": "# To `0.2`\n# To 0.2\n```\n# comment [a](gone)\n```\n[a](#comment)",
                "b.md": "[a](a.md#to-02) [a](a.md#to-02-1) [a](https://example.com) `[a](gone)`\n[`a`](gone.md)",
            },
            "docs/a.md:6: the link #comment leads to no heading; correct its anchor",
            "docs/b.md:2: the link gone.md leads to no file; correct its path",
        )


if __name__ == "__main__":
    unittest.main()
