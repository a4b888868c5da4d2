"""Classifies replies into outcomes: ok, fail or info.

An operation is `ok` if the server executed it, even if the result is an error that the model can
predict. It is `fail` if it certainly had no effect, and `info` if it may have had one.
"""

from collections.abc import Sequence
from typing import Final

import redis.exceptions as rx

from harness.history.operations import NO_REPLY, OpType
from harness.plugins.applications.history.script_events import AMBIGUOUS_ERROR, may_raise
from harness.plugins.applications.recording.records import RecordedOperation
from harness.plugins.applications.recording.refusals import RESULT_ERROR_CODES
from harness.plugins.applications.recording.replies import (
    ReplyConverter,
    reply_shape_error,
    to_resp2_shape,
)
from harness.plugins.applications.recording.reply_matching import Exchange
from harness.plugins.applications.recording.scripts import ScriptRegistry
from harness.plugins.applications.recording.server import Server
from harness.redis.client import DEFINITE_CODES, Form, outcome_of
from harness.redis.resp import decode, error_text

# Error codes with which the server refuses to run a command. If a script returns any other code,
# the script itself may have produced it.
_REFUSAL_ERROR_CODES: Final = DEFINITE_CODES["command"] - {"WRONGTYPE"}
# Texts of errors with which a server refuses to execute a command that the model may know.
_NOT_EXECUTED_ERRORS: Final = ("ERR unknown command", "ERR Can't execute")


class OutcomeClassifier:
    """Sets the outcome, the error and the stored reply of operations."""

    def __init__(self, server: Server, registry: ScriptRegistry) -> None:
        self._server = server
        self._scripts = registry
        self._replies = ReplyConverter(server)

    def set_outcome(
        self,
        operation: RecordedOperation,
        exchange: Exchange,
        form: Form,
        result_indexes: Sequence[int] = (),
    ) -> None:
        """Set an operation's outcome from the reply.

        For a transaction, `result_indexes` selects the operation's results from the reply to EXEC.
        """
        operation.type, operation.error, is_result = classify_reply(
            exchange, form, writes=operation.writes
        )
        may_have_run = exchange.reply is not None and not exchange.injected
        if form == "script" and operation.writes and not is_result and may_have_run:
            is_result = self._resolve_script_error(
                operation, exchange, error_text(exchange.reply or b"") or ""
            )
        if form == "command" and exchange.reply is not None and exchange.reply[0] in b"-!":
            # A single command that returns an error has no effect, unless its outcome is unknown.
            operation.writes = operation.writes and operation.type == "info"
        if not is_result or exchange.reply is None or operation.f == "other":
            return
        if form != "exec":
            operation.reply = self._replies.of(
                operation.f, operation.words, exchange.name, exchange.reply
            )
            return
        reply = decode(exchange.reply)
        if (shape_error := reply_shape_error(exchange.name, reply, exchange.reply)) is not None:
            operation.type, operation.error = "info" if operation.writes else "fail", shape_error
            return
        if reply is not None and len(reply) <= result_indexes[-1]:
            operation.f = "other"  # the replies cannot be matched with the commands
            return
        if reply is not None:
            commands = operation.words[2]
            reply = [
                to_resp2_shape(command[0].upper().encode(), reply[i])
                for i, command in zip(result_indexes, commands, strict=True)
            ]
        operation.reply = self._server.reply_to(operation.f, operation.words, reply)

    def _resolve_script_error(
        self, operation: RecordedOperation, exchange: Exchange, error: str
    ) -> bool:
        """Set the outcome of a possibly writing script whose error looks like a server's rejection.

        A script can itself return any error, such as BUSY, after it has written. The error is
        attributed to the script if the trace has a write and the source or arguments contain the
        error code. If only one of the two conditions holds, the script may or may not have
        written, so its outcome is `info`.

        Returns:
            Whether the error is the script's own result.
        """
        is_unknown_command = error.startswith(_NOT_EXECUTED_ERRORS)
        start = b" ".join(error.encode().split()[: 2 if is_unknown_command else 1])
        script_may_raise = may_raise(
            start, self._scripts.sources(exchange.words), exchange.words[3:]
        )
        if script_may_raise and exchange.traces:
            operation.type, operation.error = "ok", None
        elif script_may_raise or exchange.traces:
            operation.type, operation.error = "info", f"{AMBIGUOUS_ERROR}: {error[:100]}"
        return operation.type == "ok"


def may_have_happened(reply: bytes | None, reply_index: int | None) -> bool:
    """Return whether a command may have had an effect.

    For a command in a transaction, `reply` is the reply to EXEC (nil if the transaction was
    aborted), and `reply_index` is the command's index.
    """
    if reply is None:
        return True
    result = decode(reply)
    if reply_index is not None and type(result) is list:
        result = result[reply_index] if reply_index < len(result) else b""
    return result is not None and type(result) is not dict


def classify_reply(
    exchange: Exchange, form: Form, *, writes: bool
) -> tuple[OpType, str | None, bool]:
    """Classify the reply to a command.

    Returns:
        The outcome (ok, fail or info), the error text, and whether the reply is a result that the
        model must check.
    """
    if exchange.reply is None:
        return ("info" if writes and not exchange.injected else "fail"), NO_REPLY, False
    error = error_text(exchange.reply)
    if error is None:
        return "ok", None, True
    code = error.partition(" ")[0]
    if exchange.injected or error.startswith(_NOT_EXECUTED_ERRORS):
        return "fail", error[:100], False
    if (
        code in RESULT_ERROR_CODES
        if form == "command"
        else form == "script" and code not in _REFUSAL_ERROR_CODES
    ):
        return "ok", None, True
    type, text = outcome_of(rx.ResponseError(error), read=not writes, form=form)
    return type, text, False
