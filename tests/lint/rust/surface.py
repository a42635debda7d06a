"""The public surface of a workspace as facts, one a line, each of which a user's program may rely on.

A type in a signature is written as one of its public paths, however the source spells it, and aliases are expanded.
Hidden items are left out, and so is what an internal crate has, unless another crate re-exports it or hands it out.
Not covered: auto traits such as `Send`, the values of constants, and the bounds of trait impls.
"""

import re
from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import filterfalse
from typing import TypeAlias

from .items import HIDDEN, Item, is_for_tests, items, prefix
from .modules import Definition, Module, Target, Workspace, lookup, resolve
from .tokens import (
    CLOSING,
    Group,
    Tokens,
    angled,
    at,
    is_group,
    is_name,
    path_at,
    split,
)

Parts: TypeAlias = list[str | Definition]
Scope: TypeAlias = Mapping[str, Parts]
KEYWORDS = frozenset({"dyn", "impl", "mut", "const", "fn", "for", "where", "as", "self", "unsafe", "use"})
SPACED = {",": ", ", ":": ": ", ";": "; ", "->": " -> ", "+": " + ", "=": " = ", "where": " where ", "as": " as "}
# Foreign types go by crate and name, since crates export them at several paths. These names need their module too.
AMBIGUOUS = frozenset({"Error", "Result", "Sender", "Receiver"})


@dataclass
class Fact:
    owner: Definition
    #: The field, variant or associated item, if it is about one.
    member: str
    parts: Parts


def foreign(path: tuple[str, ...]) -> str:
    crate = [] if path[0] in ("std", "core", "alloc") or len(path) == 1 else [path[0]]
    return "::".join([*crate, *path[1:][-2:]] if path[-1] in AMBIGUOUS and len(path) > 1 else [*crate, path[-1]])


def parameters(generics: Tokens) -> list[str]:
    return [str(part[part[0] == "const"]) for part in split(generics)]


def shadow(scope: Scope, generics: Tokens) -> Scope:
    return {**scope, **{name: [name] for name in parameters(generics)}}


def render(module: Module, tokens: Tokens, scope: Scope) -> Parts:
    parts: Parts = []
    index = 0
    while index < len(tokens):
        token, following = tokens[index], at(tokens, index + 1)
        if isinstance(token, Group):
            parts += [token.bracket, *render(module, token, scope), CLOSING[token.bracket]]
        elif is_name(token) and token not in KEYWORDS and following != "=" and at(tokens, index - 1) != "::":
            path, end = path_at(tokens, index)
            rendered, rest = render_path(module, path, tokens[end:], scope)
            parts += rendered
            index = len(tokens) - len(rest) - 1
        elif token != "," or following not in ("", ">"):
            is_word = token in ("dyn", "impl", "mut", "const") or (token[0] == "'" and at(tokens, index - 1) == "&")
            parts.append(SPACED.get(token, token + " " * is_word))
        index += 1
    return parts


def render_path(module: Module, path: list[str], rest: Tokens, scope: Scope) -> tuple[Parts, Tokens]:
    if path[0] in scope:
        return [*(scope[path[0]] if len(path) == 1 else path[:1]), *(f"::{name}" for name in path[1:])], rest
    target = resolve(module, path, "type")
    if not isinstance(target, Definition):
        return [foreign(target) if isinstance(target, tuple) else path[-1]], rest
    if target.item.kind != "type":
        return [target], rest
    (arguments, rest), (generics, aliased) = angled(rest), angled(target.item.rest)
    given = [render(module, argument, scope) for argument in split(arguments)]
    for parameter in split(generics)[len(given) :]:
        given.append(render(target.module, parameter[parameter.index("=") + 1 :], {}) if "=" in parameter else ["'_"])
    return render(target.module, aliased[1:], dict(zip(parameters(generics), given))), rest


def joined(lists: Sequence[Parts]) -> Parts:
    return [part for parts in lists for part in [", ", *parts]][1:]


def signature(module: Module, item: Item, scope: Scope) -> Parts:
    """Of a function, constant, static or alias."""
    generics, rest = angled(item.header if item.kind == "fn" else item.rest)
    scope = shadow(scope, generics)
    parts: Parts = [*(f"{word} " for word in item.qualifiers if word != "const"), item.kind]
    parts += ["<", *render(module, generics, scope), ">"] if generics else []
    if item.kind == "fn":
        types = []
        for argument in split(rest[0]):
            bare = argument[argument[0] == "mut" :]
            types.append(render(module, bare[bare.index(":") + 1 :] if ":" in bare and bare[0] != "self" else bare, scope))
        return [*parts, "(", *joined(types), ")", *render(module, rest[1:], scope)]
    return parts + render(module, rest if item.kind == "type" else split(rest, "=")[0], scope)


