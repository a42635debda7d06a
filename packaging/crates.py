"""The crates that the shipped programs link, and the C and C++ libraries that those bundle."""

import json
import re
import tomllib
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote

from component import Component, Incomplete, Text, output_of, read
from system import standard_text

LICENCE_FILE = re.compile(r"(licen[cs]e|copying|copyright|notice|unlicense)(?!.*\.(rs|toml|yml)$)", re.IGNORECASE)
NOT_COMPILED = {"tests", "examples", "benches"}


@dataclass(frozen=True)
class Library:
    name: str
    licence: str
    #: The header that defines its version, and a pattern of the numbers in it.
    version: tuple[str, str]
    #: Files, each with a pattern of the part that is the licence.
    texts: Mapping[str, str]


WHOLE = r"\S.*"
#: Where a library offers the GPL or another licence, these name the other.
BUNDLED = {
    "librocksdb-sys": Library(
        "rocksdb",
        "Apache-2.0 AND BSD-3-Clause AND BSD-2-Clause",
        ("rocksdb/include/rocksdb/version.h", r"#define ROCKSDB_(?:MAJOR|MINOR|PATCH) +(\d+)"),
        {
            "rocksdb/db/db_impl/db_impl.h": r"Copyright.*?contributors\.",
            "rocksdb/LICENSE.Apache": WHOLE,
            "rocksdb/LICENSE.leveldb": WHOLE,
            "rocksdb/util/xxhash.h": r"xxHash - Extremely.*?SUCH DAMAGE\.",
        },
    ),
    "lz4-sys": Library(
        "lz4",
        "BSD-2-Clause",
        ("liblz4/lib/lz4.h", r"#define LZ4_VERSION_(?:MAJOR|MINOR|RELEASE) +(\d+)"),
        {"liblz4/lib/LICENSE": WHOLE},
    ),
    "zstd-sys": Library(
        "zstd",
        "BSD-3-Clause",
        ("zstd/lib/zstd.h", r"#define ZSTD_VERSION_(?:MAJOR|MINOR|RELEASE) +(\d+)"),
        {"zstd/LICENSE": WHOLE},
    ),
    "libmimalloc-sys": Library(
        "mimalloc",
        "MIT",
        ("mimalloc/include/mimalloc.h", r"#define MI_MALLOC_VERSION +(\d)(\d\d)(\d\d)"),
        {"mimalloc/LICENSE": WHOLE},
    ),
}
#: These compile C or assembly that their own licence files cover.
OWN_NATIVE_CODE = {"psm", "ring", "stacker"}
#: Published without a licence file. They get the standard text of this licence, which their manifests must offer.
WITHOUT_FILE = {
    "boringtun": "BSD-3-Clause",
    "cel": "MIT",
    "kube": "Apache-2.0",
    "kube-client": "Apache-2.0",
    "kube-core": "Apache-2.0",
    "kube-runtime": "Apache-2.0",
    "libmimalloc-sys": "MIT",
    "librocksdb-sys": "Apache-2.0",
    "mimalloc": "MIT",
    "openraft": "Apache-2.0",
    "openraft-rt": "Apache-2.0",
    "openraft-rt-tokio": "Apache-2.0",
    "tonic-prost": "MIT",
}


@dataclass(frozen=True)
class Crate:
    name: str
    version: str
    folder: Path
    licence: str
    authors: Sequence[str]
    is_ours: bool
    compiles_native_code: bool


def purl(name: str, version: str) -> str:
    return f"pkg:cargo/{name}@{quote(version)}"


def known_crates(target: str) -> dict[str, Crate]:
    metadata = json.loads(output_of("cargo", "metadata", "--locked", "--format-version=1", f"--filter-platform={target}"))
    compilers = {node["id"] for node in metadata["resolve"]["nodes"] if {"cc", "cmake"} & {it["name"] for it in node["deps"]}}
    return {
        purl(package["name"], package["version"]): Crate(
            name=package["name"],
            version=package["version"],
            folder=Path(package["manifest_path"]).parent,
            # Old manifests separate alternatives by a slash, which SPDX does not allow.
            licence=re.sub(r" */ *", " OR ", package["license"] or ""),
            authors=package["authors"],
            is_ours=package["id"] in metadata["workspace_members"],
            compiles_native_code=package["id"] in compilers,
        )
        for package in metadata["packages"]
    }


