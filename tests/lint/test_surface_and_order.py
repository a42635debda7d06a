"""Tests of module_order.py and public_api.py on small workspaces."""

import tempfile
import unittest
from pathlib import Path

import module_order
import public_api
from rust.modules import Workspace
from rust.surface import Surface

ORDER = "//! # Module order\n//! 1. `low`, `peer`\n//! 2. `high`\nmod low; mod peer; mod high; mod compat;\n"


class Fixture(unittest.TestCase):
    """A workspace of the crate `a`, and of `b`, which depends on it."""

    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.write("Cargo.toml", '[workspace]\nmembers = ["a", "b"]')
        self.write("a/Cargo.toml", '[package]\nname = "a"')
        self.write("b/Cargo.toml", '[package]\nname = "b"\n[dependencies]\na = {}')
        self.write("b/src/lib.rs", "")

    def write(self, path: str, text: str) -> None:
        (self.folder / path).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / path).write_text(text)


class ModuleOrder(Fixture):
    def check(self, lib: str = ORDER, **modules: str) -> tuple[list[str], int]:
        for name, text in ({"lib": lib, "low": "", "peer": "", "high": "", "compat": ""} | modules).items():
            self.write(f"a/src/{name}.rs", text)
        crate = Workspace(self.folder).crates["a"]
        findings, cycle = module_order.check_order(crate)
        return findings + module_order.check_compat(crate), len(cycle)

    def test_imports_from_earlier_lines_pass(self) -> None:
        self.assertEqual(self.check(high="use crate::{low::A, peer};", compat="use crate::high::B;"), ([], 1))

    def test_every_spelling_of_an_upward_import_is_found(self) -> None:
        for text, path in [
            ("use crate::high::B;", "crate::high::B"),
            ("use super::{low, high::{self as h}};", "super::high"),
            ("fn f() { let _ = vec![crate::high::B]; }", "crate::high::B"),
            ("mod inner { fn f() { use super::super::high::*; } }", "super::super::high"),
            ("use crate::Renamed;", "crate::Renamed"),
            ("pub use crate::B;", "crate::B"),
        ]:
            lib = ORDER + "pub use high::B as Renamed; pub use high::*;"
            found = self.check(lib, low='const S: &str = "\n";\n' + text, high="use crate::low; pub struct B;")
            self.assertEqual(found, ([f"a/src/low.rs:3: `low` imports `high`: {path}"], 2))

    def test_modules_of_one_line_may_not_import_each_other(self) -> None:
        self.assertEqual(self.check(low="use crate::peer;"), (["a/src/low.rs:1: `low` imports `peer`: crate::peer"], 1))

    def test_tests_comments_and_strings_are_exempt(self) -> None:
        text = """// crate::high::B
            #[cfg(test)] mod tests;
            fn f() { #[cfg(test)] crate::high::g(); let _ = ('"', r#"crate::high::"B"#); }
            impl A { #[cfg(test)] fn g<X, Y>() { crate::compat::h() } }"""
        self.assertEqual(self.check(low=text), ([], 1))

    def test_the_order_names_each_module_once(self) -> None:
        expected = [
            "a/src/lib.rs: `gone` is in the order but is no module",
            "a/src/lib.rs: `low` is in the order twice",
            "a/src/lib.rs: the section `# Module order` lacks `high`",
        ]
        self.assertEqual(self.check(ORDER.replace("`high`", "`low`, `gone`")), (expected, 1))

    def test_compat_may_only_be_reexported(self) -> None:
        modules = {"compat": "pub struct Old;", "low": "pub use crate::compat::Old;"}
        self.assertEqual(self.check(**modules), ([], 1))
        for path in ("crate::compat::Old", "crate::low::Old::new"):
            expected = [f"a/src/high.rs:1: product code uses `compat`: {path}"]
            self.assertEqual(self.check(high=f"fn f() {{ {path}(); }}", **modules), (expected, 1))


RELEASED = """
pub mod m {
    use std::sync::Arc;
    #[derive(Clone, Debug)]
    pub struct S { pub x: Arc<u8> }
    impl S { pub fn new(x: u8) -> Self { todo() } fn private() {} }
    impl Default for S {}
    pub enum E { A(u8), B { y: u8 } }
    pub trait T { fn required(&self); fn provided(&self) {} }
    pub const C: u8 = 1;
}
macro_rules! table { ($($name:ident),+ $(,)?) => { pub enum Kind { $($name,)+ } }; }
table! { Pod, Node, }
pub mod proto { tonic::include_proto!("p.v1"); }
"""
INTERNAL = "//! A part of `a`.\n//!\n//! Internal: not offered to programs.\n"
PROTO = "package p.v1;\nmessage DNSConfig { repeated string servers = 1; enum Mode { MODE_FAST = 0; } }"


