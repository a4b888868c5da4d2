"""Tests that a subscriber's record causes no false positive when its node replies unusually."""

import asyncio
from collections.abc import Sequence
from typing import Any

import pytest
import redis.exceptions as rx

from harness.redis.checkers.pubsub import SubscriptionResult
from harness.redis.workloads.subscriber import FINAL_PING, Subscriber

SHARDED_SUBSCRIPTION = "SSUBSCRIBE a"
MOVED = rx.MovedError("1 a:1")
SUNSUBSCRIBE_PUSH = ["sunsubscribe", "ka", 0]


class FakeConnection:
    """A fake subscriber connection with scripted replies.

    Args:
        answers: Maps "COMMAND channel" to the replies for each successive time that the command is
            sent. None, or no entry, means the normal confirmation.
    """

    def __init__(self, answers: dict[str, list[list[Any] | None]]) -> None:
        self._answers = answers
        self._replies: asyncio.Queue[Any] = asyncio.Queue()
        self.closed = False

    async def send(self, *commands: Sequence[str]) -> None:
        for command, channel in commands:
            usual = FINAL_PING if command == "PING" else [command.lower(), channel, 1]
            scripted = self._answers.get(f"{command} {channel}") or [None]
            for reply in scripted.pop(0) or [usual]:
                self._replies.put_nowait(reply)
        await asyncio.sleep(0)

    async def receive(self) -> Any:
        reply = await self._replies.get()
        if isinstance(reply, Exception):
            raise reply
        return reply

    async def close(self) -> None:
        self.closed = True


def listen(node: Any, monkeypatch: pytest.MonkeyPatch) -> dict[str, SubscriptionResult]:
    monkeypatch.setattr("harness.redis.workloads.subscriber.FINAL_REPLY_TIMEOUT_S", 30)

    async def run_subscriber() -> dict[str, SubscriptionResult]:
        listener = Subscriber(node, "k", ["SUBSCRIBE", "SSUBSCRIBE"], lambda _, text: int(text))
        return await listener.listen(0.01)

    return asyncio.run(run_subscriber())


def test_confirmed_unsubscribe_records_the_end_of_the_subscription(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    node = FakeConnection({})
    found = listen(node, monkeypatch)
    assert [result.until is not None for result in found.values()] == [True] * 4
    assert not node.closed


def test_end_of_subscription_is_unknown_without_a_confirmed_unsubscribe(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    found = listen(FakeConnection({"UNSUBSCRIBE kb": [[rx.ConnectionError("reset")]]}), monkeypatch)
    assert found["SUBSCRIBE a"].until is not None
    assert found["SUBSCRIBE b"].until is None


def test_messages_after_resubscribing_are_not_recorded_as_late(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A node ends its sharded subscriptions when its shard gets a new primary."""
    confirmation, message = ["ssubscribe", "ka", 1], ["smessage", "ka", "2"]
    found = listen(
        FakeConnection(
            {"SSUBSCRIBE ka": [[confirmation, SUNSUBSCRIBE_PUSH], [confirmation, message]]}
        ),
        monkeypatch,
    )
    assert (found[SHARDED_SUBSCRIPTION].late, found[SHARDED_SUBSCRIPTION].until) == ([], None)


@pytest.mark.parametrize(
    "replies", [[MOVED], [SUNSUBSCRIBE_PUSH, MOVED]], ids=["refused", "push before the refusal"]
)
def test_connection_is_closed_if_unsubscribing_is_refused(
    monkeypatch: pytest.MonkeyPatch, replies: list[Any]
) -> None:
    node = FakeConnection({"SUNSUBSCRIBE ka": [replies]})
    assert listen(node, monkeypatch)[SHARDED_SUBSCRIPTION].until is None
    assert node.closed
