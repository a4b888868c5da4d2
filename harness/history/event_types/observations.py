"""Events that state what a run could and could not observe."""

from typing import ClassVar, Final, Literal

import msgspec

# The kinds of observation. They are stored, and the definitions of checks list them.
OPERATIONS: Final = "operations"  # the clients' requests and their replies
CONNECTION_ATTEMPTS: Final = "connection-attempts"  # including the refused ones
CLIENT_ACTIVITY: Final = "client-activity"  # an application's errors, retries and subscriptions
REPLICAS: Final = "replicas"  # the existence and the data of every replica
UNREACHABLE_REPLICAS: Final = "unreachable-replicas"  # those that a service does not expose
FOLLOWER_READS: Final = "follower-reads"  # reads at a node that does not promise to serve them
OTHER_CLIENTS: Final = "other-clients"  # whether anything wrote around an application's recorder
MONITORS: Final = "monitors"  # the processes that decide failovers
RECOVERY: Final = "recovery"  # whether the database serves again after healing
FAULT_EFFECTS: Final = "fault-effects"  # whether a fault reached all that it was aimed at
LOGS: Final = "logs"
TIMING: Final = "timing"  # when things happened
ACCESS: Final = "access"  # the harness's own route to the servers, such as a port-forward
OBSERVATIONS: Final = frozenset(
    {
        OPERATIONS,
        CONNECTION_ATTEMPTS,
        CLIENT_ACTIVITY,
        REPLICAS,
        UNREACHABLE_REPLICAS,
        FOLLOWER_READS,
        OTHER_CLIENTS,
        MONITORS,
        RECOVERY,
        FAULT_EFFECTS,
        LOGS,
        TIMING,
        ACCESS,
    }
)
LOGIN: Final = "login"  # `BlindSpot.where` if access failed because a login was refused
# Follows the node in `BlindSpot.where` if the missing attempts are those on half-open connections.
HALF_OPEN: Final = "/half-open"
# Begins `BlindSpot.what` if that login was an application's or a driver's. The text is stored.
PROGRAM_LOGIN_REFUSED: Final = "a server refused the program's login"


class BlindSpot(msgspec.Struct, frozen=True, kw_only=True):
    """Something that the run dropped, skipped or could not see.

    Attributes:
        observation: The kind of observation that is incomplete, such as `logs`.
        what: A clause for the user that says what was missed and, if possible, what to do.
        where: The node, process, link or file; empty for the whole system.
        since: The start of the interval, in ns; None for the start of the run.
        until: The end of the interval, in ns; None for the end of the run.
    """

    NAME: ClassVar[str] = "blind-spot"
    observation: str
    what: str
    where: str = ""
    since: int | None = None
    until: int | None = None


class Stall(msgspec.Struct, frozen=True, array_like=True):
    """An interval, in ns, in which the harness was due to run but did not."""

    since: int
    until: int


class StallsSeen(msgspec.Struct, frozen=True, kw_only=True):
    """The harness's own scheduling delays. Every run in real time has at least one such event."""

    NAME: ClassVar[str] = "stalls"
    stalls: list[Stall] = []


class LongComputation(msgspec.Struct, frozen=True, kw_only=True):
    """The simulator charged a real server for an interval, in ns, in which the server never waited.

    The length of the interval is an estimate, because the simulator cannot measure computation.
    """

    NAME: ClassVar[str] = "long-computation"
    process: str
    since: int
    until: int


class CallsInterrupted(msgspec.Struct, frozen=True, kw_only=True):
    """The seccomp supervisor may have made a system call of a server fail with EINTR.

    Attributes:
        signals: The numbers of the signals that the server handles without SA_RESTART.
    """

    NAME: ClassVar[str] = "calls-interrupted"
    process: str
    signals: list[int]


Service = Literal["leader", "reads", "writes"]


class ServiceExamined(msgspec.Struct, frozen=True, kw_only=True):
    """After healing, the run waited for a single leader, for reads or for writes.

    Attributes:
        since: When the first attempt began, in ns. The event has the time of the last attempt.
        problems: What still failed after the recovery deadline, such as a node's last error.
    """

    NAME: ClassVar[str] = "examined"
    service: Service
    since: int
    problems: list[str] = []
