"""OBJECT and MEMORY: encodings and sizes of values."""

import sys
from itertools import islice
from typing import Any

from harness.redis.resp import BadSyntax, Command, Error
from targets.engine.encodings import is_integer
from targets.engine.execution import Call, Commands, add_container
from targets.engine.parsing import integer
from targets.engine.values import Hash, SortedSet, Stream, Value

COMMANDS: Commands = Commands()

KEY_AT_TWO = (2, 2, 1)
# Redis shares the objects of integers below this limit, and reports INT_MAX as their refcount.
SHARED_INTEGERS = 10_000

add_container(COMMANDS, "OBJECT")
add_container(COMMANDS, "MEMORY")


@COMMANDS.command("OBJECT|ENCODING", 3, "readonly", KEY_AT_TWO)
def _object_encoding(call: Call, cmd: Command) -> Any:
    value = call.peek(cmd[2])
    return None if value is None else call.state.encodings.encoding_of(value, call.version)


@COMMANDS.command("OBJECT|REFCOUNT", 3, "readonly", KEY_AT_TWO)
def _object_refcount(call: Call, cmd: Command) -> Any:
    value = call.peek(cmd[2])
    if value is None:
        return None
    small = isinstance(value, bytes) and is_integer(value) and 0 <= int(value) < SHARED_INTEGERS
    return 2**31 - 1 if small else 1


@COMMANDS.command("OBJECT|IDLETIME", 3, "readonly", KEY_AT_TWO)
def _object_idletime(call: Call, cmd: Command) -> Any:
    """Return 0: access times are not tracked, since nothing is evicted."""
    return None if call.peek(cmd[2]) is None else 0


@COMMANDS.command("OBJECT|FREQ", 3, "readonly", KEY_AT_TWO)
def _object_freq(call: Call, cmd: Command) -> Any:
    if call.peek(cmd[2]) is None:
        return None
    raise Error(
        "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note "
        "that when switching between policies at runtime LRU and LFU data will take some time to "
        "adjust."
    )


@COMMANDS.command("MEMORY|USAGE", -3, "readonly", KEY_AT_TWO)
def _memory_usage(call: Call, cmd: Command) -> Any:
    """Estimate the memory that a key and its value use in this process, by sampling members."""
    samples = 5
    if len(cmd) > 3:
        if len(cmd) != 5 or cmd[3].upper() != b"SAMPLES":
            raise BadSyntax
        samples = integer(cmd[4])
        if samples < 0:
            raise BadSyntax
    value = call.peek(cmd[2])
    if value is None:
        return None
    return sys.getsizeof(cmd[2]) + _estimate_value_bytes(value, samples or sys.maxsize)


def _estimate_value_bytes(value: Value, samples: int) -> int:
    if isinstance(value, bytes):
        return sys.getsizeof(value)
    if isinstance(value, SortedSet):
        overhead = sys.getsizeof(value.scores) + 8 * len(value) + sys.getsizeof(value)
        each = [sys.getsizeof(member) + 24 + 56 for member in islice(value, samples)]
    elif isinstance(value, Hash):
        overhead = sys.getsizeof(value)
        each = [sum(map(sys.getsizeof, pair)) for pair in islice(value.items(), samples)]
    elif isinstance(value, Stream):
        overhead = sys.getsizeof(value) + sum(block.size for block in value.blocks)
        return overhead + sum(
            200 * len(g.pending) + 100 * len(g.consumers) for g in value.groups.values()
        )
    else:
        overhead = sys.getsizeof(value)
        each = [sys.getsizeof(member) for member in islice(value, samples)]
    return overhead + (sum(each) * len(value) // len(each) if each else 0)
