"""Fails if a module imports against the order that its crate's docs state, or if product code uses `compat`.

    module_order.py [CRATE...]      a crate is named by its folder; all by default

The docs of lib.rs or main.rs state the order, lowest first, with each top-level module but `compat` once:

    //! # Module order
    //! A module imports only from the lines above its own.
    //! 1. `error`, `config`
    //! 2. `objects`

Code that is only compiled for tests is exempt.
"""

import gc
import re
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from rust.items import end_of, imports, is_for_tests
from rust.modules import Crate, Definition, Module, Workspace, resolve
from rust.tokens import Group, Located, Tokens, at, path_at, text_of

ORDERED = ("node", "node/network", "scheduler", "controllers", "federation", "raft-store", "operations", "src")
COMPAT = "compat"


@dataclass
class Reference:
    module: Module
    line: int
    path: Sequence[str]
    is_reexport: bool

    def __str__(self) -> str:
        return f"{self.module.file.relative_to(self.module.crate.workspace.folder)}:{self.line}"


def paths(tokens: Tokens) -> Iterator[tuple[int, Sequence[str]]]:
    """Each import, and each other path that leaves its module or names `compat`, with its line."""
    resume = 0
    for index, token in enumerate(tokens):
        if index < resume:
            continue
        if isinstance(token, Group):
            if at(tokens, index - 1) == "#" and is_for_tests(text_of(token)):
                resume = end_of(tokens, index, braces=True)
                # A field or an arm ends at its comma.
                if "," in tokens[index:resume] and not {"fn", "let", "impl"} & set(map(str, tokens[index:resume])):
                    resume = tokens.index(",", index)
            else:
                yield from paths(token)
        elif isinstance(token, Located):
            if token == "use" and at(tokens, index + 1) != "<":
                resume = end_of(tokens, index, braces=False)
                yield from ((token.line, path) for _, path in imports(tokens[index + 1 : resume - 1]))
            elif at(tokens, index + 1) == "::":
                path, resume = path_at(tokens, index)
                yield token.line, path


def references(crate: Crate) -> Iterator[Reference]:
    for module in crate.root.walk():
        for item in module.written if COMPAT not in module.path else []:
            for line, path in paths(item.rest):
                yield Reference(module, line, path, item.kind == "use" and item.public)


def uses_compat(reference: Reference) -> bool:
    if COMPAT in reference.path and reference.path[0] != "tokio_util":
        return True
    # A released path hides the name, and so does a method of a type behind it.
    for length in range(1, len(reference.path) + 1):
        namespaces = ("type", "value") if length == len(reference.path) else ("type",)
        found = [target for name in namespaces if (target := resolve(reference.module, reference.path[:length], name))]
        homes = [target.module if isinstance(target, Definition) else target for target in found]
        if homes and all(isinstance(home, Module) and COMPAT in home.path for home in homes):
            return True
    return False


def top_level(module: Module, path: Sequence[str], followed: frozenset[str] = frozenset()) -> str | None:
    """The top-level module that a path enters, following what the crate's root imports."""
    root, here = module.crate.root, module
    for index, name in enumerate(path):
        if name in ("crate", "super", "self"):
            here = {"crate": root, "super": here.parent or root, "self": here}[name]
        elif here is not root:
            break
        elif name in root.children:
            return name
        elif name not in followed:
            sources = [(*source, *path[index + 1 :]) for source, _ in root.imports.get(name, [])]
            globs = [(*source, name) for source, _ in root.imports.get("*", [])]
            sources += [glob for glob in globs if resolve(root, glob, "type") or resolve(root, glob, "value")]
            return top_level(root, sources[0], followed | {name}) if sources else None
        else:
            return None
    return here.path[0] if here.path else None


def stated_order(crate: Crate) -> list[list[str]]:
    docs = "\n".join(line[3:] for line in crate.file.read_text().splitlines() if line.startswith("//!"))
    section = docs.partition("# Module order\n")[2].partition("\n # ")[0]
    entries = re.findall(r"^ \d+\. .*(?:\n {2,}\S.*)*", section, re.MULTILINE)
    return [re.findall(r"`(\w+)`", entry) for entry in entries]


def largest_cycle(edges: dict[str, set[str]]) -> list[str]:
    """The largest set of modules that all reach each other."""
    reach = {name: {name} | targets for name, targets in edges.items()}
    for middle, further in reach.items():
        for reached in reach.values():
            if middle in reached:
                reached |= further
    return max((sorted(other for other in reach[name] if name in reach[other]) for name in reach), key=len, default=[])


def check_order(crate: Crate) -> tuple[list[str], list[str]]:
    """The findings, and the largest cycle."""
    head, order = crate.file.relative_to(crate.workspace.folder), stated_order(crate)
    edges: dict[str, set[str]] = {name: set() for name in crate.root.children if name != COMPAT}
    stated = [name for line in order for name in line]
    rank = {name: number for number, line in enumerate(order) for name in line}
    findings = [f"{head}: `{name}` is in the order but is no module" for name in rank if name not in edges]
    findings += [f"{head}: `{name}` is in the order twice" for name in rank if stated.count(name) > 1]
    if missing := [f"`{name}`" for name in edges if name not in rank]:
        findings.append(f"{head}: the section `# Module order` lacks {', '.join(missing)}")
    crossings = []
    for reference in references(crate):
        own, other = reference.module.path[:1], top_level(reference.module, reference.path)
        if own and other in edges and other != own[0]:
            edges[own[0]].add(other)
            crossings.append((reference, own[0], other))
    cycle = largest_cycle(edges)
    for reference, importer, imported in crossings:
        # Without a stated order, the imports inside the cycle are where to begin.
        if importer in rank and imported in rank:
            offends = rank[imported] >= rank[importer]
        else:
            offends = importer in cycle and imported in cycle
        if offends:
            findings.append(f"{reference}: `{importer}` imports `{imported}`: {'::'.join(reference.path)}")
    return findings, cycle


def check_compat(crate: Crate) -> list[str]:
    used = (reference for reference in references(crate) if not reference.is_reexport and uses_compat(reference))
    return [f"{reference}: product code uses `compat`: {'::'.join(reference.path)}" for reference in used]


def main(folder: Path, names: Sequence[str]) -> int:
    crates = {str(crate.folder.relative_to(folder)): crate for crate in Workspace(folder).crates.values()}
    if unknown := [name for name in names if name not in crates]:
        print(f"module_order.py: no crate is in {unknown[0]!r}; these are: {' '.join(crates)}", file=sys.stderr)
        return 2
    failed = False
    for name in names or crates:
        findings = check_compat(crates[name])
        if name in ORDERED:
            against_order, cycle = check_order(crates[name])
            findings += against_order
            print(f"{name}: modules in the largest cycle: {len(cycle)}", *(cycle if len(cycle) > 1 else []), flush=True)
        for finding in findings:
            print(finding, file=sys.stderr)
        failed |= bool(findings)
    return int(failed)


if __name__ == "__main__":
    # Everything that is read stays in use, so collecting would only double the time.
    gc.disable()
    sys.exit(main(Path(__file__).resolve().parents[2], sys.argv[1:]))