def fields(group: Tokens) -> Iterator[tuple[str, bool, Tokens, list[str]]]:
    """Name, whether it is public, type and attributes."""
    for number, field in enumerate(split(group)):
        attributes, public, start = prefix(field)
        named = at(field, start + 1) == ":"
        if not any(map(is_for_tests, attributes)):
            yield str(field[start] if named else number), public, field[start + 2 * named :], attributes


def derived(owner: Definition) -> Iterator[Fact]:
    for attribute in owner.item.attributes:
        for name in re.findall(r"[\w:]+", attribute[7:]) if attribute.startswith("derive(") else []:
            parts, _ = render_path(owner.module, name.split("::"), [], {})
            for trait in ["Display", "error::Error"] if parts == ["thiserror::Error"] else parts:
                yield Fact(owner, "", ["impl ", trait])


def variants(owner: Definition, scope: Scope) -> Iterator[Fact]:
    """An exhaustive enum cannot hide a variant, since a `match` must name it."""
    for variant in split(owner.item.body):
        attributes, _, start = prefix(variant)
        if any(map(is_for_tests, attributes)) or (HIDDEN in attributes and "non_exhaustive" in owner.item.attributes):
            continue
        parts: Parts = ["non-exhaustive variant" if "non_exhaustive" in attributes else "variant"]
        if isinstance(data := at(variant, start + 1), Group):
            types: list[Parts] = []
            for name, _, of, marks in fields(data):
                types.append([f"{name}: " * (data.bracket == "{"), *render(owner.module, of, scope)])
                if "from" in marks:
                    yield Fact(owner, "", ["impl From<", *types[-1][1:], ">"])
            parts += [data.bracket, *joined(types), CLOSING[data.bracket]]
        yield Fact(owner, str(variant[start]), parts)


def declared(owner: Definition) -> Iterator[Fact]:
    """What the definition itself says."""
    module, item = owner.module, owner.item
    if item.kind not in ("struct", "enum", "union", "trait"):
        yield Fact(owner, "", ["macro"] if item.kind == "macro" else signature(module, item, {}))
        yield from [Fact(owner, "", ["is const"])] if "const" in item.qualifiers else []
        return
    generics, rest = angled(item.header)
    scope = shadow({} if item.kind == "trait" else {"Self": [owner]}, generics)
    data, rest = (rest[0], rest[1:]) if is_group(at(rest, 0), "(") else (item.body, rest)
    bounds = render(module, ["<", *generics, ">", *rest] if generics else rest, scope)
    yield Fact(owner, "", [item.kind, *bounds])
    yield from derived(owner)
    if item.kind == "trait":
        members = list(items(item.body))
        offered = (member for member in members if HIDDEN not in member.attributes)
        yield from (Fact(owner, member.name, signature(module, member, scope)) for member in offered)
        required = (m.name for m in members if m.header == m.rest and (m.kind == "fn" or "=" not in m.rest))
        yield Fact(owner, "", [f"requires {{{', '.join(sorted(required))}}}"])
        return
    if item.kind == "enum":
        found = list(variants(owner, scope))
    else:
        found = [Fact(owner, name, ["field: ", *render(module, of, scope)]) for name, pub, of, _ in fields(data) if pub]
    yield from found
    if "non_exhaustive" not in item.attributes and (item.kind == "enum" or len(found) == len(list(fields(data)))):
        yield Fact(owner, "", [f"exhaustive {{{', '.join(sorted(fact.member for fact in found if fact.member))}}}"])


def implemented(module: Module, item: Item) -> Iterator[Fact]:
    """What an `impl` block adds to the first of our types or traits that it names."""
    generics, rest = angled(item.header)
    head, *clause = split(rest, "where")
    *trait, of = split(head, "for")
    scope = shadow({}, generics)
    own = render(module, of, scope)
    scope = {**scope, "Self": own}
    name = render(module, trait[0], scope) if trait else []
    named = [part for part in own + name if isinstance(part, Definition)]
    if not named or not all(part.item.public for part in named) or name == ["Drop"] or HIDDEN in item.attributes:
        return
    if trait:
        name = name[:1] if name[1:] == ["<", "'de", ">"] else name
        is_plain = own[0] is named[0] and all(part in ("<", ">", ", ", "'_", *scope) for part in own[1:])
        parts: Parts = ["impl ", *name, *([] if is_plain else [" for ", *own])]
        yield Fact(named[0], "", parts)
        for member in (member for member in items(item.body) if member.kind == "type"):
            yield Fact(named[0], "", [*parts, f" has {member.name} ", *signature(module, member, scope)])
        return
    bounds = render(module, ["<", *generics, ">", *(["where", *clause[0]] if clause else [])], scope)
    is_generic = any(not name.startswith("'") for name in parameters(generics))
    context: Parts = [" in impl", *bounds, " ", *own] if is_generic else []
    for member in (member for member in items(item.body) if member.public):
        yield Fact(named[0], member.name, signature(module, member, shadow(scope, generics)) + context)
        yield from [Fact(named[0], member.name, ["is const"])] if "const" in member.qualifiers else []


