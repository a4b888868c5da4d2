"""List commands, including the blocking commands.

A blocked client is served from the key that was written first, not from the first key it names.
With BLPOP a b, a transaction that pushes to b and then to a delivers the element of b (Redis 7.0).
Retrying the original command would return the element of a, so each key has its own retry command
(`Blocked.again`). A client keeps waiting if a key gets a value of another type, although the
command would have failed on that value initially (`Call.lookup_for_blocking`).

Blocking commands are propagated as their non-blocking equivalents, since replicas must not block.
The helpers shared with the blocking sorted set commands are also in this module.
"""

import math
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from operator import indexOf
from typing import Any

from harness.redis import known_bugs
from harness.redis.resp import NIL_ARRAY, OK, BadSyntax, Command, Error
from targets.engine.execution import NO_SUCH_KEY, Call, Commands
from targets.engine.parsing import INT64, floating, integer
from targets.engine.protocol import Blocked
from targets.engine.table import ONE, numkeys_finder
from targets.engine.values import List

COMMANDS: Commands = Commands()

NOT_POSITIVE = "ERR value is out of range, must be positive"
NOT_NEGATABLE = f"ERR value is out of range, value must between {-INT64 + 1} and {INT64 - 1}"


def _push(call: Call, cmd: Command, *, left: bool, create: bool = True) -> int:
    value = call.lookup_typed(cmd[1], deque)
    if value is None:
        if not create:
            return 0
        value = deque()
    if left:
        value.extendleft(cmd[2:])
    else:
        value.extend(cmd[2:])
    call.put(cmd[1], value)
    return len(value)


@COMMANDS.command("RPUSH", -3, "write denyoom fast", ONE)
def _rpush(call: Call, cmd: Command) -> Any:
    return _push(call, cmd, left=False)


@COMMANDS.command("LPUSH", -3, "write denyoom fast", ONE)
def _lpush(call: Call, cmd: Command) -> Any:
    return _push(call, cmd, left=True)


@COMMANDS.command("RPUSHX", -3, "write denyoom fast", ONE)
def _rpushx(call: Call, cmd: Command) -> Any:
    return _push(call, cmd, left=False, create=False)


@COMMANDS.command("LPUSHX", -3, "write denyoom fast", ONE)
def _lpushx(call: Call, cmd: Command) -> Any:
    return _push(call, cmd, left=True, create=False)


def _pop_elements(call: Call, key: bytes, value: List, count: int, *, left: bool) -> list[bytes]:
    """Pop and return up to `count` elements."""
    popped = [value.popleft() if left else value.pop() for _ in range(min(count, len(value)))]
    call.touch_or_delete_empty(key, value)
    return popped


def _pop(call: Call, cmd: Command, *, left: bool) -> Any:
    if len(cmd) > 3:
        raise Error(f"ERR wrong number of arguments for '{cmd[0].decode().lower()}' command")
    count = None
    if len(cmd) == 3:
        count = integer(cmd[2], NOT_POSITIVE)
        if count < 0:
            raise Error(NOT_POSITIVE)
    value = call.lookup_typed(cmd[1], deque)
    if value is None:
        return None if count is None or call.has_bug(known_bugs.POP_OF_ABSENT_LIST) else NIL_ARRAY
    if count == 0:
        return []
    popped = _pop_elements(call, cmd[1], value, count or 1, left=left)
    return popped[0] if count is None else popped


@COMMANDS.command("LPOP", -2, "write fast", ONE)
def _lpop(call: Call, cmd: Command) -> Any:
    return _pop(call, cmd, left=True)


@COMMANDS.command("RPOP", -2, "write fast", ONE)
def _rpop(call: Call, cmd: Command) -> Any:
    return _pop(call, cmd, left=False)


@COMMANDS.command("LLEN", 2, "readonly fast", ONE)
def _llen(call: Call, cmd: Command) -> Any:
    return len(call.lookup_typed(cmd[1], deque) or ())


def slice_bounds(first: int, last: int, size: int) -> tuple[int, int]:
    """Convert an inclusive Redis index range to the (start, end) of a Python slice.

    Negative indices count from the end.
    """
    first = max(0, first + size if first < 0 else first)
    last = last + size if last < 0 else min(last, size - 1)
    return (first, last + 1) if first <= last else (0, 0)


