"""What a transaction on a watched key found is what its first command had left."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from harness.redis.workloads.command_watch import WATCH, send_watched
from targets.engine.models.sequential import CommandModel
from tests.support.generated_commands import InProcessConnection


class Interrupted(InProcessConnection):
    """Another client sends a command just before this one watches its key."""

    def __init__(self, other: tuple[str, ...]) -> None:
        super().__init__()
        self._other = other

    async def call(self, *words: Any) -> Any:
        if words[0] == WATCH:
            await super().call(*self._other)
        return await super().call(*words)


@pytest.mark.parametrize(
    ("before", "other"),
    [(("SET", "k", "a"), ("PEXPIREAT", "k", "4100000000000")),
     (("SET", "k", "a"), ("PERSIST", "k")), (("DEL", "k"), ("SET", "k", "b"))],
    ids=lambda words: " ".join(words),
)  # fmt: skip
def test_a_key_that_another_client_changed_before_it_was_watched_is_left_alone(
    before: tuple[str, ...], other: tuple[str, ...]
) -> None:
    """A right server was accused of executing the transaction although its key had expired."""
    asked = [WATCH, "k", ["PEXPIRE", "k", "30"], ["SETRANGE", "k", "0", "7"]]

    async def sent() -> tuple[Any, Any]:
        connection: Any = Interrupted(other)
        await connection.call(*before)
        (_, done), _ = await send_watched(connection, asked, CommandModel.bytes_of)
        return done, await connection.call("GET", "k")

    done, left = asyncio.run(sent())
    assert done is None
    assert left in ("a", "b")
