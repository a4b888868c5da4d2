"""Events of runs whose operations come from an application or a driver; see `events`.

They include the confirmation of counterexamples by a replay on a fault-free server.
"""

from __future__ import annotations

from typing import Any, ClassVar, Final, Literal

import msgspec

VERIFIED: Final = "verified"


class Verified(msgspec.Struct, frozen=True, kw_only=True):
    """The operations of a large recording that the streaming check found correct.

    The history keeps only a sample of them, whose completions have `how=VERIFIED`.

    Attributes:
        commands: The number of verified operations, including the sample.
        writes: How many of them were writes.
        keys: The number of verified keys that were written.
        observed: Whether a verified reply returned data that the application had written.
        omitted: The number of operations that the history lacks, by kind of operation.
        stride: The sample has about one of this many operations.
    """

    commands: int = 0
    writes: int = 0
    keys: int = 0
    observed: bool = False
    omitted: dict[str, int] = {}
    stride: int = 1


class TrafficSeen(msgspec.Struct, frozen=True, kw_only=True):
    """What other programs said to the servers, as it was recorded.

    `connections`, `commands`: how many. `idle`: how many of these connections never wrote. `asked`:
    how often the commands came that name no keys, the most frequent ones. `written`: how many keys
    had acknowledged writes. `unknown`: how many keys were changed by what the model can't follow,
    by command. `lost`: how many connections could not be followed to their end, by the reason; the
    history has no operations after the first of them was lost. `whole`: the history has all that
    was said.
    `scripts`: the texts of scripts, which operations name by their SHA-1. `empty`: no key had a
    value before, as on servers that were started for the run. `before`: on others, by database,
    which of the keys that were used had one, in Latin-1; None where that is not known.
    `verified`: the operations that were checked while streaming; None if the history has all.
    """

    NAME: ClassVar[str] = "traffic"
    connections: int = 0
    commands: int = 0
    idle: int = 0
    asked: dict[str, int] = {}
    written: int = 0
    unknown: dict[str, int] = {}
    lost: dict[str, int] = {}
    scripts: dict[str, str] = {}
    empty: bool = False
    before: dict[str, list[str]] | None = None
    whole: bool = True
    verified: Verified | None = None


class OthersSeen(msgspec.Struct, frozen=True, kw_only=True):
    """What reached the servers round the recorder, by programs that use other addresses.

    `written`: by node, how often which commands that write were executed and not recorded.
    `of_scripts`: those of them that recorded scripts may have executed, too. `writers`, `readers`:
    connections of such programs, each with its address and what it was seen to send; readers sent
    nothing that writes. `untold`: why it is not known what others wrote."""

    NAME: ClassVar[str] = "others"
    written: dict[str, dict[str, int]] = {}
    of_scripts: list[str] = []
    writers: list[str] = []
    readers: list[str] = []
    untold: str | None = None


class ApplicationEnded(msgspec.Struct, frozen=True, kw_only=True):
    """The application whose commands were the workload has ended, `seconds` after it began.

    `runs`: how often it ended by itself; `failed`: how often of these with another exit code than
    0. `code`: the exit code of the first time that it failed, or 0; None if it never ended by
    itself. `stopped`: the harness has ended it, when the time was over. `output`: the last lines
    that it printed, when it first failed or at last."""

    NAME: ClassVar[str] = "application"
    code: int | None = None
    runs: int = 0
    failed: int = 0
    stopped: bool = False
    seconds: float = 0.0
    output: list[str] = []


class DriverCall(msgspec.Struct, frozen=True, array_like=True):
    """A call of a driver. `caller`: makes one after the other. `called`, `returned`: in ns; None if
    it never returned. `command`: its words. `value`: what the driver returned, or `error`."""

    caller: int
    called: int
    command: list[str]
    returned: int | None = None
    value: Any = None
    error: str | None = None


class DriverCalled(msgspec.Struct, frozen=True, kw_only=True):
    """Some calls of the driver whose commands were the workload."""

    NAME: ClassVar[str] = "calls"
    calls: list[DriverCall] = []


Outcome = Literal["confirmed", "model-defect", "inconclusive"]


class ReplayedReply(msgspec.Struct, frozen=True):
    """The reply of a fault-free server to a recorded operation.

    Attributes:
        index: The index of the operation's invocation in the history.
        outcome: `confirmed` if the server agrees with the model against the recording, and
            `model-defect` if it agrees with the recording against the model.
        reply: The server's reply, in the form that histories have.
    """

    index: int
    outcome: Outcome
    reply: Any = None


class Replayed(msgspec.Struct, frozen=True, kw_only=True):
    """Counterexamples were replayed on a fault-free server.

    Attributes:
        operations: The number of operations that were sent to the server.
        replies: The replies to the counterexamples, and to operations that show a model defect.
        skipped: Why the replay was impossible or ended early.
    """

    NAME: ClassVar[str] = "replayed"
    operations: int = 0
    replies: list[ReplayedReply] = []
    skipped: str | None = None
