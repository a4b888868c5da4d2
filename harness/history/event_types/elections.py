"""What an automatic failover needs, and the event that records a wait for a failover."""

from typing import ClassVar, Literal

import msgspec

# Why no failover was required. With `unconfirmed`, not even the primary's failure was certain.
Excuse = Literal[
    "no-replica", "no-candidate", "no-majority", "cooldown", "no-process", "unconfirmed"
]


class FailoverTiming(msgspec.Struct, frozen=True, kw_only=True):
    """The times that a database's settings allow for an automatic failover.

    Attributes:
        expected_ms: The usual time from the primary's failure to its replacement.
        retry_ms: The time from a failed attempt to the next attempt.
        cooldown_ms: How long a monitor stays passive after a pause or a change of its clock.
    """

    expected_ms: int
    retry_ms: int
    cooldown_ms: int = 0


class FailoverPolicy(msgspec.Struct, frozen=True, kw_only=True):
    """How a shard replaces its primary.

    Attributes:
        monitors: The processes of which a majority must agree.
        candidates: The replicas that are in sync, if a replica can get data only from the primary.
            None if any running replica can take over.
        standing: The replicas that request votes. They count as candidates, even if not in sync.
    """

    timing: FailoverTiming
    monitors: tuple[str, ...]
    candidates: tuple[str, ...] | None = None
    standing: tuple[str, ...] = ()


class FailoverStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The monitors' own report on a primary that may be down.

    Attributes:
        is_due: They consider the primary down, and reach a majority of monitors and a replica.
        reason: A clause that quotes why they do not replace the primary.
        is_permanent: The reason lies in the configuration, so a retry cannot succeed.
    """

    is_due: bool = False
    reason: str = ""
    is_permanent: bool = False


class FailoverAwaited(msgspec.Struct, frozen=True, kw_only=True):
    """A primary was down and not replaced.

    Attributes:
        since, until: The interval, in ns.
        status: The monitors' last report in the interval.
        excused: Why no failover was required; None if a majority of monitors reached a replica.
    """

    NAME: ClassVar[str] = "failover-awaited"
    primary: str
    since: int
    until: int
    timing: FailoverTiming
    status: FailoverStatus = FailoverStatus()
    excused: Excuse | None = None


class Obstacle(msgspec.Struct, frozen=True, kw_only=True):
    """A condition of the servers that keeps them from replacing a primary.

    Attributes:
        condition: The condition's id.
        text: A clause in the past tense, with the setting behind the condition.
        remedy: An instruction that removes the condition; empty for a short timeout.
        options: The target options that carry out the remedy, if any do.
        is_timeout: Every failover waits for this condition to pass.
        safe_steps: A clause on how to apply the remedy to servers that hold data.
    """

    condition: str
    text: str
    remedy: str
    options: dict[str, str] = {}
    is_timeout: bool = False
    safe_steps: str = ""


class FailoverBlocked(msgspec.Struct, frozen=True, kw_only=True):
    """The servers' replies showed what kept them from replacing a primary that was down.

    Attributes:
        since, until: The interval, in ns.
        has_stale_replica: A replica may have lacked writes that the primary had acknowledged.
    """

    NAME: ClassVar[str] = "failover-blocked"
    primary: str
    since: int
    until: int
    obstacles: tuple[Obstacle, ...]
    has_stale_replica: bool = False
