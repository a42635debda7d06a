"""A crate as a tree of modules."""

import tomllib
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from .items import Item, imports, items
from .tokens import Tokens, tokenize


@dataclass(eq=False)
class Module:
    parent: "Module | None"
    path: tuple[str, ...]
    file: Path
    #: Without the modules, which are in `children`.
    items: list[Item] = field(default_factory=list)
    children: dict[str, "Module"] = field(default_factory=dict)

    def walk(self) -> Iterator["Module"]:
        yield self
        for child in self.children.values():
            yield from child.walk()

    def imports(self) -> Iterator[tuple[str, tuple[str, ...]]]:
        """Each name that a `use` of this module binds (`*` for a glob), with its path."""
        for item in self.items:
            if item.kind == "use":
                yield from imports(item.rest[1:])


def read_crate(folder: Path) -> Module:
    """The root module of the package's library, or else of its program."""
    manifest = tomllib.loads((folder / "Cargo.toml").read_text())
    library = folder / manifest.get("lib", {}).get("path", "src/lib.rs")
    root = Module(None, (), library if library.exists() else folder / "src/main.rs")
    fill(root, tokenize(root.file.read_text()), root.file.parent)
    return root


def fill(module: Module, tokens: Tokens, sources: Path) -> None:
    for item in items(tokens):
        if item.kind != "mod":
            module.items.append(item)
            continue

        path = (*module.path, item.name)
        file = module.file if item.rest else sources.joinpath(*path).with_suffix(".rs")
        for attribute in item.attributes:
            if attribute.startswith("path="):
                file = module.file.parent / attribute.split('"')[1]

        child = module.children[item.name] = Module(module, path, file)
        fill(child, item.body if item.rest else tokenize(file.read_text()), sources)
