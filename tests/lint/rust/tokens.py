"""Source text to token trees."""

import re
from collections.abc import Iterable, Sequence
from typing import TypeAlias, TypeGuard

TOKEN = re.compile(
    r"""\n|[bc]?r"[^"]*"|[bc]?r\#".*?"\#|[bc]?r\#\#".*?"\#\#|[bc]?r\#\#\#".*?"\#\#\#|[bc]?"(?:[^"\\]|\\.)*"
    |b?'(?:[^'\\]|\\.[^']*)'|(?:'|r\#)?\w+|//[^\n]*|/\*.*?\*/|::|->|=>|\S""",
    re.DOTALL | re.VERBOSE,
)
CLOSING = {"(": ")", "[": "]", "{": "}"}
# Only the words that findings are reported at carry their line, which keeps reading fast.
LOCATED = frozenset({"use", "crate", "super"})


class Located(str):
    line: int


class Group(list["Token"]):
    """The tokens between a pair of brackets."""

    def __init__(self, bracket: str, tokens: Iterable["Token"] = ()) -> None:
        super().__init__(tokens)
        self.bracket = bracket


Token: TypeAlias = str | Group
Tokens: TypeAlias = Sequence[Token]


def tokenize(source: str) -> Group:
    stack, current, line = [], Group(""), 1
    for text in TOKEN.findall(source):
        if text == "\n":
            line += 1
        elif text in CLOSING:
            stack.append(current)
            current = Group(text)
            stack[-1].append(current)
        elif text in ")]}":
            current = stack.pop() if stack else current
        elif text in LOCATED:
            word = Located(text)
            word.line = line
            current.append(word)
        elif len(text) < 2 or text.isidentifier():
            current.append(text)
        else:
            line += text.count("\n")
            if not text.startswith(("//", "/*")):
                current.append(text)
    return stack[0] if stack else current


def at(tokens: Tokens, index: int) -> Token:
    return tokens[index] if 0 <= index < len(tokens) else ""


def is_group(token: Token, bracket: str) -> TypeGuard[Group]:
    return isinstance(token, Group) and token.bracket == bracket


def is_name(token: Token) -> TypeGuard[str]:
    return isinstance(token, str) and token.removeprefix("r#").isidentifier()


def text_of(tokens: Tokens) -> str:
    return "".join(t if isinstance(t, str) else t.bracket + text_of(t) + CLOSING[t.bracket] for t in tokens)


def split(tokens: Tokens, separator: str = ",") -> list[list[Token]]:
    """Splits outside angle brackets, and drops empty parts."""
    parts: list[list[Token]] = [[]]
    depth = 0
    for token in tokens:
        depth += (token == "<") - (token == ">")
        if token == separator and depth <= 0:
            parts.append([])
        else:
            parts[-1].append(token)
    return [part for part in parts if part]


def path_at(tokens: Tokens, start: int) -> tuple[list[str], int]:
    """The segments of the path that begins at `start`, and the index after it."""
    path, end = [str(tokens[start])], start + 1
    while at(tokens, end) == "::" and is_name(segment := at(tokens, end + 1)):
        path.append(segment)
        end += 2
    return path, end
