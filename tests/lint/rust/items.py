"""Token trees to items."""

from collections.abc import Iterator
from dataclasses import dataclass

from .tokens import Group, Token, Tokens, at, is_group, is_name, path_at, split, text_of

ENDED_BY_SEMICOLON = ("use", "const", "static", "type", "let")
QUALIFIERS = ("async", "unsafe", "const")


@dataclass(eq=False)
class Item:
    attributes: list[str]
    #: The keyword, or `!` for the call of a macro.
    kind: str
    name: str
    #: What follows the name, without the final semicolon.
    rest: Tokens

    @property
    def body(self) -> Tokens:
        last = at(self.rest, len(self.rest) - 1)
        return last if is_group(last, "{") else []


def is_for_tests(attribute: str) -> bool:
    return attribute == "cfg(test)" or attribute.startswith("cfg(all(test,")


def prefix(tokens: Tokens, index: int) -> tuple[list[str], int]:
    """The attributes that begin an item, and the index after them and its visibility."""
    attributes = []
    while at(tokens, index) == "#":
        inner = at(tokens, index + 1) == "!"
        index += 3 if inner else 2
        if not inner and is_group(group := at(tokens, index - 1), "["):
            attributes.append(text_of(group))
    if at(tokens, index) != "pub":
        return attributes, index
    return attributes, index + 1 + is_group(at(tokens, index + 1), "(")


def end_of(tokens: Tokens, index: int, braces: bool) -> int:
    """The index after the next semicolon, or after the next block if `braces`."""
    while index < len(tokens) and tokens[index] != ";" and not (braces and is_group(tokens[index], "{")):
        index += 1
    return index + 1


def items(tokens: Tokens) -> Iterator[Item]:
    """All but those that are only compiled for tests."""
    index = 0
    while True:
        attributes, index = prefix(tokens, index)
        if index >= len(tokens):
            return
        while at(tokens, index) in QUALIFIERS and at(tokens, index + 1) in (*QUALIFIERS, "fn", "impl", "trait"):
            index += 1
        path, start = path_at(tokens, index)
        end = end_of(tokens, index, braces=path[0] not in ENDED_BY_SEMICOLON)
        if path == ["macro_rules"]:
            kind, name, start = "macro", str(at(tokens, start + 1)), start + 2
        elif at(tokens, start) == "!":
            kind, name, start = "!", path[-1], start + 1
        elif path[0] in ("use", "impl"):
            kind, name, start = path[0], "", index if path[0] == "use" else index + 1
        else:
            kind, name, start = path[0], str(at(tokens, start)), start + 1
        if not any(map(is_for_tests, attributes)):
            yield Item(attributes, kind, name, tokens[start : end - (at(tokens, end - 1) == ";")])
        index = end


def imports(tree: Tokens, base: tuple[str, ...] = ()) -> Iterator[tuple[str, tuple[str, ...]]]:
    """Each name that the tree of a `use` binds (`*` for a glob), with its path."""
    for branch in split(tree):
        last: Token = branch[-1]
        renamed = at(branch, len(branch) - 2) == "as"
        path = base + tuple(filter(is_name, branch[:-2] if renamed else branch))
        if isinstance(last, Group):
            yield from imports(last, path)
        elif path:
            path = path[:-1] if path[-1] == "self" and len(path) > 1 else path
            yield last if renamed or last == "*" else path[-1], path
