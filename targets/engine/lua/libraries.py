"""The libraries that Redis adds to Lua: cjson, bit, struct, cmsgpack and redis.sha1hex.

Each function takes Lua values (bytes, numbers, booleans, None, tables) and raises `Error`. Error
messages follow Redis 7.0, whose wording differs between libraries.

Lua's instruction and memory limits do not apply inside these functions, so each one limits its
output with `SizeLimiter`. The size of the input is no guide: `t = 1` followed by thirty times `t =
{t, t}` is thirty small tables, but a billion values in JSON.
"""

import hashlib
import json
import math
import re
import struct
from collections.abc import Callable, Sequence
from typing import Any

from harness.redis.resp import Error, number_text

MAX_ELEMENTS = 500_000  # in an encoded or decoded value
TABLE_COST = 8  # a table counts as this many elements
MAX_BYTES = 64 << 20
# Processing a value of this size takes long enough to endanger a server's lease.
LARGE_ELEMENTS, LARGE_BYTES = 50_000, 4 << 20
MAX_FORMAT_BYTES = 1 << 16
MAX_DEPTH = 1000
MAX_MSGPACK_DEPTH = 16
CJSON_DEFAULTS = {
    "encode_max_depth": MAX_DEPTH,
    "decode_max_depth": MAX_DEPTH,
    "encode_invalid_numbers": False,
    "encode_keep_buffer": True,
}
_DELIMITERS = (b",", b"[", b"{")  # every nested JSON value follows one of these
_STRING = re.compile(rb'"(?:[^"\\]|\\.)*+"', re.DOTALL)
_ESCAPES = {  # the backslash comes first, since the other escapes contain it
    b"\\": b"\\\\",
    b'"': b'\\"',
    b"/": b"\\/",
    **{bytes([code]): b"\\u%04x" % code for code in (*range(32), 127)},
    b"\b": b"\\b",
    b"\f": b"\\f",
    b"\n": b"\\n",
    b"\r": b"\\r",
    b"\t": b"\\t",
}
_UNESCAPED_BYTES = bytes(code for code in range(256) if bytes([code]) not in _ESCAPES)


class SizeLimiter:
    """Tracks and limits the size of a result. A table that occurs twice counts twice.

    `on_large` is called once, when the result reaches `large_elements` or LARGE_BYTES.
    """

    def __init__(
        self,
        what: str,
        on_large: Callable[[], None] | None = None,
        large_elements: int = LARGE_ELEMENTS,
    ) -> None:
        self._what = what
        self._large_elements = large_elements
        self._on_large = on_large
        self._elements = self._bytes = 0

    def add_element(self, length: int = 0) -> None:
        """Count one element of `length` bytes. Raises `Error` if the result is too large."""
        self._elements += 1
        self.add_bytes(length)

    def add_bytes(self, length: int) -> None:
        """Count `length` bytes. Raises `Error` if the result is too large."""
        self._bytes += length
        if self._elements < self._large_elements and self._bytes < LARGE_BYTES:
            return
        if self._elements > MAX_ELEMENTS or self._bytes > MAX_BYTES:
            raise Error(f"{self._what} too big")
        self.report_large()

    def report_large(self) -> None:
        """Call `on_large`, unless it has already been called."""
        on_large, self._on_large = self._on_large, None
        if on_large is not None:
            on_large()

    def add_table(self, elements: int) -> None:
        """Count a table. Raises `Error` if its `elements` would make the result too large."""
        self._elements += TABLE_COST
        if self._elements + elements > MAX_ELEMENTS:
            raise Error(f"{self._what} too big")


