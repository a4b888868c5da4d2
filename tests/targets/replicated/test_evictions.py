"""Tests how key eviction is detected and how it affects the verdict."""

import asyncio
from pathlib import Path
from typing import Any, cast

import pytest

from harness import pipeline
from harness.errors import EnvironmentFailed
from harness.history.events import Evicted
from harness.history.schema.reasons import Reason
from harness.pipeline import execute
from harness.results import plan_run
from harness.spec import Spec
from targets.control import ControlPath
from targets.replicated.vanilla import EvictionCounter


class FakeServers:
    """Fake nodes that reply to INFO. A node without an eviction count does not reply."""

    def __init__(self) -> None:
        self.evicted = {"quiet": 5, "full": 10, "restarted": 100}

    async def ask(self, node: str, command: str, section: str, timeout_s: float) -> Any:
        if node not in self.evicted:
            raise EnvironmentFailed(f"{node} does not answer")
        sections = {"stats": f"evicted_keys:{self.evicted[node]}", "memory": "maxmemory_policy:p"}
        return f"# Section\r\n{sections[section]}\r\n"


def test_evictions_before_the_run_are_ignored() -> None:
    servers = FakeServers()
    evictions = EvictionCounter(cast(ControlPath, servers), [*servers.evicted, "silent"])

    async def scenario() -> list[Evicted]:
        await evictions.record_baseline()
        servers.evicted |= {"full": 12, "restarted": 3}
        return await evictions.evictions_since_baseline()

    assert asyncio.run(scenario()) == [
        Evicted(node="full", keys=2, policy="p"),
        Evicted(node="restarted", keys=3, policy="p"),
    ]


def test_evictions_before_a_restart_are_remembered() -> None:
    servers = FakeServers()
    evictions = EvictionCounter(cast(ControlPath, servers), ["full"])
    asyncio.run(evictions.count_before_fault())
    servers.evicted["full"] = 0
    found = asyncio.run(evictions.evictions_since_baseline())
    assert found == [Evicted(node="full", keys=10, policy="p")]


@pytest.mark.system
@pytest.mark.parametrize(("target", "valid"), [("FullCache", "unknown"), ("Forgetful", False)])
def test_possibly_evicted_key_is_not_a_violation(
    tmp_path: Path, target: str, valid: object
) -> None:
    spec = Spec(
        target=f"tests.extensions.full_cache:{target}",
        environment="simulated",
        workload="register",
        time_limit_s=3,
        rate=200,
        seed=1,
    )
    run = plan_run(tmp_path / "results", spec.directory_name)
    execute(spec, run)
    results = pipeline.judge(run).results
    assert results.valid == valid, results.why
    message = "linearizable: n1 evicted 7 keys under maxmemory-policy allkeys-lru"
    assert any(Reason.EVICTION in c.reasons for c in results.claims.values()) == (
        valid == "unknown"
    )
    assert (message in results.why) == (valid == "unknown")
