"""The crates of a workspace as trees of modules, and what a path in them refers to."""

import re
import tomllib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TypeAlias

from . import macros, protobuf
from .items import HIDDEN, Item, imports, items
from .tokens import Tokens, text_of, tokenize

#: The namespace of each kind of item: a module and a function may share a name.
NAMESPACES = {"struct": "type", "enum": "type", "union": "type", "trait": "type", "type": "type"}
NAMESPACES |= {"fn": "value", "const": "value", "static": "value"}


@dataclass(eq=False)
class Module:
    crate: "Crate"
    parent: "Module | None"
    path: tuple[str, ...]
    file: Path
    public: bool
    #: As written, without modules; `expanded` is what macros add.
    written: list[Item] = field(default_factory=list)
    expanded: list[Item] = field(default_factory=list)
    children: dict[str, "Module"] = field(default_factory=dict)
    definitions: dict[tuple[str, str], "Definition"] = field(default_factory=dict)
    #: By name, or `*`: each path, and whether it is re-exported.
    imports: dict[str, list[tuple[tuple[str, ...], bool]]] = field(default_factory=dict)

    def walk(self) -> Iterator["Module"]:
        yield self
        for child in list(self.children.values()):
            yield from child.walk()


@dataclass(eq=False)
class Definition:
    module: Module
    item: Item


#: A tuple is a path into a crate outside the workspace.
Target: TypeAlias = Module | Definition | tuple[str, ...]


class Crate:
    def __init__(self, workspace: "Workspace", folder: Path) -> None:
        manifest = tomllib.loads((folder / "Cargo.toml").read_text())
        self.workspace, self.folder = workspace, folder
        self.name: str = manifest["package"]["name"].replace("-", "_")
        needed = [*manifest.get("dependencies", {}), *manifest.get("dev-dependencies", {})]
        self.dependencies = {name.replace("-", "_") for name in needed}
        library: Path = folder / manifest.get("lib", {}).get("path", "src/lib.rs")
        self.is_library = library.exists()
        self.file: Path = library if self.is_library else folder / manifest["bin"][0]["path"]
        self.is_internal = any(line.startswith("//! Internal:") for line in self.file.read_text().splitlines())
        self._root: Module | None = None

    @property
    def root(self) -> Module:
        if self._root is None:
            self._root = Module(self, None, (), self.file, public=True)
            self._add(self._root, tokenize(self.file.read_text()), self._root.written)
            for module in self._root.walk():
                self._expand(module)
        return self._root

    def _add(self, module: Module, tokens: Tokens, into: list[Item]) -> None:
        for item in items(tokens):
            if item.kind == "mod":
                self._add_module(module, item)
                continue
            into.append(item)
            if item.kind == "use":
                for name, path in imports(item.rest[1:]):
                    module.imports.setdefault(name, []).append((path, item.public))
            elif item.kind in NAMESPACES:
                module.definitions[item.name, NAMESPACES[item.kind]] = Definition(module, item)
            elif item.kind == "macro" and "macro_export" in item.attributes:
                item.public = HIDDEN not in item.attributes
                self.root.definitions[item.name, "macro"] = Definition(module, item)

    def _add_module(self, parent: Module, item: Item) -> None:
        path = (*parent.path, item.name)
        file = parent.file if item.rest else self.file.parent.joinpath(*path).with_suffix(".rs")
        for attribute in item.attributes:
            if attribute.startswith("path="):
                file = parent.file.parent / attribute.split('"')[1]
        module = parent.children[item.name] = Module(self, parent, path, file, item.public)
        self._add(module, item.body if item.rest else tokenize(file.read_text()), module.written)

    def _expand(self, module: Module) -> None:
        # Both lists are iterated lazily, since an expansion may call another macro.
        for call in (item for found in (module.written, module.expanded) for item in found if item.kind == "!"):
            if call.name in ("include", "include_proto"):
                self._add(module, self._generated(text_of(call.rest)), module.expanded)
                continue
            known = (item for home in (module, *self.root.walk()) for item in home.written if item.kind == "macro")
            if rules := next((item.body for item in known if item.name == call.name), None):
                expansion = macros.expand(rules, call.rest[0])
                if expansion is None:
                    raise ValueError(f"{module.file}: no rule of {call.name}! matches")
                self._add(module, expansion, module.expanded)

    def _generated(self, argument: str) -> Tokens:
        """Code that is generated into a subfolder of OUT_DIR comes from the `.proto` files with that name in their path."""
        *subfolders, package = argument.split('"')[-2].removesuffix(".rs").strip("/").split("/")
        script = (self.folder / "build.rs").read_text()
        folders = {self.folder / name for name in re.findall(r'"((?:\.\./[\w-]+/)?proto)"', script)}
        files = [file for folder in folders or {self.folder / "proto"} for file in folder.rglob("*.proto")]
        files = [file for file in files if protobuf.package(file.read_text()) == package]
        if not files:
            raise ValueError(f"{self.folder}: no .proto file has the package {package}")
        named = [file for file in files if any(name in str(file.relative_to(self.folder)) for name in subfolders)]
        return protobuf.generate(min(named or files, key=lambda file: len(str(file))).read_text(), script)


class Workspace:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        members = tomllib.loads((folder / "Cargo.toml").read_text())["workspace"]["members"]
        self.crates = {crate.name: crate for crate in (Crate(self, folder / member) for member in members)}


Visited: TypeAlias = frozenset[tuple[Module, str, str]]


def lookup(module: Module, name: str, namespace: str, visited: Visited = frozenset()) -> Target | None:
    if namespace == "type" and name in module.children:
        return module.children[name]
    if (name, namespace) in module.definitions:
        return module.definitions[name, namespace]
    if (module, name, namespace) in visited:
        return None
    visited |= {(module, name, namespace)}
    for path, _ in module.imports.get(name, []):
        if found := resolve(module, path, namespace, visited):
            return found
    for path, _ in module.imports.get("*", []):
        source = resolve(module, path, "type", visited)
        if isinstance(source, Module) and (found := lookup(source, name, namespace, visited)):
            return found
    return None


def resolve(module: Module, path: Sequence[str], namespace: str, visited: Visited = frozenset()) -> Target | None:
    """None for a variant or an associated item, and for a name that has nothing in this namespace."""
    crates = module.crate.workspace.crates
    target: Target | None = module
    for index, name in enumerate(path):
        if isinstance(target, tuple):
            return (*target, *path[index:])
        if not isinstance(target, Module):
            return None
        if name in ("crate", "super", "self"):
            target = {"crate": module.crate.root, "super": target.parent, "self": target}[name]
            continue
        target = lookup(target, name, namespace if index == len(path) - 1 else "type", visited)
        # `use anyhow::anyhow` imports a macro, which does not hide the crate.
        if index == 0 and target in (None, (name, name)):
            target = crates[name].root if name in crates else (name,)
    return None if isinstance(target, Module) and namespace != "type" else target