@COMMANDS.command("LRANGE", 4, "readonly", ONE)
def _lrange(call: Call, cmd: Command) -> Any:
    first, last = integer(cmd[2]), integer(cmd[3])
    value = call.lookup_typed(cmd[1], deque) or ()
    return _slice(value, *slice_bounds(first, last, len(value)))


def _slice(value: Sequence[bytes], start: int, end: int) -> list[bytes]:
    """Return a slice of a list, walking from the nearer end."""
    size = len(value)
    if start <= size - end:
        return list(islice(value, start, end))
    return list(islice(reversed(value), size - end, size - start))[::-1]


def match_distances(
    value: List, wanted: bytes, *, from_tail: bool, max_len: int = 0
) -> Iterator[int]:
    """Yield how far each match is from one end, among `max_len` elements (0 for all)."""
    elements = islice(reversed(value) if from_tail else value, max_len or None)
    distance = -1
    with suppress(ValueError):  # no further match
        while True:
            distance += 1 + indexOf(elements, wanted)
            yield distance


@COMMANDS.command("LINDEX", 3, "readonly", ONE)
def _lindex(call: Call, cmd: Command) -> Any:
    value = call.lookup_typed(cmd[1], deque)
    if value is None:
        return None
    index = integer(cmd[2])
    return value[index] if -len(value) <= index < len(value) else None


@COMMANDS.command("LSET", 4, "write denyoom", ONE)
def _lset(call: Call, cmd: Command) -> Any:
    value = call.lookup_typed(cmd[1], deque)
    if value is None:
        raise Error(NO_SUCH_KEY)
    index = integer(cmd[2])
    if not -len(value) <= index < len(value):
        raise Error("ERR index out of range")
    value[index] = cmd[3]
    call.touch(cmd[1])
    return OK


@COMMANDS.command("LINSERT", 5, "write denyoom", ONE)
def _linsert(call: Call, cmd: Command) -> Any:
    where = cmd[2].upper()
    if where not in (b"BEFORE", b"AFTER"):
        raise BadSyntax
    value = call.lookup_typed(cmd[1], deque)
    if value is None:
        return 0
    if cmd[3] not in value:
        return -1
    value.insert(value.index(cmd[3]) + (where == b"AFTER"), cmd[4])
    call.touch(cmd[1])
    return len(value)


@COMMANDS.command("LREM", 4, "write", ONE)
def _lrem(call: Call, cmd: Command) -> Any:
    count = integer(cmd[2])
    if count == -INT64 and call.version.since((7, 4), (8, 0)):
        raise Error(NOT_NEGATABLE)
    value = call.lookup_typed(cmd[1], deque)
    if value is None:
        return 0
    matches = match_distances(value, cmd[3], from_tail=count < 0)
    distances = list(islice(matches, min(abs(count), len(value)) or None))
    # Rotating each match to the end visits no element beyond the last match.
    direction, pop = (1, value.pop) if count < 0 else (-1, value.popleft)
    visited = 0
    for distance in distances:
        value.rotate(direction * (distance - visited))
        pop()
        visited = distance + 1
    if distances:
        value.rotate(-direction * (visited - len(distances)))
        call.touch_or_delete_empty(cmd[1], value)
    return len(distances)


@COMMANDS.command("LTRIM", 4, "write", ONE)
def _ltrim(call: Call, cmd: Command) -> Any:
    first, last = integer(cmd[2]), integer(cmd[3])
    value = call.lookup_typed(cmd[1], deque)
    if value is not None:
        start, end = slice_bounds(first, last, len(value))
        if end - start != len(value):
            for _ in range(len(value) - end):
                value.pop()
            for _ in range(start):
                value.popleft()
            call.touch_or_delete_empty(cmd[1], value)
    return OK


