"""Measures, wraps, shortens and escapes text for SVG drawings, which bypass template escaping.

The reader's font is unknown. Widths are those of DejaVu Sans, one of the widest common system
fonts, so text that fits in it also fits in the others.
"""

import re
import unicodedata
from functools import cache
from typing import Final

import markupsafe

from harness.inputs.known_secrets import conceal
from harness.printing import escape_unprintable

FONT_SIZE_PX: Final = 12
MAX_LINES: Final = 6  # of one wrapped text
INDENT_PX: Final = 10  # of the lines that continue a wrapped text
# Also the id of a stream entry, and `7 at 12`: a record must not get another record's position.
_NUMBER: Final = re.compile(r"-?\d+(?:(?:[.,-]|e[+-]?| at )\d+)*")
# Characters by width, in hundredths of an em.
_WIDTHS: Final = {
    29: "ijlIJ'",
    36: " .,:;-f/\\!|",
    42: "()[]rt!",
    51: '"`_*–',
    55: "csz?",
    60: "kvxyFLP",
    64: "abdeghnopquESTY0123456789{}$",
    71: "ABCKRXVZ",
    79: "DGHNOQU&",
    87: "wM+=<>~#^→←×",
    100: "mW%@…",
}
_BY_CHARACTER: Final = {c: width / 100 for width, characters in _WIDTHS.items() for c in characters}


@cache
def _char_width_em(character: str) -> float:
    known = _BY_CHARACTER.get(character)
    if known is not None:
        return known
    if unicodedata.combining(character):
        return 0
    return 1.3 if unicodedata.east_asian_width(character) in "WF" or character > "\uffff" else 1


def width(text: str) -> float:
    """Return an upper bound on the width of a text, in px."""
    return FONT_SIZE_PX * sum(map(_char_width_em, text))


def wrapped(text: str, max_px: float) -> list[tuple[str, int]]:
    """Break a text between its words, and return each line with its indent in px.

    Only a word that is wider than a line, or the middle of a very long text, is elided.
    """
    text = conceal(text)  # before wrapping can split a secret
    if width(text) <= max_px:
        return [(text, 0)]
    lines: list[str] = []
    for word in text.split():
        if lines and width(f"{lines[-1]} {word}") <= max_px - INDENT_PX:
            lines[-1] += f" {word}"
        else:
            lines.append(shortened(word, max_px - INDENT_PX))
    if len(lines) > MAX_LINES:
        lines[MAX_LINES - 2 : -1] = ["…"]
    return [(line, INDENT_PX if i else 0) for i, line in enumerate(lines or [""])]


def shortened(text: str, max_px: float) -> str:
    """Shorten a text to `max_px` by eliding its middle.

    The ends of a label are the most informative: it starts with the action and ends with the last
    value. A number is shown whole or not at all, because its remains would be another number.
    """
    text = conceal(text)  # the end of a secret is not recognized later
    if width(text) <= max_px:
        return text
    remaining_em = (max_px - width(" … ")) / FONT_SIZE_PX
    head, tail = 0, len(text)
    while head < tail:
        # the start of the text gets two thirds of the space
        at = head if len(text) - tail >= head / 2 else tail - 1
        remaining_em -= _char_width_em(text[at])
        if remaining_em < 0:
            break
        head, tail = (head + 1, tail) if at == head else (head, tail - 1)
    for start, end in (number.span() for number in _NUMBER.finditer(text)):
        head = start if start < head < end else head
        tail = end if start < tail < end else tail
    before, after = text[:head].rstrip(), text[tail:].lstrip()
    # The text may already have an ellipsis on either side.
    before, after = re.sub("…,?$", "", before), re.sub("^,? ?…", "", after)
    # Without spaces, `12…34` would look like one long number.
    if before[-1:].isdigit():
        before += " "
    if _NUMBER.match(after):
        after = f" {after}"
    return f"{before}…{after}"


def escape(text: object) -> markupsafe.Markup:
    """Escape untrusted text for SVG, on a single line."""
    return markupsafe.escape(escape_unprintable(str(text)))
