"""SCAN, SSCAN, HSCAN and ZSCAN.

A scan visits names in order of their CRC-32, and its cursor is the CRC-32 to continue from. It
therefore returns every name that exists throughout the scan. An offset as the cursor would miss a
name whenever an earlier one is deleted.

The first scan of the keys, or of a large collection, builds a sorted index that writes maintain.
"""

from bisect import bisect_left
from collections.abc import Sequence
from typing import Any, NamedTuple
from zlib import crc32

from harness.redis.globs import matches_glob
from harness.redis.resp import BadSyntax, Command, Error, number_text
from targets.engine.datatypes.hashes import lookup_hash
from targets.engine.execution import Call, Commands
from targets.engine.parsing import integer
from targets.engine.table import ONE
from targets.engine.values import KINDS, Hash, Set, SortedSet

COMMANDS: Commands = Commands()


class _ScanOptions(NamedTuple):
    pattern: bytes | None
    page_size: int
    kind: bytes | None
    bare: bool  # NOVALUES or NOSCORES: return only the names

    def matches_pattern(self, name: bytes) -> bool:
        return self.pattern is None or matches_glob(name, self.pattern)


def _parse_cursor(arg: bytes) -> int:
    """Parse a cursor as C's strtoul does. An empty argument means 0."""
    digits = arg[1:] if arg[:1] in (b"+", b"-") else arg
    if arg and (not digits.isdigit() or int(digits) >= 2**64):
        raise Error("ERR invalid cursor")
    return int(arg or b"0") % 2**64


def _parse_scan_options(
    args: list[bytes], *, kinds: bool = False, bare_by: bytes | None = None
) -> _ScanOptions:
    pattern, count, kind, bare = None, 10, None, False
    while args:
        arg = args.pop(0).upper()
        if arg == bare_by:
            bare = True
        elif not args:
            raise BadSyntax
        elif arg == b"COUNT":
            count = integer(args.pop(0))
            if count < 1:
                raise BadSyntax
        elif arg == b"MATCH":
            pattern = args.pop(0)
        elif arg == b"TYPE" and kinds:
            kind = args.pop(0).lower()
        else:
            raise BadSyntax
    return _ScanOptions(pattern, count, kind, bare)


def _next_page(order: Sequence[bytes], cursor: int, count: int) -> tuple[int, Sequence[bytes]]:
    """Return (next cursor, names) for one page of a scan. The cursor is 0 after the last page.

    Names with the same hash are returned together, because a cursor cannot point between them.
    """
    first = bisect_left(order, cursor, key=crc32)
    last = min(first + count, len(order))
    while last < len(order) and crc32(order[last]) == crc32(order[last - 1]):
        last += 1
    return (crc32(order[last]) if last < len(order) else 0), order[first:last]


@COMMANDS.command("SCAN", -2, "readonly")
def _scan(call: Call, cmd: Command) -> Any:
    cursor, options = _parse_cursor(cmd[1]), _parse_scan_options(list(cmd[2:]), kinds=True)
    call.whole = True
    state = call.state
    next_cursor, page = _next_page(state.keys_in_scan_order(), cursor, options.page_size)
    found = []
    for key in page:
        if not options.matches_pattern(key):
            continue
        value = call.peek(key)
        if value is not None and options.kind in (None, KINDS[type(value)]):
            found.append(key)
    return [b"%d" % next_cursor, found]


def _scan_collection(call: Call, cmd: Command, kind: type, bare_by: bytes | None = None) -> Any:
    """Scan a collection; return (next cursor or 0, names, collection).

    The collection is None if it is missing, or if the option `bare_by`, such as NOVALUES, is set.
    """
    cursor = _parse_cursor(cmd[2])
    value = call.lookup_typed(cmd[1], kind)
    if value is None:
        return 0, [], None
    if kind is Hash:
        value = lookup_hash(call, cmd[1])  # without its expired fields
    options = _parse_scan_options(list(cmd[3:]), bare_by=bare_by)
    if len(value) > call.state.thresholds.unpaged_scan_elements:
        next_cursor, names = _next_page(value.scan_order(), cursor, options.page_size)
    else:
        next_cursor = 0
        names = [member for _, member in value.order] if kind is SortedSet else list(value)
    present = value.scores if kind is SortedSet else value
    found = [name for name in names if name in present and options.matches_pattern(name)]
    return next_cursor, found, None if options.bare else value


@COMMANDS.command("SSCAN", -3, "readonly", ONE)
def _sscan(call: Call, cmd: Command) -> Any:
    next_cursor, members, _ = _scan_collection(call, cmd, Set)
    return [b"%d" % next_cursor, members]


@COMMANDS.command("HSCAN", -3, "readonly", ONE)
def _hscan(call: Call, cmd: Command) -> Any:
    bare_by = b"NOVALUES" if call.version.since((7, 4), (8, 0)) else None
    next_cursor, fields, value = _scan_collection(call, cmd, Hash, bare_by)
    if value is None:
        return [b"%d" % next_cursor, fields]
    return [b"%d" % next_cursor, [arg for field in fields for arg in (field, value[field])]]


@COMMANDS.command("ZSCAN", -3, "readonly", ONE)
def _zscan(call: Call, cmd: Command) -> Any:
    bare_by = b"NOSCORES" if call.version.since(valkey=(8, 0)) else None
    next_cursor, members, value = _scan_collection(call, cmd, SortedSet, bare_by)
    if value is None:
        return [b"%d" % next_cursor, members]
    pairs = [(member, number_text(value.scores[member])) for member in members]
    return [b"%d" % next_cursor, [arg for pair in pairs for arg in pair]]
