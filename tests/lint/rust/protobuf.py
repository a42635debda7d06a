"""Rust declarations for a `.proto` file, named as prost and tonic name them. Types keep their protobuf names."""

import re
from collections.abc import Iterator

from .items import end_of
from .tokens import Group, Tokens, is_name, text_of, tokenize

WORD = re.compile(r"[A-Z]+(?![a-z])\d*|[A-Z]?[a-z\d]+")


def snake(name: str) -> str:
    return "_".join(WORD.findall(name)).lower()


def camel(name: str) -> str:
    return "".join(word.capitalize() for word in WORD.findall(name))


def package(source: str) -> str:
    found = re.search(r"^package ([\w.]+);", source, re.MULTILINE)
    return found[1] if found else ""


def statements(tokens: Tokens) -> Iterator[Tokens]:
    index = 0
    while index < len(tokens):
        end = end_of(tokens, index, braces=True)
        if tokens[index] not in (";", "option", "reserved"):
            yield tokens[index:end]
        index = end


def fields(tokens: Tokens) -> Iterator[tuple[str, str]]:
    """Each field's or value's name, and its label and type as a string literal."""
    for statement in statements(tokens):
        if statement[0] == "oneof":
            yield str(statement[1]), '"oneof"'
        elif "=" in statement:
            *words, name = statement[: statement.index("=")]
            label = f"{words.pop(0)} " if words[:1] in (["repeated"], ["optional"]) else ""
            yield str(name), f'"{label}{text_of(words)}"'


def service(name: str, body: Tokens, build_script: str) -> Iterator[str]:
    methods = []
    for statement in statements(body):
        request, response = (" ".join(filter(is_name, t)) for t in statement[:5] if isinstance(t, Group))
        methods.append(f'fn {snake(str(statement[1]))}(request: "{request}") -> "{response}";')
    if "build_client(false)" not in build_script:
        calls = " ".join(f"pub {method}" for method in methods)
        yield f"pub mod {snake(name)}_client {{ pub struct {name}Client(()); impl {name}Client {{ {calls} }} }}"
    if "build_server(false)" not in build_script:
        yield f"pub mod {snake(name)}_server {{ pub struct {name}Server(()); pub trait {name} {{ {' '.join(methods)} }} }}"


def declarations(tokens: Tokens, build_script: str) -> Iterator[str]:
    for statement in statements(tokens):
        kind, body = statement[0], statement[-1]
        if not isinstance(body, Group):
            continue
        name = camel(str(statement[1]))
        if kind == "message":
            yield f"pub struct {name} {{ {''.join(f'pub {snake(field)}: {of},' for field, of in fields(body))} }}"
            if nested := " ".join(declarations(body, build_script)):
                yield f"pub mod {snake(name)} {{ {nested} }}"
        elif kind == "oneof":
            yield f"pub enum {name} {{ {''.join(f'{camel(field)}({of}),' for field, of in fields(body))} }}"
        elif kind == "enum":
            yield f"pub enum {name} {{ {','.join(camel(value).removeprefix(name) or name for value, _ in fields(body))} }}"
        elif kind == "service":
            yield from service(name, body, build_script)


def generate(source: str, build_script: str) -> Tokens:
    return tokenize(" ".join(declarations(tokenize(source), build_script)))
