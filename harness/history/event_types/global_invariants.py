"""The events in which a simulated target reports what its observer of global invariants found."""

from typing import ClassVar

import msgspec


class ClockAssumption(msgspec.Struct, frozen=True, kw_only=True):
    """The clocks of some nodes drift by at most `max_drift_ppm` parts per million."""

    nodes: list[str]
    max_drift_ppm: int


class GlobalViolation(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A state of the servers that breaks a global invariant.

    Attributes:
        rule: The target's id of the invariant.
        process: The process at which the violation was observed.
        time: When the state occurred, in ns.
        what: A sentence that describes the state.
        clocks: The assumption about clocks on which the rule rests, if there is one.
        primaries: If the process changed its view, the primary that it named before and after.
    """

    rule: str
    process: str
    time: int
    what: str
    clocks: ClockAssumption | None = None
    primaries: tuple[str, ...] = ()


class InvariantsObserved(msgspec.Struct, frozen=True, kw_only=True):
    """How often each global invariant was evaluated, and the violations in the order of time."""

    NAME: ClassVar[str] = "invariants-observed"
    evaluations: dict[str, int]
    violations: list[GlobalViolation] = []


class ReplicaState(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A node's last reply to INFO before another node was promoted.

    Attributes:
        history: A prefix of its replication id.
        ahead_ms: For how long before the promotion was seen it had more data than the new primary.
    """

    node: str
    role: str
    history: str
    offset: int
    priority: int
    ahead_ms: int | None = None


class PromotionSeen(msgspec.Struct, frozen=True, kw_only=True):
    """A replica that reported the role primary.

    Attributes:
        promoted: The state in which it took over.
        others: The other nodes with its replication history.
        followed: The primary of that history, if one was seen at or below the promoted offset.
        complete_until: When that was last seen, in ns. The replica had all earlier writes.
    """

    time: int
    promoted: ReplicaState
    others: list[ReplicaState]
    followed: str | None = None
    complete_until: int = 0


class ConfigurationSeen(msgspec.Struct, frozen=True, kw_only=True):
    """The primary that a cluster node or a Sentinel has newly reported for a slot or a group.

    Attributes:
        since: When the observer was last asked before, in ns.
    """

    since: int
    time: int
    observer: str
    subject: str
    primary: str
    epoch: int


class VoteSeen(msgspec.Struct, frozen=True, kw_only=True):
    """A vote that a process has logged."""

    voter: str
    candidate: str
    epoch: int


class ReplicationObserved(msgspec.Struct, frozen=True, kw_only=True):
    """The changes of roles and configurations of simulated real servers, in the order of time.

    A long run has several of these events.
    """

    NAME: ClassVar[str] = "replication-observed"
    promotions: list[PromotionSeen] = []
    configurations: list[ConfigurationSeen] = []
    votes: list[VoteSeen] = []
