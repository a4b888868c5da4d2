"""A slow background save is sized by all databases, and records how long it may last."""

import asyncio
from unittest.mock import Mock

import pytest

from harness.history.events import LINGERS_MS
from harness.redis.faults.background_saves import Resync, Rewrite


@pytest.mark.parametrize("fault", [Resync, Rewrite])
@pytest.mark.parametrize(("keys_at_fork", "lingers_ms"), [(100, 2000), (400, 8000)])
def test_duration(fault, keys_at_fork, lingers_ms, monkeypatch):
    info, delays = ["db0:keys=5,expires=0", "db3:keys=95,expires=0"], []

    async def ask(node, name, *arguments):
        if name == "CONFIG":
            delays.append(arguments[-1])
        elif name in ("BGREWRITEAOF", "CLIENT"):
            info.extend(["sync_full:1", "rdb_bgsave_in_progress:1"])
            info.append(f"current_save_keys_total:{keys_at_fork}")
        return "\r\n".join(info) if name == "INFO" else "started"

    monkeypatch.setattr("harness.nemesis.victims.resolve", lambda victim, system: victim)
    system = Mock(target=Mock(ask=ask), env=Mock(now=lambda: 0))
    injected = asyncio.run(fault().inject(system, {"victim": "n1", "ms": 2000}))
    assert delays[-2:] == [20_000, 0]
    assert injected.effect.measured[LINGERS_MS] == lingers_ms
