"""Follows docs/tutorial.md command by command: tests/tutorial.py QUORATE IMAGES

Each `sh` block of the page runs once, in order, in one bash with `set -e`. What it prints must match the `text` block
that follows it directly; without one it must print nothing. The page awaits its own conditions, so nothing is retried.

In the expected output, `<name>` matches any text within a line, `<a|b>` one of the alternatives, and a line `...` allows
lines that are not listed. `<none>` and HTML tags are literal. The order of lines, the amount of white space and bash's
notices about killed jobs are ignored.

Two steps are replaced. `make` installs and compiles nothing: it links the binary QUORATE to target/release/quorate. And
`images/build` finds its image made already, because it is copied from the directory IMAGES.

The shell has network, mount and PID namespaces of its own, and its writes to the system's directories go to a temporary
one. QUORATE_KEEP=1 keeps that directory, with the logs.
"""

import os
import re
import select
import shutil
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from harness.commands import run
from harness.namespaces import cgroups, remove_cgroups, run_isolated
from harness.waiting import Waiter

REPOSITORY = Path(__file__).resolve().parent.parent
PAGE = REPOSITORY / "docs/tutorial.md"
#: The directory that the tutorial works in, and the default cgroup of its node.
DIRECTORY = Path("/var/lib/quorate-tutorial")
CGROUP = "quorate-a"
BLOCK_TIMEOUT = 180
CLEANUP_TIMEOUT = 30
LITERAL = {"none", "title", "h1"}
JOB_NOTICE = re.compile(r".*: line \d+: +\d+ Killed .*")

sh = partial(run, "sh", "-ec", show_stderr=True)


@dataclass
class Block:
    line: int
    commands: str
    expected: str


def parse(page: str) -> list[Block]:
    found = list(re.finditer(r"^```sh\n(.*?)^```\n(?:```text\n(.*?)^```\n)?", page, re.MULTILINE | re.DOTALL))
    fences = sum(match[0].count("```") for match in found)
    if not found or fences != page.count("```"):
        sys.exit(f"{PAGE}: each code block must be `sh`, or `text` directly after an `sh` block")
    return [Block(page.count("\n", 0, match.start()) + 1, match[1], match[2] or "") for match in found]


def lines(text: str) -> list[str]:
    return [" ".join(line.split()) for line in text.splitlines() if line.strip()]


def pattern(line: str) -> str:
    def placeholder(name: str) -> str:
        return f"<{name}>" if name in LITERAL else f"(?:{name})" if "|" in name else ".+"

    parts = re.split(r"<([a-z0-9|]+)>", line)
    return "".join(placeholder(part) if index % 2 else re.escape(part) for index, part in enumerate(parts))


def differences(expected: str, printed: str) -> list[str]:
    """Each expected line takes the first printed line that matches it and is not taken."""
    wanted = lines(expected)
    left = [line for line in lines(printed) if not JOB_NOTICE.fullmatch(line)]
    missing = []
    for line in wanted:
        if line == "...":
            continue
        if match := next((it for it in left if re.fullmatch(pattern(line), it)), None):
            left.remove(match)
        else:
            missing.append(f"missing: {line}")
    return missing + [f"unexpected: {line}" for line in left if "..." not in wanted]


def prepare_machine(program: Path, images: Path) -> None:
    """Makes the namespaces look like a fresh machine with a clone. Its default route leads nowhere."""
    sh(f"""
        for folder in /etc /usr/local; do
          mkdir -p upper$folder work$folder
          mount -t overlay overlay -o lowerdir=$folder,upperdir=$PWD/upper$folder,workdir=$PWD/work$folder $folder
        done
        rm -f /etc/resolv.conf; touch /etc/resolv.conf
        mkdir lib home clone
        mount --bind lib /var/lib
        mount -t tmpfs tmpfs /run
        mount -t tmpfs tmpfs /var/log
        mkdir -p {DIRECTORY}/images
        ip link set lo up
        ip link add uplink up type veth peer name gateway
        ip link set gateway up
        ip address add 10.99.0.2/24 dev uplink
        ip route add default via 10.99.0.1
    """)
    for name in ["nginx.tar", "nginx.recipe"]:
        shutil.copy(images / name, DIRECTORY / "images")
    Path("clone/images").symlink_to(REPOSITORY / "images")
    Path("clone/built").symlink_to(program)
    Path("clone/Makefile").write_text("setup-demo:\nbuild:\n\tmkdir -p target/release && ln -s ../../built target/release/quorate\n")


