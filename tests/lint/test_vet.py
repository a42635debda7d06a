"""Tests of which folders `vet` checks, in a small clone with a fake `go`."""

import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

#: Logs its subcommand and folder, and fails on a package that says `broken`.
GO = '#!/bin/sh\necho "$1 $3" >>ran\n! grep -q broken "$3"/*.go\n'
ACTIONLINT = "#!/bin/sh\necho actionlint >>ran\n"


class Vet(unittest.TestCase):
    def setUp(self) -> None:
        self.clone = Path(self.enterContext(tempfile.TemporaryDirectory()))
        subprocess.run(["git", "init", "--quiet", self.clone], check=True)
        for name in ("a/go.mod", "a/main.go", "a/inner/main.go", "b/go.mod", "b/main.go", ".github/workflows/a.yml"):
            self.write(name, name)
        self.write("bin/go", GO)
        self.write("bin/actionlint", ACTIONLINT)
        self.write("tests/lint/tool", "#!/bin/sh\n# actionlint) version=1\necho bin/actionlint\n")
        self.write("tests/lint/exempt.txt", "")
        self.write("tests/lint/vetted.txt", "")
        shutil.copy(Path(__file__).with_name("vet"), self.clone / "tests/lint")

        self.assertEqual(self.vet(), (0, ["actionlint", "vet a", "vet a/inner", "vet b"]))

    def write(self, name: str, text: str) -> None:
        file = self.clone / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        file.chmod(0o755)

    def vet(self, *words: str) -> tuple[int, list[str]]:
        self.write("ran", "")
        environment = {"PATH": f"{self.clone}/bin:{os.environ['PATH']}"}
        done = subprocess.run([self.clone / "tests/lint/vet", *words], env=environment, capture_output=True, check=False)
        return done.returncode, (self.clone / "ran").read_text().splitlines()

    def test_only_what_has_changed_is_checked_and_only_once(self) -> None:
        for name, expected in [
            ("a/main.go", ["vet a"]),
            ("a/go.mod", ["vet a", "vet a/inner"]),
            ("b/new/main.go", ["vet b/new"]),
            (".github/workflows/a.yml", ["actionlint"]),
        ]:
            self.write(name, "changed")
            self.assertEqual(self.vet(), (0, expected))
            self.assertEqual(self.vet(), (0, []))

    def test_a_failure_or_a_download_is_not_recorded(self) -> None:
        self.write("b/main.go", "changed")
        self.assertEqual(self.vet("--download"), (0, ["list b"]))
        self.write("a/main.go", "broken")
        for _ in range(2):
            self.assertEqual(self.vet(), (1, ["vet a", "vet b"]))

    def test_all_ignores_the_record(self) -> None:
        self.assertEqual(self.vet("--all"), (0, ["actionlint", "vet a", "vet a/inner", "vet b"]))


if __name__ == "__main__":
    unittest.main()
