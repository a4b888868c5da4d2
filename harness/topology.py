"""The topology of a target: its shards, each with its slots, its nodes and its primary.

A key belongs to one of 16384 slots, as in Redis Cluster, and each slot to one shard. A target
without slots has one shard with all of them.
"""

import itertools
from binascii import crc_hqx
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

SLOTS = 16384
EVERY_SLOT = ((0, SLOTS - 1),)


def split_slots(count: int) -> list[tuple[int, int]]:
    """Split all slots evenly into `count` inclusive ranges (first, last)."""
    ends = [SLOTS * i // count for i in range(count + 1)]
    return [(first, last - 1) for first, last in itertools.pairwise(ends)]


def slot_of(key: str | bytes) -> int:
    """Return the hash slot of a key, from its hash tag `{...}` if it has one."""
    data = key.encode("latin-1") if isinstance(key, str) else key
    tag, closed, _ = data.partition(b"{")[2].partition(b"}")
    # `crc_hqx` with an initial value of 0 is CRC16-XMODEM, the checksum of Redis Cluster.
    return crc_hqx(tag if tag and closed else data, 0) % SLOTS


@dataclass(frozen=True, kw_only=True)
class Shard:
    """A primary and its replicas, which serve a set of slots.

    Attributes:
        slots: Inclusive ranges (first, last).
        primary: One of `nodes`, or None if unknown.
        rival: A second node that claims to be the primary (split brain).
        server: Where names can move between servers, a label of the latest primary. A failover
            changes the label; a restart, or another name for the same server, does not.
        anonymous: The servers report too little to show a failover behind one name.
        aliases: The other nodes whose names lead to the primary, as a reader endpoint may.
        own_names: Where names can move, the nodes whose names are known to belong to one server.
    """

    name: str = "s1"
    slots: Sequence[tuple[int, int]] = EVERY_SLOT
    nodes: Sequence[str]
    primary: str | None
    rival: str | None = None
    server: str = ""
    anonymous: bool = False
    aliases: tuple[str, ...] = ()
    own_names: tuple[str, ...] = ()

    @property
    def primary_id(self) -> str | None:
        """A value that differs after a failover; None while the primary is unknown."""
        return None if self.primary is None else self.server or self.primary

    @property
    def replicas(self) -> list[str]:
        """The nodes that are not the primary."""
        return [node for node in self.nodes if node != self.primary and node not in self.aliases]

    def serves(self, slot: int) -> bool:
        """Return whether a slot belongs to this shard."""
        return any(first <= slot <= last for first, last in self.slots)

    def key_with_prefix(self, prefix: str) -> str:
        """Return a key that belongs to this shard, which must have slots."""
        return next(k for n in itertools.count() if self.serves(slot_of(k := f"{prefix}{n}")))


@dataclass(frozen=True)
class Topology:
    """The current shards of a target, as far as the harness knows them."""

    shards: Sequence[Shard]

    def of_keys(self, keys: Iterable[str]) -> Shard | None:
        """Return the shard that serves all the keys, or None if there is no such shard.

        Without keys, return the only shard, or None if there are several.
        """
        only = self.shards[0] if len(self.shards) == 1 else None
        if only is not None and tuple(only.slots) == EVERY_SLOT:
            return only
        slots = sorted({slot_of(key) for key in keys})
        if not slots:
            return only
        found = [shard for shard in self.shards if all(map(shard.serves, slots))]
        return found[0] if found else None

    def of_node(self, node: str) -> Shard | None:
        """Return the shard that contains a node, or None."""
        return next((shard for shard in self.shards if node in shard.nodes), None)

    def shard_named(self, name: str) -> Shard | None:
        """Return the shard with the given name, or None."""
        return next((shard for shard in self.shards if shard.name == name), None)

    @property
    def primaries(self) -> list[str]:
        """The primary of each shard whose primary is known."""
        return [shard.primary for shard in self.shards if shard.primary is not None]

    def is_primary(self, node: str) -> bool:
        """Return whether a node is the primary of its shard."""
        return node in self.primaries

    def with_primary(self, node: str) -> Topology:
        """Return a copy in which `node` is the primary of its shard.

        Any other shard without a known primary gets its first node as the primary.
        """
        return Topology(
            tuple(
                replace(
                    shard,
                    primary=node if node in shard.nodes else shard.primary or shard.nodes[0],
                )
                for shard in self.shards
            )
        )
