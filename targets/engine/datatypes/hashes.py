"""Commands on hashes."""

from collections.abc import Sequence
from typing import Any

from harness.redis.resp import OK, BadSyntax, Command, Error, Map, Pairs
from targets.engine.datatypes.strings import add_long_double, parse_long_double
from targets.engine.execution import Call, Commands
from targets.engine.parsing import INT64, NOT_A_FLOAT, integer
from targets.engine.table import ONE
from targets.engine.values import Hash, Set

COMMANDS: Commands = Commands()


def lookup_hash(call: Call, key: bytes) -> Hash:
    """Return the hash at a key after removing its expired fields, or a new, unstored hash."""
    value = call.lookup_typed(key, Hash)
    if value is None:
        return Hash()
    found: Hash = value
    if found.ends:
        for field in [f for f, end in found.ends.items() if end <= call.time_ms]:
            delete_field(found, field)
    return found


def delete_field(value: Hash, field: bytes) -> bool:
    """Delete a field and its TTL; return whether it existed."""
    value.ends.pop(field, None)
    value.unindex_name(field)
    return value.pop(field, None) is not None


def store_or_delete(call: Call, key: bytes, value: Hash) -> None:
    """Store a modified hash, or delete its key if the hash is empty."""
    if value:
        call.put(key, value)
    elif call.peek(key) is not None:
        call.touch_or_delete_empty(key, value)


def _set_fields(call: Call, cmd: Command) -> int:
    """Set a command's fields and clear their TTLs; return the number of new fields."""
    value = lookup_hash(call, cmd[1])
    before = len(value)
    value.update(zip(cmd[2::2], cmd[3::2], strict=True))
    value.index_names(cmd[2::2])
    if value.ends:
        for field in cmd[2::2]:
            value.ends.pop(field, None)
    call.put(cmd[1], value)
    return len(value) - before


@COMMANDS.command("HSET", -4, "write denyoom fast", ONE)
def _hset(call: Call, cmd: Command) -> Any:
    if len(cmd) % 2:
        raise Error("ERR wrong number of arguments for 'hset' command")
    return _set_fields(call, cmd)


@COMMANDS.command("HMSET", -4, "write denyoom fast", ONE)
def _hmset(call: Call, cmd: Command) -> Any:
    if len(cmd) % 2:
        raise Error("ERR wrong number of arguments for 'hmset' command")
    _set_fields(call, cmd)
    return OK


@COMMANDS.command("HSETNX", 4, "write denyoom fast", ONE)
def _hsetnx(call: Call, cmd: Command) -> Any:
    if cmd[2] in lookup_hash(call, cmd[1]):
        return 0
    return _set_fields(call, cmd)


@COMMANDS.command("HGET", 3, "readonly fast", ONE)
def _hget(call: Call, cmd: Command) -> Any:
    return lookup_hash(call, cmd[1]).get(cmd[2])


@COMMANDS.command("HMGET", -3, "readonly fast", ONE)
def _hmget(call: Call, cmd: Command) -> Any:
    value = lookup_hash(call, cmd[1])
    return [value.get(f) for f in cmd[2:]]


@COMMANDS.command("HGETALL", 2, "readonly", ONE)
def _hgetall(call: Call, cmd: Command) -> Any:
    return Map(lookup_hash(call, cmd[1]).items())


@COMMANDS.command("HKEYS", 2, "readonly", ONE)
def _hkeys(call: Call, cmd: Command) -> Any:
    return list(lookup_hash(call, cmd[1]))


@COMMANDS.command("HVALS", 2, "readonly", ONE)
def _hvals(call: Call, cmd: Command) -> Any:
    return list(lookup_hash(call, cmd[1]).values())


@COMMANDS.command("HLEN", 2, "readonly fast", ONE)
def _hlen(call: Call, cmd: Command) -> Any:
    return len(lookup_hash(call, cmd[1]))


