"""Replies of COMMAND DOCS, COMMAND INFO and HELP, generated from the notation of `syntax`."""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import cache
from typing import Any, Final

from harness.redis.resp import Map, Simple
from targets.engine.introspection.syntax import GROUPS, RANDOM, UNORDERED

Argument = dict[str, Any]
_TYPES: Final = {
    "": "string", "i": "integer", "d": "double", "t": "unix-time", "p": "pattern", "k": "key",
}  # fmt: skip
_TOKENS: Final = re.compile(r"\)\+|[\[\]()|]|[^\s\[\]()|]+")


@cache
def synopses() -> dict[str, tuple[str, str]]:
    """Return {command name: (group, its arguments in the notation of `syntax`)}."""
    found = {}
    for group, text in GROUPS.items():
        for line in re.sub(r"\n {9,}(?=\S)", " ", text).split("\n"):
            name, _, notation = line.strip().partition(" ")
            if name:
                found[name] = group, notation
    return found


@cache
def arguments(name: str) -> list[Argument]:
    """Return the specifications of a command's arguments, or [] for an unknown command.

    Each is a dict with `name` and `type`, and optionally `token`, `flags` and nested `arguments`.
    """
    _, notation = synopses().get(name, ("", ""))
    return _sequence(_Tokens(notation))


class _Tokens:
    def __init__(self, notation: str) -> None:
        self._tokens = _TOKENS.findall(notation)

    def peek(self) -> str:
        return self._tokens[0] if self._tokens else ""

    def take(self) -> str:
        return str(self._tokens.pop(0))


def _sequence(tokens: _Tokens) -> list[Argument]:
    found = []
    while tokens.peek() not in ("", "|", ")", ")+", "]"):
        found.append(_item(tokens))
    return found


def _alternatives(tokens: _Tokens) -> list[list[Argument]]:
    found = [_sequence(tokens)]
    while tokens.peek() == "|":
        tokens.take()
        found.append(_sequence(tokens))
    return found


def _grouped(tokens: _Tokens) -> Argument:
    """Parse the content of brackets as one argument."""
    options = _alternatives(tokens)
    if len(options) == 1:
        return options[0][0] if len(options[0]) == 1 else _block(options[0])
    return {"name": _joined(options), "type": "oneof", "arguments": [
        option[0] if len(option) == 1 else _block(option) for option in options
    ]}  # fmt: skip


def _block(parts: list[Argument]) -> Argument:
    return {"name": _joined([parts]), "type": "block", "arguments": parts}


def _joined(options: list[list[Argument]]) -> str:
    return "_".join(argument["name"] for option in options for argument in option)


def _item(tokens: _Tokens) -> Argument:
    token = tokens.take()
    if token == "[":
        result = dict(_grouped(tokens))
        tokens.take()
        return _flagged(result, "optional")
    if token == "(":
        result = dict(_grouped(tokens))
        if tokens.take() == ")+":
            result = _flagged(result, "multiple")
            if "token" in result:
                result = _flagged(result, "multiple_token")
        return result
    if not _is_token(token):
        return _named(token)
    follows = tokens.peek()
    # A literal token directly before an argument or a group belongs to it, as in `COUNT count:i`.
    if follows == "(" or (follows not in ("", "[", "|", ")", ")+", "]") and not _is_token(follows)):
        return {**_item(tokens), "token": token}
    return {"name": token.lower(), "type": "pure-token", "token": token}


def _is_token(token: str) -> bool:
    return token.isupper() or not any(c.isalnum() for c in token)


def _named(token: str) -> Argument:
    name, _, kind = token.removesuffix("+").partition(":")
    result: Argument = {"name": name, "type": "key" if name == "key" else _TYPES[kind]}
    return _flagged(result, "multiple") if token.endswith("+") else result


def _flagged(argument: Argument, flag: str) -> Argument:
    return {**argument, "flags": [*argument.get("flags", ()), flag]}


def usage(container: str) -> Iterator[str]:
    """Yield the lines of a container command's HELP."""
    yield f"{container} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"
    for name, (_, notation) in synopses().items():
        parent, _, subcommand = name.partition("|")
        if parent == container:
            notation = re.sub(r"(?<=\w):[a-z]\b", "", notation)
            notation = re.sub(r"([\w-]+)[+]", r"\1 [\1 ...]", notation)
            yield f"{subcommand} {notation}".rstrip()


# --- formatting as replies


def described(name: str) -> Map:
    """Return the entry of COMMAND DOCS for a command."""
    group, _ = synopses().get(name, ("server", ""))
    result = Map([(b"group", group.encode())])
    if found := arguments(name):
        result.append((b"arguments", list(map(_argument_reply, found))))
    return result


def _argument_reply(argument: Argument) -> Map:
    result = Map([(b"name", argument["name"].encode()), (b"type", argument["type"].encode())])
    if argument["type"] == "key":
        result.append((b"key_spec_index", 0))
    if "token" in argument:
        result.append((b"token", argument["token"].encode()))
    if "flags" in argument:
        result.append((b"flags", [Simple(flag.encode()) for flag in argument["flags"]]))
    if "arguments" in argument:
        result.append((b"arguments", list(map(_argument_reply, argument["arguments"]))))
    return result


def tips(name: str) -> Iterator[bytes]:
    """Yield the tips of COMMAND INFO: why servers with the same data may reply differently."""
    if name in RANDOM:
        yield b"nondeterministic_output"
    if name in UNORDERED:
        yield b"nondeterministic_output_order"
