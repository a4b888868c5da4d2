"""Converts between EDN (https://github.com/edn-format/edn) and JSON-like data.

Keywords, symbols and characters become strings; lists, vectors and sets become lists; rationals and
numbers with N or M become numbers. Tags are ignored.

If an operation contains an exception or a connection, Clojure prints forms that are not EDN:
objects with hexadecimal numbers, regular expressions, functions, quotes and metadata. The reader
accepts those too, so that one such form does not make a history unreadable.
"""

import math
import re
from collections.abc import Callable, Iterator
from decimal import Decimal
from typing import Any, Final

import msgspec

from harness.formats import scalars
from harness.history.values.strict_bool import Truth

DEPTH_MAX: Final = 200  # maximum nesting depth

_TOKEN = re.compile(
    r"""[\s,]+ | ;[^\n]*
    | (?P<string>"(?:[^"\\]|\\.)*") | (?P<char>\\(?:u[0-9a-fA-F]{4}|o[0-7]{1,3}|[a-z]{2,}|.))
    | (?P<symbolic>\#\#-?(?:Inf|NaN)) | (?P<discard>\#_|\^) | '(?=[\[({"])
    | (?P<printed>\#"(?:[^"\\]|\\.)*" | \#'[^\s,;"\[\](){}]+ | \#<(?:[^<>]|<[^<>]*>)*>)
    | (?P<open>\#?\{|[\[\(]) | (?P<close>[\]\)\}]) | (?P<tag>\#[^\s,;"\[\](){}]+)
    | (?P<atom>[^\s,;"\[\](){}\\\#][^\s,;"\[\](){}\\]*)""",
    re.VERBOSE | re.DOTALL,
)
_INTEGER = re.compile(r"[+-]?\d+N?\Z")
_RADIX = re.compile(r"([+-]?)(?:(0)[xX]|(0)(?=[0-7]+N?\Z)|(\d+)[rR])([0-9a-zA-Z]+?)N?\Z")
_RATIO = re.compile(r"([+-]?\d+)/(\d+)\Z")
_FLOAT = re.compile(r"[+-]?\d+(\.\d*)?([eE][+-]?\d+)?M?\Z")
_KEYWORD = re.compile(r"[A-Za-z][\w.*+!?-]*\Z", re.ASCII)
_ESCAPE_TABLE = str.maketrans({"\\": "\\\\", '"': '\\"', "\n": "\\n", "\r": "\\r", "\t": "\\t"})
_LITERALS = {"nil": None, "true": True, "false": False}
_ESCAPES = {"t": "\t", "r": "\r", "n": "\n", "b": "\b", "f": "\f"}
_CHARS = {
    "newline": "\n",
    "return": "\r",
    "space": " ",
    "tab": "\t",
    "formfeed": "\f",
    "backspace": "\b",
}
_CLOSING = {"(": ")", "[": "]", "{": "}", "#{": "}"}


def _set_sort_key(value: Any) -> tuple[int, bytes]:
    try:
        text = msgspec.json.encode(scalars.to_value(value))
    except TypeError:  # a map whose keys are vectors, which JSON does not have
        text = repr(value).encode()
    return len(text), text


class EdnError(ValueError):
    """The text is not valid EDN. `line` is the 1-based line number of the error."""

    def __init__(self, line: int, why: str) -> None:
        super().__init__(why)
        self.line = line


ParseFloat = Callable[[str], Any]


def read(text: str, parse_float: ParseFloat = scalars.parse_decimal) -> Iterator[tuple[int, Any]]:
    """Yield the first line number and the value of each top-level EDN form.

    Raises `EdnError`.
    """
    return _Reader(text, parse_float).forms()


def read_first(text: str, parse_float: ParseFloat) -> tuple[Any, int]:
    """Return the value of the first form, and the position of its end. Raises `EdnError`."""
    return _Reader(text, parse_float).first_form()


