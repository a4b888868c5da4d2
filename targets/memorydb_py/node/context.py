"""The environment of a node: addresses, the object store, resource usage."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from harness.host import Address
from targets.memorydb_py.log.interface import FIRST_SHARD
from targets.memorydb_py.slots.ownership import EVERY_SLOT, Range
from targets.memorydb_py.snapshots.object_store import ObjectStore


@dataclass(frozen=True)
class ResourceUsage:
    """The resource usage of a process: bytes of memory, now and at its peak, and CPU seconds."""

    process_id: int = 0
    memory: int = 0
    memory_peak: int = 0
    user_s: float = 0.0
    system_s: float = 0.0


@dataclass(frozen=True, kw_only=True)
class NodeContext:
    """What a process provides to its node.

    Attributes:
        nodes: The client addresses of the shard's nodes.
        shard: The name of the shard and of its log.
        slots: The slots that the shard owns when its log is empty.
        objects: The snapshot store, or None.
        usage: Returns the process's resource usage; zeros by default.
        checks_replies: Whether to run the slow invariant check `execution.check_no_dirty_read`.
        users: The text of the ACL file; see `access`.
        has_sockets: Whether clients use plain OS sockets, which the native fast path requires.
        read_users: Rereads the ACL file for ACL LOAD, or raises OSError.
        is_exposed: Whether other machines can reach the node. If so, the default user must have a
            password.
    """

    nodes: Mapping[str, Address]
    shard: str = FIRST_SHARD
    slots: Sequence[Range] = EVERY_SLOT
    objects: ObjectStore | None = None
    usage: Callable[[], ResourceUsage] = ResourceUsage
    checks_replies: bool = False
    users: bytes = b""
    has_sockets: bool = False
    read_users: Callable[[], bytes] | None = None
    is_exposed: bool = False
