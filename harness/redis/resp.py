"""The codec of RESP, Redis' client protocol, in versions 2 and 3.

The harness and the servers in `targets` both use it, so it imports only the native core.

| data    | encode   | decode                                                      |
|---------|----------|-------------------------------------------------------------|
| request | `pack`   | `RequestParser` for a stream, `unpack` for a whole request  |
| reply   | `encode` | `decode`; `read_reply` finds the end of a reply in a stream |

A command builds one reply for both versions: the reply's class determines its RESP3 type, such as
a map or a double, and its RESP2 form. Protocol errors have Redis' own texts. hiredis is not used to
decode, because it converts doubles to floats and loses their text.

The specification: https://redis.io/docs/latest/develop/reference/protocol-spec/
"""

import re
from collections.abc import Callable, Iterable, Sequence
from decimal import Decimal
from typing import IO, Any

from harness.native._core import commands as whole_commands

Command = tuple[bytes, ...]
ARGUMENTS_MAX = 2**31 - 1
BULK_BYTES_MAX = 512 * 1024 * 1024
INLINE_BYTES_MAX = 64 * 1024
# Limits for clients that have not authenticated.
UNAUTHENTICATED_ARGUMENTS_MAX = 10
UNAUTHENTICATED_BULK_BYTES_MAX = 16 * 1024
# The native parser gets a copy of buffered input. Bounding the copy keeps parsing linear when
# inline commands, which it does not parse, alternate with other commands.
_NATIVE_WINDOW_BYTES = 64 * 1024
_NATIVE_ARGUMENTS_MAX = 1024  # arguments of an incomplete command that are parsed in one call


class Simple(bytes):
    """A simple string: `+OK`."""


class Error(Exception):
    """An error reply. Its `code` is the first word of the text, such as `WRONGTYPE` or `ERR`."""

    @property
    def code(self) -> str:
        return str(self).partition(" ")[0]


class BadSyntax(Error):
    """The error for arguments that the command does not recognize. A newer server may accept
    them."""

    def __init__(self, text: str = "ERR syntax error") -> None:
        super().__init__(text)


class ConflictingOptions(BadSyntax):
    """The reply to known options that exclude each other in every version."""


class RefusedInScript(Error):
    """The reply to a command that is valid only outside scripts."""


class Double(float):
    """A floating-point reply: a double such as `,1.5` in RESP3, and a bulk string in RESP2."""


class Formatted(bytes):
    """A floating-point reply that is already formatted as text. It is encoded like `Double`."""


class Encoded(bytes):
    """A reply that is already encoded, identically in both protocol versions."""


class BigNumber(bytes):
    """An integer of any size, as decimal digits; a bulk string in RESP2."""


class Verbatim(bytes):
    """A verbatim string with its format prefix, as in `txt:text`; a bulk string in RESP2."""


class Map(list[tuple[Any, Any]]):
    """A map of (field, value) pairs; a flat array in RESP2."""


class Pairs(list[tuple[Any, Any]]):
    """An array of pairs; a flat array in RESP2."""


class ByName(list[tuple[Any, Any]]):
    """A reply of (name, value) pairs: a map in RESP3, an array of two-element arrays in RESP2."""


class Members(list[Any]):
    """An unordered collection reply: a set in RESP3, and an array in RESP2."""


class NilArray:
    """The null array: `*-1`; a null in RESP3."""


class Push(list[Any]):
    """An out-of-band message, as for pub/sub: a push in RESP3, and an array in RESP2."""


OK = Simple(b"OK")
NIL_ARRAY = NilArray()


# --- encoding replies


def encode(reply: Any, protocol: int = 2) -> bytes:
    """Encode a reply: None, bool, int, bytes, a list of replies, or a reply class of this module.

    Raises TypeError for other objects.
    """
    if reply is OK:
        return b"+OK\r\n"
    if reply is None:
        return b"$-1\r\n" if protocol == 2 else b"_\r\n"
    encoder = _ENCODERS.get(type(reply))
    if encoder is None:
        if isinstance(reply, Error):
            return _encode_error(reply, protocol)
        raise TypeError(f"a {type(reply).__name__} can't be encoded as a reply")
    return encoder(reply, protocol)


