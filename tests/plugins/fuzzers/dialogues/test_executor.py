"""A scenario closes its connections, even if its operation times out during the release."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from harness.plugins.fuzzers.dialogues.executor import ScenarioConnection, ScenarioExecutor


def test_a_cancelled_release_closes_every_connection():
    connections = {name: ScenarioConnection("n1", AsyncMock(), readonly=False) for name in "ab"}

    async def main():
        executor = ScenarioExecutor(None, {}, str.encode, 0, leaderless=False)
        executor._connections.update(connections)
        for each in connections.values():
            each.reading = asyncio.create_task(asyncio.Event().wait())
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0):
                await executor._release_connections(completed=False)

    asyncio.run(main())
    assert [each.connection.close.await_count for each in connections.values()] == [1, 1]
