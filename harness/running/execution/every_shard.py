"""Spreads a workload that writes one key at a time over all shards.

Only the user's command knows which shard a requested failover affects, and a provider allows few
requests. Every shard must therefore receive writes at all times.
"""

from collections.abc import Callable, Sequence
from typing import Final

from msgspec.structs import replace

from harness.generators import Context, Generator, Step
from harness.history.operations import Op
from harness.history.values.keyed_values import key_of, payload_of
from harness.topology import Topology

WORKLOADS: Final = ("set", "replica-reads")  # their generators ignore replies
CANDIDATES_PER_SHARD: Final = 20  # a hash tag in --key-prefix puts all keys in one shard


class EveryShard:
    """Replaces each key of a generator by a group of keys, one in each shard.

    Args:
        keys_of: Returns the names of the keys that an operation uses.
        groups: The key numbers chosen so far for each original key. All successors share the list.
    """

    def __init__(
        self,
        inner: Generator,
        topology: Topology,
        keys_of: Callable[[Op], Sequence[str]],
        groups: list[list[int]] | None = None,
    ) -> None:
        self._inner, self._topology, self._keys_of = inner, topology, keys_of
        self._groups = [] if groups is None else groups

    def next(self, ctx: Context, /) -> Step:
        if (step := self._inner.next(ctx)) is None:
            return None
        op, inner = step
        if isinstance(op, Op):
            while len(self._groups) <= key_of(op):
                self._groups.append(self._next_group(op))
            group, element = self._groups[key_of(op)], payload_of(op)
            # A membership test must use the key to which its element was added.
            key = group[element % len(group)] if isinstance(element, int) else ctx.rng.choice(group)
            op.value = [key, element]
        return op, EveryShard(inner, self._topology, self._keys_of, self._groups)

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return self

    def _next_group(self, op: Op) -> list[int]:
        """Return each shard's lowest key number after the previous group, in ascending order."""
        first = self._groups[-1][-1] + 1 if self._groups else 0
        by_shard: dict[str, int] = {}
        for key in range(first, first + CANDIDATES_PER_SHARD * len(self._topology.shards)):
            if shard := self._topology.of_keys(self._keys_of(replace(op, value=[key, None]))):
                by_shard.setdefault(shard.name, key)
        return list(by_shard.values()) or [first]
