"""History events of runs whose operations come from an application or a client library.

These events also report the replay of counterexamples on a fault-free server. The module `events`
defines the other events.
"""

from collections.abc import Sequence
from typing import Any, ClassVar, Final, Literal, override

import msgspec

from harness.history.event_types.epochs import Epoch
from harness.history.event_types.plugin_events import ClientReport, PluginEvent
from harness.plugins.applications.history.wait_outcomes import WaitOutcomes
from harness.wording.sentences import format_count, format_duration_ms

VERIFIED: Final = "verified"
# The `how` of an unanswered command whose connection the server closed. The command cannot take
# effect after its completion.
SERVER_CLOSED: Final = "closed"
MAX_LISTED_NAMES: Final = 3  # commands or connections in a message; the evidence has more


class Verified(msgspec.Struct, frozen=True, kw_only=True):
    """A summary of the recorded operations that were verified while reading the recording.

    For a large recording, the history keeps only a sample of these operations, whose completions
    have `how=VERIFIED`.

    Attributes:
        commands: The number of verified operations, including the sample.
        writes: The number of verified writes.
        keys: The number of verified keys that were written.
        observed: Whether a verified reply returned data that the application had written.
        omitted: The number of operations that the history lacks, by kind of operation.
        stride: About one in `stride` operations is in the sample.
        omitted_final_reads: How many of the omitted reads the harness sent after the run.
        omitted_polls: How many of the omitted writes returned nil.
    """

    commands: int = 0
    writes: int = 0
    keys: int = 0
    observed: bool = False
    omitted: dict[str, int] = {}
    stride: int = 1
    omitted_final_reads: int = 0
    omitted_polls: int | None = None


class TrafficSeen(ClientReport, frozen=True, kw_only=True):
    """A summary of the recorded traffic from applications to the servers.

    Attributes:
        connections: The number of connections.
        commands: The number of commands.
        idle: The number of connections that never wrote.
        asked: The counts of the most frequent commands without keys.
        written: The number of keys with acknowledged writes.
        unknown: By command, the number of keys changed in ways that the checker's model of Redis
            does not support.
        lost: By reason, the number of connections that were not recorded to their end. The history
            has no operations after the first such loss.
        scripts: The source of each script, by SHA-1.
        empty: The database was initially empty.
        before: By database, the accessed keys that already existed, in Latin-1; None if unknown.
        whole: The history covers all traffic.
        verified: A summary of the operations that were verified while reading the recording, of
            which the history keeps only a sample; None if the history has all operations.
        waits: The outcomes of the WAITs after the writes; None unless --write-concern applies.
        verified_patterns: The patterns of --may-lose and --must-keep that match a key of the
            operations in `verified`.
        unmodelled_reads: The commands that the server flags as read-only and the model lacks. The
            history omits them, except in the traces of scripts.
        epochs: The epochs to which the positions of writes refer.
        unmeasured: Why the positions of writes could not be measured, if they could not.
    """

    NAME: ClassVar[str] = "traffic"
    accounts_for_missing_keys: ClassVar[bool] = True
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
    waits: WaitOutcomes | None = None
    verified_patterns: list[str] = []
    unmodelled_reads: list[str] = []
    epochs: list[Epoch] | None = None
    unmeasured: str | None = None

    @override
    def describe(self) -> str:
        return (
            f"recorded {format_count(self.commands, 'command')} on "
            f"{format_count(self.connections, 'connection')}"
        )

    @override
    def omitted_operations(self) -> dict[str, int]:
        return self.verified.omitted if self.verified else {}

    @override
    def omitted_final_reads(self) -> int:
        return self.verified.omitted_final_reads if self.verified else 0


class UnrecordedTrafficSeen(ClientReport, frozen=True, kw_only=True):
    """Traffic from programs that bypassed the recorder by using other addresses.

    Attributes:
        written: The counts of unrecorded write commands, by node and command.
        of_scripts: The commands in `written` that recorded scripts may also have executed.
        writers: The address and observed commands of each unrecorded connection that wrote.
        readers: The address and observed commands of each unrecorded connection that only read.
        untold: Why unrecorded writes could not be determined.
    """

    NAME: ClassVar[str] = "others"
    written: dict[str, dict[str, int]] = {}
    of_scripts: list[str] = []
    writers: list[str] = []
    readers: list[str] = []
    untold: str | None = None

    @override
    def describe(self) -> str:
        if self.untold is None and not self.written:
            return "no other program wrote to the servers"
        return "other programs may have written to the servers"

    @override
    def unrecorded_writes(self) -> str:
        for node, counts in self.written.items():
            commands = sorted(counts, key=lambda name: -counts[name])
            what = truncated_list(
                [
                    f"{'up to ' if n in self.of_scripts else ''}{counts[n]} {n.upper()}"
                    for n in commands
                ]
            )
            who = f" from {truncated_list(self.writers)}" if self.writers else ""
            return f"programs that bypassed the recording proxy also wrote to {node}: {what}{who}"
        return (
            "programs that bypassed the recording proxy may have written to the servers, because "
            f"{self.untold}"
            if self.untold
            else ""
        )


