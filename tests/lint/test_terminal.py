"""Programs write to standard output and standard error only through `quorate_terminal`, which escapes users' text."""

import re
import subprocess
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
BYPASS = re.compile(
    r"\b(?:e?print(?:ln)?|dbg)!"
    r"|\bio::(?:\{[^;]*?)?\bstd(?:out|err)\b(?!\(\)\.is_terminal)"
    r"|\bquorate_(?:env|lab)::(?:\{[^;]*?)?\banswer\b"
    r"|\btracing_subscriber::fmt\(\)(?![^}]*with_writer)"
    r'|"/dev/(?:tty|stdout|stderr)"'
)
NOT_PRODUCT = re.compile(r"^(?:bench|images|terminal)/|(?:^|/)(?:tests/|examples/|benches/|tests\.rs$|build\.rs$)")
UNIT_TESTS = re.compile(r"^#\[cfg\(test\)\]\nmod \w+ \{.*?^\}", re.MULTILINE | re.DOTALL)
EXEMPT = {
    "apiserver/server/src/audit/file.rs": "the audit log has its own queue and format",
    "backup/src/scratch.rs": "answers its parent process",
    "env/src/answer.rs": "lies behind the filter",
    "node/network/src/dns/standby.rs": "its standard streams are sockets",
    "node/src/fencing/watchdog.rs": "answers its parent process",
    "raft-store/src/fatal.rs": "only in a program without a log",
}


def bypasses(source: str) -> bool:
    return bool(BYPASS.search(re.sub(r"(?m)^ *//.*", "", UNIT_TESTS.sub("", source))))


class Terminal(unittest.TestCase):
    def test_no_program_bypasses_the_filter(self) -> None:
        command = ["git", "grep", "--untracked", "-lE", "print(ln)?!|dbg!|std(out|err)|answer[:;,} ]|tracing_subscriber|/dev/tty", "--", "*.rs"]
        names = subprocess.check_output(command, cwd=ROOT, text=True).splitlines()
        product = [name for name in names if not NOT_PRODUCT.search(name)]

        found = {name for name in product if bypasses((ROOT / name).read_text())}
        self.assertEqual(found, set(EXEMPT), "print through quorate_terminal::answer, or log with tracing")

    def test_each_kind_of_bypass_is_found(self) -> None:
        for source in ('eprintln!("a");', "std::io::stdout()", "use std::io::{Write,\nstderr};", "use quorate_env::{Env, answer};"):
            self.assertTrue(bypasses(source), source)
        for source in ("use quorate_terminal::answer;", "use std::io::{Read};\nchild.stderr(log)", "io::stderr().is_terminal()"):
            self.assertFalse(bypasses(source), source)


if __name__ == "__main__":
    unittest.main()
