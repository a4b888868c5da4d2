"""The keys of the workloads `commands` and `dialogues`, and their contents according to the model.

Arguments from fixed pools rarely match anything: an LINSERT whose pivot is in no list tests little.
So each kind of data has its own keys, and the generator can take arguments from their contents.
"""

import random
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, Protocol

from harness.plugins.fuzzers.generation.values import (
    STRING_KINDS,
    VALUE_CLASSES,
    Part,
    StreamId,
    Values,
    chance,
    pick,
    pool,
)

# a command argument: a string, or a list that encodes other bytes (see `Model.bytes_of`)
Word = Any
# the candidate TTLs in `seconds` and in `milliseconds`
TtlChoices = Mapping[str, Sequence[str]]

# The number of keys for each kind of data. The first five kinds have the type string.
KEYS_PER_KIND: Final = {
    "number": 2,
    "string": 2,
    "bitmap": 2,
    "payload": 2,
    "hyperloglog": 2,
    "list": 2,
    "hash": 2,
    "set": 3,
    "sorted-set": 3,
    "geo": 2,
    "stream": 2,
}
TYPE_BY_KIND: Final = {**dict.fromkeys((*STRING_KINDS, "payload"), "string"), "geo": "sorted-set"}
# Most members come from this small pool, so that collections overlap.
COMMON_MEMBERS: Final = pool("a b c a b c d 1 2 3.5")
COMMON_STRINGS: Final = pool("a b 1 2 abcabc xaybzc")
# Large values as [pattern, size in bytes], by the placeholder that the generator handles instead.
PAYLOADS: Final = {
    b"<binary>": ["\x00\x80\xff", 1_000],
    b"<lines>": ["key: value\r\n", 5_000],
    b"<utf-8>": ["\xc3\xa9", 20_000],
    b"<json>": ['{"a": 1}', 100_000],
    b"<nul>": ["\0", 3_000],
}
PAYLOAD_PERCENT: Final = 4  # share of the list, hash and stream values that are large payloads
EXPIRY_TIMES_MS: Final = (4_000_000_000_000, 4_100_000_000_000, 1000)  # none falls within a run
TTL_COMMANDS: Final = ("TTL", "PTTL", "PERSIST", "EXPIRETIME", "PEXPIRETIME")
# Commands that have an effect only in a state that few keys have.
NEEDS_RARE_STATE: Final = (*TTL_COMMANDS, "XACK", "XREADGROUP")
CREATE_ONLY_COMMANDS: Final = ("SETNX", "MSETNX")  # these write only keys that do not exist
# Commands that add data for other commands to find. They are chosen more often, and get more
# elements.
ADDING_COMMANDS: Final = (
    "SADD", "SADD", "ZADD", "ZADD", "ZADD", "HSET", "RPUSH", "XADD", "XADD", "XADD", "XREADGROUP",
    "XREADGROUP",     "XGROUP CREATE", "GEOADD", "SETBIT", "MSET", "MSET", "PFADD",
)  # fmt: skip
# Share of the commands that add or store data which choose a missing key, if there is one.
MISSING_KEY_PERCENT: Final = 50
# Share of the keys in a call with boundary values that may be absent or repeated.
ANY_KEY_PERCENT: Final = 25


class Contents(Protocol):
    """A summary of a key's value; see `targets.engine.value_summary`."""

    @property
    def kind(self) -> str: ...
    @property
    def length(self) -> int: ...
    @property
    def items(self) -> Sequence[Word]: ...
    @property
    def scores(self) -> Sequence[str]: ...
    @property
    def last_id(self) -> tuple[int, int]: ...
    @property
    def groups(self) -> Sequence[Any]: ...
    @property
    def expires(self) -> bool: ...


