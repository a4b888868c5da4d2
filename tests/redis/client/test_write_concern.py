"""`--write-concern`: the acknowledgements required before a write counts as `ok`."""

import asyncio
from typing import Any

import pytest
import redis.exceptions as rx

from harness.errors import UsageError
from harness.history import Op
from harness.redis.client import parse_concern, with_write_concern
from harness.running.resolution.resolving import resolve
from harness.running.resolution.rules import has_short_timeout
from harness.spec import Spec


class FakeWaitConnection:
    """A fake connection that returns (or raises) a fixed reply to WAIT and WAITAOF."""

    def __init__(self, reply: Any) -> None:
        self.reply = reply
        self.sent: list[tuple[Any, ...]] = []
        self.is_open = True

    async def call(self, *command: Any) -> Any:
        self.sent.append(command)
        if isinstance(self.reply, Exception):
            raise self.reply
        return self.reply

    async def close(self) -> None:
        self.is_open = False


def apply_with_concern(concern: str, reply: Any, f: str = "add") -> tuple[Op, FakeWaitConnection]:
    async def apply(connection: Any, op: Op) -> Op:
        return op.completed("ok", value=[0, [7, True]])

    connection, parsed = FakeWaitConnection(reply), parse_concern(concern)
    assert parsed is not None
    apply_and_wait = with_write_concern(apply, parsed, frozenset({"read"}))
    return asyncio.run(apply_and_wait(connection, Op(0, 0, "invoke", 1, f, [0, 7]))), connection  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("concern", "reply", "type"),
    [
        ("wait=1", 1, "ok"),
        ("wait=1", 2, "ok"),
        ("wait=2", 1, "info"),
        ("waitaof=1,1", [1, 1], "ok"),
        ("waitaof=1,1", [0, 2], "info"),
        ("waitaof=1,1", [1, 0], "info"),
        ("waitaof=0,1", [0, 1], "ok"),
        # The write itself succeeded, so an error from WAIT can never make it `fail`.
        ("wait=1", rx.ResponseError("UNBLOCKED force unblock"), "info"),
        ("wait=1", rx.ReadOnlyError("READONLY You can't write"), "info"),
    ],
)
def test_a_write_with_too_few_acknowledgements_is_indeterminate(
    concern: str, reply: Any, type: str
) -> None:
    done, connection = apply_with_concern(concern, reply)
    assert done.type == type
    assert done.value == ([0, [7, True]] if type == "ok" else [0, 7])
    assert len(connection.sent) == 1


@pytest.mark.parametrize(
    ("concern", "timeout_s", "wait_ms"),
    [
        ("wait=1", None, 500),
        ("wait=1", 5, 500),
        ("waitaof=1,0", None, 2500),
        ("waitaof=0,1", 5, 2500),
        ("waitaof=1,0", 1.5, 1300),
        ("waitaof=1,0", 0.7, 500),
    ],
)
def test_the_wait_fits_an_accepted_timeout(concern: str, timeout_s: Any, wait_ms: int) -> None:
    resolved = resolve(Spec(write_concern=concern, timeout_s=timeout_s))
    assert resolved.concern.command(timeout_s)[-1] == wait_ms
    is_shortened = concern.startswith("waitaof") and wait_ms < 2500
    assert has_short_timeout(resolved.spec, resolved.concern) == is_shortened


def test_reads_do_not_wait() -> None:
    done, connection = apply_with_concern("wait=1", 0, "read")
    assert done.type == "ok"
    assert connection.sent == []


@pytest.mark.parametrize("text", ["wait", "wait=", "wait=x", "waitaof=1", "waitaof=2,1", "all"])
def test_a_malformed_write_concern_is_rejected(text: str) -> None:
    with pytest.raises(UsageError, match="--write-concern"):
        parse_concern(text)
