"""SORT and SORT_RO."""

from collections import deque
from collections.abc import Sequence
from functools import cmp_to_key
from typing import Any, NamedTuple

from harness.redis.resp import BadSyntax, Command, Error
from targets.engine.execution import WRONG_TYPE, Call, Commands
from targets.engine.parsing import floating, integer
from targets.engine.table import ONE
from targets.engine.values import Hash, Set, SortedSet

COMMANDS: Commands = Commands()

NO_SCORE = "ERR One or more scores can't be converted into double"


class _SortOptions(NamedTuple):
    descending: bool
    alpha: bool
    offset: int
    limit: int
    by: bytes | None
    get: Sequence[bytes]
    store: bytes | None


def _parse_sort_options(call: Call, args: list[bytes], *, may_store: bool) -> _SortOptions:
    descending = alpha = False
    offset, count, by, store = 0, -1, None, None
    get: list[bytes] = []
    while args:
        arg = args.pop(0).upper()
        if arg in (b"ASC", b"DESC"):
            descending = arg == b"DESC"
        elif arg == b"ALPHA":
            alpha = True
        elif arg == b"LIMIT" and len(args) >= 2:
            offset, count = integer(args.pop(0)), integer(args.pop(0))
        elif arg == b"STORE" and args and may_store:
            store = args.pop(0)
        elif arg == b"BY" and args:
            by = args.pop(0)
            # A pattern refers to keys that the command does not name, which may be on other shards.
            if call.state.sharded and b"*" in by:
                raise Error("ERR BY option of SORT denied in cluster mode.")
        elif arg == b"GET" and args:
            get.append(args.pop(0))
            if call.state.sharded:
                raise Error("ERR GET option of SORT denied in cluster mode.")
        else:
            raise BadSyntax
    return _SortOptions(descending, alpha, offset, count, by, get, store)


def sort_command_keys(cmd: Command) -> Sequence[bytes]:
    """Return the keys of SORT: the source and, with STORE, the destination."""
    keys = [cmd[1]]
    skip = {b"LIMIT": 2, b"GET": 1, b"BY": 1}
    i, store = 2, None
    while i < len(cmd):
        arg = cmd[i].upper()
        if arg == b"STORE" and i + 1 < len(cmd):
            store = cmd[i + 1]
            i += 1
        i += 1 + skip.get(arg, 0)
    return keys if store is None else [*keys, store]


def sort_ro_command_keys(cmd: Command) -> Sequence[bytes]:
    return cmd[1:2]


def _lookup_by_pattern(call: Call, pattern: bytes, element: bytes) -> bytes | None:
    """Return the value that a pattern of BY or GET refers to, or None."""
    if pattern == b"#":
        return element
    head, star, rest = pattern.partition(b"*")
    if not star:
        return None
    tail, arrow, field = rest.partition(b"->")
    if arrow and field:
        value = call.peek(head + element + tail)
        return value.get(field) if type(value) is Hash else None
    value = call.peek(head + element + rest)
    return value if type(value) is bytes else None


def _limit_slice(o: _SortOptions, size: int) -> slice:
    first = max(0, o.offset)
    last = size - 1 if o.limit < 0 else first + o.limit - 1
    if first >= size:
        return slice(0, 0)
    return slice(first, max(first, min(last, size - 1) + 1))


def _parse_sort_weight(call: Call, arg: bytes | None) -> float:
    """Parse an element or its BY weight as a number, as C's strtod does.

    None or an empty text is 0, and a NUL ends the text. Newer servers reject an empty text, a
    leading space or a NUL.
    """
    if arg is not None and arg[:1] in b"\0" and call.version.since((8, 8), (9, 1)):
        raise Error(NO_SCORE)
    if arg is not None and arg[:1].isspace() and call.version.since((8, 0), (9, 1)):
        raise Error(NO_SCORE)
    if arg is not None and b"\0" in arg and call.version.since((8, 8)):
        raise Error(NO_SCORE)
    text = (arg or b"").partition(b"\0")[0].lstrip()
    return floating(text, NO_SCORE) if text else 0.0


def _compare(one: Any, other: Any) -> int:
    return int(one > other) - int(one < other)


def _sort_elements(call: Call, elements: list[bytes], o: _SortOptions) -> list[bytes]:
    by = None if o.by is None else [_lookup_by_pattern(call, o.by, each) for each in elements]
    weights: list[Any]
    if o.alpha:
        # Missing weights sort first.
        weights = elements if by is None else [(w is not None, w or b"") for w in by]
    else:
        weights = [_parse_sort_weight(call, arg) for arg in (elements if by is None else by)]
    order = [(weight, each) for weight, each in zip(weights, elements, strict=True)]

    def compare(one: Any, other: Any) -> int:
        found = _compare(one[0], other[0])
        if found == 0 and not o.alpha:
            found = _compare(one[1], other[1])
        return -found if o.descending else found

    return [each for _, each in sorted(order, key=cmp_to_key(compare))]


def _execute_sort(call: Call, cmd: Command, *, may_store: bool) -> Any:
    o = _parse_sort_options(call, list(cmd[2:]), may_store=may_store)
    value = call.peek(cmd[1])
    if value is not None and not isinstance(value, deque | Set | SortedSet):
        raise Error(WRONG_TYPE)
    elements = [] if value is None else list(value)
    if isinstance(value, SortedSet):
        elements = [member for _, member in value.order]
    # A BY pattern without `*` disables sorting. Like Redis, still sort a set if the result is
    # stored or read by a script, because the order of its members is not deterministic.
    if o.by is not None and b"*" not in o.by:
        if isinstance(value, Set) and (o.store is not None or call.in_script):
            elements = _sort_elements(call, elements, o._replace(by=None, alpha=True))
        elif isinstance(value, deque | SortedSet) and o.descending:
            elements.reverse()
    else:
        elements = _sort_elements(call, elements, o)
    elements = elements[_limit_slice(o, len(elements))]
    reply: list[bytes | None] = list(elements)
    if o.get:
        reply = [_lookup_by_pattern(call, pattern, each) for each in elements for pattern in o.get]
    if o.store is None:
        return reply
    if reply:
        call.peek(o.store)
        call.put(o.store, deque(arg or b"" for arg in reply), keep_ttl=False)
    else:
        call.remove(o.store)
    return len(reply)


@COMMANDS.command("SORT", -2, "write denyoom", ONE, sort_command_keys)
def _sort_command(call: Call, cmd: Command) -> Any:
    return _execute_sort(call, cmd, may_store=True)


@COMMANDS.command("SORT_RO", -2, "readonly", ONE, sort_ro_command_keys)
def _sort_ro(call: Call, cmd: Command) -> Any:
    return _execute_sort(call, cmd, may_store=False)
