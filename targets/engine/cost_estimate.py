"""Estimates the cost of a command before it runs, as the number of elements that it may visit.

A primary cannot renew its lease while it executes a command, so it takes a longer lease before long
work. When in doubt the estimate is high: an overestimate costs a renewal, but an underestimate
costs the lease. A script is not estimated as a whole, because it pauses regularly; the server
estimates each command that the script calls.

Most commands are known by name to be cheap (`cheap_command_names`), and are not estimated at all.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from harness.redis.resp import Command
from targets.engine.state import State
from targets.engine.table import CommandSpec
from targets.engine.values import Stream

BYTES_PER_ELEMENT: Final = 256  # string bytes that cost as much as one element
MAX_DIGITS: Final = 20  # the most digits that a 64-bit number has
_KEYSPACE_COMMANDS: Final = ("KEYS", "FLUSHALL", "FLUSHDB")
# Commands whose cost is bounded by their optional count argument.
_COUNTED_POPS: Final = ("LPOP", "RPOP", "SPOP", "ZPOPMIN", "ZPOPMAX")
# Commands that Redis flags as fast, although they may visit or free many elements.
_NOT_BRIEF: Final = frozenset({*_COUNTED_POPS, "XADD", "XCLAIM", "XAUTOCLAIM", "UNLINK", "GETDEL"})


def cheap_command_names(commands: Mapping[bytes, CommandSpec[Any]]) -> frozenset[str]:
    """Return the names of the commands that are always short, unless they have many arguments."""
    fast = {spec.name for spec in commands.values() if "fast" in spec.flags}
    return frozenset(fast - _NOT_BRIEF | {"SET"})


def estimate_work(state: State, command: Command, spec: CommandSpec[Any]) -> int:
    """Return roughly how many elements a command may visit."""
    if spec.nested:
        return 1
    if spec.name in _KEYSPACE_COMMANDS:
        return len(state)
    if spec.name == "SCAN":
        return _scan_work(state, command)
    keys = spec.keys_of(command)
    if spec.name in _COUNTED_POPS or spec.name == "XADD":
        limit = (
            _max_trimmed_entries(state, command)
            if spec.name == "XADD"
            else _count_argument(command, 2, 1)
        )
        return 1 + min(limit, _total_elements(state, keys))
    if spec.name == "LCS":
        # LCS fills a table whose size is the product of the two string lengths.
        first, second = (_total_elements(state, [key]) for key in keys)
        return BYTES_PER_ELEMENT * first * second
    return 1 + _total_elements(state, keys)


def _count_argument(command: Command, at: int, default: int) -> int:
    """Return the count argument at index `at`, or `default` if it is absent."""
    if len(command) <= at:
        return default
    return _parse_digits(command[at]) if command[at].isdigit() else 0  # the command will fail


def _parse_digits(digits: bytes) -> int:
    """Parse a number, truncating its digits to stay within Python's conversion limit."""
    return int(digits[:MAX_DIGITS])


def _scan_work(state: State, command: Command) -> int:
    """Estimate the cost of SCAN: COUNT keys, or all keys if it must first build its index."""
    args = [arg.upper() for arg in command]
    count = _count_argument(command, args.index(b"COUNT") + 1, 0) if b"COUNT" in args else 10
    return min(count, len(state)) if state.has_scan_index else len(state)


def _max_trimmed_entries(state: State, command: Command) -> int:
    """Return how many entries of its stream an XADD may remove."""
    stream = state.values.get(command[1])
    args = [arg.upper() for arg in command[2:6]]
    if not isinstance(stream, Stream) or not {b"MAXLEN", b"MINID"} & {*args}:
        return 0
    at = args.index(b"MAXLEN" if b"MAXLEN" in args else b"MINID")
    limit = next((arg for arg in args[at + 1 :] if arg not in (b"~", b"=")), b"")
    first, _, second = limit.partition(b"-")
    if not first.isdigit() or (second and not second.isdigit()):
        return 0  # the command will fail
    if args[at] == b"MAXLEN":
        return max(0, len(stream) + 1 - _parse_digits(first))
    return int(stream.entries.bisect_left((_parse_digits(first), _parse_digits(second or b"0"))))


def _total_elements(state: State, keys: Sequence[bytes]) -> int:
    size = 0
    for key in keys:
        value = state.values.get(key)
        if value is not None:
            size += len(value) // BYTES_PER_ELEMENT if type(value) is bytes else len(value)
    return size