@COMMANDS.command("HEXISTS", 3, "readonly fast", ONE)
def _hexists(call: Call, cmd: Command) -> Any:
    return int(cmd[2] in lookup_hash(call, cmd[1]))


@COMMANDS.command("HSTRLEN", 3, "readonly fast", ONE)
def _hstrlen(call: Call, cmd: Command) -> Any:
    return len(lookup_hash(call, cmd[1]).get(cmd[2], b""))


@COMMANDS.command("HDEL", -3, "write fast", ONE)
def _hdel(call: Call, cmd: Command) -> Any:
    value = lookup_hash(call, cmd[1])
    fields = [f for f in dict.fromkeys(cmd[2:]) if f in value]
    for f in fields:
        delete_field(value, f)
    if fields:
        call.touch_or_delete_empty(cmd[1], value)
    return len(fields)


@COMMANDS.command("HINCRBY", 4, "write denyoom fast", ONE)
def _hincrby(call: Call, cmd: Command) -> Any:
    by = integer(cmd[3])
    value = lookup_hash(call, cmd[1])
    before = value.get(cmd[2])
    after = by + (0 if before is None else integer(before, "ERR hash value is not an integer"))
    if not -INT64 <= after < INT64:
        raise Error("ERR increment or decrement would overflow")
    value[cmd[2]] = b"%d" % after
    value.index_names(cmd[2:3])
    call.put(cmd[1], value)
    return after


@COMMANDS.command("HINCRBYFLOAT", 4, "write denyoom fast", ONE)
def _hincrbyfloat(call: Call, cmd: Command) -> Any:
    if cmd[3].lower().lstrip(b"+-") in (b"inf", b"infinity"):
        raise Error("ERR value is NaN or Infinity")
    by = parse_long_double(cmd[3], NOT_A_FLOAT)
    value = lookup_hash(call, cmd[1])
    after = add_long_double(
        parse_long_double(value.get(cmd[2], b"0"), "ERR hash value is not a float"), by
    )
    value[cmd[2]] = after
    value.index_names(cmd[2:3])
    call.put(cmd[1], value)
    # Propagate the result, so that replicas do not repeat the floating-point arithmetic.
    call.propagate_instead((b"HSET", cmd[1], cmd[2], after))
    return after


@COMMANDS.command("HRANDFIELD", -2, "readonly", ONE)
def _hrandfield(call: Call, cmd: Command) -> Any:
    count, with_values = parse_random_count(cmd, b"WITHVALUES")
    value = lookup_hash(call, cmd[1])
    fields = random_names(call, value, 1 if count is None else count)
    if count is None:
        return fields[0] if fields else None
    return Pairs((f, value[f]) for f in fields) if with_values else fields


def parse_random_count(cmd: Command, option: bytes) -> tuple[int | None, bool]:
    """Parse HRANDFIELD or ZRANDMEMBER into (count or None, whether `option` is present)."""
    if len(cmd) == 2:
        return None, False
    count = integer(cmd[2])
    if len(cmd) > 4 or (len(cmd) == 4 and cmd[3].upper() != option):
        raise BadSyntax
    if len(cmd) == 4 and not -(INT64 // 2) <= count < INT64 // 2:
        raise Error("ERR value is out of range")
    if count == -INT64:
        raise Error("ERR value is out of range")
    return count, len(cmd) == 4


def random_names(call: Call, value: Hash | Set, count: int) -> list[bytes]:
    """Return `random_members` of a hash or set, without copying a large collection."""
    is_large = len(value) > max(count, call.state.thresholds.unpaged_scan_elements)
    return random_members(call, value.scan_order() if is_large else list(value), count)


def random_members[T](call: Call, members: Sequence[T], count: int) -> list[T]:
    """Return up to `count` distinct random members or, if it is negative, -count with repeats."""
    if not members:
        return []
    if count < 0:
        return [call.context.rng.choice(members) for _ in range(-count)]
    return list(members) if count >= len(members) else call.context.rng.sample(members, count)
