"""Text in drawings: escaping, which no template does for them, and widths, so that it fits.

Nobody knows the reader's font. DejaVu Sans is among the widest of those that systems draw texts of
pages with, so that a text which fits in it fits in the others, too.
"""

from __future__ import annotations

import unicodedata
from functools import cache
from typing import Final

import markupsafe

from harness.printing import as_shown

SIZE: Final = 12  # px, of all texts in pictures
# Hundredths of the size, and the characters that are so wide.
_WIDTHS: Final = {
    29: "ijlIJ'", 36: " .,:;-f/\\!|", 42: "()[]rt!", 51: "\"`_*–", 55: "csz?",
    60: "kvxyFLP", 64: "abdeghnopquESTY0123456789{}$", 71: "ABCKRXVZ", 79: "DGHNOQU&",
    87: "wM+=<>~#^→←×", 100: "mW%@…",
}  # fmt: skip
_BY_CHARACTER: Final = {c: width / 100 for width, its in _WIDTHS.items() for c in its}


@cache
def _em(character: str) -> float:
    known = _BY_CHARACTER.get(character)
    if known is not None:
        return known
    if unicodedata.combining(character):
        return 0
    return 1.3 if unicodedata.east_asian_width(character) in "WF" or character > "\uffff" else 1


def width(text: str) -> float:
    """Return how wide a text is at most, in px."""
    return SIZE * sum(map(_em, text))


def shortened(text: str, room: float) -> str:
    """Return a text that fits into some px, without its middle if it is too long: its ends tell
    most, what was done and the last of the values."""
    if width(text) <= room:
        return text
    left = room / SIZE - _em("…")
    head, tail = 0, len(text)
    while head < tail:
        at = head if len(text) - tail >= head / 2 else tail - 1  # two thirds are of the beginning
        left -= _em(text[at])
        if left < 0:
            break
        head, tail = (head + 1, tail) if at == head else (head, tail - 1)
    return f"{text[:head].rstrip()}…{text[tail:].lstrip()}"


def escape(text: object) -> markupsafe.Markup:
    """Return a text of others, in one line, as a drawing can contain it."""
    return markupsafe.escape(as_shown(str(text)))