class _Reader:
    """A recursive-descent parser for EDN."""

    def __init__(self, text: str, parse_float: ParseFloat) -> None:
        self._text = text
        self._parse_float = parse_float
        self._position = 0
        self._line, self._lines_counted_to = 1, 0
        self._depth = 0

    def forms(self) -> Iterator[tuple[int, Any]]:
        while (token := self._next_token()) is not None:
            line = self._line_of(token.start())
            if token.lastgroup == "discard":
                self._read_form()
            elif token.lastgroup == "close":
                raise EdnError(line, f"unmatched {token.group()}")
            else:
                yield line, self._read_value(token)

    def first_form(self) -> tuple[Any, int]:
        return self._read_form(), self._position

    def _read_form(self) -> Any:
        """Return the value of the next form that is not discarded by #_."""
        while (token := self._next_token()) is not None:
            if token.lastgroup == "discard":
                self._read_form()
            elif token.lastgroup == "close":
                raise self._error(
                    token.start(), f"found {token.group()} where a value was expected"
                )
            else:
                return self._read_value(token)
        raise self._error(self._position, "unexpected end of input where a value was expected")

    def _read_value(self, token: re.Match[str]) -> Any:
        text = token.group()
        match token.lastgroup:
            case "open":
                return self._read_collection(text, token.start())
            case "string":
                return re.sub(r"\\(u[0-9a-fA-F]{4}|.)", _unescape, text[1:-1], flags=re.DOTALL)
            case "char":
                return self._parse_char(text[1:], token.start())
            case "symbolic":
                return float(text[2:].lower())
            case "printed":
                return text[2:-1] if text[1] in '"<' else text[2:]
            case "tag":
                return self._read_form()
        return self._parse_atom(text, token.start())

    def _parse_char(self, name: str, start: int) -> str:
        if len(name) == 1 or name in _CHARS:
            return _CHARS.get(name, name)
        if name[0] == "o" and name[1:].isdigit():
            return chr(int(name[1:], 8))
        if len(name) != 5 or name[0] != "u":
            raise self._error(start, f"\\{name} is not a character")
        return chr(int(name[1:], 16))

    def _read_collection(self, opening: str, start: int) -> Any:
        items = []
        self._depth += 1
        if self._depth > DEPTH_MAX:
            raise self._error(start, f"values are nested more than {DEPTH_MAX} levels deep")
        while (token := self._next_token()) is not None:
            if token.lastgroup == "discard":
                self._read_form()
            elif token.lastgroup != "close":
                items.append(self._read_value(token))
            elif token.group() != _CLOSING[opening]:
                raise self._error(
                    token.start(), f"found {token.group()} where {_CLOSING[opening]} was expected"
                )
            else:
                self._depth -= 1
                if opening == "#{":  # sort sets, so that equal sets become equal lists
                    items.sort(key=_set_sort_key)
                return self._build_map(items, token.start()) if opening == "{" else items
        raise self._error(start, f"unclosed {opening}")

    def _build_map(self, items: list[Any], end: int) -> dict[Any, Any]:
        if len(items) % 2:
            raise self._error(end, "a map has a key without a value")
        return {_to_hashable(k): v for k, v in zip(items[::2], items[1::2], strict=True)}

    def _parse_atom(self, text: str, start: int) -> Any:
        if text in _LITERALS:
            return _LITERALS[text]
        if text[0] == ":":
            return text[1:]
        try:
            return _parse_number(text, self._parse_float)
        except ValueError as e:
            raise self._error(start, str(e)) from None

    def _next_token(self) -> re.Match[str] | None:
        text, size = self._text, len(self._text)
        while self._position < size:
            token = _TOKEN.match(text, self._position)
            if token is None:
                raise self._error(
                    self._position, f"cannot parse {text[self._position : self._position + 20]!r}"
                )
            self._position = token.end()
            if token.lastgroup is not None:
                return token
        return None

    def _line_of(self, at: int) -> int:
        """Return the line number of a position. Positions must not decrease between calls."""
        self._line += self._text.count("\n", self._lines_counted_to, at)
        self._lines_counted_to = at
        return self._line

    def _error(self, at: int, why: str) -> EdnError:
        return EdnError(1 + self._text.count("\n", 0, at), why)


def _parse_number(text: str, parse_float: ParseFloat) -> Any:
    """Parse a token as a number, or return it unchanged if it is a symbol. Raises ValueError."""
    from fractions import Fraction

    if not text.lstrip("+-")[:1].isdigit():
        return text
    based = _RADIX.match(text)
    if based:
        sign, hexadecimal, octal, radix, digits = based.groups()
        base = 16 if hexadecimal else 8 if octal else int(radix[:3])
        if not 2 <= base <= 36 or len(digits) > scalars.DIGITS_MAX:
            raise ValueError(f"{scalars.abbreviate_number(text)} is not a number")
        try:
            return int(sign + digits, base)
        except ValueError:
            raise ValueError(f"{scalars.abbreviate_number(text)} is not a number") from None
    if _INTEGER.match(text):
        return scalars.parse_integer(text.rstrip("N"))
    if _FLOAT.match(text):
        return (
            scalars.parse_decimal(text[:-1], exact=True) if text[-1] == "M" else parse_float(text)
        )
    ratio = _RATIO.match(text)
    if ratio and len(text) <= scalars.DIGITS_MAX and int(ratio.group(2)):
        return float(Fraction(int(ratio.group(1)), int(ratio.group(2))))
    if not text[0].isdigit():
        return text
    raise ValueError(f"{scalars.abbreviate_number(text)} is not a number")


def _to_hashable(value: Any) -> Any:
    if isinstance(value, list):
        return tuple(_to_hashable(v) for v in value)
    if isinstance(value, dict):
        return tuple((k, _to_hashable(v)) for k, v in value.items())
    return float(value) if isinstance(value, float) else value


def _unescape(match: re.Match[str]) -> str:
    code = match.group(1)
    return chr(int(code[1:], 16)) if len(code) == 5 else _ESCAPES.get(code, code)


def write(value: Any, *, keyword: bool = False) -> str:
    """Format JSON data as EDN. With `keyword`, a string becomes a keyword if possible."""
    if type(value) is int:
        return str(value)
    if value is None:
        return "nil"
    if isinstance(value, (bool, Truth)):
        return "true" if value else "false"
    if isinstance(value, str):
        if keyword and _KEYWORD.match(value):
            return f":{value}"
        return '"' + value.translate(_ESCAPE_TABLE) + '"'
    if isinstance(value, dict):
        return "{" + ", ".join(f"{write(k)} {write(v)}" for k, v in value.items()) + "}"
    if isinstance(value, (list, tuple)):
        return "[" + " ".join(write(v) for v in value) + "]"
    if isinstance(value, float) and not math.isfinite(value):
        return "##NaN" if math.isnan(value) else "##Inf" if value > 0 else "##-Inf"
    return f"{value}M" if isinstance(value, Decimal) else str(value)