def _encode_bulk(reply: bytes, protocol: int) -> bytes:
    return b"$%d\r\n%s\r\n" % (len(reply), reply)


def _encode_simple(reply: Simple, protocol: int) -> bytes:
    return b"+%s\r\n" % _replace_newlines(reply)


def _encode_integer(reply: int, protocol: int) -> bytes:
    return b":%d\r\n" % reply


def _encode_bool(reply: bool, protocol: int) -> bytes:
    return (b"#t\r\n" if reply else b"#f\r\n") if protocol == 3 else b":%d\r\n" % reply


def _encode_error(reply: Error, protocol: int) -> bytes:
    return b"-%s\r\n" % _replace_newlines(str(reply).encode("utf-8", "surrogateescape"))


def _encode_array(reply: Iterable[Any], protocol: int) -> bytes:
    # Most elements are bulk strings, which skip the dispatch by type.
    parts = [
        b"$%d\r\n%s\r\n" % (len(each), each) if type(each) is bytes else encode(each, protocol)
        for each in reply
    ]
    return b"*%d\r\n" % len(parts) + b"".join(parts)


def _encode_double(reply: Double, protocol: int) -> bytes:
    return b",%s\r\n" % number_text(reply) if protocol == 3 else _encode_bulk(number_text(reply), 2)


def _encode_formatted_double(reply: Formatted, protocol: int) -> bytes:
    return b",%s\r\n" % reply if protocol == 3 else _encode_bulk(reply, 2)


def _encode_big_number(reply: BigNumber, protocol: int) -> bytes:
    return (
        b"(%s\r\n" % _replace_newlines(reply)
        if protocol == 3
        else _encode_bulk(_replace_newlines(reply), 2)
    )


def _encode_verbatim(reply: Verbatim, protocol: int) -> bytes:
    # RESP2 has no format prefix, so the first four bytes (`txt:`) are dropped.
    return b"=" + _encode_bulk(reply, 3)[1:] if protocol == 3 else _encode_bulk(reply[4:], 2)


def _encode_preencoded(reply: Encoded, protocol: int) -> bytes:
    return reply


def _encode_map(reply: Map, protocol: int) -> bytes:
    parts = [encode(each, protocol) for pair in reply for each in pair]
    return b"%c%d\r\n" % ((b"%", len(reply)) if protocol == 3 else (b"*", len(parts))) + b"".join(
        parts
    )


def _encode_pairs(reply: Pairs, protocol: int) -> bytes:
    if protocol == 3:
        return _encode_array([list(pair) for pair in reply], 3)
    return _encode_map(Map(reply), 2)


def _encode_map_or_pairs(reply: ByName, protocol: int) -> bytes:
    if protocol == 3:
        return _encode_map(Map(reply), 3)
    return _encode_array([list(pair) for pair in reply], 2)


def _encode_set(reply: Members, protocol: int) -> bytes:
    encoded = _encode_array(reply, protocol)
    return b"~" + encoded[1:] if protocol == 3 else encoded


def _encode_push(reply: Push, protocol: int) -> bytes:
    encoded = _encode_array(reply, protocol)
    return b">" + encoded[1:] if protocol == 3 else encoded


def _encode_nil_array(reply: NilArray, protocol: int) -> bytes:
    return b"*-1\r\n" if protocol == 2 else b"_\r\n"


_ENCODERS: dict[type, Callable[[Any, int], bytes]] = {
    bytes: _encode_bulk,
    int: _encode_integer,
    Simple: _encode_simple,
    list: _encode_array,
    Error: _encode_error,
    bool: _encode_bool,
    Double: _encode_double,
    Formatted: _encode_formatted_double,
    Encoded: _encode_preencoded,
    BigNumber: _encode_big_number,
    Verbatim: _encode_verbatim,
    Map: _encode_map,
    ByName: _encode_map_or_pairs,
    Pairs: _encode_pairs,
    Members: _encode_set,
    Push: _encode_push,
    NilArray: _encode_nil_array,
}


