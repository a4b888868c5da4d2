"""The pools of values, and the interface through which a workload describes its data."""

import random
from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import Final, Literal

from harness.plugins.fuzzers.generation.docs import CommandDoc

StreamId = tuple[int, int]
# `ends` are the indexes around both ends of a value, and `pending` are unacknowledged stream ids.
Part = Literal["elements", "scores", "ends", "pending"]


def pick[T](rng: random.Random, choices: Sequence[T]) -> T:
    """Choose an element. Unlike `rng.choice`, this always consumes exactly one random number."""
    return choices[int(rng.random() * len(choices))]


def chance(rng: random.Random, percent: int) -> bool:
    """Return True with a probability of `percent`."""
    return rng.random() * 100 < percent


def pool(text: str) -> tuple[bytes, ...]:
    """Return the space-separated values in a text."""
    return tuple(text.encode().split())


INT64_MAX, INT64_MIN, UINT64_MAX = b"%d" % (2**63 - 1), b"%d" % -(2**63), b"%d" % (2**64 - 1)
INTEGERS: Final = pool("0 1 2 3 -1 -7 10 100")
# the limits of the integer encodings of listpacks, intsets and RDB files
BOUNDARY_INTEGERS: Final = tuple(
    b"%d" % number
    for bits in (7, 12, 15, 23, 31, 32, 53, 63, 63)
    for number in (2**bits - 1, 2**bits, -(2**bits))
)
FLOATS: Final = pool("0 1 1 2 3 -1 10 0.5 2.25 -1.5 0.1")
BOUNDARY_FLOATS: Final = pool(
    "inf -inf inf -inf -0 1e308 -1e308 5e-324 1e-20 1e17 9007199254740993 0.30000000000000004 "
    "4611686018427387904 9223372036854775807 -9223372036854775808"
)
_LETTERS: Final = pool("a b c d e f ab abc")
VALUE_CLASSES: Final = (
    _LETTERS,
    _LETTERS,
    INTEGERS,
    INTEGERS,
    BOUNDARY_INTEGERS,
    FLOATS,
    (
        b"",
        b"",
        b"a\0b",
        b"$1\r\nb\r\n",
        b"\x80\xff",
        b"\0",
        b"007",
        b"+5",
        b" 1",
        b"-0",
        b"1e3",
        "é漢🙂".encode(),
    ),
    # around the limits for compression, embedded strings, listpacks and one-byte lengths
    tuple(b"x" * size for size in (9, 21, 44, 45, 63, 64, 65, 256)),
)
GROUPS, CONSUMERS = pool("g g g h"), pool("alice alice bob carol")
STRING_KINDS: Final = ("number", "string", "bitmap")


def kinds_for(command: CommandDoc) -> Sequence[str]:
    """Return the kinds of data that a command of a data type suits."""
    name = command.words[0]
    if name.startswith(("INCR", "DECR")):
        return ("number",)
    if name.startswith("SORT"):
        return ("list", "set", "sorted-set")
    if name == "LCS":
        return ("string",)
    return STRING_KINDS if command.group == "string" else (command.group,)


class Values(ABC):
    """Chooses values. A subclass supplies the keys, their known contents and the usual TTLs.

    Attributes:
        members: The candidate members and fields.
        strings: The candidate strings and list elements.
        prefix: The start of every key, for patterns.
        databases: The number of databases in use.
        boundary_share: The probability of an extreme value.
        boundary_count: The number of extreme values chosen so far.
        recent_ids: The candidate numbers of newest stream ids to choose from; 0 stands for all.
    """

    rng: random.Random
    members: list[bytes]
    strings: list[bytes]
    prefix = b""
    databases = 1
    boundary_share = 0.0
    boundary_count = 0
    recent_ids: Sequence[int] = (1, 1, 1, 2, 0)

    @abstractmethod
    def key(self, name: str, kind: str, call: Sequence[object], *, is_destination: bool) -> bytes:
        """Choose a key for a kind of data. `call` has all options, and the values chosen so far."""

    @abstractmethod
    def usual_expiry(self, unit_ms: int, *, absolute: bool) -> bytes:
        """Choose a TTL or an expiry time that is not extreme."""

    @abstractmethod
    def stream_ids(self, key: bytes) -> Sequence[StreamId]:
        """Return 0-0, followed by the known ids that a stream has or had, in ascending order."""

    def existing(self, key: bytes, part: Part) -> Sequence[bytes]:
        """Return a part of a key's contents, as far as it is known."""
        return ()

    def pick[T](self, choices: Sequence[T]) -> T:
        """Choose one of equally likely candidates."""
        return pick(self.rng, choices)

    def wants_boundary(self) -> bool:
        """Decide whether the next value is an extreme value."""
        is_extreme = self.rng.random() < self.boundary_share
        self.boundary_count += is_extreme
        return is_extreme

    def choose(self, usual: Sequence[bytes], boundary: Sequence[bytes] = ()) -> bytes:
        """Choose a usual value, or sometimes a boundary value."""
        return self.pick(boundary if boundary and self.wants_boundary() else usual)

    def value(self, kind: str) -> bytes:
        """Choose a value to store in a key of this kind."""
        if kind == "number" or (kind == "hash" and self.rng.random() < 0.5):
            return self.choose(INTEGERS, BOUNDARY_INTEGERS)
        return self.pick(self.strings)

    def expiry(self, unit_ms: int, *, absolute: bool) -> bytes:
        """Choose a TTL or an expiry time: past, near, far or near an overflow."""
        if self.wants_boundary():
            limits = (0, -1, 2**32 * 1000, 2**46, 2**48 - 1, 2**62, 2**63 - 1, -(2**63))
            return b"%d" % (self.pick(limits) // self.pick((unit_ms, unit_ms, 1)))
        return self.usual_expiry(unit_ms, absolute=absolute)

    def position(self) -> list[bytes]:
        """Choose a longitude and a latitude."""
        if self.wants_boundary():
            return [self.choose(pool("180 -180 0 181")), self.choose(pool("85.05 -85.05 0 86"))]
        return [b"%.1f" % (origin + 3 * self.rng.random()) for origin in (12, 37)]

    def new_stream_id(self, key: bytes, *, is_entry: bool = True) -> bytes:
        """Return an id above the known ids of a stream."""
        return b"%d-%d" % self._id_above(self.stream_ids(key)[-1])

    def _id_above(self, top: StreamId) -> StreamId:
        ms, sequence = top
        return self.pick(((ms + 1, 0), (ms + 1, 0), (ms, sequence + 1), (ms + 2, 5)))

    def stream_id(self, key: bytes) -> bytes:
        """Choose an id that a stream has or had, preferably a recent id."""
        ids = self.stream_ids(key)
        ms, sequence = self.pick(ids[-self.pick(self.recent_ids) :])
        if self.wants_boundary():
            return self.choose(
                (
                    b"0",
                    b"0-1",
                    b"%d" % ms,
                    b"%d-%d" % (ms, sequence + 1),
                    b"%d" % (ms + 100),
                    b"%d-%s" % (ms, UINT64_MAX),
                    b"%s-%s" % (UINT64_MAX, UINT64_MAX),
                )
            )
        return b"%d-%d" % (ms, sequence)
