"""Fails if a module imports against the order that its crate's docs state.

    module_order.py [CRATE...]      a crate is named by its folder; all that state an order by default

The docs of lib.rs or main.rs state the order, lowest first, with each top-level module once:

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
from pathlib import Path

from rust.items import end_of, imports, is_for_tests
from rust.modules import Module, read_crate
from rust.tokens import Group, Located, Tokens, at, path_at, text_of

ORDERED = ("apiserver/server", "node", "node/network", "scheduler", "controllers", "federation", "raft-store", "operations", "cli")


def paths(tokens: Tokens) -> Iterator[tuple[int, Sequence[str]]]:
    """Each import, and each other path that leaves its module, with its line."""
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


def top_level(root: Module, module: Module, path: Sequence[str], followed: frozenset[str] = frozenset()) -> str | None:
    """The top-level module that a path enters, following what the crate's root imports."""
    here = module
    for index, name in enumerate(path):
        if name in ("crate", "super", "self"):
            here = {"crate": root, "super": here.parent or root, "self": here}[name]
        elif here is not root:
            break
        elif name in root.children:
            return name
        elif name not in followed and (source := dict(root.imports()).get(name)):
            return top_level(root, root, (*source, *path[index + 1 :]), followed | {name})
        else:
            return None
    return here.path[0] if here.path else None


def stated_order(root: Module) -> list[list[str]]:
    docs = "\n".join(line[3:] for line in root.file.read_text().splitlines() if line.startswith("//!"))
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


def check_order(workspace: Path, crate: str) -> tuple[list[str], list[str]]:
    """The findings, and the largest cycle."""
    root = read_crate(workspace / crate)
    head, order = root.file.relative_to(workspace), stated_order(root)
    edges: dict[str, set[str]] = {name: set() for name in root.children}
    stated = [name for line in order for name in line]
    rank = {name: number for number, line in enumerate(order) for name in line}
    findings = [f"{head}: `{name}` is in the order but is no module" for name in rank if name not in edges]
    findings += [f"{head}: `{name}` is in the order twice" for name in rank if stated.count(name) > 1]
    if missing := [f"`{name}`" for name in edges if name not in rank]:
        findings.append(f"{head}: the section `# Module order` lacks {', '.join(missing)}")

    # Through a glob, `crate::Name` would reach a module unseen.
    globs = [path for name, path in root.imports() if name == "*" and top_level(root, root, path)]
    findings += [f"{head}: name the items of `{'::'.join(path)}::*`" for path in globs]

    crossings = []
    for module in root.walk():
        for line, path in (found for item in module.items for found in paths(item.rest)):
            own, other = module.path[:1], top_level(root, module, path)
            if own and other in edges and other != own[0]:
                edges[own[0]].add(other)
                crossings.append((f"{module.file.relative_to(workspace)}:{line}", path, own[0], other))

    cycle = largest_cycle(edges)
    for place, path, importer, imported in crossings:
        # Without a stated order, the imports inside the cycle are where to begin.
        if importer in rank and imported in rank:
            offends = rank[imported] >= rank[importer]
        else:
            offends = importer in cycle and imported in cycle
        if offends:
            findings.append(f"{place}: `{importer}` imports `{imported}`: {'::'.join(path)}")
    return findings, cycle


def main(workspace: Path, names: Sequence[str]) -> int:
    if unknown := [name for name in names if name not in ORDERED]:
        print(f"module_order.py: no crate with an order is in {unknown[0]!r}; these are: {' '.join(ORDERED)}", file=sys.stderr)
        return 2

    failed = False
    for name in names or ORDERED:
        findings, cycle = check_order(workspace, name)
        print(f"{name}: modules in the largest cycle: {len(cycle)}", *(cycle if len(cycle) > 1 else []), flush=True)
        for finding in findings:
            print(finding, file=sys.stderr)
        failed |= bool(findings)
    return int(failed)


if __name__ == "__main__":
    # Everything that is read stays in use, so collecting would only double the time.
    gc.disable()
    sys.exit(main(Path(__file__).resolve().parents[2], sys.argv[1:]))
