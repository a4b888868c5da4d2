"""The environment of a node: addresses, the object store, resource usage."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from harness.host import Address
from targets.memorydb_py.log.interface import FIRST
from targets.memorydb_py.slots.ownership import EVERY_SLOT, Range
from targets.memorydb_py.snapshots.objects import ObjectStore


@dataclass(frozen=True)
class Usage:
    """The resource usage of a process: bytes of memory, now and at its peak, and CPU seconds."""

    process_id: int = 0
    memory: int = 0
    memory_peak: int = 0
    user_s: float = 0.0
    system_s: float = 0.0


@dataclass(frozen=True, kw_only=True)
class NodeContext:
    """What a process provides to its node. `nodes`: the addresses of the shard's nodes, as clients
    reach them. `shard`: the name of the shard, and of its log. `slots`: those that the shard owns
    when its log begins. `objects`: the store of snapshots, or None. `usage`: returns the resource
    usage of the process, by default zeros. `checks_replies`: whether each reply is checked to wait
    for what it shows, which takes time, see `execution`. `users`: a user file's text, see
    `access`. `has_sockets`: its clients come by plain sockets of the system, which a native front
    can take over. `read_users`: returns that text again for ACL LOAD, or raises OSError.
    `is_exposed`: other machines reach the node, so its default user must need a password."""

    nodes: Mapping[str, Address]
    shard: str = FIRST
    slots: Sequence[Range] = EVERY_SLOT
    objects: ObjectStore | None = None
    usage: Callable[[], Usage] = Usage
    checks_replies: bool = False
    users: bytes = b""
    has_sockets: bool = False
    read_users: Callable[[], bytes] | None = None
    is_exposed: bool = False
