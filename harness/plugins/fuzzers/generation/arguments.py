"""Chooses the value of an argument by its name in COMMAND DOCS, or else by its type.

No value makes a correct server allocate much memory or block: a size is either small, or so large
that the server must reject or clamp it.
"""

import struct
from collections.abc import Callable, Mapping, Sequence
from functools import cache
from typing import Final

from harness.plugins.fuzzers.generation import scripts
from harness.plugins.fuzzers.generation.docs import Argument, CommandDoc
from harness.plugins.fuzzers.generation.shapes import Shape
from harness.plugins.fuzzers.generation.values import (
    BOUNDARY_FLOATS,
    BOUNDARY_INTEGERS,
    CONSUMERS,
    FLOATS,
    GROUPS,
    INT64_MAX,
    INT64_MIN,
    INTEGERS,
    Part,
    Values,
    pool,
)

_SMALL: Final = pool("1 1 2 2 3 5 10")
DESTINATIONS: Final = ("destination", "destkey", "newkey", "dst", "storekey", "storedistkey")
# The share of the tokens that are sent in lower case. Redis 6.2 accepts units only in lower case.
# Other tokens stay in upper case, because the harness searches commands for them.
LOWER_CASE_SHARES: Final = {
    **dict.fromkeys(pool("M KM FT MI"), 0.7),
    **dict.fromkeys(pool("NX XX CH GET KEEPTTL EX PX EXAT PXAT BEFORE AFTER BIT BYTE SAT"), 0.1),
}
_BEYOND_32_BITS: Final = (b"%d" % 2**31, b"%d" % 2**32)
# for commands that reserve memory for their count, or repeat elements if it is negative
_ALLOCATING_COUNTS: Final = (_SMALL, (*pool("0 0 -1 60 130 1000"), INT64_MAX))
_COUNTS: Final = (_SMALL, (b"0", *_ALLOCATING_COUNTS[1], *_BEYOND_32_BITS, INT64_MIN))
_INDEXES: Final = (
    pool("0 0 1 2 3 -1 -2 -3"),
    (*pool("64 100 -100 -100 -4294967296"), *_BEYOND_32_BITS, INT64_MAX, INT64_MIN),
)
_END_INDEXES: Final = (pool("-1 -1 -1 -2 0 1 2 5 70"), _INDEXES[1])
_ARRAY_INDEXES: Final = (pool("0 1 2 3 5 8 20"), pool("255 256 4095 4096 5000 -1"))
_OFFSETS: Final = (pool("0 0 1 2 7 8 15 44 100 300"), (*pool("-1 1023 5000"), b"%d" % 2**62))
_FLOAT_INCREMENTS: Final = pool("0 1 0.5 2.25 -1.5 0.125 0.1 0.7")
_SCORE_LIMITS: Final = pool("-0 1e308 -1e308 1e-20 9007199254740993 9223372036854775807")
_DISTANCES: Final = (pool("100 300 20000 300000"), pool("0 -1 1 40000000"))
_JSON: Final = ((b'{"a":1}', b'{"a":"b","c":[2]}', b"{}"), (b"", b"{"))
# the usual values and the boundary values of the arguments that depend on nothing else
_POOLS: Final[Mapping[str, tuple[Sequence[bytes], Sequence[bytes]]]] = {
    "bit": (pool("0 1"), pool("0 1 2")),
    "consumer": (CONSUMERS, (b"",)),
    "cursor": (pool("0 0 0 1 6"), pool("-1 18446744073709551615")),
    "decrement": (INTEGERS, BOUNDARY_INTEGERS),
    "digest": (pool("0123456789abcdef"), ()),
    "dim": (pool("2"), ()),
    "encoding": (pool("u8 i8 u4 i5 i16 u1 i64 u63"), pool("i1 u64 i0 i32")),
    "frequency": (pool("0 5 255"), pool("-1 256")),
    "group": (GROUPS, (b"", b"i")),
    "json": _JSON,
    "library": (scripts.LIBRARIES, ()),
    "limit": (pool("0 1 2 5"), _COUNTS[1]),
    "lowerbound": (pool("-10 0 1"), BOUNDARY_INTEGERS),
    "max_distance": (pool("0.1 0.9"), ()),
    "min_idle_time": (pool("0 0 0 0 1 100000"), (b"-1", INT64_MAX)),
    "ms": (pool("0 5 1000000"), (b"-1", INT64_MAX)),
    "numlinks": (pool("16 16 4"), ()),
    "operation": (pool("AND OR XOR NOT"), ()),
    "radius": _DISTANCES,
    "rank": (pool("1 -1 2 -2"), (b"0", INT64_MAX, INT64_MIN)),
    "script": (scripts.SCRIPTS, scripts.INVALID_SCRIPTS),
    "sha": (tuple(map(scripts.sha_of, scripts.SCRIPTS)), ()),
    "timestamp": (pool("* 1 2 3 1000"), ()),
    "type": (pool("string list set zset hash stream"), ()),
    "upperbound": (pool("1 10 1000"), BOUNDARY_INTEGERS),
    "weight": (FLOATS, BOUNDARY_FLOATS),
}
_SYNONYMS: Final = {
    "attributes": "json", "by_pattern": "pattern", "comparison_value": "pivot",
    "consumername": "consumer", "destination_db": "db", "entries_added": "entries_read",
    "entriesread": "entries_read", "get_pattern": "pattern", "groupname": "group",
    "height": "radius", "ifdeq_digest": "digest", "ifdne_digest": "digest", "ifeq_value": "pivot",
    "ifne_value": "pivot", "integer": "increment", "lastid": "stream_id", "len": "limit",
    "max": "end", "max_deleted_entry_id": "stream_id", "max_deleted_id": "stream_id",
    "min": "start", "num_matches": "limit", "stop": "end",
    "vector_or_element": "vector", "width": "radius",
}  # fmt: skip


