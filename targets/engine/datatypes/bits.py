"""Bitmap commands: SETBIT, BITCOUNT, BITPOS, BITOP, BITFIELD and their relatives.

A string is treated as one big-endian integer, so counting, searching and BITOP are single Python
operations.

As in Redis, BITFIELD first pads the string to the end of its farthest write, even if OVERFLOW FAIL
then rejects every write. This engine propagates that padding. Redis does not, so its replicas lack
the zeros.

Since Redis 7.4 and Valkey 8.0, BITCOUNT and BITPOS validate their arguments before they look up the
key, which is why some checks appear twice.
"""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Any, Final, NamedTuple

from harness.redis import known_bugs
from harness.redis.resp import BadSyntax, Command, Error
from targets.engine.datatypes.strings import MAX_STRING_BYTES
from targets.engine.execution import Call, Commands
from targets.engine.parsing import integer
from targets.engine.table import ONE

COMMANDS: Commands = Commands()

BAD_OFFSET = "ERR bit offset is not an integer or out of range"
BAD_BIT = "ERR bit is not an integer or out of range"
BAD_TYPE = (
    "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 "
    "is."
)


def _string_or_empty(call: Call, key: bytes) -> bytes:
    value: bytes | None = call.lookup_typed(key, bytes)
    return b"" if value is None else value


def _parse_bit_offset(arg: bytes, width: int = 0) -> int:
    """Parse a bit offset; with `width`, `#n` means n times the width."""
    scale = width if width and arg[:1] == b"#" else 1
    offset = scale * integer(arg.removeprefix(b"#") if width else arg, BAD_OFFSET)
    if offset < 0 or offset >> 3 >= MAX_STRING_BYTES:
        raise Error(BAD_OFFSET)
    return offset


def _bit_at(value: bytes | bytearray, offset: int) -> int:
    at = offset >> 3
    return value[at] >> (7 - (offset & 7)) & 1 if at < len(value) else 0


@COMMANDS.command("GETBIT", 3, "readonly fast", ONE)
def _getbit(call: Call, cmd: Command) -> Any:
    offset = _parse_bit_offset(cmd[2])
    return _bit_at(_string_or_empty(call, cmd[1]), offset)


@COMMANDS.command("SETBIT", 4, "write denyoom", ONE)
def _setbit(call: Call, cmd: Command) -> Any:
    offset, bit = _parse_bit_offset(cmd[2]), integer(cmd[3], BAD_BIT)
    if bit not in (0, 1):
        raise Error(BAD_BIT)
    before = _string_or_empty(call, cmd[1])
    value = bytearray(before.ljust((offset >> 3) + 1, b"\0"))
    previous, mask = _bit_at(value, offset), 0x80 >> (offset & 7)
    if len(value) == len(before) and previous == bit:
        return previous
    value[offset >> 3] = value[offset >> 3] & ~mask | (mask if bit else 0)
    call.put(cmd[1], bytes(value))
    return previous


class _BitRange(NamedTuple):
    """An inclusive range of bits."""

    first: int
    last: int


def parse_bit_range(args: Command, size: int, *, unit_first: bool = False) -> _BitRange:
    """Parse `start [end [BYTE | BIT]]` for a string of `size` bytes.

    With `unit_first`, the unit is validated before the end, as BITPOS does.
    """
    first, *rest = map(integer, args[: 1 if unit_first and len(args) == 3 else 2])
    unit = 8
    if len(args) == 3:
        if args[2].upper() not in (b"BIT", b"BYTE"):
            raise BadSyntax
        unit = 1 if args[2].upper() == b"BIT" else 8
    total = size * 8 // unit
    last = (rest[0] if rest else integer(args[1])) if len(args) > 1 else total - 1
    first = max(0, first + total if first < 0 else first)
    last = min(max(0, last + total if last < 0 else last), total - 1)
    return _BitRange(first * unit, last * unit + unit - 1)


def _extract_bits(value: bytes, span: _BitRange) -> int:
    """Return a range of the bits of a string as an unsigned integer."""
    last = span.last >> 3
    number = int.from_bytes(value[span.first >> 3 : last + 1])
    number >>= 7 - (span.last & 7)
    return number & ((1 << (span.last - span.first + 1)) - 1)


def _check_bitcount_range(call: Call, args: Command) -> None:
    """Validate the arguments of BITCOUNT that follow the key.

    Newer servers validate them before they look up the key. Older servers check the unit last, and
    not at all for a reversed negative range.
    """
    min_args = 1 if call.version.since(valkey=(8, 0)) else 2
    max_args = 3 if call.version.since((7, 0), (0, 0)) else 2
    if args and not min_args <= len(args) <= max_args:
        raise BadSyntax
    for arg in args[:2]:
        integer(arg)
    checks_unit = len(args) == 3 and call.version.since((7, 4), (8, 0))
    if checks_unit and args[2].upper() not in (b"BIT", b"BYTE"):
        raise BadSyntax