class TableOperations:
    """The table operations of a Lua runtime.

    Attributes:
        make: Builds a table from (key, value) pairs.
        pairs: Lists up to MAX_ELEMENTS + 1 pairs of a table, ignoring its metatable. It calls its
            optional second argument as soon as it has listed LARGE_ELEMENTS pairs.
        null: The value of JSON's null.
        on_large_value: Called when a library function finds that it processes a large value.
        options: The cjson options that the script has set.
    """

    def __init__(
        self,
        make: Callable[[Sequence[tuple[Any, Any]]], Any],
        is_table: Callable[[Any], bool],
        pairs: Callable[..., Sequence[tuple[Any, Any]]],
        null: Any,
        is_null: Callable[[Any], bool],
        on_large_value: Callable[[], None] = lambda: None,
    ) -> None:
        self.on_large_value = on_large_value
        self.make, self.is_table, self.pairs = make, is_table, pairs
        self.null, self.is_null = null, is_null
        self.options: dict[str, int] = {}

    def option(self, name: str) -> int:
        return self.options.get(name, CJSON_DEFAULTS[name])

    def array_of(self, pairs: Sequence[tuple[Any, Any]]) -> list[Any] | None:
        """Return the values in order if the keys are 1 to n, else None."""
        keys = [k for k, _ in pairs]
        if not all(type(k) in (int, float) and k == int(k) for k in keys):
            return None
        if sorted(keys) != list(range(1, len(keys) + 1)):
            return None
        return [v for _, v in sorted(pairs)] if len(keys) == len(set(keys)) else None


def _make_cjson_option_accessor(tables: TableOperations, name: str) -> Callable[..., Any]:
    """Return the cjson function that gets an option, or sets it if passed a value."""

    def option(value: Any = None, *_: Any) -> Any:
        if value is not None:
            is_depth = name.endswith("depth")
            if is_depth and not 1 <= int(value) <= MAX_DEPTH:
                raise Error(f"bad argument #1 to '{name}' (expected 1 to {MAX_DEPTH})")
            tables.options[name] = int(value) if is_depth else value not in (False, b"off")
        return tables.option(name)

    return option


def build_lua_libraries(tables: TableOperations) -> dict[str, dict[str, Callable[..., Any]]]:
    """Return the Python implementations of the Lua libraries, as {library: {name: function}}."""
    return {
        "redis": {
            "argument": lambda number: number_text(float(number), shortest=True),
            "sha1hex": lambda text=None, *_: (
                hashlib.sha1(_string_argument(text, "sha1hex")).hexdigest().encode()
            ),
        },
        "cjson": {
            "encode": lambda value=None, *_: _json_encode(
                tables, value, 1, SizeLimiter("JSON text", tables.on_large_value)
            ),
            "decode": lambda text=None, *_: _json_decode(tables, text),
            **{name: _make_cjson_option_accessor(tables, name) for name in CJSON_DEFAULTS},
        },
        "bit": _BIT_LIBRARY,
        "struct": {"pack": _struct_pack, "unpack": _struct_unpack, "size": _struct_size},
        "cmsgpack": {
            "pack": lambda *values: _msgpack_encode_all(tables, values),
            "unpack": lambda text=None, *_: _msgpack_decode_values(tables, text)[1:],
            "unpack_one": lambda text=None, at=0, *_: _msgpack_decode_values(tables, text, 1, at),
            "unpack_limit": lambda *args: _msgpack_decode_values(tables, *args[:3]),
        },
    }


def _string_argument(value: Any, what: str) -> bytes:
    if isinstance(value, int | float) and not isinstance(value, bool):
        return b"%.14g" % value
    if not isinstance(value, bytes):
        raise Error(f"bad argument #1 to '{what}' (string expected)")
    return value


# --- cjson


def _json_encode(tables: TableOperations, value: Any, depth: int, size: SizeLimiter) -> bytes:
    size.add_element()
    if value is None:
        return b"null"
    if isinstance(value, bool):
        return b"true" if value else b"false"
    if isinstance(value, int | float):
        return b"%.14g" % value if tables.option("encode_invalid_numbers") else _json_number(value)
    if isinstance(value, bytes):
        return _json_string(value, size)
    if not tables.is_table(value):
        if tables.is_null(value):
            return b"null"
        raise Error("Cannot serialise function: type not supported")
    if depth > tables.option("encode_max_depth"):
        raise Error(f"Cannot serialise, excessive nesting ({depth})")
    pairs = tables.pairs(value, size.report_large)
    size.add_table(len(pairs))
    keys = [k for k, _ in pairs]
    if pairs and all(type(k) in (int, float) and k >= 1 and k == int(k) for k in keys):
        last = int(max(keys))
        # cjson's default rule for sparse arrays: more than 10 slots, of which over half are empty.
        if last > 10 and last > 2 * len(keys):
            raise Error("Cannot serialise table: excessively sparse array")
        by_index = {int(k): v for k, v in pairs}
        items = [_json_encode(tables, by_index.get(i + 1), depth + 1, size) for i in range(last)]
        return b"[" + b",".join(items) + b"]"
    members = []
    for key, each in pairs:
        if isinstance(key, bytes):
            name = _json_string(key, size)
        elif isinstance(key, int | float) and not isinstance(key, bool):
            name = b'"%s"' % _json_number(key)
        else:
            raise Error("Cannot serialise table: table key must be a number or string")
        members.append(name + b":" + _json_encode(tables, each, depth + 1, size))
    return b"{" + b",".join(members) + b"}"


