"""Tests that a subscriber records no false evidence when its node replies unusually."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any

import pytest
import redis.exceptions as rx

from harness.redis.checkers.pubsub import SubscriptionResult
from harness.redis.workloads.subscriber import FINAL_PING, Subscriber

SHARDED = "SSUBSCRIBE a"
MOVED = rx.MovedError("1 a:1")
TOLD = ["sunsubscribe", "ka", 0]


class Node:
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
            its = self._answers.get(f"{command} {channel}") or [None]
            for reply in its.pop(0) or [usual]:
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
    monkeypatch.setattr("harness.redis.workloads.subscriber.SLACK_S", 30)

    async def listened() -> dict[str, SubscriptionResult]:
        listener = Subscriber(node, "k", ["SUBSCRIBE", "SSUBSCRIBE"], lambda _, text: int(text))
        return await listener.listen(0.01)

    return asyncio.run(listened())


def test_subscriptions_stood_until_their_end_was_asked_for(monkeypatch: pytest.MonkeyPatch) -> None:
    node = Node({})
    found = listen(node, monkeypatch)
    assert [its.until is not None for its in found.values()] == [True] * 4
    assert not node.closed


def test_nobody_knows_how_long_one_stood_whose_end_was_not_confirmed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    found = listen(Node({"UNSUBSCRIBE kb": [[rx.ConnectionError("reset")]]}), monkeypatch)
    assert found["SUBSCRIBE a"].until is not None
    assert found["SUBSCRIBE b"].until is None


def test_a_subscription_that_is_taken_once_more_hears_nothing_late(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A node ends its sharded subscriptions when its shard gets a new primary."""
    taken, message = ["ssubscribe", "ka", 1], ["smessage", "ka", "2"]
    found = listen(Node({"SSUBSCRIBE ka": [[taken, TOLD], [taken, message]]}), monkeypatch)
    assert (found[SHARDED].late, found[SHARDED].until) == ([], None)


@pytest.mark.parametrize("replies", [[MOVED], [TOLD, MOVED]], ids=["refused", "told meanwhile"])
def test_a_connection_is_given_up_where_an_end_was_refused(
    monkeypatch: pytest.MonkeyPatch, replies: list[Any]
) -> None:
    node = Node({"SUNSUBSCRIBE ka": [replies]})
    assert listen(node, monkeypatch)[SHARDED].until is None
    assert node.closed