def number_text(number: float, *, shortest: bool = False) -> bytes:
    """Format a double as Redis 7.0 does: 17 digits, without trailing zeros.

    With `shortest`, use the fewest digits that round-trip, as Redis 7.2 and Valkey do.
    """
    return _format_shortest_double(number) if shortest else b"%.17g" % number


def _format_shortest_double(number: float) -> bytes:
    """Format a double with the fewest digits that round-trip, like `d2string` in Redis 7.2.

    The choice between plain and scientific notation follows fpconv, the library that Redis uses.
    """
    if number != number or abs(number) == float("inf"):
        return b"%.17g" % number
    if number == int(number) and abs(number) <= 2**62:
        return b"-0" if number == 0 and str(number)[0] == "-" else b"%d" % int(number)
    sign, digits, exponent = Decimal(repr(number)).normalize().as_tuple()
    assert isinstance(exponent, int)
    text, size = "".join(map(str, digits)), len(digits)
    magnitude = abs(exponent + size - 1)
    if exponent >= 0 and magnitude < size + 7:
        formatted = text + "0" * exponent
    elif exponent < 0 and (exponent > -7 or magnitude < 4):
        point = size + exponent
        formatted = f"{text[:point]}.{text[point:]}" if point > 0 else f"0.{'0' * -point}{text}"
    else:
        rest = f".{text[1:]}" if size > 1 else ""
        formatted = f"{text[0]}{rest}e{'-' if exponent + size - 1 < 0 else '+'}{magnitude}"
    return (b"-" if sign else b"") + formatted.encode()


def to_resp2(reply: Any, *, shortest: bool = False) -> Any:
    """Convert a reply to its RESP2 form: None, int, bytes, `Simple`, `Error` or lists of these.

    With `shortest`, doubles are formatted with the fewest digits that round-trip (see
    `number_text`).
    """
    kind = type(reply)
    if kind is Double:
        return number_text(reply, shortest=shortest)
    if kind is bool:
        return int(reply)
    if kind is NilArray:
        return None
    if kind is Formatted or kind is BigNumber:
        return bytes(reply)
    if kind is Verbatim:
        return reply[4:]
    if kind is ByName:
        return [[to_resp2(each, shortest=shortest) for each in pair] for pair in reply]
    if kind in (Map, Pairs):
        return [to_resp2(each, shortest=shortest) for pair in reply for each in pair]
    # A collection may have thousands of elements, mostly bytes, so bytes skip the recursive call.
    if kind in (list, Members, Push):
        return [
            each if type(each) is bytes else to_resp2(each, shortest=shortest) for each in reply
        ]
    return reply


def _replace_newlines(text: bytes) -> bytes:
    """Replace CR and LF with spaces, because they would end a single-line reply early."""
    return text.replace(b"\r", b" ").replace(b"\n", b" ")


# --- decoding replies

# Redis before 7.0 puts this prefix before the error that ended a script.
_SCRIPT_ERROR_PREFIX = re.compile(
    rb"ERR Error running script \(call to f_\w+\): (?:@\w+: ?\d+: )+-?(?=[A-Z]+ )"
)


def decode(data: bytes) -> Any:
    """Decode a complete reply of either version to None, an int, bytes or a list of replies.

    Maps are flattened, and errors become `{"error": code}`.
    """
    # Fast path for the most frequent reply: a bulk string (36 is `$`) that is not null (45 is `-`).
    if data[0] == 36 and data[1] != 45:
        return data[data.index(b"\r\n") + 2 : -2]
    if data[0] == 58:  # `:`, an integer
        return int(data[1 : data.index(b"\r\n")])
    return _decode_at(data, 0)[0]


def _decode_at(data: bytes, start: int) -> tuple[Any, int]:
    """Decode the reply that begins at offset `start`; return it and the offset of its end."""
    end = data.index(b"\r\n", start)
    kind, head, after = data[start], data[start + 1 : end], end + 2
    if kind in b"$=!":
        size = int(head)
        if size < 0:
            return None, after
        text = data[after : after + size]
        if kind in b"!":
            return _error_code(text), after + size + 2
        return text[4:] if kind in b"=" else text, after + size + 2
    if kind in b"*~>%|":
        count = int(head)
        if count < 0:
            return None, after
        elements = []
        for _ in range(count * 2 if kind in b"%|" else count):
            element, after = _decode_at(data, after)
            elements.append(element)
        if kind in b"|" and after < len(data):  # attributes precede the reply that they describe
            return _decode_at(data, after)
        return elements, after
    if kind in b":":
        return int(head), after
    if kind in b"-":
        return _error_code(head), after
    if kind in b"#":
        return int(head == b"t"), after
    return None if kind in b"_" else head, after