def execute(shell: subprocess.Popen[bytes], block: Block) -> tuple[str, list[str]]:
    """Returns what the block printed, and what is wrong."""
    assert shell.stdin
    assert shell.stdout
    script, output = Path(f"{block.line}.sh").resolve(), Path(f"{block.line}.out").resolve()
    script.write_text(block.commands)
    shell.stdin.write(f"source '{script}' </dev/null >'{output}' 2>&1; echo\n".encode())
    if not select.select([shell.stdout], [], [], BLOCK_TIMEOUT)[0]:
        return output.read_text(), [f"the block did not finish within {BLOCK_TIMEOUT} s"]
    if not shell.stdout.read(1):
        return output.read_text(), [f"a command failed with status {shell.wait()}"]
    printed = output.read_text()
    return printed, differences(block.expected, printed)


def leftovers() -> list[str]:
    """What the tutorial's last step should have removed. It says that the balancer stays."""
    processes = sh("ps -e -o stat=,args=").splitlines()
    return [
        *(line for line in processes if re.match(r"[^Z]\S* +\S*(quorate(?! balancer)|containerd|nginx)[^/]*( |$)", line)),
        *(line for line in sh("findmnt --raw --noheadings --output TARGET").splitlines() if line.startswith(("/var/lib/", "/var/log/"))),
        *sh("nft list tables").splitlines(),
        *(str(path) for path in [*cgroups(CGROUP), DIRECTORY] if path.exists()),
    ]


def follow(program: Path, images: Path) -> None:
    blocks = parse(PAGE.read_text())
    prepare_machine(program, images)
    environment = {"PATH": f"/usr/local/bin:{os.environ['PATH']}:/usr/sbin:/sbin", "HOME": str(Path("home").resolve())}
    shell = subprocess.Popen(["bash", "-e"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0, cwd="clone", env=environment)
    for block in blocks:
        start = time.monotonic()
        printed, problems = execute(shell, block)
        place = f"docs/tutorial.md:{block.line}"
        if problems:
            for log in sorted(DIRECTORY.glob("*.log")):
                print(f"--- {log.name}", *log.read_text().splitlines()[-15:], sep="\n")
            print(f"--- {place}", block.commands, "--- printed", printed, *problems, sep="\n", flush=True)
            sys.exit(f"tutorial: failed at {place}")
        print(f"ok: {place} ({time.monotonic() - start:.1f} s)", flush=True)
    if left := leftovers():
        sys.exit("\n".join(["tutorial: left behind:", *left]))


def isolate(program: Path, images: Path) -> int:
    """Runs this program again in namespaces of its own, with which its processes, mounts and interfaces end."""
    if found := cgroups(CGROUP):
        sys.exit(f"tutorial: {found[0]} exists: a node named a is running on this machine, or was not reset")
    work = tempfile.mkdtemp(prefix="quorate-tutorial-")
    try:
        return run_isolated(Path(__file__).resolve(), program, images, variables={"TUTORIAL_ISOLATED": "1"}, cwd=work)
    finally:
        Waiter(CLEANUP_TIMEOUT, tolerate=(OSError,))("the cgroups are removed", lambda: remove_cgroups(CGROUP))
        if os.environ.get("QUORATE_KEEP"):
            print(f"tutorial: kept {work}")
        else:
            shutil.rmtree(work)


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit("usage: tests/tutorial.py QUORATE IMAGES")
    program, images = (Path(word).resolve(strict=True) for word in sys.argv[1:])
    if "TUTORIAL_ISOLATED" not in os.environ:
        sys.exit(isolate(program, images))
    follow(program, images)
    print("tutorial: ok")


if __name__ == "__main__":
    main()