class PublicApi(Fixture):
    def setUp(self) -> None:
        super().setUp()
        self.write("a/src/lib.rs", RELEASED)
        self.write("a/build.rs", "")
        self.write("a/proto/p.proto", PROTO)
        self.write(f"{public_api.LISTS}/compatible.txt", "")
        self.write(f"{public_api.LISTS}/unreleased.txt", "")
        self.released = Surface(Workspace(self.folder)).lines()
        public_api.write(self.folder / public_api.LISTS / "v1.txt", self.released)

    def check(self, source: str, rewrite: bool = True) -> list[str]:
        self.write("a/src/lib.rs", source)
        return [finding.splitlines()[0] for finding in public_api.check(self.folder, ["v1"], rewrite)]

    def test_generated_types_are_listed(self) -> None:
        self.assertIn("a::proto::dns_config::Mode::Fast variant", self.released)
        self.write("a/proto/p.proto", PROTO.replace("repeated ", ""))
        line = 'a::proto::DnsConfig::servers field: "repeated string"'
        self.assertEqual(self.check(RELEASED), [f"released in v1, but removed or changed: {line}"])

    def test_moving_and_respelling_change_nothing(self) -> None:
        moved = RELEASED.replace("pub mod m {", "pub mod m { pub use crate::compat::{*, F as E}; }\nmod compat {")
        moved = moved.replace("pub enum E", "type Byte = u8; enum Unused").replace("Clone, ", "")
        moved = moved.replace("impl Default", "impl Clone for S {} impl std::default::Default")
        moved = moved.replace("Arc<u8>", "std::sync::Arc<Byte>").replace("(x: u8) -> Self", "(mut y: u8,) -> crate::m::S")
        moved = moved.replace("{*, F as E};", "*; pub use crate::other::F as E;")
        self.assertEqual(self.check(moved + "mod other { pub enum F { A(u8), B { y: u8 } } }", rewrite=False), [])

    def test_an_item_may_move_to_another_crate(self) -> None:
        self.write("b/src/lib.rs", "pub const MOVED: u8 = 1;")
        self.write("a/Cargo.toml", '[package]\nname = "a"\n[dependencies]\nb = {}')
        self.assertEqual(self.check(RELEASED.replace("pub const C: u8 = 1;", "pub use b::MOVED as C;")), [])

    def test_each_breaking_change_is_found(self) -> None:
        for old, new, line in [
            ("pub const C: u8", "pub(crate) const C: u8", "a::m::C const: u8"),
            ("(x: u8)", "(x: u16)", "a::m::S::new fn(u8) -> a::m::S"),
            ("Arc<u8> }", "Arc<u8>, y: u8 }", "a::m::S exhaustive {x}"),
            ("Arc<u8>", "Box<u8>", "a::m::S::x field: Arc<u8>"),
            ("Clone, ", "", "a::m::S impl Clone"),
            ("impl Default for S {}", "", "a::m::S impl Default"),
            ("pub enum E", "#[non_exhaustive] pub enum E", "a::m::E exhaustive {A, B}"),
            ("y: u8", "z: u8", "a::m::E::B variant{y: u8}"),
            ("provided(&self) {}", "provided(&self);", "a::m::T requires {required}"),
            ("Node, }", "Node, Job }", "a::Kind exhaustive {Node, Pod}"),
        ]:
            self.assertEqual(self.check(RELEASED.replace(old, new)), [f"released in v1, but removed or changed: {line}"])

    def test_a_new_item_needs_a_user_and_its_line(self) -> None:
        grown = RELEASED + "pub fn added() {}"
        self.write("b/src/lib.rs", "// added")
        unlisted = "not in unreleased.txt (--write adds it): a::added fn()"
        unused = "a new public item needs a user in another crate: a::added"
        self.assertEqual(self.check(grown, rewrite=False), [unlisted, unused])
        self.write("b/src/lib.rs", "fn f() { a::added() }")
        self.assertEqual(self.check(grown), [])
        stale = "only in unreleased.txt (--write removes it): a::added fn()"
        self.assertEqual(self.check(RELEASED, rewrite=False), [stale])

    def test_a_new_type_must_be_able_to_grow(self) -> None:
        self.write("b/src/lib.rs", "use a::N; fn f(n: N) { n.x }")
        for exhaustive in ("pub struct N { pub x: u8 }", "pub enum N { A }"):
            expected = ["a new type needs a private field or #[non_exhaustive]: a::N"]
            self.assertEqual(self.check(RELEASED + exhaustive), expected)
            self.assertEqual(self.check(f"{RELEASED} #[non_exhaustive] {exhaustive}"), [])
        self.assertEqual(self.check(RELEASED + "pub struct N { pub x: u8, y: u8 }"), [])

    def make_b_internal(self, source: str) -> None:
        public_api.write(self.folder / public_api.LISTS / "v1.txt", self.released.keys() - {"b mod"})
        self.write("b/src/lib.rs", INTERNAL + source)

    def test_a_released_crate_cannot_become_internal(self) -> None:
        self.write("b/src/lib.rs", INTERNAL)
        self.assertEqual(self.check(RELEASED), ["released in v1, but removed or changed: b mod"])

    def test_an_internal_crate_is_left_out(self) -> None:
        self.make_b_internal("pub struct Seam { pub x: u8 } pub trait Ext {} impl Ext for a::m::S {}")
        self.assertEqual(self.check(RELEASED + "impl From<b::Seam> for m::S {}", rewrite=False), [])

    def test_a_released_item_is_still_checked_in_an_internal_crate(self) -> None:
        module, _, rest = RELEASED.partition("macro_rules!")
        facade = f"pub use b::m; macro_rules!{rest}"
        for old, new, expected in [
            ("fn private", "#[doc(hidden)] pub fn seam", []),
            ("(x: u8)", "(x: u16)", ["released in v1, but removed or changed: a::m::S::new fn(u8) -> a::m::S"]),
            ("impl Default for S {}", "", ["released in v1, but removed or changed: a::m::S impl Default"]),
            ("fn private", "pub fn seam", ["a new public item needs a user in another crate: a::m::S::seam"]),
        ]:
            self.make_b_internal(module.replace(old, new))
            self.assertEqual(self.check(facade), expected)

    def test_an_internal_type_that_is_handed_out_is_listed(self) -> None:
        self.make_b_internal("pub struct Seam(u8);")
        findings = self.check(RELEASED + "pub fn leak() -> b::Seam {}", rewrite=False)
        self.assertIn("not in unreleased.txt (--write adds it): _::Seam struct", findings)

    def test_hidden_items_are_left_out(self) -> None:
        for item in (
            "pub fn seam() {}",
            "pub struct Seam; impl From<Seam> for m::S {}",
            "pub mod seam { pub fn f() {} }",
            "pub use m::S;",
            "pub use m::*;",
            "impl m::S { pub fn seam() {} }",
            "#[macro_export] macro_rules! seam { () => {}; }",
        ):
            self.assertEqual(self.check(f"{RELEASED} #[doc(hidden)] {item}", rewrite=False), [], item)

    def test_hidden_members_are_left_out(self) -> None:
        source = """pub struct S { #[doc(hidden)] pub x: u8 }
            #[non_exhaustive] pub enum E { #[doc(hidden)] A }
            pub trait T { #[doc(hidden)] fn f() {} }"""
        self.write("a/src/lib.rs", source)
        expected = {"a mod", "b mod", "a::S struct", "a::E enum", "a::T trait", "a::T requires {}"}
        self.assertEqual(set(Surface(Workspace(self.folder)).lines()), expected)

    def test_hiding_excuses_no_change_to_a_release(self) -> None:
        for old, new, line in [
            ("pub const C", "#[doc(hidden)] pub const C", "a::m::C const: u8"),
            ("Arc<u8> }", "Arc<u8>, #[doc(hidden)] pub y: u8 }", "a::m::S exhaustive {x}"),
            ("A(u8),", "A(u8), #[doc(hidden)] C,", "a::m::E exhaustive {A, B}"),
            ("fn provided", "#[doc(hidden)] fn seam(); fn provided", "a::m::T requires {required}"),
        ]:
            self.assertEqual(self.check(RELEASED.replace(old, new)), [f"released in v1, but removed or changed: {line}"])


if __name__ == "__main__":
    unittest.main()