def _json_number(value: float) -> bytes:
    if math.isnan(value) or math.isinf(value):
        raise Error("Cannot serialise number: must not be NaN or Inf")
    return b"%.14g" % value


def _json_string(value: bytes, size: SizeLimiter) -> bytes:
    size.add_bytes(len(value))
    special = value.translate(None, _UNESCAPED_BYTES)
    if special:
        size.add_bytes(5 * len(special))  # an upper bound
        for byte, escape in _ESCAPES.items():
            if byte in special:
                value = value.replace(byte, escape)
    return b'"' + value + b'"'


def _json_decode(tables: TableOperations, text: Any) -> Any:
    data = _string_argument(text, "decode")
    values = _max_json_values(data)
    if values > MAX_ELEMENTS:
        raise Error(f"JSON text has more than {MAX_ELEMENTS} elements")
    if values >= LARGE_ELEMENTS:
        tables.on_large_value()
    try:
        value = json.loads(
            data.decode("utf-8", "surrogateescape"), object_pairs_hook=_JsonObject, strict=False
        )
    except ValueError, RecursionError:
        raise Error("Expected value but found invalid token at character 1") from None
    return _json_to_lua(tables, value, 1)


def _max_json_values(data: bytes) -> int:
    """Return an upper bound of the number of values in a JSON text."""
    # Strings may contain delimiters too. Strip them only if the quick count is large.
    if sum(map(data.count, _DELIMITERS)) >= LARGE_ELEMENTS:
        data = _STRING.sub(b"", data)
    return sum(map(data.count, _DELIMITERS))


class _JsonObject(list[tuple[str, Any]]):
    """The members of a JSON object."""


def _json_to_lua(tables: TableOperations, value: Any, depth: int) -> Any:
    if isinstance(value, list) and depth > tables.option("decode_max_depth"):
        raise Error(f"Found too many nested data structures ({depth})")
    if value is None:
        return tables.null
    if isinstance(value, str):
        return value.encode("utf-8", "surrogateescape")
    if isinstance(value, _JsonObject):
        named = {k.encode("utf-8", "surrogateescape"): v for k, v in value}
        return tables.make([(k, _json_to_lua(tables, v, depth + 1)) for k, v in named.items()])
    if isinstance(value, list):
        items = enumerate(value, 1)
        return tables.make([(i, _json_to_lua(tables, v, depth + 1)) for i, v in items])
    return value if isinstance(value, bool) else float(value)


# --- bit: operations on 32 bits, as in LuaJIT


def _to_uint32(value: Any, name: str = "tobit") -> int:
    try:
        number = float(value)
        return round(number) & 0xFFFFFFFF
    except TypeError, ValueError, OverflowError:
        raise Error(f"bad argument #1 to '{name}' (number expected)") from None


def _to_int32(bits: int) -> int:
    bits &= 0xFFFFFFFF
    return bits - (1 << 32) if bits & 0x80000000 else bits


def _make_bitwise_function(join: Callable[[int, int], int]) -> Callable[..., int]:
    def run(first: Any = None, *more: Any) -> int:
        bits = _to_uint32(first)
        for each in more:
            bits = join(bits, _to_uint32(each))
        return _to_int32(bits)

    return run


