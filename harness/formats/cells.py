"""Values in the cells of a table, and back.

A cell with JSON in it is that value: 1, [1, 2], null, "1", which is a text. Any other text is
itself. An empty cell is nil, as are NULL and \\N, which databases print, Python's None,
Go's <nil> and redis-cli's (nil); spreadsheets write TRUE.
"""

from __future__ import annotations

import contextlib
import re
from typing import Any, Final

import msgspec

from harness.formats import edn, numbers
from harness.history.truth import Truth, told_apart

NIL: Final = ("", "null", "nil", "none", "\\n", "(nil)", "<nil>")
_WORDS: Final = {**dict.fromkeys(NIL), "true": Truth.YES, "false": Truth.NO}
_NUMBER = re.compile(r"-?(0|[1-9]\d*)(\.\d+)?([eE][+-]?\d+)?\Z")
_BEFORE_FORMULA = re.compile(r';(?=[\s"\\]*[=+@-])')
_json = msgspec.json.Decoder(float_hook=numbers.decimal)
_encoder = msgspec.json.Encoder(decimal_format="number")


def read(cell: str) -> Any:
    """Return the value of a cell. Raises ValueError for a number that is too long."""
    text = cell.strip()
    word = text.lower()
    if word in _WORDS:
        return _WORDS[word]
    if _NUMBER.match(text):
        return numbers.decimal(text) if set(text) & set(".eE") else numbers.integer(text)
    if text[0] not in '["{#':
        return text
    try:
        return told_apart(_json.decode(text))
    except (msgspec.DecodeError, RecursionError):
        return _printed(text)


def _printed(text: str) -> Any:
    """Return the list, set or map that a text is as Python prints it, such as ['a', 'b'], or
    Clojure, such as #{1 2}; the text if it is none."""
    quoted = text.replace("'", '"')
    for data in (quoted, f"[{quoted[1:-1]}]") if text[0] + text[-1] == "{}" else (quoted,):
        with contextlib.suppress(msgspec.DecodeError, RecursionError):
            return told_apart(_json.decode(data))
    if "'" in text or not text.startswith(("[", "#{")):
        return text
    try:
        forms = [form for _, form in edn.read(text)]
    except (edn.EdnError, RecursionError):
        return text
    return told_apart(forms[0]) if len(forms) == 1 else text


def write(value: Any) -> str:
    """Return the cell of a value, from which `read` returns it again. A text that a spreadsheet
    would evaluate as a formula is written as a JSON string, so that it begins with a quote."""
    if value is None:
        return ""
    if type(value) is str and _is_plain(value):
        return value
    # Where spreadsheets separate cells by semicolons, one within a value would begin a new cell.
    return _BEFORE_FORMULA.sub(r"\\u003b", _encoder.encode(value).decode())


def _is_plain(text: str) -> bool:
    """Return whether a text can stand in a cell as it is."""
    if not text.isprintable() or "##" in text:  # what a terminal or a CI system obeys is escaped
        return False
    if text.startswith(("=", "+", "-", "@")) or _BEFORE_FORMULA.search(text):
        return False
    try:
        return bool(read(text) == text)
    except ValueError:
        return False
