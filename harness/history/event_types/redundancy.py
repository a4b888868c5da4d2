"""What a run with a requested failover observed about the provider's replacement of replicas."""

from typing import ClassVar, NamedTuple

import msgspec


class ReplicaCensus(NamedTuple):
    """The result of one poll of the replicas.

    Attributes:
        counts: By shard, the number of replicas that follow the primary, reachable or not.
        absent: The nodes that are neither a primary nor a replica that follows it.
    """

    counts: dict[str, int]
    absent: list[str]


class DegradedPeriod(msgspec.Struct, frozen=True, kw_only=True):
    """Successive polls in which a shard had fewer replicas than at the start. Times are in ns.

    Attributes:
        intact: When the preceding poll began.
        since, until: The interval that these polls prove.
        restored: When the next poll ended; None if the run stopped waiting first.
    """

    intact: int
    since: int
    until: int
    restored: int | None = None


class RedundancySeen(msgspec.Struct, frozen=True, kw_only=True):
    """The run stopped waiting for replicas.

    Attributes:
        replicas: The number of replicas before the first request; 0 if none was reported.
        missing: How many of those were still missing.
        periods: The longest period that ended, and the period that had not ended.
        absent: The nodes that the final checks leave out.
    """

    NAME: ClassVar[str] = "redundancy"
    replicas: int
    missing: int = 0
    periods: list[DegradedPeriod] = []
    absent: list[str] = []