@COMMANDS.command("LPOS", -3, "readonly", ONE)
def _lpos(call: Call, cmd: Command) -> Any:
    rank, count, max_len = 1, None, 0
    args = list(cmd[3:])
    while args:
        arg = args.pop(0).upper()
        if arg not in (b"RANK", b"COUNT", b"MAXLEN") or not args:
            raise BadSyntax
        option_value = args.pop(0)
        if arg == b"RANK":
            rank = integer(option_value)
            if rank == -INT64 and call.version.since((7, 2), (7, 2)):
                raise Error(NOT_NEGATABLE)
            if rank == 0:
                raise Error(
                    "ERR RANK can't be zero: use 1 to start from the first match, 2 from the "
                    "second ... or use negative to start from the end of the list"
                )
        elif arg == b"COUNT":
            count = integer(option_value, "ERR COUNT can't be negative")
            if count < 0:
                raise Error("ERR COUNT can't be negative")
        else:
            max_len = integer(option_value, "ERR MAXLEN can't be negative")
            if max_len < 0:
                raise Error("ERR MAXLEN can't be negative")
    value = call.lookup_typed(cmd[1], deque)
    found = [] if value is None else _matching_indices(value, cmd[2], rank, count, max_len)
    if count is None:
        return found[0] if found else None
    return found


def _matching_indices(
    value: List, wanted: bytes, rank: int, count: int | None, max_len: int
) -> list[int]:
    """Return the indices of an element, for LPOS.

    Args:
        rank: The first match to return; negative to search from the tail.
        count: The number of matches; 0 for all, None for one.
        max_len: The number of elements to scan; 0 for all.
    """
    matches = match_distances(value, wanted, from_tail=rank < 0, max_len=max_len)
    distances = islice(islice(matches, abs(rank) - 1, None), 1 if count is None else count or None)
    return [len(value) - 1 - each if rank < 0 else each for each in distances]


# --- moving elements between lists


def is_left(arg: bytes) -> bool:
    """Parse LEFT or RIGHT, and return whether it is LEFT. Raises `Error` for anything else."""
    if arg.upper() not in (b"LEFT", b"RIGHT"):
        raise BadSyntax
    return arg.upper() == b"LEFT"


def _move(call: Call, source: bytes, target: bytes, from_left: bool, to_left: bool) -> Any:
    value = call.lookup_for_blocking(source, deque)
    if value is None:
        return None
    # Check the destination's type before popping, so that WRONGTYPE changes nothing.
    into = call.lookup_typed(target, deque)
    element = value.popleft() if from_left else value.pop()
    if into is None:
        into = deque()
    if to_left:
        into.appendleft(element)
    else:
        into.append(element)
    if source == target:
        call.touch(source)
        return element
    call.put(target, into)
    call.touch_or_delete_empty(source, value)
    return element


@COMMANDS.command("LMOVE", 5, "write denyoom", (1, 2, 1))
def _lmove(call: Call, cmd: Command) -> Any:
    return _move(call, cmd[1], cmd[2], is_left(cmd[3]), is_left(cmd[4]))


@COMMANDS.command("RPOPLPUSH", 3, "write denyoom", (1, 2, 1))
def _rpoplpush(call: Call, cmd: Command) -> Any:
    return _move(call, cmd[1], cmd[2], False, True)


def _pop_first_nonempty(call: Call, keys: Sequence[bytes], count: int, *, left: bool) -> Any:
    """Return LMPOP's reply, or None if none of the keys exists."""
    for key in keys:
        value = call.lookup_for_blocking(key, deque)
        if value is not None:
            popped = _pop_elements(call, key, value, count, left=left)
            call.propagate_instead((b"LPOP" if left else b"RPOP", key, b"%d" % len(popped)))
            return [key, popped]
    return None


def parse_count_option(args: Sequence[bytes]) -> int:
    """Parse an optional `COUNT n`; the default is 1."""
    if not args:
        return 1
    if len(args) < 2 or args[0].upper() != b"COUNT":
        raise BadSyntax
    count = integer(args[1], "ERR count should be greater than 0")
    if count <= 0:
        raise Error("ERR count should be greater than 0")
    if len(args) > 2:
        raise BadSyntax
    return count


def split_numkeys(cmd: Command, index: int) -> tuple[Sequence[bytes], Sequence[bytes]]:
    """Return (keys, remaining arguments) of a command with `numkeys` at `index`."""
    count = integer(cmd[index], "ERR numkeys should be greater than 0")
    if count <= 0:
        raise Error("ERR numkeys should be greater than 0")
    if index + 1 + count >= len(cmd):
        raise BadSyntax
    return cmd[index + 1 : index + 1 + count], cmd[index + 1 + count :]


