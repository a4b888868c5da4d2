"""The words of commands, and replies, as histories have them.

A line of a history is short, and holds text. So a word is text, encoded as UTF-8; or a list: of one
text, whose characters are the bytes; or of a text and a size, for as many bytes of that text with
numbers between its copies, so that no part can be missing or moved without being noticed. A long
text in a reply is its beginning, its size and its digest.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import Any, Final

Word = str | Sequence[Any]
LONG: Final = 100  # characters of a text in a reply that is shown as a whole
SHOWN: Final = 16  # of those of a longer one
_SHORTENED: Final = re.compile(r"… \([0-9]+ bytes, sha256 [0-9a-f]{16}\)$")
_STORED: Final = re.compile(_SHORTENED.pattern.replace("…", "…".encode().decode("latin-1")))


def encoded(words: Iterable[Word]) -> tuple[bytes, ...]:
    """Return a command as a server receives it."""
    return tuple([w.encode() if type(w) is str else bytes_of(w) for w in words])


def bytes_of(word: Word) -> bytes:
    """Return the bytes that a word stands for."""
    if isinstance(word, str):
        return word.encode()
    if len(word) == 1:
        return str(word[0]).encode("latin-1")
    return _numbered(str(word[0]), int(word[1]))


@lru_cache(256)
def _numbered(text: str, size: int) -> bytes:
    part = text.encode("latin-1")
    copies = range(size // (len(part) + 1) + 1)
    return b"".join([b"%s%d" % (part, n) for n in copies])[:size]


def word_of(content: bytes) -> Word | None:
    """Return the word for some bytes, None if a line of a history has no room for it."""
    if len(content) > LONG:
        return None
    try:
        return content.decode()
    except UnicodeDecodeError:
        return (content.decode("latin-1"),)


def shortened(text: str) -> str:
    """Return a text of a reply, a character for each byte, as histories have it.

    A history may have a long value in this form also in the command that stored it. Then it is the
    value for the model, and shown as it is.
    """
    if len(text) <= LONG:
        kept = text[-1:] == ")" and _STORED.search(text)
        return text.encode("latin-1").decode("utf-8", "replace") if kept else text
    digest = hashlib.sha256(text.encode("latin-1")).hexdigest()[:16]
    return f"{text[:SHOWN]}… ({len(text)} bytes, sha256 {digest})"
