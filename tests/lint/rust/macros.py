"""Expands `macro_rules!`, since some of them define public items."""

from collections.abc import Iterator
from typing import TypeAlias

from .tokens import Group, Token, Tokens, at, is_name, split

#: A fragment's tokens as a tuple, or a list with one entry for each repetition.
Binding: TypeAlias = tuple[Token, ...] | list["Binding"]
Bindings: TypeAlias = dict[str, Binding]
REPEATS = ("*", "+", "?")


def expand(rules: Tokens, arguments: Tokens) -> list[Token] | None:
    for pattern, _, template in split(rules, ";"):
        for bindings, end in match(pattern, arguments, 0):
            if end == len(arguments):
                return fill(template, bindings)
    return None


def repetition(tokens: Tokens) -> tuple[list[Token], Token, Tokens]:
    """Of tokens that begin with `$(…)`: the separator, the operator and the remainder."""
    if tokens[2] in REPEATS and at(tokens, 3) not in REPEATS:
        return [], tokens[2], tokens[3:]
    return [tokens[2]], tokens[3], tokens[4:]


def variables(tokens: Tokens) -> Iterator[str]:
    for index, token in enumerate(tokens):
        if isinstance(token, Group):
            yield from variables(token)
        elif at(tokens, index - 1) == "$":
            yield token


def match(pattern: Tokens, tokens: Tokens, index: int) -> Iterator[tuple[Bindings, int]]:
    """Every way in which the pattern matches from `index` on, with the index after the match."""
    if not pattern:
        yield {}, index
        return
    first, second, token, rest = pattern[0], at(pattern, 1), at(tokens, index), pattern[1:]
    heads: list[tuple[Bindings, int]] = []
    if first == "$" and isinstance(second, Group):
        separator, operator, rest = repetition(pattern)
        # Doc comments, which would match attributes, are not among the tokens.
        operator = "*" if at(second, 0) == "#" else operator
        for rounds, end in repeat(second, separator, tokens, index):
            if operator == "*" or (len(rounds) >= 1 if operator == "+" else len(rounds) <= 1):
                heads.append(({name: [each[name] for each in rounds] for name in variables(second)}, end))
    elif first == "$":
        rest = pattern[4:]
        heads = [({str(second): tuple(tokens[index:end])}, end) for end in fragment(pattern[3], tokens, index)]
    elif isinstance(first, Group):
        if isinstance(token, Group) and token.bracket == first.bracket:
            heads = [(bindings, index + 1) for bindings, end in match(first, token, 0) if end == len(token)]
    elif first == "#" and token != "#" and isinstance(second, Group):
        heads, rest = [(dict.fromkeys(variables(second), ()), index)], pattern[2:]
    elif first == token:
        heads = [({}, index + 1)]
    for head, end in heads:
        for tail, last in match(rest, tokens, end):
            yield head | tail, last


def repeat(
    pattern: Tokens, separator: Tokens, tokens: Tokens, index: int, first: bool = True
) -> Iterator[tuple[list[Bindings], int]]:
    for bindings, end in match(pattern if first else [*separator, *pattern], tokens, index):
        if end > index:
            for later, last in repeat(pattern, separator, tokens, end, first=False):
                yield [bindings, *later], last
    yield [], index


def fragment(kind: Token, tokens: Tokens, index: int) -> Iterator[int]:
    """Where a fragment may end."""
    if kind == "vis":
        yield index if at(tokens, index) != "pub" else index + 1 + isinstance(at(tokens, index + 1), Group)
    elif kind in ("ident", "tt", "literal", "lifetime", "block"):
        if index < len(tokens) and (kind != "ident" or is_name(tokens[index])):
            yield index + 1
    else:
        depth = 0
        for end in range(index, len(tokens)):
            if depth == 0 and tokens[end] in (",", ";", "=>") and kind != "item":
                return
            if kind in ("ty", "path"):
                depth += (tokens[end] == "<") - (tokens[end] == ">")
            if depth == 0:
                yield end + 1


def fill(template: Tokens, bindings: Bindings) -> list[Token]:
    filled: list[Token] = []
    while template:
        first, second, rest = template[0], at(template, 1), template[1:]
        if first == "$" and isinstance(second, Group):
            separator, _, rest = repetition(template)
            lists = {name: value for name in variables(second) if isinstance(value := bindings.get(name), list)}
            for number, values in enumerate(zip(*lists.values())):
                filled += (separator if number else []) + fill(second, bindings | dict(zip(lists, values)))
        elif first == "$":
            value, rest = bindings.get(str(second)), template[2:]
            filled += value if isinstance(value, tuple) else [second]
        else:
            filled.append(Group(first.bracket, fill(first, bindings)) if isinstance(first, Group) else first)
        template = rest
    return filled