class KeyPool:
    """The keys that a random command may use, grouped by the kind of data that they hold.

    Args:
        names: The keys, in the order of `KEYS_PER_KIND`.
        holds: Returns a key's contents, or None if the key does not exist.
    """

    def __init__(self, names: Sequence[str], holds: Callable[[str], Contents | None]) -> None:
        self.names = names
        self._read_contents = holds
        self._contents_cache: dict[str, Contents | None] = {}
        self._by_kind: dict[str, Sequence[str]] = {}
        first = 0
        for kind, count in KEYS_PER_KIND.items():
            self._by_kind[kind] = names[first : first + count]
            first += count

    def contents_of(self, name: str) -> Contents | None:
        """Return a key's contents, or None if the key does not exist."""
        if name not in self._contents_cache:
            self._contents_cache[name] = self._read_contents(name)
        return self._contents_cache[name]

    def of(self, kind: str) -> Sequence[str]:
        """Return the keys assigned to a kind of data, such as `number`, `list` or `geo`."""
        return self._by_kind[kind]

    def existing_keys(self, kind: str) -> Sequence[str]:
        """Return the keys for a kind of data, such as `list`, that now hold a value of its type.

        If there are none, returns all keys for that kind.
        """
        wanted = TYPE_BY_KIND.get(kind, kind)
        found = [k for k in self._by_kind[kind] if (c := self.contents_of(k)) and c.kind == wanted]
        return found or self._by_kind[kind]

    def keys_of_other_type(self, name: str) -> Sequence[str]:
        """Return the existing keys whose type differs from that of `name`.

        The keys for large values (`payload`) are excluded, because LCS on two large values would
        take minutes.
        """
        contents = self.contents_of(name)
        return [
            key
            for key in self.names
            if (other := self.contents_of(key))
            and key not in self.of("payload")
            and (contents is None or other.kind != contents.kind)
        ]

    def absent_keys(self) -> Sequence[str]:
        """Return the keys that do not exist."""
        return [name for name in self.names if self.contents_of(name) is None]


class ModelValues(Values):
    """Supplies the keys, their contents and the TTLs for one call."""

    def __init__(self, rng: random.Random, model: Any, keys: KeyPool, times: TtlChoices) -> None:
        self.rng = rng
        self._model = model
        self._keys = keys
        self._times = times
        unusual = [pick(rng, pick(rng, VALUE_CLASSES)) for _ in range(4)]
        self.members, self.strings = [*COMMON_MEMBERS, *unusual], [*COMMON_STRINGS, *unusual]

    def key(self, name: str, kind: str, call: Sequence[object], *, is_destination: bool) -> bytes:
        """Prefer a key on which the command has an effect, and that the call does not name yet."""
        keys, rng = self._keys, self.rng
        if self.boundary_share and chance(rng, ANY_KEY_PERCENT):
            return pick(rng, keys.of(kind)).encode()
        may_create_key = is_destination or name in ADDING_COMMANDS
        choices = keys.of(kind) if may_create_key else keys.existing_keys(kind)
        if (may_create_key and chance(rng, MISSING_KEY_PERCENT)) or name in CREATE_ONLY_COMMANDS:
            choices = [key for key in keys.of(kind) if not keys.contents_of(key)] or choices
        if name in NEEDS_RARE_STATE or b"DELCONSUMER" in call:
            candidates = keys.names if name in TTL_COMMANDS else choices
            choices = [key for key in candidates if self._is_suitable(key, name)] or choices
        unused = [key for key in choices if key.encode() not in call]
        unused = unused or [key for key in keys.of(kind) if key.encode() not in call]
        return pick(rng, unused or choices).encode()

    def _is_suitable(self, key: str, name: str) -> bool:
        """Return whether a key has the state that a command needs to have an effect."""
        contents = self._keys.contents_of(key)
        if contents is None or name in TTL_COMMANDS:
            return contents is not None and contents.expires
        return any(g.waiting if name == "XREADGROUP" else g.pending for g in contents.groups)

    def value(self, kind: str) -> bytes:
        if kind == "payload" and chance(self.rng, 70):
            return pick(self.rng, list(PAYLOADS))
        if kind in ("list", "hash", "stream") and chance(self.rng, PAYLOAD_PERCENT):
            return pick(self.rng, list(PAYLOADS)[:2])
        return super().value(kind)

    def usual_expiry(self, unit_ms: int, *, absolute: bool) -> bytes:
        if absolute:
            return b"%d" % (pick(self.rng, EXPIRY_TIMES_MS) // unit_ms)
        return pick(self.rng, self._times["milliseconds" if unit_ms == 1 else "seconds"]).encode()

    def stream_ids(self, key: bytes) -> Sequence[StreamId]:
        contents = self._keys.contents_of(key.decode())
        if contents is None or contents.kind != "stream":
            return [(0, 0)]
        entries = (each.split("-") for each in contents.items)
        return sorted({(0, 0), *((int(ms), int(seq)) for ms, seq in entries), contents.last_id})

    def existing(self, key: bytes, part: Part) -> Sequence[bytes]:
        contents = self._keys.contents_of(key.decode())
        if contents is None:
            return ()
        if part == "ends":
            length = contents.length
            return [b"%d" % index for index in (length - 1, length, -length, -length - 1)]
        if part == "pending":
            return [each.encode() for group in contents.groups for each in group.pending]
        words = contents.scores if part == "scores" else contents.items
        return list(map(self._model.bytes_of, words))


def to_word(argument: bytes) -> Word:
    """Return a generated argument in the form that histories store."""
    try:
        return PAYLOADS.get(argument) or argument.decode()
    except UnicodeDecodeError:
        return [argument.decode("latin-1")]
