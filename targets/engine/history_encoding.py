"""The compact encoding of command arguments and replies in histories.

History lines are text, and should be short. An argument (`Word`) has one of three forms:
    "text": The text, encoded as UTF-8.
    ["text"]: Binary data, with one character per byte.
    ["text", size]: `size` bytes of numbered repetitions of the text. The numbers reveal any missing
        or moved part.

A long string in a reply is replaced by its prefix, size and digest.
"""

import hashlib
import re
from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import Any, Final

Word = str | Sequence[Any]
MAX_INLINE_CHARS: Final = 100  # longer strings in replies are shortened
PREFIX_CHARS: Final = 16  # the prefix of a shortened string
_SHORTENED_SUFFIX: Final = re.compile(r"… \([0-9]+ bytes, sha256 [0-9a-f]{16}\)$")
# Matches the size and digest that end a shortened string, after that string was stored on a server
# as UTF-8 and read back as Latin-1.
_STORED_SHORTENED_SUFFIX: Final = re.compile(
    _SHORTENED_SUFFIX.pattern.replace("…", "…".encode().decode("latin-1"))
)


def command_bytes(words: Iterable[Word]) -> tuple[bytes, ...]:
    """Convert a command, as a history file encodes it, to the bytes that a server receives."""
    return tuple([w.encode() if type(w) is str else argument_bytes(w) for w in words])


def argument_bytes(word: Word) -> bytes:
    """Convert a command argument, as a history file encodes it, to bytes."""
    if isinstance(word, str):
        return word.encode()
    if len(word) == 1:
        return str(word[0]).encode("latin-1")
    return _numbered_repetitions(str(word[0]), int(word[1]))


@lru_cache(256)
def _numbered_repetitions(text: str, size: int) -> bytes:
    part = text.encode("latin-1")
    copies = range(size // (len(part) + 1) + 1)
    return b"".join([b"%s%d" % (part, n) for n in copies])[:size]


def to_history_argument(content: bytes) -> Word | None:
    """Encode bytes as a command argument for a history file; None if they are too long."""
    if len(content) > MAX_INLINE_CHARS:
        return None
    try:
        return content.decode()
    except UnicodeDecodeError:
        return (content.decode("latin-1"),)


def shorten_reply_string(text: str) -> str:
    """Shorten a long reply string, with one character per byte, for a history file.

    A history may also have a long value in shortened form in the command that stored it. The model
    then treats the shortened form as the value, so a string that is already shortened is not
    shortened again.
    """
    if len(text) <= MAX_INLINE_CHARS:
        already_shortened = text[-1:] == ")" and _STORED_SHORTENED_SUFFIX.search(text)
        return text.encode("latin-1").decode("utf-8", "replace") if already_shortened else text
    digest = hashlib.sha256(text.encode("latin-1")).hexdigest()[:16]
    return f"{text[:PREFIX_CHARS]}… ({len(text)} bytes, sha256 {digest})"
