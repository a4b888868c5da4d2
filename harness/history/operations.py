"""Operations and histories: the ordered invocations and completions of clients and nemesis."""

from collections.abc import Iterable
from typing import Any, Final, Literal

import msgspec

from harness.errors import HistoryError

NEMESIS = "nemesis"
Framing = Literal["bare", "confirmed", "split"]
OpType = Literal["invoke", "ok", "fail", "info"]

# The error recorded for an operation whose connection closed while the operation was in flight.
NO_REPLY: Final = "the connection ended before the reply"
CONNECTION_PREFIX: Final = "connection "  # see `Op.server`


class Position(msgspec.Struct, frozen=True, array_like=True, omit_defaults=True, gc=False):
    """Where an application's write lies in the replication history of its node.

    Attributes:
        epoch: An index into `TrafficSeen.epochs`.
        before: The replication offset just before the write; None if it was not measured.
        after: The replication offset just after the write; None if it was not measured.
        executed: Without offsets, the time at which MONITOR showed the write, in ns.
        snapshots: Without offsets or an AOF, how many snapshots the process had begun before the
            write; None if that was not measured.
    """

    epoch: int
    before: int | None = None
    after: int | None = None
    executed: int | None = None
    snapshots: int | None = None


class Op(msgspec.Struct, omit_defaults=True, gc=False):
    """One line of a history: the invocation or the completion of an operation.

    Attributes:
        index: The position in the history.
        time: Nanoseconds since the clients started.
        type: `invoke`, `ok` (it happened), `fail` (it did not), or `info` (indeterminate, and
            concurrent with everything after it).
        process: A client's number, or `"nemesis"`.
        f: The kind of operation or event.
        value: The argument or result; `[key, value]` if the workload has independent keys.
        error: The error that occurred instead of a result.
        node: In an invocation, the intended node, if any. In a completion, the node that replied.
        role: `primary` or `replica`, if the node's role was queried with the operation.
        everywhere: WAIT confirmed that every replica has the write.
        redirected: The redirection that the client followed: `ASK` or `MOVED`.
        how: The variant of the operation that the workload chose, such as the command.
        created_state: What the client found missing and created for this operation, such as a
            function library.
        position: In the completion of an application's write, its epoch and the replication
            offsets before and after it.
        framing: `bare` if ROLE was omitted, `confirmed` if the role was confirmed in another round
            trip instead, or `split` if the requests were sent in parts, with or without ROLE.
        server: For a read through a name that may lead to several servers, the run id that its
            connection reported. Without a run id, `connection` and an id of the connection.
    """

    index: int
    time: int
    type: OpType
    process: int | str
    f: str
    value: Any = None
    error: str | None = None
    node: str | None = None
    role: str | None = None
    everywhere: bool = False
    redirected: Literal["ASK", "MOVED"] | None = None
    how: str | None = None
    created_state: tuple[str, ...] = ()
    position: Position | None = None
    framing: Framing | None = None
    server: str | None = None

    @property
    def is_unclassified(self) -> bool:
        """Whether the operation ended in an error that the harness does not recognize."""
        return self.error is not None and self.error.startswith(_UNCLASSIFIED)

    @property
    def is_wrong_reply(self) -> bool:
        """Whether the operation got a reply that no correct server sends; see `wrong_reply`."""
        return self.error is not None and self.error.startswith(_WRONG_REPLY)

    def completed(self, type: OpType, **changes: Any) -> Op:
        """Return this invocation as a completion; recording it sets index and time."""
        return msgspec.structs.replace(self, type=type, **changes)


_UNCLASSIFIED = "unclassified: "
CRASHED = "the client crashed"  # error text for an exception in a workload's code
DRIVER_FAILED = "driver failure"  # begins the error if a --driver exits or violates its protocol
DRIVER_TIMED_OUT = "timeout: the driver program did not reply"  # begins the error if it hangs
LOGIN_REFUSED = "the harness's login was refused"  # by a server that the harness did not start


_WRONG_REPLY = "wrong reply: "


def is_client_error(error: str) -> bool:
    """Return whether the client or its driver failed, so that the database may not be at fault."""
    return CRASHED in error or DRIVER_FAILED in error or LOGIN_REFUSED in error


def wrong_reply(error: str) -> str:
    """Mark an error as a reply that no correct server sends, which is a violation."""
    return _WRONG_REPLY + error


def unclassified(error: str) -> str:
    """Mark an error as unrecognized, so that it is counted."""
    return _UNCLASSIFIED + error


class Pair(msgspec.Struct, gc=False):
    """An invocation and its completion. `done` is None if the run ended first."""

    invoke: Op
    done: Op | None = None

    @property
    def type(self) -> OpType:
        """The completion type: `ok`, `fail` or `info`. An operation that never completed is
        `info`."""
        return self.done.type if self.done is not None else "info"

    @property
    def outcome(self) -> Op:
        """The completion if it is ok, else the invocation."""
        return self.done if self.done is not None and self.done.type == "ok" else self.invoke

    @property
    def value(self) -> Any:
        """The value of the completion if it is ok, else that of the invocation."""
        if self.done is not None and self.done.type == "ok":
            return self.done.value
        return self.invoke.value

    @property
    def completed_value(self) -> Any:
        """The value of the completion, whether ok, fail or info; None if there is no completion."""
        return self.done.value if self.done is not None else None


class History(list[Op]):
    """Operations in the order in which they were recorded.

    Attributes:
        keyed: Whether `harness.read_history` found keys, so that values are [key, value].
        timed: False if `harness.read_history` found no real-time order in the file.
    """

    keyed = False
    timed = True

    def pairs(self) -> list[Pair]:
        """Return client invocations with their completions, in order of invocation."""
        return self._pair_with_completions(op for op in self if op.process != NEMESIS)

    def nemesis_pairs(self) -> list[Pair]:
        """Return the invocations of the nemesis with their completions, in order."""
        return self._pair_with_completions(op for op in self if op.process == NEMESIS)

    @staticmethod
    def _pair_with_completions(ops: Iterable[Op]) -> list[Pair]:
        pairs: list[Pair] = []
        in_flight: dict[int | str, Pair] = {}
        for op in ops:
            if op.type == "invoke":
                if op.process in in_flight:
                    raise HistoryError(
                        f"operation {op.index}: process {op.process} invokes a new operation "
                        f"while its operation {in_flight[op.process].invoke.index} is still "
                        "in flight"
                    )
                pair = Pair(op)
                pairs.append(pair)
                in_flight[op.process] = pair
            elif op.process in in_flight:
                in_flight.pop(op.process).done = op
            else:
                raise HistoryError(
                    f"operation {op.index}: process {op.process} completes an operation that it "
                    "never invoked"
                )
        return pairs
