"""Replies of COMMAND DOCS, COMMAND INFO and HELP, built from the synopses in `syntax.py`."""

import re
from collections.abc import Iterator
from functools import cache
from typing import Any, Final

from harness.redis.resp import Map, Members, Simple
from targets.engine.introspection.syntax import GROUPS, RANDOM, UNORDERED

Argument = dict[str, Any]
_TYPES: Final = {
    "": "string",
    "i": "integer",
    "d": "double",
    "t": "unix-time",
    "p": "pattern",
    "k": "key",
}
_TOKENS: Final = re.compile(r"\)\+|[\[\]()|]|[^\s\[\]()|]+")


@cache
def synopses() -> dict[str, tuple[str, str]]:
    """Return {command name: (Redis command group, its arguments as `syntax.py` writes them)}."""
    found = {}
    for group, text in GROUPS.items():
        for line in re.sub(r"\n {9,}(?=\S)", " ", text).split("\n"):
            name, _, notation = line.strip().partition(" ")
            if name:
                found[name] = group, notation
    return found


@cache
def argument_specs(name: str) -> list[Argument]:
    """Return the specifications of a command's arguments, or [] for an unknown command.

    Each is a dict with `name` and `type`, and optionally `token`, `flags` and nested
    `argument_specs`.
    """
    _, notation = synopses().get(name, ("", ""))
    return _parse_sequence(_NotationTokenizer(notation))


class _NotationTokenizer:
    def __init__(self, notation: str) -> None:
        self._tokens = _TOKENS.findall(notation)

    def peek(self) -> str:
        return self._tokens[0] if self._tokens else ""

    def take(self) -> str:
        return str(self._tokens.pop(0))


def _parse_sequence(tokens: _NotationTokenizer) -> list[Argument]:
    found = []
    while tokens.peek() not in ("", "|", ")", ")+", "]"):
        found.append(_parse_argument(tokens))
    return found


def _parse_alternatives(tokens: _NotationTokenizer) -> list[list[Argument]]:
    found = [_parse_sequence(tokens)]
    while tokens.peek() == "|":
        tokens.take()
        found.append(_parse_sequence(tokens))
    return found


def _parse_group(tokens: _NotationTokenizer) -> Argument:
    """Parse the content of brackets as one argument."""
    options = _parse_alternatives(tokens)
    if len(options) == 1:
        return options[0][0] if len(options[0]) == 1 else _block_argument(options[0])
    return {
        "name": _compound_name(options),
        "type": "oneof",
        "arguments": [
            option[0] if len(option) == 1 else _block_argument(option) for option in options
        ],
    }


def _block_argument(parts: list[Argument]) -> Argument:
    return {"name": _compound_name([parts]), "type": "block", "arguments": parts}


def _compound_name(options: list[list[Argument]]) -> str:
    return "_".join(argument["name"] for option in options for argument in option)


def _parse_argument(tokens: _NotationTokenizer) -> Argument:
    token = tokens.take()
    if token == "[":
        result = dict(_parse_group(tokens))
        tokens.take()
        return _with_flag(result, "optional")
    if token == "(":
        result = dict(_parse_group(tokens))
        if tokens.take() == ")+":
            result = _with_flag(result, "multiple")
            if "token" in result:
                result = _with_flag(result, "multiple_token")
        return result
    if not _is_literal_token(token):
        return _parse_named_argument(token)
    follows = tokens.peek()
    # A literal token directly before an argument or a group belongs to it, as in `COUNT count:i`.
    if follows == "(" or (
        follows not in ("", "[", "|", ")", ")+", "]") and not _is_literal_token(follows)
    ):
        return {**_parse_argument(tokens), "token": token}
    return {"name": token.lower(), "type": "pure-token", "token": token}


def _is_literal_token(token: str) -> bool:
    return token.isupper() or not any(c.isalnum() for c in token)


def _parse_named_argument(token: str) -> Argument:
    name, _, kind = token.removesuffix("+").partition(":")
    result: Argument = {"name": name, "type": "key" if name == "key" else _TYPES[kind]}
    return _with_flag(result, "multiple") if token.endswith("+") else result


def _with_flag(argument: Argument, flag: str) -> Argument:
    return {**argument, "flags": [*argument.get("flags", ()), flag]}


def help_lines(container: str) -> Iterator[str]:
    """Yield the lines of a container command's HELP."""
    yield f"{container} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"
    for name, (_, notation) in synopses().items():
        parent, _, subcommand = name.partition("|")
        if parent == container:
            notation = re.sub(r"(?<=\w):[a-z]\b", "", notation)
            notation = re.sub(r"([\w-]+)[+]", r"\1 [\1 ...]", notation)
            yield f"{subcommand} {notation}".rstrip()


# --- formatting as replies


def command_docs_entry(name: str) -> Map:
    """Return the entry of COMMAND DOCS for a command."""
    group, _ = synopses().get(name, ("server", ""))
    result = Map([(b"group", group.encode())])
    if found := argument_specs(name):
        result.append((b"arguments", list(map(_argument_reply, found))))
    return result


def _argument_reply(argument: Argument) -> Map:
    result = Map([(b"name", argument["name"].encode()), (b"type", argument["type"].encode())])
    if argument["type"] == "key":
        result.append((b"key_spec_index", 0))
    if "token" in argument:
        result.append((b"token", argument["token"].encode()))
    if "flags" in argument:
        result.append((b"flags", Members(Simple(flag.encode()) for flag in argument["flags"])))
    if "arguments" in argument:
        result.append((b"arguments", list(map(_argument_reply, argument["arguments"]))))
    return result


def command_tips(name: str) -> Iterator[bytes]:
    """Yield the tips of COMMAND INFO: why servers with the same data may reply differently."""
    if name in RANDOM:
        yield b"nondeterministic_output"
    if name in UNORDERED:
        yield b"nondeterministic_output_order"
