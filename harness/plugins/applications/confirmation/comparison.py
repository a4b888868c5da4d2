"""Compares the replies of a fault-free server with the model and with the recording.

The model executes the same operations as the server, at the times of the replay. It accepts every
reply that the clock, randomness or iteration order allow, so such variations never count as a
difference. There are three outcomes:

- The model rejects the server's reply, which equals the recorded reply: a model defect.
- The model accepts the server's reply and rejects the recorded reply: the violation is confirmed.
- Anything else is inconclusive, and leaves the verdict as it is.
"""

import time
from collections.abc import Container, Iterator, Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from harness.plugins.applications.checking.execution import Savepoint, try_execute
from harness.plugins.applications.checking.model import Keyspace, ServerModel
from harness.plugins.applications.checking.operations import AppOperation
from harness.plugins.applications.confirmation.server import FreshServer
from harness.plugins.applications.history.application import Outcome, ReplayedReply
from harness.plugins.applications.history.script_events import (
    ScriptCall,
    decoded_call,
    encoded_call,
)
from harness.redis.history.recorded_commands import Reply, frozen_command

# Commands and options that may set an expiry time which `Keyspace.until` does not report: the
# expiry time of a hash field, or a time in the past.
_HIDDEN_EXPIRY_ARGUMENTS: Final = frozenset(
    {
        "EXPIREAT",
        "PEXPIREAT",
        "EXAT",
        "PXAT",
        "ABSTTL",
        "HEXPIRE",
        "HPEXPIRE",
        "HEXPIREAT",
        "HPEXPIREAT",
        "HSETEX",
        "HGETEX",
    }
)
# The name suffixes of the commands whose replies contain times.
_TIME_COMMAND_SUFFIXES: Final = ("TTL", "EXPIRETIME", "XPENDING", "XINFO")


def without_traces(scripts: Mapping[str, Any]) -> dict[str, Any]:
    """Return a recording's script sources and call records without the traces of the calls.

    A trace lists the commands that a script executed in the recorded run, according to MONITOR.
    After a lost write, the trace contradicts the data of the fault-free server even if the script's
    reply is the same, so the loss would look like a model defect.
    """
    calls = {name: decoded_call(text) for name, text in scripts.items() if name.startswith("#")}
    return {**scripts, **{n: encoded_call(ScriptCall(library=c.library)) for n, c in calls.items()}}


class ReplayComparison:
    """Replays one database's operations on a fault-free server and in the model, and compares
    them."""

    def __init__(
        self, model: ServerModel, server: FreshServer, operations: Sequence[AppOperation]
    ) -> None:
        self._model, self._server, self._operations = model, server, operations
        self._keyspace: Keyspace = model.keyspace()
        self._keys = {key for op in operations for key in op.keys}
        called = [op.value.called_ms for op in operations]
        self._duration_ms = max(called, default=0) - min(called, default=0)
        # The keys whose value in the replay may differ from their value in the recorded run.
        self._diverged: set[bytes] = set()
        # Keys that may have expired in the recorded run but not in the replay, or vice versa.
        self._expiring: set[bytes] = set()

    def replies(self, counterexamples: Container[int]) -> Iterator[ReplayedReply]:
        """Replay the operations; yield the outcome of each counterexample and of each model defect.

        Args:
            counterexamples: The invocation indexes of the operations whose replies the model
                rejected.

        Raises:
            OSError: The connection failed, or the time budget was used up.
        """
        self._server.begin(self._operations)
        for op in self._operations:
            if op.f == "exec" and op.known and op.value.reply is None:
                continue  # the transaction was aborted
            if not self._server.can_send(op):
                self._keyspace.forget(op.keys)
                self._diverged |= op.keys
                continue
            called_ms = time.time_ns() // 1_000_000
            reply = self._server.send(op)
            times = called_ms, time.time_ns() // 1_000_000 + 1
            replayed = replace(op, value=frozen_command(op.value.args, reply, *times), known=True)
            outcome = self._compare(op, replayed, is_counterexample=op.call in counterexamples)
            if not op.is_read:
                self._track_write(op, replayed)
            if self._keyspace.unbounded:  # a script may have written any key
                self._keyspace.unbounded = False
                self._keyspace.forget(self._keys)
            if outcome == "model-defect" or op.call in counterexamples:
                yield ReplayedReply(op.call, outcome, replayed.value.reply)

    def _compare(
        self, op: AppOperation, replayed: AppOperation, *, is_counterexample: bool
    ) -> Outcome:
        """Execute a replayed operation in the model, and classify the fault-free server's reply.

        Args:
            op: The operation with its recorded reply.
            replayed: The same operation with the fault-free server's reply.
            is_counterexample: Whether the checker rejected the recorded reply.
        """
        comparable = op.known and self._diverged.isdisjoint(op.keys)
        reproduced = op.value.reply == replayed.value.reply
        contradicted = (
            is_counterexample
            and comparable
            and not reproduced
            and not self._depends_on_clock(op, replayed.value.reply)
            and not self._would_accept(replayed, op.value.reply)
        )
        if try_execute(self._keyspace, replayed):
            return "confirmed" if contradicted else "inconclusive"
        self._keyspace.forget(op.keys)
        return "model-defect" if comparable and reproduced else "inconclusive"

    def _would_accept(self, replayed: AppOperation, reply: Reply) -> bool:
        """Return whether the model would accept `reply` for an operation, without changing its
        state."""
        savepoint = Savepoint(self._keyspace, replayed.keys)
        value = replayed.value._replace(reply=reply)
        accepted = try_execute(self._keyspace, replace(replayed, value=value))
        savepoint.undo_last()
        return accepted

    def _depends_on_clock(self, op: AppOperation, reply: Reply) -> bool:
        """Return whether a reply may differ from the recorded reply merely because the timing
        differs."""
        if not self._expiring.isdisjoint(op.keys) or not self._server.is_deterministic(op):
            return True
        if not any(
            str(each[0]).upper().endswith(_TIME_COMMAND_SUFFIXES) for each in op.value.commands
        ):
            return False
        # A negative number means that the key or its TTL is missing.
        return not any(type(each) is int and each < 0 for each in (reply, op.value.reply))

    def _track_write(self, op: AppOperation, replayed: AppOperation) -> None:
        """Update the sets of keys that cannot be compared with the recording, after a write."""
        differs = op.known and replayed.value.reply != op.value.reply
        if op.whole:
            self._diverged.clear()
        elif differs or not self._server.is_deterministic(op):
            self._diverged |= op.keys
        elif not self._diverged.isdisjoint(op.keys):
            if self._model.state_determined_by(op.f, replayed.value, op.keys) is None:
                self._diverged |= op.keys
            # The write overwrote its keys, so they hold the same values as in the recorded run
            # again.
            else:
                self._diverged -= op.keys
        arguments = {str(arg).upper() for each in op.value.commands for arg in each}
        # A key that expires within the duration of the recorded operations may have expired during
        # the recorded run, although it survives the faster replay.
        horizon_ms = replayed.value.called_ms + self._duration_ms
        if (
            not _HIDDEN_EXPIRY_ARGUMENTS.isdisjoint(arguments)
            or not self._expiring.isdisjoint(op.keys)
            or any(self._keyspace.until(key) <= horizon_ms for key in op.keys)
        ):
            self._expiring |= op.keys
