"""The reads that a separate reader sends to replicas while a workload's clients use the primary.

They are stored as events instead of operations. Checks, counts and plans of the clients' operations
therefore never include a read that may be stale.
"""

from typing import ClassVar

import msgspec


class SampledRead(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A read of one register at one node.

    Attributes:
        sent: When the read was invoked, in ns.
        replied: When it completed, in ns.
        value: The result; None if the key does not exist or the read failed.
        role: The role that the node reported, if any.
        error: Why the read failed; see `Op.error`.
        final: The read belongs to the comparison of all nodes after healing.
    """

    key: int
    node: str
    sent: int
    replied: int
    value: int | None = None
    role: str | None = None
    error: str | None = None
    final: bool = False


class ReplicasSampled(msgspec.Struct, frozen=True, kw_only=True):
    """A batch of sampled reads, in order of completion."""

    NAME: ClassVar[str] = "replica-samples"
    reads: list[SampledRead]
