"""Tests on-demand fault injection, with requests that arrive or are cancelled at any time."""

import asyncio
import random
from functools import partial
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from harness.db import Features
from harness.errors import HarnessError
from harness.history import History, Op
from harness.history.events import FaultBegan, FaultEnded, encode_completion, fault_of, read
from harness.plugins.applications.background import controller
from harness.plugins.applications.background.controller import FaultController
from harness.running.context import RunContext
from tests.support.environments.unstarted import system
from tests.support.exploration import seeds

__all__ = ["system"]


class SlowNemesis:
    """A fake nemesis whose faults have no effect, take a random time, and sometimes fail."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self.active: dict[int, str] = {}

    def add(self, fault: Any) -> None: ...

    async def follow_restarts(self) -> None: ...

    async def invoke(self, op: Op) -> Op:
        await asyncio.sleep(self._rng.random() / 500)
        found = fault_of(op)
        assert found is not None
        kind, name = found
        number = op.value["number"]
        if self._rng.random() < 0.2:
            return op.completed("info", error="EnvironmentFailed: the proxy did not answer")
        if kind is FaultBegan:
            self.active[number] = name
            return op.completed(
                "info", value=encode_completion(FaultBegan(fault=name, number=number))
            )
        del self.active[number]
        return op.completed("info", value=encode_completion(FaultEnded(fault=name, number=number)))

    def faults_to_heal(self) -> list[FaultEnded]:
        return [FaultEnded(fault=name, number=number) for number, name in self.active.items()]


class FakeRecorder(History):
    """An in-memory history with the interface of the history recorder."""

    @property
    def index(self) -> int:
        return len(self)

    def __call__(self, op: Op) -> None:
        self.append(op)


async def settle(timeout_s: float) -> None:
    await asyncio.sleep(0)


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(20))
def test_the_history_has_complete_faults_that_do_not_overlap(system: Any, seed: int) -> None:
    rng = random.Random(seed)
    nemesis, recorder = SlowNemesis(rng), FakeRecorder()
    run: Any = SimpleNamespace(
        spec=SimpleNamespace(seed=seed, fault_commands={}),
        parts=SimpleNamespace(system=system),
        target=SimpleNamespace(settle=settle, features=Features()),
        faults=[],
        nemesis=nemesis,
        recorder=recorder,
        now=lambda: len(recorder),
        probes=SimpleNamespace(compatibility=None),
        permit_fault=Mock(),
        records=True,
        before_fault=None,
    )
    run.perform = partial(RunContext.perform, run)

    async def send_random_request(database: FaultController) -> None:
        await asyncio.sleep(rng.random() / 50)
        try:
            async with asyncio.timeout(rng.random() / 100):
                if rng.random() < 0.6:
                    for_s = rng.choice([None, 0.001, 0.01])
                    await database.inject(f"pause n{rng.randint(1, 3)}", {}, for_s)
                else:
                    await database.heal(rng.choice([None, 1, 2, 3]))
        except HarnessError, TimeoutError:
            pass

    async def scenario() -> None:
        database = FaultController(run)
        await asyncio.gather(*(send_random_request(database) for _ in range(12)))
        await database.close()
        written = len(recorder)
        await asyncio.sleep(0.02)
        assert len(recorder) == written, "nothing may be recorded after close()"

    asyncio.run(scenario())
    pairs = recorder.nemesis_pairs()
    assert all(pair.done is not None for pair in pairs)
    begun = [e.what.number for e in read(pairs).of(FaultBegan)]
    assert begun == [*range(1, len(begun) + 1)]


def test_replicas_are_counted_before_a_requested_failover(
    system: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise `harness down` reports a slow replacement as a failed recovery."""
    steps = AsyncMock()
    steps.request.return_value = Op(0, 0, "info", "nemesis", "start-f", {"did": {}})
    monkeypatch.setattr(system.env, "simulated", False)
    monkeypatch.setattr(controller, "watch_redundancy", steps.watch)
    monkeypatch.setattr(FaultController, "_invoke_nemesis", steps.request)
    run: Any = SimpleNamespace(
        spec=SimpleNamespace(seed=1, fault_commands={"f": "request=true"}),
        faults=[],
        parts=SimpleNamespace(system=system),
        target=SimpleNamespace(features=Features()),
        nemesis=Mock(),
        now=lambda: 0,
        probes=SimpleNamespace(compatibility=None),
        redundancy=None,
        permit_fault=Mock(),
    )
    asyncio.run(FaultController(run).inject("f", {}, None))
    assert [name for name, *_ in steps.mock_calls] == ["watch", "request"]