def _make_shift_function(move: Callable[[int, int], int]) -> Callable[..., int]:
    return lambda value=None, by=None, *_: _to_int32(move(_to_uint32(value), _to_uint32(by) & 31))


def _tohex(value: Any = None, digits: Any = 8, *_: Any) -> bytes:
    count = _to_int32(_to_uint32(digits))
    text = b"%08x" % _to_uint32(value)
    text = text.upper() if count < 0 else text
    return text[-min(8, abs(count)) :] if count else b""


_BIT_LIBRARY: dict[str, Callable[..., Any]] = {
    "tobit": lambda value=None, *_: _to_int32(_to_uint32(value)),
    "tohex": _tohex,
    "bnot": lambda value=None, *_: _to_int32(~_to_uint32(value)),
    "band": _make_bitwise_function(lambda a, b: a & b),
    "bor": _make_bitwise_function(lambda a, b: a | b),
    "bxor": _make_bitwise_function(lambda a, b: a ^ b),
    "lshift": _make_shift_function(lambda a, n: a << n),
    "rshift": _make_shift_function(lambda a, n: a >> n),
    "arshift": _make_shift_function(lambda a, n: _to_int32(a) >> n),
    "rol": _make_shift_function(lambda a, n: a << n | a >> (32 - n)),
    "ror": _make_shift_function(lambda a, n: a >> n | a << (32 - n)),
    "bswap": lambda value=None, *_: _to_int32(
        int.from_bytes(_to_uint32(value).to_bytes(4, "little"))
    ),
}


# --- struct

_STRUCT_SIZES = {
    "b": 1,
    "B": 1,
    "h": 2,
    "H": 2,
    "l": 8,
    "L": 8,
    "T": 8,
    "i": 4,
    "I": 4,
    "f": 4,
    "d": 8,
}


def _parse_struct_format(form: Any) -> list[tuple[str, int, bool]]:
    """Parse a format into (letter, size, whether little-endian); `!` sets the alignment."""
    text = _string_argument(form, "pack").decode("latin-1")
    if len(text) > MAX_FORMAT_BYTES:
        raise Error(f"format of more than {MAX_FORMAT_BYTES} bytes")
    items: list[tuple[str, int, bool]] = []
    little, align, offset, i = True, 1, 0, 0
    while i < len(text):
        letter, i = text[i], i + 1
        digits = ""
        while letter in "iIcs!" and i < len(text) and text[i].isdigit():
            digits, i = digits + text[i], i + 1
        if letter in "<>":
            little = letter == "<"
        elif letter == "=" or letter == " ":
            continue
        elif letter == "!":
            align = int(digits or 8)
        elif letter in "xsc":
            items.append((letter, int(digits or (letter != "s")), little))
        elif letter in _STRUCT_SIZES:
            size = int(digits) if digits else _STRUCT_SIZES[letter]
            if size > 32:
                raise Error(f"integral size {size} is larger than limit of 32")
            pad = -offset % min(align, size) if size else 0
            items += [("x", 1, little)] * pad
            items.append((letter, size, little))
            offset += pad + size
        else:
            raise Error(f"invalid format option [{letter}]")
    return items


_MISSING: Any = object()


def _struct_pack(form: Any = None, *values: Any) -> bytes:
    parts, left, total = list[bytes](), iter(values), SizeLimiter("packed string")
    for letter, size, little in _parse_struct_format(form):
        if letter == "x":
            parts.append(b"\0" * size)
            continue
        value = next(left, _MISSING)
        if value is _MISSING:
            raise Error("bad argument to 'pack' (no value)")
        if letter == "s":
            parts.append(_string_argument(value, "pack") + b"\0")
        elif letter == "c":
            data = _string_argument(value, "pack")
            if len(data) < size:
                raise Error("string too short")
            parts.append(data[:size] if size else data)
        elif letter in "fd":
            parts.append(struct.pack(("<" if little else ">") + letter, float(value)))
        else:
            bits = int(float(value)) & ((1 << 8 * size) - 1)
            parts.append(bits.to_bytes(size, "little" if little else "big"))
        total.add_element(len(parts[-1]))
    return b"".join(parts)