def split_array(data: bytes) -> list[bytes]:
    """Return the encoded elements of a complete array reply; none for any other reply."""
    if data[0] not in b"*":
        return []
    elements, start = [], data.index(b"\r\n") + 2
    while start < len(data):
        end = _decode_at(data, start)[1]
        elements.append(data[start:end])
        start = end
    return elements


def _error_code(text: bytes) -> dict[str, str]:
    code = _SCRIPT_ERROR_PREFIX.sub(b"", text).partition(b" ")[0]
    return {"error": code.decode("utf-8", "replace")}


def error_text(data: bytes) -> str | None:
    """Return the text of an encoded error, or None for any other reply."""
    if data[0] not in b"-!":
        return None
    text = data[1:-2] if data[0] in b"-" else data[data.index(b"\r\n") + 2 : -2]
    return _SCRIPT_ERROR_PREFIX.sub(b"", text).decode("utf-8", "replace")


def read_reply(stream: IO[bytes]) -> bytes:
    """Read one RESP2 reply without decoding it. Raises OSError."""
    head = stream.readline()
    if head[-2:] != b"\r\n":
        raise ConnectionResetError("the server closed the connection")
    if head[0] not in b"$*" or head[1] in b"-":  # a single line, or null
        return head
    if head[0] in b"$":
        return head + stream.read(int(head[1:]) + 2)
    return head + b"".join([read_reply(stream) for _ in range(int(head[1:]))])


# --- editing replies

LINE_TYPES = b"+-:_#,("
STRING_TYPES = b"$=!"
MAP_TYPES = b"%|"
# A parsed RESP value that retains its exact wire type, as (type byte, content). The content is the
# text, the list of elements, or None for a null.
Tree = tuple[int, "bytes | list[Tree] | None"]


def parse_tree(data: bytes, at: int) -> tuple[Tree, int]:
    """Parse the value that begins at a position; return it and the position after it."""
    end = data.index(b"\r\n", at)
    kind, head, after = data[at], data[at + 1 : end], end + 2
    if kind in LINE_TYPES:
        return (kind, head), after
    size = int(head)
    if size < 0:
        return (kind, None), after
    if kind in STRING_TYPES:
        return (kind, data[after : after + size]), after + size + 2
    parts: list[Tree] = []
    for _ in range(size * (2 if kind in MAP_TYPES else 1)):
        part, after = parse_tree(data, after)
        parts.append(part)
    return (kind, parts), after


def encode_tree(part: Tree) -> bytes:
    """Encode a `Tree` as RESP. This is the inverse of `parse_tree`."""
    kind, value = part
    if value is None:
        return b"%c-1\r\n" % kind
    if isinstance(value, list):
        size = len(value) // 2 if kind in MAP_TYPES else len(value)
        return b"%c%d\r\n" % (kind, size) + b"".join(map(encode_tree, value))
    if kind in LINE_TYPES:
        return b"%c%s\r\n" % (kind, value)
    return b"%c%d\r\n%s\r\n" % (kind, len(value), value)


# --- requests


def pack(command: Iterable[bytes]) -> bytes:
    """Encode a command, as a request or an entry of the replication stream."""
    parts = [b"$%d\r\n%s\r\n" % (len(argument), argument) for argument in command]
    return b"*%d\r\n" % len(parts) + b"".join(parts)


def unpack(request: bytes) -> Command:
    """Decode one complete request, which may be an inline command."""
    if request[:1] == b"*":
        found, _ = whole_commands(request)
        return found[0] if found else ()
    try:
        return split_line(request)
    except _NotResp:  # the server rejects it too, so the arguments are only for display
        return tuple(request.split())


