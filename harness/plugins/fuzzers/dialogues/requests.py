"""Splits a dialogue into its write requests, whose latency and outcome the limits measure.

A dialogue as a whole shows neither: it pauses on purpose, and succeeds even if the server refuses
all its writes.
"""

from collections.abc import Iterator, Sequence
from typing import Any, Final

from msgspec.structs import replace

from harness.history.operations import Pair
from harness.plugins.fuzzers.commands.checker import error_in
from harness.plugins.fuzzers.dialogues.history import (
    HANG_UP,
    MOVE,
    OTHER_SLOT_KEY,
    PAUSE,
    REFUSED,
    REPLICA,
    STRANGER,
    Step,
    StepResult,
    Words,
    steps_of,
    transcript_of,
)
from harness.redis.command_table import COMMANDS, blocking_wait_s, changed_data

# `Op.how` of a request's invocation, and of its completion if the reply shows a write.
REQUEST, WROTE = "request", "request that wrote"
_NOT_THE_PRIMARY: Final = (REPLICA, STRANGER, PAUSE, MOVE)
# A dialogue may end without awaiting its last replies, which shows no outage.
_MIN_SILENCE_US: Final = 100_000


def write_requests(pair: Pair) -> list[Pair]:
    """Return the write commands, scripts and transactions that a dialogue sent to the primary.

    Each begins when its reply was due. A dialogue without a transcript is its own only request.
    """
    steps = steps_of(pair.invoke.value)
    lines = dict.fromkeys(step.line for step in steps if step.line not in _NOT_THE_PRIMARY)
    if not lines:
        return []
    invoke, done = replace(pair.invoke, how=REQUEST), pair.done
    if done is None or done.type == "info":
        return [pair]
    if done.type == "fail" or (transcript := transcript_of(done.value)).demoted:
        return [Pair(invoke, done.completed("fail"))]
    if lines.keys().isdisjoint(transcript.nodes):
        return [Pair(invoke, done.completed("fail", error="no connection to a primary"))]
    origin, requests = max(invoke.time, done.time - transcript.took * 1000), []
    for line in lines:
        sent = [
            (s, r) for s, r in zip(steps, transcript.heard, strict=True) if s.line == line and r
        ]
        hangs_up = any(step.name == HANG_UP for step, _ in sent)
        for commands, replies, due_us, result in _executions(sent, transcript.took):
            if not _must_accept(commands):
                continue
            ended_us = transcript.took if result.answered is None else result.answered
            end = replace(done, time=origin + ended_us * 1000, value=None)
            if result.answered is None:
                if hangs_up or ended_us - due_us < _MIN_SILENCE_US:
                    continue
                end = end.completed("info", error="no reply")
            elif any(error_in(reply) == REFUSED for reply in replies):
                end = end.completed("fail", error="the write was refused")
            elif any(map(changed_data, commands, replies, strict=False)):
                end = replace(end, how=WROTE)
            requests.append(Pair(replace(invoke, time=origin + due_us * 1000), end))
    return requests


def _executions(
    sent: Sequence[tuple[Step, StepResult]], took_us: int
) -> Iterator[tuple[Sequence[Words], Sequence[Any], int, StepResult]]:
    """Yield a connection's requests, each with its commands, replies, due time and result."""
    queued: list[Words] | None = None
    blocked_until = 0
    for step, result in sent:
        commands, due = step.commands, max(result.sent, blocked_until)
        if step.name == "MULTI":
            queued = None if error_in(result.reply) else []
        elif step.name in ("EXEC", "DISCARD"):
            commands, queued = (queued or []) if step.name == "EXEC" else [], None
        elif queued is not None and error_in(result.reply) is None:
            queued += commands
            continue
        elif not step.script and (wait_s := blocking_wait_s(commands[0])):
            ended = took_us if result.answered is None else result.answered
            due = blocked_until = int(min(ended, due + wait_s * 1e6))
        if step.script == "undeclared":  # a cluster refuses it by design
            continue
        if isinstance(result.reply, dict):
            yield commands, result.reply["of"], due, result
        elif step.name != "EXEC" or result.answered is None or error_in(result.reply) == REFUSED:
            yield commands, [result.reply], due, result


def _must_accept(commands: Sequence[Words]) -> bool:
    """Return whether a request is a write that a healthy primary does not refuse."""
    if any(OTHER_SLOT_KEY in args for args in commands):
        return False
    facts = (COMMANDS.get(COMMANDS.name_of(args)) for args in commands)
    return any(each is not None and each.may_write for each in facts)