def _struct_unpack(form: Any = None, data: Any = None, start: Any = 1, *_: Any) -> tuple[Any, ...]:
    text, at, found = _string_argument(data, "unpack"), int(start) - 1, list[Any]()
    total = SizeLimiter("unpacked string")
    if at < 0:
        raise Error("offset must be 1 or greater")
    for letter, size, little in _parse_struct_format(form):
        if letter == "s":
            end = text.find(b"\0", at)
            if end < 0:
                raise Error("unfinished string in data")
            found.append(text[at:end])
            at = end + 1
            continue
        if letter == "c" and size == 0:
            if not found or not isinstance(found[-1], int | float):
                raise Error("format `c0' needs a previous size")
            size = int(found.pop())
        if size < 0 or at + size > len(text):
            raise Error("data string too short")
        total.add_element(size)
        piece, at = text[at : at + size], at + size
        if letter == "c":
            found.append(piece)
        elif letter in "fd":
            found.append(struct.unpack(("<" if little else ">") + letter, piece)[0])
        elif letter != "x":
            number = int.from_bytes(piece, "little" if little else "big", signed=letter in "bhli")
            found.append(float(number))
    return (*found, at + 1)


def _struct_size(form: Any = None, *_: Any) -> int:
    items = _parse_struct_format(form)
    if any(letter == "s" or (letter == "c" and not size) for letter, size, _ in items):
        raise Error("variable-size format in size")
    return sum(size for _, size, _ in items)


# --- cmsgpack


def _msgpack_encode_all(tables: TableOperations, values: Sequence[Any]) -> bytes:
    size = SizeLimiter("packed string", tables.on_large_value)
    return b"".join(_msgpack_encode(tables, value, 0, size) for value in values)


def _msgpack_encode(tables: TableOperations, value: Any, depth: int, size: SizeLimiter) -> bytes:
    size.add_element(len(value) if isinstance(value, bytes) else 0)
    if value is None:
        return b"\xc0"
    if isinstance(value, bool):
        return b"\xc3" if value else b"\xc2"
    if isinstance(value, int | float):
        whole = (
            float(value) == math.floor(value) and -(2**63) <= value < 2**63
            if math.isfinite(value)
            else False
        )
        return _msgpack_integer(int(value)) if whole else _msgpack_double(value)
    if isinstance(value, bytes):
        return _msgpack_length_header(len(value), 0xA0, 32, (0xD9, 0xDA, 0xDB)) + value
    if not tables.is_table(value) or depth == MAX_MSGPACK_DEPTH:
        return b"\xc0"
    pairs = tables.pairs(value, size.report_large)
    size.add_table(len(pairs))
    array = tables.array_of(pairs)
    if array is not None and pairs:
        items = [_msgpack_encode(tables, each, depth + 1, size) for each in array]
        return _msgpack_length_header(len(items), 0x90, 16, (None, 0xDC, 0xDD)) + b"".join(items)
    if not pairs:
        return b"\x90"
    items = [_msgpack_encode(tables, each, depth + 1, size) for pair in pairs for each in pair]
    return _msgpack_length_header(len(pairs), 0x80, 16, (None, 0xDE, 0xDF)) + b"".join(items)


def _msgpack_length_header(
    count: int, fix: int, fix_max: int, kinds: tuple[int | None, int, int]
) -> bytes:
    """Encode the header of a string, array or map with `count` elements.

    Args:
        fix: The type byte of the short form, which holds counts below `fix_max`.
        kinds: The type bytes for counts of 8, 16 and 32 bits; None if that form does not exist.
    """
    if count < fix_max:
        return bytes([fix | count])
    if kinds[0] is not None and count < 256:
        return bytes([kinds[0], count])
    if count < 65536:
        return bytes([kinds[1]]) + count.to_bytes(2, "big")
    return bytes([kinds[2]]) + count.to_bytes(4, "big")