def dependency_graph(packages: Sequence[str], target: str) -> dict[str, set[str]]:
    """From `cargo tree`: the graph of `cargo metadata` also has what only the features of tests turn on."""
    selection = [f"--package={package}" for package in packages]
    tree = output_of("cargo", "tree", "--locked", "--edges=normal,no-proc-macro", "--prefix=depth", f"--target={target}", *selection)

    graph: dict[str, set[str]] = defaultdict(set)
    path: list[str] = []
    for depth, name, version in re.findall(r"^(\d+)(\S+) v(\S+)", tree, re.MULTILINE):
        path[int(depth) :] = [purl(name, version)]
        if len(path) > 1:
            graph[path[-2]].add(path[-1])
    return graph


def licence_files(crate: Crate) -> Iterator[Path]:
    # A bundled library's folder also has the licences of its tools and tests, which are not linked.
    for file in sorted(crate.folder.glob("*" if crate.name in BUNDLED else "**/*")):
        folders = file.relative_to(crate.folder).parts[:-1]
        is_named = any(map(LICENCE_FILE.match, [file.name, *folders]))
        if is_named and file.is_file() and not NOT_COMPILED.intersection(folders):
            yield file


def substitute_texts(crate: Crate, crates: Mapping[str, Crate]) -> list[Text]:
    licence = WITHOUT_FILE.get(crate.name)
    if licence is None or licence not in crate.licence.split(" OR "):
        raise Incomplete(
            f"the crate {crate.name} {crate.version} ({crate.licence or 'no licence'}) has no licence text; "
            "read its terms, and list it in WITHOUT_FILE of packaging/crates.py"
        )

    sources = (file.read_text(errors="replace") for file in crate.folder.glob("src/**/*.rs"))
    stated = {line for source in sources for line in re.findall(r"^(?:// )?(Copyright .*)", source, re.MULTILINE)}
    holders = "\n".join(sorted(stated) or [f"Copyright (c) {author}" for author in crate.authors])

    if licence == "BSD-3-Clause":
        # The toolchain lacks this text. That of `subtle` names no holder in its clauses.
        donor = next(it for it in crates.values() if it.name == "subtle")
        terms = read(donor.folder / "LICENSE", crate.name, r"Redistribution and use.*")
    else:
        terms = re.sub(r"Copyright \(c\) <year>.*\n+", "", standard_text(licence).body)
    return [Text("its sources or manifest; it has no licence file", holders), Text(f"the standard text of {licence}", terms)]


def bundled_library(crate: Crate) -> Component | None:
    library = BUNDLED.get(crate.name)
    if library is None:
        if crate.compiles_native_code and crate.name not in OWN_NATIVE_CODE:
            raise Incomplete(f"the crate {crate.name} compiles C or C++; add it to BUNDLED or OWN_NATIVE_CODE in packaging/crates.py")
        return None

    header, pattern = library.version
    matches = re.finditer(pattern, read(crate.folder / header, library.name))
    version = ".".join(str(int(number)) for match in matches for number in match.groups())
    if version.count(".") != 2:
        raise Incomplete(f"{library.name}: found no version in {header}; correct BUNDLED in packaging/crates.py")

    texts = [Text(file, read(crate.folder / file, library.name, part)) for file, part in library.texts.items()]
    return Component(library.name, version, f"pkg:generic/{library.name}@{version}", library.licence, f"bundled by {crate.name}", texts)


def third_party_texts(crate: Crate, crates: Mapping[str, Crate]) -> list[Text]:
    texts = [Text(str(file.relative_to(crate.folder)), read(file, crate.name)) for file in licence_files(crate)]
    return texts or substitute_texts(crate, crates)


def linked(packages: Sequence[str], beside: Sequence[str], target: str) -> list[Component]:
    """What `packages` link when cargo builds them together with `beside`, which may turn on features."""
    crates = known_crates(target)
    graph = dependency_graph([*packages, *beside], target)
    lock = tomllib.loads(Path("Cargo.lock").read_text())
    checksums = {purl(it["name"], it["version"]): it.get("checksum") for it in lock["package"]}

    found: dict[str, Component] = {}
    pending = [key for key, crate in crates.items() if crate.is_ours and crate.name in packages]
    while pending:
        key = pending.pop()
        if key in found:
            continue

        crate = crates[key]
        texts = [] if crate.is_ours else third_party_texts(crate, crates)
        role = "a crate of Quorate" if crate.is_ours else "a linked crate"
        found[key] = Component(crate.name, crate.version, key, crate.licence or None, role, texts, checksums[key], set(graph[key]))
        if library := bundled_library(crate):
            found[library.purl] = library
            found[key].dependencies.add(library.purl)
        pending += graph[key]
    return sorted(found.values(), key=lambda component: component.purl)