@COMMANDS.command("LMPOP", -4, "write", movable=numkeys_finder(1))
def _lmpop(call: Call, cmd: Command) -> Any:
    keys, args = split_numkeys(cmd, 1)
    left = is_left(args[0])
    popped = _pop_first_nonempty(call, keys, parse_count_option(args[1:]), left=left)
    return NIL_ARRAY if popped is None else popped


# --- blocking


def parse_timeout_ms(arg: bytes) -> int:
    """Parse a timeout in seconds into milliseconds; 0 means no timeout."""
    seconds = floating(arg, "ERR timeout is not a float or out of range")
    ms = math.ceil(seconds * 1000) if abs(seconds) < 1e16 else -1
    if not 0 <= ms < 2**63:
        raise Error("ERR timeout is negative")
    return ms


def block_or_nil(
    call: Call, keys: Sequence[bytes], timeout_ms: int, nil: Any, again: Callable[[bytes], Command]
) -> Any:
    """Return `Blocked` if the command may block, else `nil`.

    `again` builds, for a key, the command to retry once that key is written.
    """
    if not call.context.may_block:
        return nil
    return Blocked(tuple(keys), timeout_ms, NIL_ARRAY, {key: again(key) for key in keys})


def single_key_retry(cmd: Command, args: Sequence[bytes]) -> Callable[[bytes], Command]:
    """Return a function that builds the BLMPOP or BZMPOP for a single key.

    `args` are the arguments after the keys.
    """
    return lambda key: (cmd[0], cmd[1], b"1", key, *args)


def _blocking_pop(call: Call, cmd: Command, *, left: bool) -> Any:
    timeout_ms = parse_timeout_ms(cmd[-1])
    keys = cmd[1:-1]
    for key in keys:
        value = call.lookup_for_blocking(key, deque)
        if value is not None:
            popped = _pop_elements(call, key, value, 1, left=left)
            call.propagate_instead((b"LPOP" if left else b"RPOP", key))
            return [key, popped[0]]
    return block_or_nil(call, keys, timeout_ms, NIL_ARRAY, lambda key: (cmd[0], key, cmd[-1]))


@COMMANDS.command("BLPOP", -3, "write noscript blocking", (1, -2, 1))
def _blpop(call: Call, cmd: Command) -> Any:
    return _blocking_pop(call, cmd, left=True)


@COMMANDS.command("BRPOP", -3, "write noscript blocking", (1, -2, 1))
def _brpop(call: Call, cmd: Command) -> Any:
    return _blocking_pop(call, cmd, left=False)


@COMMANDS.command("BLMOVE", 6, "write denyoom noscript blocking", (1, 2, 1))
def _blmove(call: Call, cmd: Command) -> Any:
    from_left, to_left = is_left(cmd[3]), is_left(cmd[4])
    timeout_ms = parse_timeout_ms(cmd[5])
    moved = _move(call, cmd[1], cmd[2], from_left, to_left)
    if moved is None:
        return block_or_nil(call, cmd[1:2], timeout_ms, None, lambda key: cmd)
    call.propagate_instead((b"LMOVE", *cmd[1:5]))
    return moved


@COMMANDS.command("BRPOPLPUSH", 4, "write denyoom noscript blocking", (1, 2, 1))
def _brpoplpush(call: Call, cmd: Command) -> Any:
    timeout_ms = parse_timeout_ms(cmd[3])
    moved = _move(call, cmd[1], cmd[2], False, True)
    if moved is None:
        return block_or_nil(call, cmd[1:2], timeout_ms, None, lambda key: cmd)
    call.propagate_instead((b"RPOPLPUSH", *cmd[1:3]))
    return moved


@COMMANDS.command("BLMPOP", -5, "write blocking", movable=numkeys_finder(2))
def _blmpop(call: Call, cmd: Command) -> Any:
    keys, args = split_numkeys(cmd, 2)
    left, count = is_left(args[0]), parse_count_option(args[1:])
    timeout_ms = parse_timeout_ms(cmd[1])  # parsed last, as in Redis
    popped = _pop_first_nonempty(call, keys, count, left=left)
    if popped is not None:
        return popped
    return block_or_nil(call, keys, timeout_ms, NIL_ARRAY, single_key_retry(cmd, args))