def unpack_all(requests: Sequence[bytes]) -> list[Command]:
    """Decode complete requests. For a pipeline, this is faster than `unpack`."""
    joined = b"".join(requests)
    found, end = whole_commands(joined)
    if end == len(joined) and len(found) == len(requests):
        return found
    return [unpack(request) for request in requests]


class _NotResp(ValueError):
    """The input is not valid RESP."""


class RequestParser:
    """An incremental parser that splits a byte stream into commands.

    Requests arrive in pieces of any size. Parsing a command from its start for each piece would
    take quadratic time, so the parser retains the arguments that it has parsed. The native core
    parses whole commands and runs of whole arguments; Python parses only what lies between them.

    Attributes:
        trusted: Whether the client has authenticated. Until then, size limits are lower.
        error: The protocol error in Redis' wording, or None. Parsing stops at an error.
        buffered: The number of bytes held for an incomplete command.
    """

    def __init__(self, *, trusted: bool = True) -> None:
        self.trusted = trusted
        self.error: str | None = None
        self.buffered = 0
        self._buffer = bytearray()
        self._arguments: list[bytes] = []  # The arguments parsed so far for an incomplete command.
        self._argument_bytes = 0  # The total size of `_arguments`.
        # The number of arguments that the current command's header announced; 0 between commands.
        self._argument_count = 0
        self._length = -1  # length of the current argument; -1 until its header is read
        self._native_arguments = 0  # the most arguments to try natively, in the current `feed`

    @property
    def begun(self) -> bool:
        """Whether part of a command has been received."""
        return bool(self._argument_count or self._buffer)

    def feed(self, data: bytes) -> list[Command]:
        """Parse more input; return the commands that it completes."""
        if not self._buffer and not self._argument_count:
            # The native parser does not enforce the lower limits for unauthenticated clients.
            commands, position = whole_commands(data) if self.trusted else ([], 0)
            if position == len(data):
                return commands
            self._buffer += memoryview(data)[position:]
        else:
            commands = []
            self._buffer += data
            if self._length >= 0 and len(self._buffer) < self._length + 2:
                self.buffered += len(data)
                # A long argument is still incomplete, so there is nothing to parse.
                return commands
        position, self._native_arguments = 0, _NATIVE_ARGUMENTS_MAX
        try:
            while self.error is None:
                before = position
                if self.trusted and self._length < 0:
                    position = self._parse_natively(position, commands)
                if position == before:
                    position = self._parse_next(position, commands)
                if position == before:
                    break
        except _NotResp as e:
            self.error = str(e)
            self._arguments, self._argument_bytes, position = [], 0, len(self._buffer)
        del self._buffer[:position]
        self.buffered = len(self._buffer) + self._argument_bytes
        return commands

    def _parse_natively(self, position: int, commands: list[Command]) -> int:
        """Parse whole commands, or whole arguments of a begun command; return the new position."""
        end = position + _NATIVE_WINDOW_BYTES
        if not self._argument_count:
            if not self._buffer.startswith(b"*", position):
                return position
            found, size = whole_commands(bytes(memoryview(self._buffer)[position:end]))
            commands += found
            return position + size
        # A made-up header turns the next arguments into a command. The last argument is left to
        # `_parse_next`, which completes the real command.
        missing = self._argument_count - len(self._arguments)
        while (count := min(missing - 1, self._native_arguments)) > 2:
            header = b"*%d\r\n" % count
            found, size = whole_commands(header + memoryview(self._buffer)[position:end])
            if len(found) == 1:  # a second command in place of an argument is a protocol error
                self._arguments += found[0]
                self._argument_bytes += sum(map(len, found[0]))
                return position + size - len(header)
            self._native_arguments = count // 2
        return position

    def _parse_next(self, position: int, commands: list[Command]) -> int:
        """Parse the next line or argument if it is complete; return the new position."""
        if self._length >= 0:
            end = position + self._length
            if len(self._buffer) < end + 2:
                return position
            # Redis does not verify the CRLF after a bulk string. This parser does, to detect a
            # partly written file.
            if self._buffer[end : end + 2] != b"\r\n":
                raise _NotResp("expected CRLF after a bulk string")
            self._arguments.append(bytes(memoryview(self._buffer)[position:end]))
            self._argument_bytes += self._length
            self._length = -1
            if len(self._arguments) == self._argument_count:
                commands.append(tuple(self._arguments))
                self._arguments, self._argument_count, self._argument_bytes = [], 0, 0
            return end + 2
        end = self._buffer.find(b"\n", position)
        if end < 0:
            if len(self._buffer) - position >= INLINE_BYTES_MAX:
                head = self._buffer[position : position + 1]
                what = "bulk count string" if self._argument_count else "inline request"
                raise _NotResp(f"too big {'mbulk count string' if head == b'*' else what}")
            return position
        if end - position >= INLINE_BYTES_MAX:
            raise _NotResp("too big inline request")
        self._parse_line(bytes(self._buffer[position:end]), commands)
        return end + 1

    def _parse_line(self, line: bytes, commands: list[Command]) -> None:
        """Parse one line: the header of an argument, the header of a command, or an inline
        command."""
        if self._argument_count:
            if line[:1] != b"$":
                got = line[:1].decode("latin-1").replace("\r", " ")
                raise _NotResp(f"expected '$', got '{got}'")
            limit = BULK_BYTES_MAX if self.trusted else UNAUTHENTICATED_BULK_BYTES_MAX
            what = "bulk" if self.trusted else "unauthenticated bulk"
            self._length = _parse_length(line, limit, what)
        elif line[:1] == b"*":
            if not self.trusted and _parse_length(line, ARGUMENTS_MAX, "multibulk") > (
                UNAUTHENTICATED_ARGUMENTS_MAX
            ):
                raise _NotResp("unauthenticated multibulk length")
            self._argument_count = _parse_length(line, ARGUMENTS_MAX, "multibulk")
        elif args := split_line(line.removesuffix(b"\r")):
            commands.append(args)


