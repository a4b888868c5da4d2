"""`server-failover` on running servers whose Sentinel cannot be found."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest
import redis.exceptions as rx

from harness.nemesis.protocol import Skipped
from harness.redis.faults import admin_commands


async def _no_message() -> None:
    await asyncio.Event().wait()


@pytest.mark.parametrize("receive", [_no_message, rx.ConnectionError("closed"), rx.TimeoutError()])
def test_the_fault_is_skipped_without_a_hello_message(
    receive: object, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The primary lists a Sentinel as a client, but that Sentinel is paused or partitioned."""
    connection = AsyncMock(receive=AsyncMock(side_effect=receive))
    monkeypatch.setattr(admin_commands, "RedisConnection", Mock(return_value=connection))
    monkeypatch.setattr(admin_commands, "SENTINEL_HELLO_TIMEOUT_S", 0)
    system = Mock(target=Mock(ask=AsyncMock(return_value="id=5 name=sentinel-1a2b-cmd")))
    with pytest.raises(Skipped, match="no hello message from a Sentinel arrived on n1"):
        asyncio.run(admin_commands.ServerFailover._request_failover(system, "n1", "n2"))
    connection.close.assert_awaited_once()