def exported(module: Module, visited: frozenset[Module] = frozenset()) -> dict[tuple[str, str], Target]:
    found: dict[tuple[str, str], Target] = {}
    for path, public in module.imports.get("*", []):
        source = resolve(module, path, "type")
        if public and isinstance(source, Module) and source not in visited:
            found |= {key: to for key, to in exported(source, visited | {module}).items() if lookup(module, *key) == to}
    for name, paths in module.imports.items():
        for path in (path for path, public in paths if public and name not in ("*", "_")):
            found |= {(name, space): to for space in ("type", "value") if (to := resolve(module, path, space))}
    found |= module.definitions
    found |= {(name, "type"): child for name, child in module.children.items()}
    return {
        key: to for key, to in found.items() if isinstance(to, tuple) or (to if isinstance(to, Module) else to.item).public
    }


class Surface:
    def __init__(self, workspace: Workspace) -> None:
        #: Lines about modules and about re-exports of foreign items.
        self.plain: set[str] = set()
        self.paths: dict[Definition, list[str]] = {}
        self.facts: dict[Definition, list[Fact]] = {}
        added: dict[Definition, list[Fact]] = {}
        for crate in (crate for crate in workspace.crates.values() if crate.is_library):
            if not crate.is_internal:
                self._export(crate.root, crate.name, frozenset())
            for module in crate.root.walk():
                for item in (item for item in module.written + module.expanded if item.kind == "impl"):
                    for fact in implemented(module, item):
                        added.setdefault(fact.owner, []).append(fact)
        # A type without a public path belongs to the surface if a signature hands it out.
        pending = list(self.paths)
        while pending:
            if (owner := pending.pop()) not in self.facts:
                self.facts[owner] = [*declared(owner), *filterfalse(self._is_internal_impl, added.get(owner, []))]
                pending += [part for fact in self.facts[owner] for part in fact.parts if isinstance(part, Definition)]

    def _is_internal_impl(self, fact: Fact) -> bool:
        """Whether it is a trait impl that a program could only use by naming an item of an internal crate."""
        others = (part for part in fact.parts if isinstance(part, Definition) and part is not fact.owner)
        return not fact.member and any(other.module.crate.is_internal and other not in self.paths for other in others)

    def _export(self, module: Module, path: str, above: frozenset[Module]) -> None:
        self.plain.add(f"{path} mod")
        for (name, _), target in exported(module).items():
            if isinstance(target, Definition):
                self.paths.setdefault(target, []).append(f"{path}::{name}")
            elif isinstance(target, tuple):
                self.plain.add(f"{path}::{name} is {foreign(target)}")
            elif target not in above:
                self._export(target, f"{path}::{name}", above | {module})

    def names(self, preferred: Container[str]) -> dict[Definition, str]:
        """The shortest path of each definition, among the `preferred` if it has one there: a new path renames nothing."""
        names = {}
        taken = {owner.item.name for owner in self.facts if owner not in self.paths}
        for owner in self.facts:
            paths, unnamed = self.paths.get(owner, []), f"_::{owner.item.name}"
            was_unnamed = unnamed in preferred and owner.item.name not in taken
            choice = [path for path in paths if path in preferred] or ([] if was_unnamed else paths)
            names[owner] = min(choice, key=lambda path: (path.count("::"), path), default=unnamed)
        return names

    def lines(self, preferred: Container[str] = frozenset()) -> dict[str, Fact | None]:
        names = self.names(preferred)
        lines: dict[str, Fact | None] = dict.fromkeys(self.plain)
        for owner, name in names.items():
            lines |= {f"{path} is {name}": Fact(owner, "", []) for path in self.paths.get(owner, []) if path != name}
            for fact in self.facts[owner]:
                text = "".join(part if isinstance(part, str) else names[part] for part in fact.parts)
                lines[f"{name}{'::' * bool(fact.member)}{fact.member} {text}"] = fact
        return lines
