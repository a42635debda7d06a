"""What a release contains of the build machine: Rust's standard library, GCC's runtime, and files of Debian's packages."""

import html
import re
from collections.abc import Sequence
from pathlib import Path
from urllib.parse import quote

from component import Component, Incomplete, Text, output_of, read

COMMON_LICENCES = Path("/usr/share/common-licenses")
GCC_RUNTIME = ("libgcc", "libstdc++")


def rust_documents() -> Path:
    return Path(output_of("rustc", "--print", "sysroot"), "share/doc/rust")


def standard_text(licence: str) -> Text:
    """As the Rust toolchain carries it."""
    return Text(f"the standard text of {licence}", read(rust_documents() / f"licenses/{licence}.txt", licence))


def standard_library() -> Component:
    version = output_of("rustc", "--version").split()[1]
    page = read(rust_documents() / "COPYRIGHT-library.html", "Rust's standard library")
    plain = re.sub(r"\n\s*\n", "\n\n", html.unescape(re.sub(r"<[^>]*>", "", page))).strip()

    texts = [Text("COPYRIGHT-library.html", plain), *map(standard_text, ("MIT", "Apache-2.0", "Unicode-3.0"))]
    licence = "(MIT OR Apache-2.0) AND Unicode-3.0"
    return Component("rust-std", version, f"pkg:generic/rust-std@{version}", licence, "linked into every program", texts)


def owner(file: Path) -> str:
    # dpkg knows a file under only one of /lib and /usr/lib, so search by the rest of its path.
    rest = str(file.resolve()).removeprefix("/usr")
    for line in output_of("dpkg-query", "--search", f"*{rest}").splitlines():
        package, _, path = line.partition(": ")
        if path in (rest, f"/usr{rest}") and not package.startswith("diversion"):
            return package
    raise Incomplete(f"no Debian package owns {file}, so its licence is unknown; install it from a package")


def debian_package(package: str, role: str) -> Component:
    fields = "${Package} ${Version} ${Architecture} ${source:Package} ${source:Version}"
    name, version, architecture, source, source_version = output_of("dpkg-query", "-W", "-f", fields, package).split()
    vendor = re.findall(r'^ID="?(\w+)', Path("/etc/os-release").read_text(), re.MULTILINE)[0]

    notice = read(Path("/usr/share/doc", name, "copyright"), name)
    cited = sorted(set(re.findall(rf"{COMMON_LICENCES}/([\w.-]*\w)", notice)))
    texts = [Text("copyright", notice), *(Text(it, read(COMMON_LICENCES / it, name)) for it in cited)]

    purl = f"pkg:deb/{vendor}/{name}@{quote(version)}?arch={architecture}"
    return Component(name, version, purl, None, f"{role}; built from {vendor}'s source package {source} {source_version}", texts)


def is_unpackaged_gcc_runtime(file: Path) -> bool:
    """Whether it comes with a `cc` that is installed outside the distribution's /usr, as a newer GCC is."""
    if not file.name.startswith(GCC_RUNTIME):
        return False

    # PREFIX/lib/gcc/TARGET/VERSION/libgcc.a
    prefix = Path(output_of("cc", "-print-libgcc-file-name")).resolve().parents[4]
    return prefix != Path("/usr") and file.resolve().is_relative_to(prefix)


def gcc_runtime(role: str) -> Component:
    version = output_of("cc", "-dumpfullversion")
    texts = [standard_text("GPL-3.0-or-later"), standard_text("GCC-exception-3.1")]
    licence = "GPL-3.0-or-later WITH GCC-exception-3.1"
    return Component("gcc-runtime", version, f"pkg:generic/gcc-runtime@{version}", licence, f"{role}; built from GCC {version}", texts)


def origins(files: Sequence[Path], role: str) -> list[Component]:
    of_gcc = set(filter(is_unpackaged_gcc_runtime, files))
    owners = {owner(file) for file in files if file not in of_gcc}
    packages = [debian_package(package, role) for package in sorted(owners)]
    return [*packages, gcc_runtime(role)] if of_gcc else packages