def _msgpack_integer(number: int) -> bytes:
    if 0 <= number < 128:
        return bytes([number])
    if -32 <= number < 0:
        return bytes([number & 0xFF])
    kinds = (
        ((0xCC, 1), (0xCD, 2), (0xCE, 4), (0xCF, 8))
        if number > 0
        else ((0xD0, 1), (0xD1, 2), (0xD2, 4), (0xD3, 8))
    )
    for kind, size in kinds:
        bits = 8 * size - (number < 0)
        if -(1 << bits) <= number < 1 << bits:
            return bytes([kind]) + (number & ((1 << 8 * size) - 1)).to_bytes(size, "big")
    raise Error("number out of range")


def _msgpack_double(value: float) -> bytes:
    try:
        if struct.unpack(">f", struct.pack(">f", value))[0] == value:
            return b"\xca" + struct.pack(">f", value)
    except OverflowError:
        pass
    return b"\xcb" + struct.pack(">d", value)


def _msgpack_decode_values(
    tables: TableOperations, text: Any, limit: Any = 0, start: Any = 0
) -> tuple[Any, ...]:
    """Decode up to `limit` values (0 for all); return the next offset or -1, then the values."""
    data, at, found = _string_argument(text, "unpack"), int(start), list[Any]()
    if not 0 <= at <= len(data) or limit < 0:
        raise Error(f"Invalid request to unpack with offset of {at} and limit of {int(limit)}.")
    size = SizeLimiter("unpacked value", tables.on_large_value)
    try:
        while at < len(data) and (not limit or len(found) < limit):
            value, at = _msgpack_decode(tables, data, at, 0, size)
            found.append(value)
    except IndexError, struct.error:
        raise Error("Missing bytes in input.") from None
    return at if at < len(data) else -1, *found


_MSGPACK_NUMBER_FORMATS = {
    0xCA: ">f",
    0xCB: ">d",
    0xCC: ">B",
    0xCD: ">H",
    0xCE: ">I",
    0xCF: ">Q",
    0xD0: ">b",
    0xD1: ">h",
    0xD2: ">i",
    0xD3: ">q",
}
# By type byte: the width of the length field, and whether a string, array or map follows.
_MSGPACK_SIZED_TYPES = {
    0xC4: (1, "s"),
    0xC5: (2, "s"),
    0xC6: (4, "s"),
    0xD9: (1, "s"),
    0xDA: (2, "s"),
    0xDB: (4, "s"),
    0xDC: (2, "a"),
    0xDD: (4, "a"),
    0xDE: (2, "m"),
    0xDF: (4, "m"),
}


def _msgpack_decode(
    tables: TableOperations, data: bytes, at: int, depth: int, size: SizeLimiter
) -> tuple[Any, int]:
    size.add_element()
    kind, at = data[at], at + 1
    if depth > MAX_DEPTH:
        raise Error("Bad data format in input.")
    if kind < 0x80 or kind >= 0xE0:
        return float(kind if kind < 0x80 else kind - 256), at
    if kind in (0xC0, 0xC2, 0xC3):
        return {0xC0: None, 0xC2: False, 0xC3: True}[kind], at
    if kind in _MSGPACK_NUMBER_FORMATS:
        width = struct.calcsize(_MSGPACK_NUMBER_FORMATS[kind])
        return float(
            struct.unpack(_MSGPACK_NUMBER_FORMATS[kind], data[at : at + width])[0]
        ), at + width
    if kind in _MSGPACK_SIZED_TYPES:
        width, what = _MSGPACK_SIZED_TYPES[kind]
        if at + width > len(data):
            raise IndexError
        count, at = int.from_bytes(data[at : at + width], "big"), at + width
    elif kind < 0xC0:
        what = "m" if kind < 0x90 else "a" if kind < 0xA0 else "s"
        count = kind & (0x1F if what == "s" else 0x0F)
    else:
        raise Error("Bad data format in input.")
    if what == "s":
        if at + count > len(data):
            raise IndexError
        return data[at : at + count], at + count
    pairs = []
    for i in range(count):
        key: Any = i + 1
        if what == "m":
            key, at = _msgpack_decode(tables, data, at, depth + 1, size)
        value, at = _msgpack_decode(tables, data, at, depth + 1, size)
        if key is None or key != key:  # Lua's own error for NaN would not be caught
            raise Error("Bad data format in input.")
        pairs.append((key, value))
    return tables.make(pairs), at
