"""Makes the failovers of real Sentinels independent of the machine's speed."""

import asyncio

import pytest

from harness.nemesis.nemesis import Nemesis
from harness.running.execution import driving
from targets.replicated.sentinel import Sentinel
from tests.environments.whole_plan import drive_whole_plan

DOWN_AFTER = "down-after-milliseconds"
# With the default timeout of one second, Sentinels would also replace a primary that is merely
# stalled by a busy machine.
LONG_TIMEOUT = {DOWN_AFTER: "30000"}


@pytest.fixture
def one_failover(monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    """Make the Sentinels fail over exactly once per fault; return the target options for that.

    The Sentinels' timeout is short only from the injection of a fault until they have replaced the
    primary, so a busy machine causes no other failover. Until then the fault is not healed, and the
    schedule of further faults is paused.
    """
    inject = Nemesis._inject_after_election

    async def set_timeout(target: Sentinel, ms: str) -> None:
        for sentinel in target.sentinels:
            await target._send_to_sentinel(
                sentinel, "SENTINEL", "SET", target.watched_as, DOWN_AFTER, ms
            )

    async def inject_until_failover(nemesis: Nemesis, name: str, arguments: dict):
        target = nemesis._system.target
        old = target.topology().primaries
        injected = await inject(nemesis, name, arguments)
        await set_timeout(target, "1000")
        while target.topology().primaries == old:  # bounded by the nemesis' own timeout
            await asyncio.sleep(0.02)
        await set_timeout(target, LONG_TIMEOUT[DOWN_AFTER])
        return injected

    monkeypatch.setattr(Nemesis, "_inject_after_election", inject_until_failover)
    monkeypatch.setattr(driving, "_drive_until_recovered", drive_whole_plan)
    monkeypatch.setattr("targets.replicated.sentinel.QUERY_TIMEOUT_S", 5.0)
    return LONG_TIMEOUT
