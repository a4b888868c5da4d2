"""Tests pauses that begin when a simulated process has work queued."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from harness.running.building.assembly import assemble
from harness.simulation.queued_work import pause_when_busy
from harness.spec import Spec
from tests.simulation.worlds import start, world
from tests.support.exploration import seeds
from tests.support.scripted_runs import fault, simulate

WAYS = ("callback", "timer", "task")
PAUSE_S = 1.0


class Deferring:
    """A process that periodically defers work, and records the work that a pause delayed."""

    def __init__(self, *ways: str) -> None:
        self.ways = ways
        self.delayed: list[str] = []

    async def main(self, host: Any) -> None:
        loop, queue = asyncio.get_running_loop(), asyncio.Queue[float]()
        self.consumer = loop.create_task(self.task(queue))
        defer = {
            "callback": lambda now: loop.call_soon(self.callback, now),
            "timer": lambda now: loop.call_later(0, self.timer, now),
            "task": queue.put_nowait,
            "idle": lambda now: loop.call_later(60, self.timer, now),
        }
        while True:
            for way in self.ways:
                await asyncio.sleep(0.001)
                defer[way](loop.time())

    def callback(self, queued_at: float, way: str = "callback") -> None:
        if asyncio.get_running_loop().time() - queued_at > PAUSE_S / 2:
            self.delayed.append(f"Deferring.{way}")

    def timer(self, queued_at: float) -> None:
        self.callback(queued_at, "timer")

    async def task(self, queue: asyncio.Queue[float]) -> None:
        while True:
            self.callback(await queue.get(), "task")


def pause_once(victim: Deferring, seed: int) -> str | None:
    w = world(seed=seed)

    async def main() -> str | None:
        process, neighbour = start(w, "a", victim.main), start(w, "b", Deferring(*WAYS).main)
        await asyncio.sleep(0.0005)
        methods = w.loop.call_soon, w.loop.call_later
        work = await pause_when_busy(w, process, seed, 0.08)
        assert (process.state, neighbour.state) == ("paused", "running")
        assert (w.loop.call_soon, w.loop.call_later) == methods
        w.kill(neighbour)
        await asyncio.sleep(PAUSE_S)
        w.resume(process)
        await asyncio.sleep(0.01)
        return work

    return w.run(main())


@pytest.mark.parametrize("seed", seeds(4))
@pytest.mark.parametrize("way", WAYS)
def test_queued_work_runs_only_after_the_pause(way: str, seed: int) -> None:
    victim = Deferring(way)
    assert [pause_once(victim, seed)] == victim.delayed == [f"Deferring.{way}"]


def test_idle_process_is_paused_after_the_wait() -> None:
    assert pause_once(Deferring("idle"), 0) is None


@pytest.mark.slow
def test_frequent_work_does_not_crowd_out_rare_work() -> None:
    works = [pause_once(Deferring(*["callback"] * 50, "task"), seed) for seed in range(100)]
    assert works.count("Deferring.task") >= 8  # 19 are expected; 2 if occurrences were sampled


@pytest.mark.slow
@pytest.mark.parametrize("nemesis", ["pause", "pause-lease"])
@pytest.mark.parametrize("environment", ["simulated", "local"])
def test_a_share_of_simulated_pauses_waits(tmp_path: Path, nemesis: str, environment: str) -> None:
    spec = Spec(target="memorydb", environment=environment, nemesis=nemesis, time_limit_s=600)
    waits = {"busy_seed" in each.arguments for each in assemble(spec, tmp_path).plan.faults}
    assert waits == {False, environment == "simulated"}


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1))
def test_history_names_the_queued_work_and_the_reference_is_valid(
    tmp_path: Path, seed: int
) -> None:
    checked = simulate(
        tmp_path,
        fault("pause", 0.2, 0.25, victim="primary"),
        fault("pause-lease", 0.4, 0.7, pauses_ms=[20], busy_seed=seed),
        fault("pause", 0.8, 1.5, victim="primary", busy_seed=seed),
        options={"lease-ms": "200", "backoff-ms": "350"},
        time_limit_s=2,
        keys=0,
        rate=600,
        seed=seed,
    )
    assert checked.results.valid is True, checked.results.why
    plain, at_lease, busy = (began.what.did for began, _ in checked.recorded.events.faults())
    assert "queued" not in plain
    assert at_lease["pauses"][0]["queued"]
    assert busy["queued"]
