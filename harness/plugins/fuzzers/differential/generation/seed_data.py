"""Commands that fill keys, so that most random commands have data to work on."""

from typing import Final

from harness.plugins.fuzzers.differential.generation.old_payloads import (
    MAX_SIZE,
    RDB_TYPES,
    old_payload,
)
from harness.plugins.fuzzers.differential.generation.scope import Command
from harness.plugins.fuzzers.generation.values import (
    BOUNDARY_FLOATS,
    CONSUMERS,
    FLOATS,
    INTEGERS,
    Values,
    pool,
)

_MAX_STREAM_ENTRIES: Final = 12  # each entry takes a command
_ADDING_COMMANDS: Final = {
    "list": b"RPUSH",
    "set": b"SADD",
    "hash": b"HSET",
    "sorted-set": b"ZADD",
    "lex": b"ZADD",
    "geo": b"GEOADD",
    "hyperloglog": b"PFADD",
    "array": b"ARINSERT",
}
_SHORT_TEXTS: Final = pool("abcabc xaybzc cabbage 12123 a")


def seed_commands(values: Values, kind: str, key: bytes, size: int) -> list[Command]:
    """Return commands that add about `size` elements to a key; none for a module's data type."""
    rng = values.rng
    if kind in RDB_TYPES and size > 1 and rng.random() < 0.04:
        distinct = list(dict.fromkeys(member[:MAX_SIZE] for member in values.members))
        return [(b"RESTORE", key, b"0", old_payload(rng, kind, distinct), b"REPLACE")]
    if kind in _ADDING_COMMANDS:
        members = rng.sample(values.members, min(size, len(values.members)))
        form = rng.choice((b"%d", b"%d", b"m%d"))
        if kind == "hyperloglog":  # only many distinct elements make registers collide
            form, size = b"%d:%%d" % rng.randrange(100), size * 3
        members += [form % i for i in range(size - len(members))]
        elements = [each for member in members for each in _element(values, kind, member)]
        return [(_ADDING_COMMANDS[kind], key, *elements)]
    if kind == "stream":
        return _stream_commands(values, key, min(size, _MAX_STREAM_ENTRIES))
    if kind == "bitmap":
        return [(b"SET", key, rng.choice((b"\0" * size, b"\xff" * size, rng.randbytes(size))))]
    if kind == "short":
        return [(b"SET", key, values.choose(_SHORT_TEXTS, (b"",)))]
    if kind == "weight":
        weight = values.choose(INTEGERS + FLOATS, _SHORT_TEXTS)
        return [(b"SET", key, weight) if key.endswith(b"0") else (b"HSET", key, b"f", weight)]
    return [(b"SET", key, values.value(kind))] if kind in ("string", "number") else []


def _element(values: Values, kind: str, member: bytes) -> Command:
    match kind:
        case "hash":
            return member, values.value(kind) if member in values.members else member
        case "sorted-set":
            return values.choose(FLOATS, BOUNDARY_FLOATS), member
        case "lex":
            return b"0", member
        case "geo":
            return *values.position(), member
        case "list" | "array" if member in values.members:
            return (values.value(kind),)
    return (member,)


def _stream_commands(values: Values, key: bytes, size: int) -> list[Command]:
    """Return commands that add entries, and usually consumer groups with pending entries."""
    commands: list[Command] = [
        (b"XADD", key, values.new_stream_id(key), values.choose(values.members[:2]), b"%d" % i)
        for i in range(size)
    ]
    for group, share in ((b"g", 0.9), (b"h", 0.5)):
        if values.rng.random() < share:
            reader = group, values.choose(CONSUMERS), b"COUNT", b"%d" % values.rng.randint(1, size)
            commands.append((b"XGROUP", b"CREATE", key, group, b"0"))
            if values.rng.random() < share:
                commands.append((b"XREADGROUP", b"GROUP", *reader, b"STREAMS", key, b">"))
    if values.rng.random() < 0.3:  # gaps, above all at either end, take other code paths
        entry_id = commands[values.rng.choice((0, size // 2, size - 1, size - 1))][2]
        commands.append((b"XDEL", key, entry_id))
    if values.rng.random() < 0.1:
        commands.append((b"XTRIM", key, b"MAXLEN", b"%d" % values.rng.randrange(size)))
    return commands
