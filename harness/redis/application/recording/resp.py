"""RESP as it was recorded: the words of a request, and replies in one form for both versions.

A model of commands knows replies as RESP2 has them, so those of RESP3 are brought into that form.
hiredis would be faster for long replies, but makes floats of doubles, whose text it then loses.
"""

from __future__ import annotations

import re
from typing import Any, Final

from harness.native._core import commands

Words = tuple[bytes, ...]
# Commands whose map is a list of pairs in RESP2, and those whose pairs are no lists there.
_BY_NAME: Final = frozenset({b"XREAD", b"XREADGROUP"})
_PAIRED: Final = frozenset(
    {b"HRANDFIELD", b"ZDIFF", b"ZINTER", b"ZPOPMAX", b"ZPOPMIN", b"ZRANDMEMBER", b"ZRANGE",
     b"ZRANGEBYSCORE", b"ZREVRANGE", b"ZREVRANGEBYSCORE", b"ZUNION"}
)  # fmt: skip
_TOKEN: Final = re.compile(rb"""(?:"(?:\\.|[^"\\])*"|'(?:\\'|[^'])*'|[^\s"'\0])+""", re.DOTALL)
_PART: Final = re.compile(rb""""((?:\\.|[^"\\])*)"|'((?:\\'|[^'])*)'|([^"']+)""", re.DOTALL)
_ESCAPE: Final = re.compile(rb"\\(x[0-9a-fA-F]{2}|.)", re.DOTALL)
# Redis before 7.0 puts this before the error that ended a script.
_WRAPPED: Final = re.compile(
    rb"ERR Error running script \(call to f_\w+\): (?:@\w+: ?\d+: )+-?(?=[A-Z]+ )"
)
_LETTERS: Final = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"b": b"\b", b"a": b"\a"}


def words_of(request: bytes) -> Words:
    """Return the words of a request, which may be a line, as people type it."""
    if request[:1] == b"*":
        found, _ = commands(request)
        return found[0] if found else ()
    return tuple([b"".join(map(_unquoted, _PART.finditer(t))) for t in _TOKEN.findall(request)])


def words_of_each(requests: list[bytes]) -> list[Words]:
    """Return the words of each request. For a pipeline, this is faster than `words_of`."""
    joined = b"".join(requests)
    found, end = commands(joined)
    if end == len(joined) and len(found) == len(requests):
        return found
    return [words_of(request) for request in requests]


def _unquoted(part: re.Match[bytes]) -> bytes:
    escaped, plain, bare = part.groups()
    if escaped is None:
        return bare if plain is None else plain.replace(b"\\'", b"'")
    return _ESCAPE.sub(_meant, escaped)


def _meant(escape: re.Match[bytes]) -> bytes:
    letter: bytes = escape[1]
    return bytes([int(letter[1:], 16)]) if len(letter) == 3 else _LETTERS.get(letter, letter)


def reply_of(data: bytes) -> Any:
    """Return a reply: None, an int, bytes or a list of replies; maps are flat, and errors are
    `{"error": code}`."""
    if data[0] == 36 and data[1] != 45:  # $, and not -1
        return data[data.index(b"\r\n") + 2 : -2]
    return _parsed(data, 0)[0]


def shaped(name: bytes, reply: Any) -> Any:
    """Return the reply to a command, given in capital letters, in the form that RESP2 has."""
    if type(reply) is not list or not reply:
        return reply
    if name in _BY_NAME and type(reply[0]) is bytes and len(reply) % 2 == 0:
        return [list(pair) for pair in zip(reply[::2], reply[1::2], strict=True)]
    if name in _PAIRED and all(type(pair) is list for pair in reply):
        return [each for pair in reply for each in pair]
    return reply


def error_of(data: bytes) -> str | None:
    """Return the text of a reply that is an error, None if it is none."""
    if data[0] == 45:  # -
        return _WRAPPED.sub(b"", data[1:-2]).decode("utf-8", "replace")
    if data[0] == 33:  # !
        return _WRAPPED.sub(b"", data[data.index(b"\r\n") + 2 : -2]).decode("utf-8", "replace")
    return None


def _parsed(data: bytes, at: int) -> tuple[Any, int]:
    """Return the reply that begins at a position, and where the next one does."""
    end = data.index(b"\r\n", at)
    kind, head, after = data[at], data[at + 1 : end], end + 2
    if kind in b"$=!":
        size = int(head)
        if size < 0:
            return None, after
        text = data[after : after + size]
        if kind == 33:
            return _error(text), after + size + 2
        return text[4:] if kind == 61 else text, after + size + 2
    if kind in b"*~>%|":
        count = int(head)
        if count < 0:
            return None, after
        made = []
        for _ in range(count * 2 if kind in b"%|" else count):
            each, after = _parsed(data, after)
            made.append(each)
        # What a server says of a reply comes before it.
        return _parsed(data, after) if kind == 124 and after < len(data) else (made, after)
    if kind == 58:
        return int(head), after
    if kind == 45:
        return _error(head), after
    if kind == 35:
        return int(head == b"t"), after
    return None if kind == 95 else head, after


def _error(text: bytes) -> dict[str, str]:
    """Return an error as its code: the first word, also of one that a script has made up."""
    return {"error": _WRAPPED.sub(b"", text).partition(b" ")[0].decode("utf-8", "replace")}
