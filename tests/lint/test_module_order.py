"""Tests of module_order.py on a small crate."""

import tempfile
import unittest
from pathlib import Path

import module_order

ORDER = "//! # Module order\n//! 1. `low`, `peer`\n//! 2. `high`\nmod low; mod peer; mod high;\n"


class ModuleOrder(unittest.TestCase):
    def check(self, lib: str = ORDER, **modules: str) -> tuple[list[str], int]:
        workspace = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (workspace / "a/src").mkdir(parents=True)
        (workspace / "a/Cargo.toml").write_text('[package]\nname = "a"')
        for name, text in ({"lib": lib, "low": "", "peer": "", "high": ""} | modules).items():
            (workspace / f"a/src/{name}.rs").write_text(text)

        findings, cycle = module_order.check_order(workspace, "a")
        return findings, len(cycle)

    def test_imports_from_earlier_lines_pass(self) -> None:
        self.assertEqual(self.check(high="use crate::{low::A, peer};"), ([], 1))

    def test_every_spelling_of_an_upward_import_is_found(self) -> None:
        for text, path in [
            ("use crate::high::B;", "crate::high::B"),
            ("use super::{low, high::{self as h}};", "super::high"),
            ("fn f() { let _ = vec![crate::high::B]; }", "crate::high::B"),
            ("mod inner { fn f() { use super::super::high::*; } }", "super::super::high"),
            ("use crate::Renamed;", "crate::Renamed"),
            ("pub use crate::B;", "crate::B"),
        ]:
            lib = ORDER + "pub use high::B as Renamed; pub use self::high::{B};"
            found = self.check(lib, low='const S: &str = "\n";\n' + text, high="use crate::low; pub struct B;")
            self.assertEqual(found, ([f"a/src/low.rs:3: `low` imports `high`: {path}"], 2))

    def test_modules_of_one_line_may_not_import_each_other(self) -> None:
        self.assertEqual(self.check(low="use crate::peer;"), (["a/src/low.rs:1: `low` imports `peer`: crate::peer"], 1))

    def test_tests_comments_and_strings_are_exempt(self) -> None:
        text = """// crate::high::B
            #[cfg(test)] mod tests;
            fn f() { #[cfg(test)] crate::high::g(); let _ = ('"', r#"crate::high::"B"#); }
            impl A { #[cfg(test)] fn g<X, Y>() { crate::high::h() } }"""
        self.assertEqual(self.check(low=text), ([], 1))

    def test_the_order_names_each_module_once(self) -> None:
        expected = [
            "a/src/lib.rs: `gone` is in the order but is no module",
            "a/src/lib.rs: `low` is in the order twice",
            "a/src/lib.rs: the section `# Module order` lacks `high`",
        ]
        self.assertEqual(self.check(ORDER.replace("`high`", "`low`, `gone`")), (expected, 1))

    def test_the_root_may_not_import_a_glob_of_its_modules(self) -> None:
        lib = ORDER + "pub use high::*; use std::io::prelude::*;"
        self.assertEqual(self.check(lib), (["a/src/lib.rs: name the items of `high::*`"], 1))


if __name__ == "__main__":
    unittest.main()
