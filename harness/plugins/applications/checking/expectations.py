"""Computes the reply that the model expected in place of a wrong reply, for error reports."""

from collections.abc import Callable, Collection, Container, Sequence
from typing import Any, NamedTuple

from harness.checkers.findings import ended
from harness.history.operations import Pair
from harness.plugins.applications.checking.execution import Savepoint, execute_and_check
from harness.plugins.applications.checking.formatting import command_text, key_text, reply_text
from harness.plugins.applications.checking.model import Keyspace, ServerModel
from harness.plugins.applications.checking.operations import AppOperation
from harness.plugins.applications.checking.replay import Replay
from harness.redis.history.recorded_commands import command_of
from harness.wording.sentences import format_count


class Expectation(NamedTuple):
    """The reply that the model expected, in one valid order of the earlier operations.

    Attributes:
        reply: The expected reply, formatted for a message.
        last_write: The last write to the operation's keys; None if there was none.
        concurrent: The number of writes to these keys that were in flight.
    """

    reply: str
    last_write: AppOperation | None
    concurrent: int

    def reason(self, describe: Callable[[Pair], str]) -> str:
        """Return a clause that explains why the reply was expected.

        Args:
            describe: Formats the command of an operation.
        """
        reason = "no recorded command had written the key"
        if self.last_write is not None:
            write = self.last_write.pair
            reason = f"the last write was {describe(write)} at {ended(write)}"
        if self.concurrent:
            reason += f", and {format_count(self.concurrent, 'concurrent write')} cannot explain it"
        return reason


def expectations(
    model: ServerModel,
    operations: Sequence[AppOperation],
    unknown: Collection[bytes],
    wrong: Sequence[AppOperation],
    lost: Container[int],
) -> dict[AppOperation, Expectation]:
    """Return the expected reply for each operation with a wrong reply, if a replay can compute it.

    Args:
        model: The model of the server.
        operations: The operations on one database, in order of invocation.
        unknown: The keys whose initial value is unknown.
        wrong: The operations whose replies are wrong.
        lost: The invocation indexes of the lost writes, which the replay skips.
    """
    end = max((op.ret for op in wrong), default=0)
    replay = _ExpectedReplyReplay(model, model.keyspace(unknown), wrong)
    replay.run([op for op in operations if op.call < end and op.call not in lost])
    return replay.found


class _ExpectedReplyReplay(Replay):
    """A replay that records the model's reply to each operation whose recorded reply is wrong."""

    def __init__(
        self, model: ServerModel, keyspace: Keyspace, wrong: Sequence[AppOperation]
    ) -> None:
        super().__init__(model, keyspace)
        self.found: dict[AppOperation, Expectation] = {}
        self._wrong = wrong
        self._last_write: dict[bytes, AppOperation] = {}

    def _on_reply(self, op: AppOperation) -> None:
        for wrong in self._wrong:
            if (
                wrong.call == op.call
                and wrong.keys & op.keys
                and (reply := self._describe_expected_reply(op))
            ):
                writes = [self._last_write[key] for key in wrong.keys if key in self._last_write]
                last = max(writes, key=lambda write: write.ret, default=None)
                self.found[wrong] = Expectation(reply, last, len(self._state.concurrent_writes(op)))
        super()._on_reply(op)

    def _after_reply(self, op: AppOperation) -> None:
        if op.f != "read":
            self._last_write.update(dict.fromkeys(self._last_write if op.whole else op.keys, op))

    def _describe_expected_reply(self, op: AppOperation) -> str | None:
        """Execute an operation and undo it; return the model's reply if the recorded reply
        differs."""
        keyspace, reply = self._state.keyspace, op.value.reply
        savepoint = Savepoint(keyspace, op.keys)
        keyspace.expected = None
        correct = execute_and_check(keyspace, op)
        compared: Any = keyspace.expected
        savepoint.undo_last()
        if correct:
            return None
        if op.f == "exec" and savepoint.broken.intersection(op.value.watches):
            return "nil (a watched key had changed)"
        # The operation is a synthetic EXISTS, derived from a key listing such as KEYS.
        if op.value.name != command_of(op.pair).name:
            return f"a reply {'without' if reply else 'with'} {key_text(min(op.keys))}"
        if compared is None:
            return "a run of the script with other commands" if op.is_scripted else None
        if op.f != "exec":
            return reply_text(compared[1])
        is_wrong = compared not in op.value.results
        return f"{reply_text(compared[1])} from {command_text(compared[0])}" if is_wrong else None