@contextmanager
def _before_lookup(call: Call) -> Iterator[None]:
    """Ignore the errors of a validation that older servers perform only if the key exists."""
    try:
        yield
    except Error:
        if not call.has_bug(known_bugs.UNCHECKED_BIT_RANGE):
            raise


@COMMANDS.command("BITCOUNT", -2, "readonly", ONE)
def _bitcount(call: Call, cmd: Command) -> Any:
    with _before_lookup(call):
        _check_bitcount_range(call, cmd[2:])
    value = call.lookup_typed(cmd[1], bytes)
    if value is None:
        return 0
    if len(cmd) == 2:
        return int.from_bytes(value).bit_count()
    _check_bitcount_range(call, cmd[2:])
    if (
        len(cmd) > 3
        and integer(cmd[2]) < 0
        and integer(cmd[3]) < 0
        and (integer(cmd[2]) > integer(cmd[3]))
    ):
        return 0
    span = parse_bit_range(cmd[2:], len(value))
    return 0 if span.first > span.last else _extract_bits(value, span).bit_count()


@COMMANDS.command("BITPOS", -3, "readonly", ONE)
def _bitpos(call: Call, cmd: Command) -> Any:
    bit = integer(cmd[2])
    if bit not in (0, 1):
        raise Error("ERR The bit argument must be 1 or 0.")
    with _before_lookup(call):
        if len(cmd) > 6:
            raise BadSyntax
        if len(cmd) > 3:
            parse_bit_range(cmd[3:], 0, unit_first=True)
    value = call.lookup_typed(cmd[1], bytes)
    if value is None:
        return -1 if bit else 0
    if len(cmd) > (6 if call.version.since((7, 0), (0, 0)) else 5):
        raise BadSyntax
    span = (
        parse_bit_range(cmd[3:], len(value), unit_first=True)
        if len(cmd) > 3
        else _BitRange(0, len(value) * 8 - 1)
    )
    if span.first > span.last:
        return -1
    number, width = _extract_bits(value, span), span.last - span.first + 1
    if not bit:
        number ^= (1 << width) - 1
    if number:
        return span.first + width - number.bit_length()
    # Without an explicit end, Redis treats the string as padded with zeros on the right.
    return -1 if bit or len(cmd) > 4 else span.last + 1


@COMMANDS.command("BITOP", -4, "write denyoom", (2, -1, 1))
def _bitop(call: Call, cmd: Command) -> Any:
    operation = cmd[1].upper()
    newer = operation in _MULTI_SOURCE_OPERATIONS or operation == b"ONE"
    if operation not in (b"AND", b"OR", b"XOR", b"NOT") and not (
        newer and call.version.since((8, 2))
    ):
        raise BadSyntax
    if operation == b"NOT" and len(cmd) != 4:
        raise Error("ERR BITOP NOT must be called with a single source key.")
    if operation in _MULTI_SOURCE_OPERATIONS and len(cmd) < 5:
        name = operation.decode()
        raise Error(f"ERR BITOP {name} must be called with at least two source keys.")
    values = [_string_or_empty(call, key) for key in cmd[3:]]
    size = max(map(len, values))
    numbers = [int.from_bytes(value.ljust(size, b"\0")) for value in values]
    if size:
        call.peek(cmd[2])
        result = _apply_bitop(operation, numbers, (1 << 8 * size) - 1)
        call.put(cmd[2], result.to_bytes(size), keep_ttl=False)
    else:
        call.remove(cmd[2])
    return size


_MULTI_SOURCE_OPERATIONS: Final = (b"DIFF", b"DIFF1", b"ANDOR")


def _apply_bitop(operation: bytes, numbers: list[int], ones: int) -> int:
    """Apply a BITOP operation. `ones` is an all-ones mask as long as the operands."""
    result, others = numbers[0], 0
    if operation == b"NOT":
        return result ^ ones
    if operation == b"ONE":
        seen = twice = 0
        for number in numbers:
            twice |= seen & number
            seen |= number
        return seen & ~twice
    for number in numbers[1:]:
        others |= number
        if operation == b"AND":
            result &= number
        elif operation == b"OR":
            result |= number
        elif operation == b"XOR":
            result ^= number
    if operation == b"DIFF":
        return result & ~others
    if operation == b"DIFF1":
        return others & ~result
    return result & others if operation == b"ANDOR" else result


