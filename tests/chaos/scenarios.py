"""What the tests of `quorate-chaos scenario` share. Their first argument is the folder of the programs."""

import os
import subprocess
import sys
import time
from pathlib import Path

from harness.commands import attempt
from harness.namespaces import cgroups
from harness.waiting import Waiter

ROOT = Path(__file__).resolve().parents[2]
HERE = ROOT / "tests/chaos"
EXAMPLES = ROOT / "examples/chaos"
CHAOS = Path(sys.argv[1]).resolve() / "quorate-chaos"
CACHE = os.environ.get("QUORATE_CACHE") or Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache")) / "quorate"
IMAGES = Path(CACHE) / "images"
DEADLINE = 180

wait = Waiter(DEADLINE, pause=0.2)


def start(*words, **options):
    return subprocess.Popen([CHAOS, *map(str, words)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, **options)


def finish(process, code, typed=""):
    """The rest of the output of a process, which must exit with `code`."""
    process.stdin.write(typed)
    process.stdin.close()
    output = process.stdout.read()
    assert process.wait() == code, f"{process.args} exited with {process.returncode}:\n{output}"
    return output


def read_until(process, text):
    seen = ""
    for line in process.stdout:
        seen += line
        if text in line:
            return seen
    raise AssertionError(f"{process.args} never printed {text!r}:\n{seen}")


def leftovers(pid):
    """The files, cgroups and processes of the run with this process id."""
    name = f"quorate-lab-{pid}"
    files = [*Path(os.environ.get("TMPDIR", "/tmp")).glob(name), *cgroups(f"{name}-*")]
    return files + attempt("pgrep", "-af", f"{name}/").stdout.splitlines()


def scenario(file, code, *flags):
    process = start("scenario", file, *flags)
    output = finish(process, code)
    assert leftovers(process.pid) == [], output
    return output


def build_images(*names):
    subprocess.run([ROOT / "images/build", IMAGES, *names], check=True)


def run_tests(*tests):
    """Runs those that the arguments name, or all."""
    for test in [test for test in tests if test.__name__ in sys.argv[2:]] or tests:
        began = time.monotonic()
        test()
        print(f"ok: {test.__name__.replace('_', ' ')} ({time.monotonic() - began:.0f} s)", flush=True)
