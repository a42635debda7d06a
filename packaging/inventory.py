"""Writes the third-party licence notices and the SBOM (CycloneDX 1.6) of a package or an image. Run it in the workspace's folder.

The texts are gathered from the crates, the toolchain and Debian's packages on this machine. If one is missing, nothing is written.
"""

import argparse
import json
import sys
import tomllib
from collections.abc import Iterator, Sequence
from pathlib import Path

import crates
import system
from component import Component, Incomplete

RULE = "=" * 100


def notices(components: Sequence[Component], version: str) -> Iterator[str]:
    yield f"Third-party software in Quorate {version}, and its licences. A text that several parts share is printed once."
    first_use: dict[str, str] = {}
    for component in components:
        if not component.texts:
            continue

        title = f"{component.name} {component.version}"
        yield f"{RULE}\n{title}: {component.licence or 'see below'} ({component.role})\n{RULE}"
        for text in component.texts:
            words = " ".join(text.body.split())
            if words in first_use:
                yield f"--- {text.origin}: the same as {first_use[words]}, above"
            else:
                first_use[words] = f"{text.origin} of {title}"
                yield f"--- {text.origin}\n{text.body}"


def sbom_entry(component: Component) -> dict[str, object]:
    entry: dict[str, object] = {
        "type": "library",
        "bom-ref": component.purl,
        "name": component.name,
        "version": component.version,
        "description": component.role,
        "purl": component.purl,
    }
    if component.licence:
        entry["licenses"] = [{"expression": component.licence}]
    if component.sha256:
        entry["hashes"] = [{"alg": "SHA-256", "content": component.sha256}]
    return entry


def sbom(components: Sequence[Component], version: str, target: str) -> dict[str, object]:
    """Without a date or a serial number, so that equal inputs give equal files."""
    release = f"quorate-{version}-{target}"
    needed = {purl for component in components for purl in component.dependencies}
    graph = {release: {component.purl for component in components} - needed}
    graph |= {component.purl: component.dependencies for component in components}
    return {
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": {"component": {"type": "application", "bom-ref": release, "name": "quorate", "version": version}},
        "components": list(map(sbom_entry, components)),
        "dependencies": [{"ref": purl, "dependsOn": sorted(needs)} for purl, needs in graph.items()],
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("out", type=Path, help="the folder that gets THIRD-PARTY-NOTICES and sbom.cdx.json")
    parser.add_argument("--target", required=True, help="the Rust target of the programs")
    parser.add_argument("--packages", nargs="+", required=True, help="the cargo packages of the programs")
    parser.add_argument("--beside", nargs="*", default=[], help="packages that were selected only for their features")
    parser.add_argument("--files", nargs="*", type=Path, default=[], help="files of Debian's packages or of GCC's runtime that are copied or linked")
    parser.add_argument("--files-role", default="in the image", help="how those files get into the release")
    arguments = parser.parse_args()

    try:
        components = crates.linked(arguments.packages, arguments.beside, arguments.target)
        components += [system.standard_library(), *system.origins(arguments.files, arguments.files_role)]
    except Incomplete as error:
        sys.exit(f"inventory: {error}")

    version = tomllib.loads(Path("Cargo.toml").read_text())["workspace"]["package"]["version"]
    arguments.out.mkdir(parents=True, exist_ok=True)
    (arguments.out / "THIRD-PARTY-NOTICES").write_text("\n\n".join(notices(components, version)) + "\n", encoding="utf-8")
    (arguments.out / "sbom.cdx.json").write_text(json.dumps(sbom(components, version, arguments.target), indent=1) + "\n")


if __name__ == "__main__":
    main()