# --- BITFIELD: integers of any width


class _BitfieldOperation(NamedTuple):
    kind: bytes
    signed: bool
    width: int
    offset: int
    value: int
    overflow: bytes


_ARG_COUNTS: Final = {b"GET": 2, b"SET": 3, b"INCRBY": 3}


def parse_bitfield_operations(args: list[bytes]) -> Iterable[_BitfieldOperation]:
    overflow = b"WRAP"
    while args:
        kind = args.pop(0).upper()
        if kind == b"OVERFLOW" and args:
            overflow = args.pop(0).upper()
            if overflow not in (b"WRAP", b"SAT", b"FAIL"):
                raise Error("ERR Invalid OVERFLOW type specified")
            continue
        if len(args) < _ARG_COUNTS.get(kind, 1 << 30):
            raise BadSyntax
        signed, width = _parse_field_type(args.pop(0))
        offset = _parse_bit_offset(args.pop(0), width)
        value = integer(args.pop(0)) if kind != b"GET" else 0
        yield _BitfieldOperation(kind, signed, width, offset, value, overflow)


def _parse_field_type(arg: bytes) -> tuple[bool, int]:
    """Parse a BITFIELD type, such as `i16` or `u8`, into (signed, width in bits)."""
    signed = arg[:1] == b"i"
    width = integer(arg[1:], BAD_TYPE) if arg[:1] in (b"i", b"u") else 0
    if not 1 <= width <= (64 if signed else 63):
        raise Error(BAD_TYPE)
    return signed, width


def _read_field(value: bytes | bytearray, o: _BitfieldOperation) -> int:
    end = o.offset + o.width
    part = bytes(value[o.offset >> 3 : (end + 7) >> 3]).ljust(
        ((end + 7) >> 3) - (o.offset >> 3), b"\0"
    )
    number = int.from_bytes(part) >> (-end & 7) & ((1 << o.width) - 1)
    return number - (1 << o.width) if o.signed and number >> (o.width - 1) else number


def _write_field(value: bytearray, o: _BitfieldOperation, number: int) -> None:
    end = o.offset + o.width
    first, last = o.offset >> 3, (end + 7) >> 3
    mask = ((1 << o.width) - 1) << (-end & 7)
    before = int.from_bytes(value[first:last])
    after = before & ~mask | (number << (-end & 7)) & mask
    value[first:last] = after.to_bytes(last - first)


def _apply_overflow(o: _BitfieldOperation, number: int) -> int | None:
    """Apply the operation's OVERFLOW mode to a number; return None if FAIL rejects the number."""
    high = (1 << (o.width - 1 if o.signed else o.width)) - 1
    low = -high - 1 if o.signed else 0
    if low <= number <= high:
        return number
    if o.overflow == b"FAIL":
        return None
    if o.overflow == b"SAT":
        return low if number < low else high
    number &= (1 << o.width) - 1
    return number - (1 << o.width) if o.signed and number >> (o.width - 1) else number


@COMMANDS.command("BITFIELD", -2, "write denyoom", ONE)
def _bitfield(call: Call, cmd: Command) -> Any:
    operations = list(parse_bitfield_operations(list(cmd[2:])))
    before = _string_or_empty(call, cmd[1])
    ends = [o.offset + o.width for o in operations if o.kind != b"GET"]
    value = bytearray(before.ljust((max(ends, default=0) + 7) >> 3, b"\0"))
    changed = len(value) > len(before)
    replies: list[int | None] = []
    for o in operations:
        previous = _read_field(value, o)
        if o.kind == b"GET":
            replies.append(previous)
            continue
        wanted = previous + o.value
        if o.kind == b"SET":
            # For an unsigned field, Redis casts the argument to an unsigned 64-bit integer.
            wanted = o.value if o.signed else o.value % (1 << 64)
        number = _apply_overflow(o, wanted)
        if number is None:
            replies.append(None)
            continue
        _write_field(value, o, number)
        changed = changed or number != previous
        replies.append(previous if o.kind == b"SET" else number)
    if changed:
        call.put(cmd[1], bytes(value))
    return replies


@COMMANDS.command("BITFIELD_RO", -2, "readonly fast", ONE)
def _bitfield_ro(call: Call, cmd: Command) -> Any:
    operations = list(parse_bitfield_operations(list(cmd[2:])))
    if any(o.kind != b"GET" for o in operations):
        raise Error("ERR BITFIELD_RO only supports the GET subcommand")
    value = _string_or_empty(call, cmd[1])
    return [_read_field(value, o) for o in operations]
