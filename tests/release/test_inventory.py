"""Tests of packaging/inventory.py, on a small workspace that is never compiled and on this one."""

import json
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]


class Inventory(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.workspace = self.folder / "program"
        self.out = self.folder / "out"

        dependencies = '[dependencies]\nlinked.path = "../linked"\n[dev-dependencies]\ntested.path = "../tested"'
        self.crate("program", f'{dependencies}\n[workspace.package]\nversion = "1.0.0"')
        self.crate("linked", '[dependencies]\ninner.path = "../inner"', "LICENSE")
        self.crate("inner", "", "LICENSE-MIT", "src/tables/COPYING")
        self.crate("tested", "")
        (self.workspace / "rust-toolchain.toml").write_text((REPOSITORY / "rust-toolchain.toml").read_text())

    def crate(self, name: str, manifest: str, *licences: str) -> None:
        files = {"Cargo.toml": f'[package]\nname = "{name}"\nversion = "1.0.0"\nlicense = "MIT/ISC"\n{manifest}\n', "src/lib.rs": ""}
        files |= {file: f"Terms in {file} of {name}" for file in licences}
        for file, content in files.items():
            (self.folder / name / file).parent.mkdir(parents=True, exist_ok=True)
            (self.folder / name / file).write_text(content)

    def take_inventory(self) -> str:
        """Its error message, if it fails."""
        subprocess.run(["cargo", "generate-lockfile", "--offline", "--quiet"], cwd=self.workspace, check=True)
        command = [sys.executable, "-B", str(REPOSITORY / "packaging/inventory.py"), str(self.out)]
        command += ["--target=x86_64-unknown-linux-gnu", "--packages=program"]
        done = subprocess.run(command, cwd=self.workspace, capture_output=True, text=True, check=False)
        self.assertEqual(self.out.exists(), done.returncode == 0)
        return done.stderr.splitlines()[-1] if done.returncode else ""

    def test_it_has_what_is_linked_and_not_what_only_tests_use(self) -> None:
        self.assertEqual(self.take_inventory(), "")

        terms = [line for line in (self.out / "THIRD-PARTY-NOTICES").read_text().splitlines() if line.startswith("Terms in ")]
        self.assertEqual(terms, ["Terms in LICENSE-MIT of inner", "Terms in src/tables/COPYING of inner", "Terms in LICENSE of linked"])
        components = json.loads((self.out / "sbom.cdx.json").read_text())["components"]
        self.assertEqual([component["name"] for component in components], ["inner", "linked", "program", "rust-std"])
        self.assertEqual(components[0]["licenses"], [{"expression": "MIT OR ISC"}])

    def test_a_crate_without_a_text_fails(self) -> None:
        (self.folder / "linked/LICENSE").unlink()
        self.assertRegex(self.take_inventory(), r"^inventory: the crate linked 1.0.0 \(MIT OR ISC\) has no licence text;")

    def test_an_empty_text_fails(self) -> None:
        (self.folder / "linked/LICENSE").write_text("\n")
        self.assertRegex(self.take_inventory(), "^inventory: linked: expected a licence text")

    def test_unknown_native_code_fails(self) -> None:
        self.crate("cc", "")
        self.crate("inner", '[build-dependencies]\ncc.path = "../cc"')
        self.assertRegex(self.take_inventory(), r"^inventory: the crate inner compiles C or C\+\+;")

    def test_a_bundled_library_without_its_text_fails(self) -> None:
        self.crate("lz4-sys", "", "LICENSE", "liblz4/lib/lz4.h")
        (self.folder / "lz4-sys/liblz4/lib/lz4.h").write_text("#define LZ4_VERSION_MAJOR 1\n" * 3)
        self.crate("inner", '[dependencies]\nlz4-sys.path = "../lz4-sys"')
        self.assertRegex(self.take_inventory(), "^inventory: lz4: expected a licence text .*/liblz4/lib/LICENSE;")


class Release(unittest.TestCase):
    def test_this_workspace_and_compiler_have_all_their_texts(self) -> None:
        """Otherwise only `make dist` would notice that an updated library has moved its licence."""
        out = Path(self.enterContext(tempfile.TemporaryDirectory()))
        runtime = subprocess.check_output(["cc", "-print-file-name=libgcc_eh.a"], text=True).strip()
        command = [sys.executable, "-B", "packaging/inventory.py", str(out), "--target=x86_64-unknown-linux-gnu", "--files", runtime]
        command += ["--packages", "quorate", "quorate-chaos", "quorate-demo", "--beside", "quorate-features"]
        subprocess.run(command, cwd=REPOSITORY, check=True)

        self.assertIn("GCC RUNTIME LIBRARY EXCEPTION", (out / "THIRD-PARTY-NOTICES").read_text())


if __name__ == "__main__":
    unittest.main()