def truncated_list(texts: list[str]) -> str:
    return ", ".join(texts[:MAX_LISTED_NAMES]) + (
        f" and {len(texts) - MAX_LISTED_NAMES} more" if texts[MAX_LISTED_NAMES:] else ""
    )


# Begins the `Doubt` of a run whose application made no write.
NO_WRITES_PREFIX: Final = "the application sent "


class ApplicationEnded(ClientReport, frozen=True, kw_only=True):
    """The application that generated the workload has finished.

    Attributes:
        code: The exit code of its first failure, or 0; None if it never exited.
        runs: The number of times that it exited.
        failed: The number of non-zero exits.
        stopped: The harness terminated it at the time limit.
        seconds: The time since it started.
        output: The last lines that it printed before its first failure, or else before the end.
        longest_s: The duration of its longest finished run.
        unfinished_s: How long the run that the harness terminated had lasted.
    """

    NAME: ClassVar[str] = "application"
    ends_attempts: ClassVar[bool] = True
    code: int | None = None
    runs: int = 0
    failed: int = 0
    stopped: bool = False
    seconds: float = 0.0
    output: list[str] = []
    longest_s: float = 0.0
    unfinished_s: float = 0.0

    @override
    def describe(self) -> str:
        how = "was still running" if self.code is None else f"exited with code {self.code}"
        return f"the application {how} after {format_duration_ms(self.seconds * 1000)}"

    @override
    def why_no_faults(self, doubts: Sequence[str]) -> str:
        if any(each.startswith(NO_WRITES_PREFIX) for each in doubts):
            return "faults begin after the application's first write"
        return (
            "the application ended before the first fault; keep it running longer, for example "
            "with --for 60s"
        )


class DriverCall(msgspec.Struct, frozen=True, array_like=True):
    """One call of a client library.

    Attributes:
        caller: Identifies the caller, whose calls are sequential.
        called: The time of the call, in ns.
        command: The command and its arguments.
        returned: The time of the return, in ns; None if the call never returned.
        value: The result, unless `error` is set.
    """

    caller: int
    called: int
    command: list[str]
    returned: int | None = None
    value: Any = None
    error: str | None = None


class DriverCalled(ClientReport, frozen=True, kw_only=True):
    """A batch of calls that the client library under test has made.

    Attributes:
        client: How the driver program constructed the library's client, if it reported that.
        until: When the harness stopped waiting for results, in ns; set in the last batch.
        recovered: When the database accepted writes again after the last fault, in ns. It is
            probed only if some callers are slow to recover; None otherwise, or if it did not.
    """

    NAME: ClassVar[str] = "calls"
    lists_every_attempt: ClassVar[bool] = True
    calls: list[DriverCall] = []
    client: str | None = None
    until: int | None = None
    recovered: int | None = None


Outcome = Literal["confirmed", "model-defect", "inconclusive"]


class ReplayedReply(msgspec.Struct, frozen=True):
    """The reply of a fault-free server to a recorded operation.

    Attributes:
        index: The index of the operation's invocation in the history.
        outcome: `confirmed` if the server agrees with the checker's model of Redis against the
            recording, and `model-defect` if it agrees with the recording against the model.
        reply: The server's reply, encoded like the replies in a history.
    """

    index: int
    outcome: Outcome
    reply: Any = None


class Replayed(PluginEvent, frozen=True, kw_only=True):
    """Counterexamples were replayed on a fault-free server.

    Attributes:
        operations: The number of operations that were sent to the server.
        replies: The replies to the counterexamples, and to operations that show a defect in the
            checker's model of Redis.
        skipped: Why the replay was impossible or ended early.
    """

    NAME: ClassVar[str] = "replayed"
    operations: int = 0
    replies: list[ReplayedReply] = []
    skipped: str | None = None
