"""Commands on sets."""

from collections.abc import Callable, Collection, Sequence
from itertools import islice
from typing import Any

from harness.redis.resp import BadSyntax, Command, Error, Members
from targets.engine.datatypes.hashes import random_names
from targets.engine.datatypes.lists import NOT_POSITIVE
from targets.engine.execution import Call, Commands
from targets.engine.parsing import INT64, integer
from targets.engine.table import ALL, ONE, numkeys_finder
from targets.engine.values import Set

COMMANDS: Commands = Commands()


def _set_or_empty(call: Call, key: bytes) -> Set:
    """Return the set at a key, or a new empty one that is not stored."""
    value = call.lookup_typed(key, Set)
    return Set() if value is None else value


@COMMANDS.command("SADD", -3, "write denyoom fast", ONE)
def _sadd(call: Call, cmd: Command) -> Any:
    value = _set_or_empty(call, cmd[1])
    before = len(value)
    value.update(dict.fromkeys(cmd[2:]))
    if len(value) > before:
        value.index_names(cmd[2:])
        call.put(cmd[1], value)
    return len(value) - before


def _remove_members(call: Call, key: bytes, value: Set, members: Sequence[bytes]) -> None:
    for member in members:
        del value[member]
        value.unindex_name(member)
    call.touch_or_delete_empty(key, value)


@COMMANDS.command("SREM", -3, "write fast", ONE)
def _srem(call: Call, cmd: Command) -> Any:
    value = _set_or_empty(call, cmd[1])
    members = [m for m in dict.fromkeys(cmd[2:]) if m in value]
    if members:
        _remove_members(call, cmd[1], value, members)
    return len(members)


@COMMANDS.command("SPOP", -2, "write fast", ONE)
def _spop(call: Call, cmd: Command) -> Any:
    if len(cmd) > 3:
        raise BadSyntax
    count = None
    if len(cmd) == 3:
        count = integer(cmd[2], NOT_POSITIVE)
        if count < 0:
            raise Error(NOT_POSITIVE)
    key, value = cmd[1], call.lookup_typed(cmd[1], Set)
    if value is None:
        return None if count is None else Members()
    if count == 0:
        return Members()
    everything = count is not None and count >= len(value)
    members = random_names(call, value, 1 if count is None else count)
    _remove_members(call, key, value, members)
    # Propagate the members that were chosen, since a replica would choose others.
    if everything:
        call.propagate_instead((b"DEL", key))
    elif count is None:
        call.propagate_instead((b"SREM", key, members[0]))
    else:
        call.propagate_instead(*[(b"SREM", key, member) for member in members])
    return members[0] if count is None else Members(members)


@COMMANDS.command("SRANDMEMBER", -2, "readonly", ONE)
def _srandmember(call: Call, cmd: Command) -> Any:
    if len(cmd) > 3:
        raise BadSyntax
    count = integer(cmd[2]) if len(cmd) == 3 else None
    if count == -INT64:
        raise Error("ERR value is out of range")
    members = random_names(call, _set_or_empty(call, cmd[1]), 1 if count is None else count)
    if count is None:
        return members[0] if members else None
    return members


@COMMANDS.command("SCARD", 2, "readonly fast", ONE)
def _scard(call: Call, cmd: Command) -> Any:
    return len(_set_or_empty(call, cmd[1]))


@COMMANDS.command("SISMEMBER", 3, "readonly fast", ONE)
def _sismember(call: Call, cmd: Command) -> Any:
    return int(cmd[2] in _set_or_empty(call, cmd[1]))


@COMMANDS.command("SMISMEMBER", -3, "readonly fast", ONE)
def _smismember(call: Call, cmd: Command) -> Any:
    value = _set_or_empty(call, cmd[1])
    return [int(m in value) for m in cmd[2:]]


@COMMANDS.command("SMEMBERS", 2, "readonly", ONE)
def _smembers(call: Call, cmd: Command) -> Any:
    return Members(_set_or_empty(call, cmd[1]))


