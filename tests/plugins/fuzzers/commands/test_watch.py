"""Tests the WATCH operation of the `commands` workload.

The operation sends a command, watches that command's key, and runs a transaction. The transaction
may run only if the key is still as the first command left it.
"""

import asyncio
from typing import Any

import pytest

from harness.plugins.fuzzers.commands.watch import WATCH, send_watched
from targets.engine.models.sequential import CommandModel
from tests.support.generated_commands import InProcessConnection


class InterferingConnection(InProcessConnection):
    """A connection that runs another client's command just before each WATCH."""

    def __init__(self, other: tuple[str, ...]) -> None:
        super().__init__()
        self._other = other

    async def call(self, *command: Any) -> Any:
        if command[0] == WATCH:
            await super().call(*self._other)
        return await super().call(*command)


@pytest.mark.parametrize(
    ("before", "other"),
    [
        (("SET", "k", "a"), ("PEXPIREAT", "k", "4100000000000")),
        (("SET", "k", "a"), ("PERSIST", "k")),
        (("DEL", "k"), ("SET", "k", "b")),
    ],
    ids=lambda words: " ".join(words),
)
def test_transaction_is_skipped_if_the_key_changed_before_watch(
    before: tuple[str, ...], other: tuple[str, ...]
) -> None:
    """Regression test for a false positive.

    A correct server was reported for executing the transaction although the watched key had
    expired.
    """
    request = [WATCH, "k", ["PEXPIRE", "k", "30"], ["SETRANGE", "k", "0", "7"]]

    async def send() -> tuple[Any, Any]:
        connection: Any = InterferingConnection(other)
        await connection.call(*before)
        (_, done), _ = await send_watched(connection, request, CommandModel.bytes_of)
        return done, await connection.call("GET", "k")

    done, final_value = asyncio.run(send())
    assert done is None
    assert final_value in ("a", "b")