class Arguments:
    """Chooses the keys and values for one call of a command.

    Attributes:
        keys: The call's keys so far. Later arguments refer to the first key's contents.
    """

    def __init__(
        self,
        values: Values,
        command: CommandDoc,
        kind: str,
        shape: Shape,
        dumps: Sequence[bytes] = (),
    ) -> None:
        self.keys: list[bytes] = []
        self._values = values
        self._choose = values.choose
        self._random = values.rng.random
        self._words = command.words
        self._name = command.words[0]
        self._kind = kind
        self._shape = shape
        self._dumps = dumps

    def generate(self, timeout_ms: int) -> list[bytes]:
        """Return the call, which blocks for at most `timeout_ms`."""
        call = [word.encode() for word in self._words]
        for position, part in enumerate(self._shape):
            if isinstance(part, bytes):
                share = LOWER_CASE_SHARES.get(part)
                call.append(part.lower() if share and self._random() < share else part)
            elif isinstance(part, int):
                call.append(b"%d" % part)
            elif part.type == "key":
                partial, stores = [*call, *self._shape[position:]], part.name in DESTINATIONS
                key = self._values.key(self._name, self._kind, partial, is_destination=stores)
                call.append(key)
                self.keys.append(key)
            else:
                call += self.value_of(part, timeout_ms)
        return call

    def value_of(self, argument: Argument, timeout_ms: int) -> tuple[bytes, ...]:
        """Return the strings for an argument that is not a key."""
        if argument.token == "BLOCK" or argument.name.startswith("timeout"):
            # The fraction avoids the known bug `TIMEOUT_ROUNDED_TO_ZERO`.
            seconds = (timeout_ms + 0.1) / 1000
            return (b"%g" % (seconds if argument.type == "double" else timeout_ms),)
        value = self._value_of(argument)
        return (value,) if isinstance(value, bytes) else tuple(value)

    def _value_of(self, argument: Argument) -> bytes | list[bytes]:
        """Return an argument's value, or a list if it takes another number of values than one."""
        name, method = _lookup(argument.name)
        if self._kind == "array" and name in ("index", "start", "end"):
            return self._choose(*_ARRAY_INDEXES)
        if self._kind.startswith("module") and argument.type in ("integer", "double"):
            return self._choose(_POOLS.get(name, _COUNTS)[0])  # any number may be a capacity
        if method is not None:
            return method(self, argument)
        if name in _POOLS:
            return self._choose(*_POOLS[name])
        if argument.type == "double":
            return self._choose(FLOATS, BOUNDARY_FLOATS)
        return self._choose(_SMALL) if argument.type == "integer" else self._for_member(argument)

    def _prefer(self, part: Part, share: float, others: Sequence[bytes]) -> Sequence[bytes]:
        """Return a part of the key's contents with the probability `share`, or else `others`."""
        existing = self._values.existing(self.keys[0], part) if self.keys else ()
        return existing if existing and self._random() < share else others

    # --- one method for each argument name; `_lookup` finds them

    def _for_value(self, argument: Argument) -> bytes:
        if self._name == "SETBIT":
            return self._choose((b"0", b"1"))
        return self._values.value("number" if argument.type == "integer" else self._kind)

    def _for_pivot(self, argument: Argument) -> bytes:
        return self._choose(self._prefer("elements", 0.9, [self._for_value(argument)]))

    def _for_member(self, argument: Argument) -> bytes:
        share = 0.4 if "ADD" in self._name or "SET" in self._name else 0.8
        return self._choose(self._prefer("elements", share, self._values.members))

    def _for_element(self, argument: Argument) -> bytes:
        if self._name == "PFADD" and self._random() < 0.7:
            return b"%d" % (self._random() * 100_000)
        if self._name in ("LREM", "LPOS"):
            return self._for_pivot(argument)
        return self._for_value(argument) if self._kind == "list" else self._for_member(argument)

    def _for_increment(self, argument: Argument) -> bytes:
        if argument.type == "double" or self._name == "ZINCRBY":
            return self._choose(_FLOAT_INCREMENTS, BOUNDARY_FLOATS)
        return self._choose(INTEGERS, BOUNDARY_INTEGERS)

    def _for_count(self, argument: Argument) -> bytes:
        if ("RAND" in self._name or self._name == "LREM") and self._random() < 0.4:
            return self._choose(pool("0 -1 -2 -5 -20"))
        allocates = "RAND" in self._name or self._name == "XAUTOCLAIM" or self._kind == "array"
        return self._choose(*(_ALLOCATING_COUNTS if allocates else _COUNTS))

    def _for_offset(self, argument: Argument) -> bytes:
        if b"LIMIT" in self._shape:
            return self._choose((b"0", b"0", b"1", b"2", b"15"), _COUNTS[1])
        if self._name.startswith("BITFIELD") and self._random() < 0.3:
            return b"#" + self._choose(_SMALL)
        return self._choose(*_OFFSETS)

    def _for_index(self, argument: Argument) -> bytes:
        return self._choose(_INDEXES[0], self._prefer("ends", 0.4, _INDEXES[1]))

    def _for_start(self, argument: Argument) -> bytes:
        return self._range_limit(is_end=False)

    def _for_end(self, argument: Argument) -> bytes:
        return self._range_limit(is_end=True)

    def _range_limit(self, *, is_end: bool) -> bytes:
        name, shape = self._name, self._shape
        infinity = b"+" if (is_end != (b"REV" in shape)) != (self._random() < 0.05) else b"-"
        is_open, exclusive = self._random() < 0.4, b"(" if self._random() < 0.3 else b""
        if name.startswith("X"):
            return infinity if is_open else exclusive + self._values.stream_id(self.keys[0])
        if "LEX" in name or b"BYLEX" in shape or name == "VRANGE":
            return infinity if is_open else (exclusive or b"[") + self._choose(self._values.members)
        if "SCORE" in name or b"BYSCORE" in shape or name == "ZCOUNT":
            scores = self._prefer("scores", 0.6, FLOATS)
            score = infinity + b"inf" if is_open else self._choose(scores, _SCORE_LIMITS)
            return exclusive + score
        usual, boundary = _END_INDEXES if is_end else _INDEXES
        return self._choose(usual, self._prefer("ends", 0.4, boundary))

    def _for_pattern(self, argument: Argument) -> bytes:
        prefix = self._values.prefix
        if not self._name.startswith("SORT"):
            return self._choose((b"*", b"a*", b"*1", b"?", b"[a-c0-2]*", prefix + b"*"))
        constant = b"#" if argument.token == "GET" else b"nosort"
        return self._choose((constant, prefix + b"weight*", prefix + b"weight*->f"))

    def _for_db(self, argument: Argument) -> bytes:
        return self._choose([b"%d" % i for i in range(self._values.databases)], (b"-1", INT64_MAX))

    def _for_seconds(self, argument: Argument) -> bytes:
        return self._values.expiry(1000, absolute=False)

    def _for_milliseconds(self, argument: Argument) -> bytes:
        return self._values.expiry(1, absolute=False)

    def _for_unix_time_seconds(self, argument: Argument) -> bytes:
        return self._values.expiry(1000, absolute=True)

    def _for_unix_time_milliseconds(self, argument: Argument) -> bytes:
        return self._values.expiry(1, absolute=True)

    def _for_ttl(self, argument: Argument) -> bytes:
        return self._choose((b"0", self._values.expiry(1, absolute=b"ABSTTL" in self._shape)))

    def _for_serialized_value(self, argument: Argument) -> bytes:
        return self._choose(self._dumps or (b"",))

    def _for_library_code(self, argument: Argument) -> bytes:
        if self._random() < 0.25:
            return self._choose(scripts.INVALID_LIBRARIES)
        return scripts.library_code(self._values.rng, self._choose(scripts.LIBRARIES))

    def _for_longitude(self, argument: Argument) -> bytes:
        return self._values.position()[0]

    def _for_latitude(self, argument: Argument) -> bytes:
        return self._values.position()[1]

    def _for_vector(self, argument: Argument) -> bytes | list[bytes]:
        if b"ELE" in self._shape:
            return self._choose(self._values.members)
        vector = [self._choose(FLOATS) for _ in range(3)]
        if b"VALUES" in self._shape:
            return [b"3", *vector]
        return struct.pack("<3f", *map(float, vector))

    def _for_stream_id(self, argument: Argument) -> bytes:
        return self._values.stream_id(self._choose(self.keys or (b"",)))

    def _for_id(self, argument: Argument) -> bytes:
        share = self._random()
        if self._name == "XADD" and not self._values.wants_boundary():
            new = self._values.new_stream_id(self.keys[0])
            return new.partition(b"-")[0] + b"-*" if share < 0.2 else new
        if self._name == "XREADGROUP" and share < 0.85:
            return b">" if share < 0.7 else self._choose((b"0",), (b"$", b"+"))
        if self._name == "XREAD" and share < 0.5:
            return self._choose((b"0", b"$", b"+"), (b">",))
        if self._name.startswith("XACK"):
            return self._choose(self._prefer("pending", 0.8, [self._for_stream_id(argument)]))
        return b"0" if self._name == "XGROUP" and share < 0.5 else self._for_stream_id(argument)

    def _for_last_id(self, argument: Argument) -> bytes:
        if self._random() < 0.5:
            return self._values.new_stream_id(self.keys[0], is_entry=False)
        return self._for_stream_id(argument)

    def _for_threshold(self, argument: Argument) -> bytes:
        if b"MINID" in self._shape:
            return self._for_stream_id(argument)
        return self._choose((b"0", *_SMALL), _COUNTS[1])

    def _for_entries_read(self, argument: Argument) -> bytes:
        added = b"%d" % (len(self._values.stream_ids(self.keys[0])) - 1)
        return self._choose((added, added, b"0", b"1", b"3", b"100"), (b"-1", b"-2", b"%d" % 2**40))


@cache
def _lookup(name: str) -> tuple[str, Callable[[Arguments, Argument], bytes | list[bytes]] | None]:
    """Return an argument's name independent of the server version, and its method if any."""
    name = name.lower().replace("-", "_")
    name = _SYNONYMS.get(name, name)
    return name, getattr(Arguments, f"_for_{name}", None)