@COMMANDS.command("SMOVE", 4, "write fast", (1, 2, 1))
def _smove(call: Call, cmd: Command) -> Any:
    value = call.lookup_typed(cmd[1], Set)
    if value is None:
        return 0
    into = call.lookup_typed(cmd[2], Set)
    if cmd[3] not in value:
        return 0
    if cmd[1] == cmd[2]:
        return 1
    _remove_members(call, cmd[1], value, [cmd[3]])
    into = Set() if into is None else into
    if cmd[3] not in into:
        into[cmd[3]] = None
        into.index_names(cmd[3:])
        call.put(cmd[2], into)
    return 1


# --- set operations


def _intersection(sets: list[Set]) -> list[bytes]:
    smallest = min(sets, key=len)
    return [m for m in smallest if all(m in s for s in sets)]


def _union(sets: list[Set]) -> list[bytes]:
    return list(dict.fromkeys(m for s in sets for m in s))


def _difference(sets: list[Set]) -> list[bytes]:
    return [m for m in sets[0] if not any(m in s for s in sets[1:])]


SetOperation = Callable[[list[Set]], list[bytes]]


def _combine_sets(call: Call, keys: Sequence[bytes], combine: SetOperation) -> list[bytes]:
    """Apply a set operation to the sets at `keys`.

    Every key is read, even if the result is already known, so that the reply waits for uncommitted
    writes to any of the keys.
    """
    return combine([_set_or_empty(call, key) for key in keys])


def _store_combined_sets(call: Call, cmd: Command, combine: SetOperation) -> int:
    members = _combine_sets(call, cmd[2:], combine)
    if members:
        call.peek(cmd[1])
        call.put(cmd[1], Set(dict.fromkeys(members)), keep_ttl=False)
    else:
        call.remove(cmd[1])
    return len(members)


@COMMANDS.command("SINTER", -2, "readonly", ALL)
def _sinter(call: Call, cmd: Command) -> Any:
    return Members(_combine_sets(call, cmd[1:], _intersection))


@COMMANDS.command("SUNION", -2, "readonly", ALL)
def _sunion(call: Call, cmd: Command) -> Any:
    return Members(_combine_sets(call, cmd[1:], _union))


@COMMANDS.command("SDIFF", -2, "readonly", ALL)
def _sdiff(call: Call, cmd: Command) -> Any:
    return Members(_combine_sets(call, cmd[1:], _difference))


@COMMANDS.command("SINTERSTORE", -3, "write denyoom", ALL)
def _sinterstore(call: Call, cmd: Command) -> Any:
    return _store_combined_sets(call, cmd, _intersection)


@COMMANDS.command("SUNIONSTORE", -3, "write denyoom", ALL)
def _sunionstore(call: Call, cmd: Command) -> Any:
    return _store_combined_sets(call, cmd, _union)


@COMMANDS.command("SDIFFSTORE", -3, "write denyoom", ALL)
def _sdiffstore(call: Call, cmd: Command) -> Any:
    return _store_combined_sets(call, cmd, _difference)


TOO_MANY_KEYS = Error("ERR Number of keys can't be greater than number of args")


@COMMANDS.command("SINTERCARD", -3, "readonly", movable=numkeys_finder(1))
def _sintercard(call: Call, cmd: Command) -> Any:
    keys, limit = parse_intercard_arguments(cmd, TOO_MANY_KEYS)
    return intersection_size([_set_or_empty(call, key) for key in keys], limit)


def intersection_size(sets: Sequence[Collection[bytes]], limit: int) -> int:
    """Count the common members, stopping at `limit` unless it is 0."""
    common = (1 for m in min(sets, key=len) if all(m in s for s in sets))
    return sum(islice(common, limit or None))


def parse_intercard_arguments(cmd: Command, too_many: Error) -> tuple[Sequence[bytes], int]:
    """Parse SINTERCARD or ZINTERCARD into (keys, limit); a limit of 0 means none.

    `too_many` is raised if numkeys exceeds the number of arguments.
    """
    count = integer(cmd[1], "ERR numkeys should be greater than 0")
    if count <= 0:
        raise Error("ERR numkeys should be greater than 0")
    if count > len(cmd) - 2:
        raise too_many
    args, limit = cmd[2 + count :], 0
    while args:
        if len(args) < 2 or args[0].upper() != b"LIMIT":
            raise BadSyntax
        limit = integer(args[1], "ERR LIMIT can't be negative")
        if limit < 0:
            raise Error("ERR LIMIT can't be negative")
        args = args[2:]
    return cmd[2 : 2 + count], limit
