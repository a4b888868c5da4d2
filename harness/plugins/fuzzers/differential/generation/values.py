"""The keys and values of one round. The pools are small, so that commands meet the same data."""

import random
from collections import defaultdict
from collections.abc import Sequence
from typing import Final

from harness.plugins.fuzzers.differential.generation.scope import Scope
from harness.plugins.fuzzers.generation.values import (
    INT64_MAX,
    INT64_MIN,
    VALUE_CLASSES,
    StreamId,
    Values,
    pick,
)

# An AOF rewrite splits a value after 64 elements, and a sorted set leaves its listpack after 128.
_SIZES: Final = (1, 2, 3, 3, 4, 5, 5, 6, 8, 8, 12, 20, 65, 140)
_LARGE_SIZES: Final = (4096, 8200, 16384, 33000)  # beyond list nodes and I/O buffers
# Only seed data is added to the keys of these kinds. `lex`: lexical ranges are unspecified unless
# all scores are equal. `short`: LCS takes quadratic time. `weight`: SORT's patterns match them.
RESERVED_KINDS: Final = {"sorted-set": "lex", "string": "short", "list": "weight", "set": "weight"}
_HOUR_MS: Final = 3_600_000
# Arithmetic fails at these values, whereas most other boundary values only change an encoding.
_LIMITS: Final = (b"0", INT64_MAX, INT64_MIN)


class RoundValues(Values):
    """Chooses keys and values from pools that are random for each round.

    Attributes:
        kinds: The kinds of data in the round, such as `list` or `number`.
        keys: The keys by kind of data, including the reserved kinds.
        sizes: The numbers of elements that seed data may have.
        now_ms: The server's Unix time.
    """

    def __init__(self, rng: random.Random, scope: Scope, kinds: Sequence[str]) -> None:
        self.rng = rng
        self.prefix = scope.prefix
        self.kinds = kinds
        self.now_ms = 0
        self._is_dense = scope.dense
        has_databases = scope.owned and not scope.cluster and rng.random() < 0.35
        self.databases = scope.databases if has_databases else 1
        self.short_ttls = scope.short_ttls and rng.random() < 0.4
        # With many keys, fewer later writes overwrite a wrong result before the next comparison.
        is_wide = len(kinds) == 1 and rng.random() < 0.6
        self.sizes = _SIZES[:5] if is_wide else _SIZES[:10] if scope.dense else _SIZES
        counts = {kind: 12 if is_wide else rng.choice((1, 2, 2, 3, 3, 4)) for kind in kinds}
        counts |= {RESERVED_KINDS[kind]: 2 for kind in kinds if kind in RESERVED_KINDS}
        self.keys = {
            kind: [b"%s%s%d" % (scope.prefix, kind.encode(), i) for i in range(count)]
            for kind, count in counts.items()
        }
        self.members, self.strings = self._sample_strings(), self._sample_strings()
        if rng.random() < 0.08:
            size = rng.choice(_LARGE_SIZES)
            self.strings.append(rng.choice((b"y" * size, rng.randbytes(size // 2).hex().encode())))
        self.boundary_share = rng.choice((0.1, 0.3, 0.5) if scope.dense else (0.0, 0.03, 0.1, 0.3))
        self.recent_ids = rng.choice(((1, 1, 1, 2, 0), (1, 3, 6, 12, 0)))
        self._other_kind_share = rng.choice((0.0, 0.0, 0.03, 0.2))
        self._top_ids: dict[bytes, StreamId] = {}
        self._stream_ids: dict[bytes, list[StreamId]] = defaultdict(lambda: [(0, 0)])

    def _sample_strings(self) -> list[bytes]:
        rng = self.rng
        classes = rng.sample(VALUE_CLASSES, rng.choice((1, 1, 2, 3)))
        return [rng.choice(rng.choice(classes)) for _ in range(rng.choice((3, 6, 12)))]

    def choose(self, usual: Sequence[bytes], boundary: Sequence[bytes] = ()) -> bytes:
        if self._is_dense and boundary and self.rng.random() < 0.5:
            boundary = [each for each in _LIMITS if each in boundary] or boundary
        return super().choose(usual, boundary)

    def key(self, name: str, kind: str, call: Sequence[object], *, is_destination: bool) -> bytes:
        rng = self.rng
        if name == "LCS":
            kind = "short"
        elif kind == "sorted-set" and ("LEX" in name or b"BYLEX" in call) and not is_destination:
            kind = "lex"
        elif rng.random() < self._other_kind_share:
            kind = pick(rng, self.kinds)
        elif name == "SORT" and is_destination and "list" in self.keys:
            kind = "list"
        elif name.startswith(("ZUNION", "ZINTER", "ZDIFF")) and "set" in self.keys:
            kind = kind if is_destination else pick(rng, (kind, "set"))
        return pick(rng, self.keys[kind])

    def usual_expiry(self, unit_ms: int, *, absolute: bool) -> bytes:
        share = self.rng.random()
        if share < 0.1:
            ttl_ms = -_HOUR_MS
        elif share < 0.5 and self.short_ttls and unit_ms == 1:
            ttl_ms = pick(self.rng, (1, 1, 2, 5, 20))
        else:
            ttl_ms = pick(self.rng, (2, 3, 24, 1000)) * _HOUR_MS
        return b"%d" % ((ttl_ms + self.now_ms * absolute) // unit_ms)

    def stream_ids(self, key: bytes) -> Sequence[StreamId]:
        return self._stream_ids[key]

    def new_stream_id(self, key: bytes, *, is_entry: bool = True) -> bytes:
        new = self._id_above(self._top_ids.get(key, (0, 0)))
        self.add_stream_id(key, new, is_entry=is_entry)
        return b"%d-%d" % new

    def add_stream_id(self, key: bytes, new: StreamId, *, is_entry: bool = True) -> None:
        """Record an id that later ids must exceed, unless it leaves no room for them."""
        if max(new) < 2**63:
            self._top_ids[key] = max(new, self._top_ids.get(key, new))
            if is_entry and new > self._stream_ids[key][-1]:
                self._stream_ids[key].append(new)