def _parse_length(line: bytes, limit: int, header_kind: str) -> int:
    """Parse the length in a `*` or `$` header line. A negative argument count is treated as 0.

    Args:
        line: The header line, with its CR but without its LF.
        limit: The largest valid length.
        header_kind: The name of the header in Redis' error message, such as `bulk` or `multibulk`.
    """
    digits = line[1:].removesuffix(b"\r")
    number = digits.removeprefix(b"-")
    is_canonical = number.isdigit() and len(number) < 20 and (number[:1] != b"0" or digits == b"0")
    length = int(digits) if is_canonical and line.endswith(b"\r") else limit + 1
    if length > limit or (header_kind != "multibulk" and length < 0):
        raise _NotResp(
            f"invalid {header_kind} length"
            if limit == BULK_BYTES_MAX or "multi" in header_kind
            else f"{header_kind} length"
        )
    return max(0, length)


_BLANKS = re.compile(rb"[ \t\r\n\0]+")
# One argument, as in Redis' sdssplitargs: unquoted text, then at most one quoted part.
_ARGUMENT = re.compile(
    rb"""([^\s"']*+)(?:"((?:[^"\\]++|\\.)*+)"|'((?:\\'|[^'])*+)')?(?:\s+|\Z)""", re.DOTALL
)
_ESCAPE = re.compile(rb"\\(x[0-9a-fA-F]{2}|.)", re.DOTALL)
_ESCAPES = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"b": b"\b", b"a": b"\a"}


def split_line(line: bytes) -> Command:
    """Split an inline command into its arguments. Raises ValueError for unbalanced quotes."""
    if b'"' not in line and b"'" not in line:
        return tuple(argument for argument in _BLANKS.split(line) if argument)
    line, position = line.lstrip(), 0
    arguments = []
    while position < len(line):
        found = _ARGUMENT.match(line, position)
        if found is None:
            raise _NotResp("unbalanced quotes in request")
        unquoted, double, single = found.groups(b"")
        arguments.append(unquoted + _ESCAPE.sub(_unescape, double) + single.replace(b"\\'", b"'"))
        position = found.end()
    return tuple(arguments)


def _unescape(escape: re.Match[bytes]) -> bytes:
    text = escape[1]
    return bytes([int(text[1:], 16)]) if len(text) == 3 else _ESCAPES.get(text, text)
