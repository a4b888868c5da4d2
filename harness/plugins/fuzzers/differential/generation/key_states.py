"""The known states in which the sweep puts a key before it calls a command."""

from functools import cache
from typing import Final, NamedTuple

from harness.plugins.fuzzers.differential.generation.scope import Command
from harness.plugins.fuzzers.generation.values import pool

# An expiry time in 2100. Unlike a TTL, it is equal on all servers and in every replay.
EXPIRY_MS: Final = 4_102_444_800_000
KEY: Final = b"KEY"  # stands for the key in a script


class KeyState(NamedTuple):
    """A kind of data, and the commands that create it, separated by semicolons."""

    kind: str
    script: str = ""

    def then(self, script: str) -> KeyState:
        return KeyState(self.kind, f"{self.script}; {script}")

    def with_ttl(self) -> KeyState:
        return self.then(f"PEXPIREAT KEY {EXPIRY_MS}")

    def expired(self) -> KeyState:
        return self.then("PEXPIRE KEY 1")

    @property
    def expires(self) -> bool:
        """Whether the key or a field is expired, but still stored, after a pause."""
        return "PEXPIRE KEY 1" in self.script

    def commands(self, key: bytes, *, is_varied: bool = False) -> list[Command]:
        """Return the commands for a key. Varied elements only overlap with the usual elements."""
        return [(*before, key, *after) for before, after in _around_key(self.script, is_varied)]


@cache
def _around_key(script: str, is_varied: bool) -> list[tuple[Command, Command]]:
    replaced = {b'""': b"", b"c": b"d" if is_varied else b"c"}
    lines = [tuple(replaced.get(a, a) for a in pool(line)) for line in script.split(";") if line]
    return [(line[: line.index(KEY)], line[line.index(KEY) + 1 :]) for line in lines]


MISSING: Final = KeyState("")
_HASH: Final = KeyState("hash", "HSET KEY a 5 b 2.5 c x")
_ONE_FIELD: Final = KeyState("hash", "HSET KEY a 5")
_FIELD_TTL: Final = f"HPEXPIREAT KEY {EXPIRY_MS} FIELDS 1 a"
_STREAM: Final = KeyState(
    "stream",
    "XADD KEY 1-0 a 1; XADD KEY 2-0 a 2; XADD KEY 3-0 b 3; XGROUP CREATE KEY g 0; "
    "XREADGROUP GROUP g alice COUNT 2 STREAMS KEY >",
)
STREAM_IDS: Final = ((0, 0), (1, 0), (2, 0), (3, 0))
# The first state of a kind is its typical state. The sweep tries each value on the first two.
STATES: Final = (
    KeyState("string", "SET KEY abc"),
    KeyState("string", f"SET KEY {'abc' * 16}"),
    KeyState("string", 'SET KEY ""'),
    KeyState("number", "SET KEY 10"),
    KeyState("number", "SET KEY -1"),
    KeyState("number", "SET KEY 2.5"),
    KeyState("number", f"SET KEY {2**63 - 1}"),
    KeyState("hyperloglog", "PFADD KEY a b c"),
    KeyState("hyperloglog", "PFADD KEY a b c; PFDEBUG TODENSE KEY"),
    KeyState("hyperloglog", "PFADD KEY"),
    KeyState("list", "RPUSH KEY a b a c"),
    KeyState("list", "RPUSH KEY 3 1 2 1"),
    KeyState("list", "RPUSH KEY a"),
    KeyState("set", "SADD KEY a b c"),
    KeyState("set", "SADD KEY 1 2 3"),
    KeyState("set", "SADD KEY a"),
    _HASH,
    _HASH.then(_FIELD_TTL),
    _ONE_FIELD,
    _ONE_FIELD.then(_FIELD_TTL),
    # Lexical ranges are specified only if the scores order the members alphabetically.
    KeyState("sorted-set", "ZADD KEY 1 a 2 b 3 c"),
    KeyState("sorted-set", "ZADD KEY 0 a 0 b 0 c"),
    KeyState("sorted-set", "ZADD KEY -inf 1 0.5 2 inf a"),
    KeyState("sorted-set", "ZADD KEY 1 a"),
    KeyState("geo", "GEOADD KEY 13.4 38.1 a 15.1 37.5 b 12.8 38.8 c"),
    _STREAM,
    _STREAM.then("XGROUP CREATE KEY h 0; XDEL KEY 2-0"),
    _STREAM.then("XDEL KEY 3-0"),
    _STREAM.then("XTRIM KEY MAXLEN 0"),
    KeyState("stream", "XADD KEY 2-0 a 1"),
    KeyState("stream", "XGROUP CREATE KEY g $ MKSTREAM"),
    KeyState("array", "ARINSERT KEY a 1 c"),
    KeyState("module-v", "VADD KEY VALUES 3 1 0 0 a; VADD KEY VALUES 3 1 2 0 b"),
)
# A stream stores the differences between ids, and these differences exceed 32 bits.
DISTANT_IDS: Final = KeyState(
    "stream",
    f"XADD KEY 0-1 a 1; XADD KEY 2-{2**40} a 2; XADD KEY {2**40}-0 b 3; XGROUP CREATE KEY g 0",
)
# Each of these states costs a pause, so the sweep tries them with options but not with values.
EXPIRED_FIELDS: Final = tuple(
    each.then("HPEXPIRE KEY 1 FIELDS 1 a") for each in (_HASH, _ONE_FIELD.with_ttl())
)
