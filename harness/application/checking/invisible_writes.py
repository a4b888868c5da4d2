"""Finds the writes that the model follows, but whose loss contradicts no reply."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

from harness.application.checking.operations import Done

UNREAD_RECORDS: Final = "idempotency records, which are not read"
LISTED_CONSUMER: Final = "a deleted consumer that may have been created again"


def may_be_invisible(command: Sequence[bytes]) -> bool:
    """Return whether `invisible_writes` may yield a command, so that the history must keep it."""
    names = [word.upper() for word in command[:2]]
    return names[0] == b"XIDMPRECORD" or names == [b"XGROUP", b"DELCONSUMER"]


def invisible_writes(history: Sequence[Done]) -> Iterator[tuple[Done, str]]:
    """Yield such writes with the reason, given the answered operations on a key in order.

    The model accepts consumers that it does not expect, because a blocked XREADGROUP creates one
    even if it then fails. So XGROUP DELCONSUMER is checked only if the group or consumer is gone.
    """
    consumers: dict[Any, Any] = {}  # by group: the last reply to XINFO CONSUMERS
    for op in reversed(history):
        words, reply = op.value[:2]
        for command in words[2] if op.f == "exec" else (words,):
            name = str(command[0]).upper()
            if name == "XIDMPRECORD":
                yield op, UNREAD_RECORDS
            elif name in ("XINFO", "XGROUP") and len(command) > 3:
                action = str(command[1]).upper()
                if action == "CONSUMERS" and op.f == "read":
                    consumers.setdefault(command[3], reply)
                elif action == "DELCONSUMER" and _lists(consumers.get(command[3]), command[-1]):
                    yield op, LISTED_CONSUMER


def _lists(reply: Any, consumer: Any) -> bool:
    """Return whether a reply to XINFO CONSUMERS, which has one character per byte, lists one."""
    name = consumer.encode().decode("latin-1") if type(consumer) is str else consumer[0]
    return type(reply) is tuple and any(
        type(each) is tuple and each[:2] == ("name", name) for each in reply
    )
