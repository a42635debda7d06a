"""A folder that stands for a machine, with stand-ins for its system programs, and a small release to install on it."""

import hashlib
import io
import shutil
import subprocess
import tarfile
from pathlib import Path

SCRIPT = Path(__file__).resolve().parents[2] / "packaging/install.sh"
TOKEN = "abcdef.0123456789abcdef.00ff"
#: All that the script finds on its PATH, beside the stand-ins.
TOOLS = "sh cat chmod cp curl cut date env find grep gzip mkdir mktemp mv rm sed sha256sum sleep tar tr wc"
#: Each logs its arguments and the token in its environment. A unit is active if it has a file in $STATE.
STAND_INS = {
    "id": 'echo "${FAKE_UID:-0}"',
    "uname": 'case $1 in -s) echo Linux ;; -m) echo "${FAKE_MACHINE:-x86_64}" ;; -n) echo "${FAKE_HOST:-Host-A.example.com}" ;; esac',
    "ip": 'case $2 in route) echo "192.0.2.1 via 10.0.0.254 dev eth0 src 10.0.0.1 uid 0" ;; *) echo "inet 10.0.0.1/24 inet6 fd00::1/64" ;; esac',
    "getconf": 'echo "${FAKE_BITS:-64}"',
    "ss": '[ "$2" != "sport = :${FAKE_PORT:-}" ] || echo LISTEN',
    "mountpoint": '[ -n "${FAKE_MOUNT:-}" ]',
    "journalctl": "echo 'the last line of the log'",
    "systemctl": """case $1 in
        enable) [ "$3" != "${FAKE_MASKED:-}" ] ;;
        is-active) [ -e "$STATE/$3" ] ;;
        start | restart) [ "$3" = "${FAKE_STUCK:-}" ] || cat "$QUORATE_INSTALL_ROOT/etc/quorate/node.env" >"$STATE/$3" 2>&1 || : ;;
    esac""",
    "containerd": "",
    "runc": "",
    "nft": "",
}
#: The fake package is a tarball too. With FAKE_STALE_LISTS, it installs only after an update; with FAKE_OFFLINE, only alone.
#: The first update finds the lists locked.
APT = {
    "apt-get": """for last; do :; done
        case "$*" in *--no-install-recommends*) ;; *) [ -z "${FAKE_OFFLINE:-}" ] || exit 100 ;; esac
        [ "$last" != update ] || [ -e "$STATE/tried" ] || { echo 'E: Could not get lock' >&2; : >"$STATE/tried"; exit 100; }
        [ "$last" != update ] || exec cp /dev/null "$STATE/updated"
        [ -z "${FAKE_STALE_LISTS:-}" ] || [ -e "$STATE/updated" ] || exit 100
        [ "$NEEDRESTART_SUSPEND" = 1 ] && tar -C "$QUORATE_INSTALL_ROOT/usr" --strip-components=1 -xzf "$last" """,
    "dpkg-query": 'echo "${FAKE_STATUS:-installed}"',
}


def publish(folder: Path, version: str, program: str | None = None) -> None:
    """Replaces the folder's content by a release."""
    program = program or f'[ "$1" = token ] && echo {TOKEN} || echo "quorate {version}+0123abc"'
    files = {"bin/quorate": f"#!/bin/sh\n{program}\n", "lib/systemd/system/quorate.service": version}
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz") as archive:
        for path, content in files.items():
            entry = tarfile.TarInfo(f"quorate-{version}/{path}")
            entry.size = len(content)
            entry.mode = 0o755
            archive.addfile(entry, io.BytesIO(content.encode()))

    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir()
    # A name that contains another's has broken the checksum look-up of other installers.
    artefacts = {f"quorate-{version}-linux-amd64.tar.gz.sig": b"other", f"quorate-{version}-linux-arm64.tar.gz": b"other"}
    artefacts |= dict.fromkeys([f"quorate-{version}-linux-amd64.tar.gz", f"quorate_{version}_amd64.deb"], packed.getvalue())
    for name, data in artefacts.items():
        (folder / name).write_bytes(data)
    (folder / "SHA256SUMS").write_text("".join(f"{hashlib.sha256(data).hexdigest()}  {name}\n" for name, data in artefacts.items()))


class Machine:
    def __init__(self, folder: Path) -> None:
        self.root = folder / "root"
        self.programs = folder / "programs"
        self.state = folder / "state"
        self.temporary = folder / "tmp"
        self.log = folder / "calls"
        for path in (self.root / "run/systemd/system", self.root / "usr/local", self.programs, self.state, self.temporary):
            path.mkdir(parents=True)

        for tool in TOOLS.split():
            self.link(tool)
        self.add(STAND_INS)

    def link(self, tool: str) -> None:
        found = shutil.which(tool)
        assert found, f"these tests need {tool}; install it"
        (self.programs / tool).symlink_to(found)

    def add(self, stand_ins: dict[str, str]) -> None:
        for name, body in stand_ins.items():
            program = self.programs / name
            program.write_text(f'#!/bin/sh\necho {name} "$@" ${{QUORATE_TOKEN:-}} ${{token:-}} >>"{self.log}"\n{body}\n')
            program.chmod(0o755)

    def run(self, *words: str, script: bytes | None = None, umask: int = 0o022, **variables: str) -> tuple[int, str]:
        """Pipes the script into a shell. Returns the exit status and the output."""
        self.log.write_text("")
        environment = {"PATH": str(self.programs), "QUORATE_INSTALL_ROOT": str(self.root), "STATE": str(self.state)}
        environment |= {"TMPDIR": str(self.temporary), **variables}
        done = subprocess.run(
            ["sh", "-s", "--", *words],
            input=SCRIPT.read_bytes() if script is None else script,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            env=environment,
            umask=umask,
            timeout=60,
            check=False,
        )
        assert not list(self.temporary.iterdir()), "the script has left temporary files"
        return done.returncode, done.stdout.decode()

    def changes_to_services(self) -> list[str]:
        """In the last run."""
        calls = [line.split()[1:] for line in self.log.read_text().splitlines() if line.startswith("systemctl ")]
        return [f"{call[0]} {call[-1]}" for call in calls if call[0] not in ("is-active", "daemon-reload")]

    def files(self) -> dict[str, tuple[int, str]]:
        """Each with its mode and content."""
        found = sorted(path for path in self.root.rglob("*") if path.is_file())
        return {str(path.relative_to(self.root)): (path.stat().st_mode & 0o777, path.read_text()) for path in found}

    def write(self, path: str, content: str) -> None:
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(content)
