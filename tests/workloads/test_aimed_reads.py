"""Tests that workloads read the keys on which a short-lived anomaly is most likely to show."""

from __future__ import annotations

from pathlib import Path

from harness import pipeline
from harness.history.operations import Pair
from harness.results import plan_run
from harness.spec import Spec
from harness.workloads.base import is_read_only
from harness.workloads.register import FIRST_QUIET, QUIET_KEYS


def pairs(folder: Path, workload: str, nemesis: str, **given) -> list[Pair]:
    spec = Spec(target="memorydb", environment="simulated", workload=workload, nemesis=nemesis,
                rate=200, time_limit_s=3, interval_s=0.7, seed=1, **given)  # fmt: skip
    made = plan_run(folder, spec.directory_name)
    pipeline.execute(spec, made)
    return [p for p in pipeline.judge(made).recorded.pairs if isinstance(p.invoke.process, int)]


def test_a_new_primary_soon_gets_a_write_that_readers_then_look_at(tmp_path: Path) -> None:
    done = [p for p in pairs(tmp_path, "register", "failover", concurrency=5, keys=0)
            if p.type == "ok"]  # fmt: skip
    writers = [p for p in done if not is_read_only(p.invoke.process)]
    first = next(i for i, p in enumerate(writers) if p.done.node != writers[0].done.node)
    soon = [p.invoke for p in writers[first : first + 3]]
    assert any(op.f == "write" and op.value[0] >= FIRST_QUIET for op in soon)
    fresh, looks = None, []
    for p in done:
        if is_read_only(p.invoke.process):
            looks.append(p.invoke.value[0] == fresh)
        elif p.invoke.f == "write" and p.invoke.value[0] >= FIRST_QUIET:
            fresh = p.invoke.value[0]
    assert sum(looks) > 2 * len(looks) / QUIET_KEYS


def test_commands_look_at_the_keys_of_writes_that_are_under_way(tmp_path: Path) -> None:
    every = pairs(tmp_path, "commands", "slow-disk", concurrency=4)
    looks = []
    for write in (p for p in every if p.invoke.f == "write" and p.done is not None):
        words = write.invoke.value[1][0]
        looks += [
            p.invoke.f == "read" and p.invoke.value[1][0][1] in words
            for p in every
            if write.invoke.index < p.invoke.index < write.done.index
            if len(p.invoke.value[1][0]) > 1
        ]
    assert len(looks) > 30
    assert sum(looks) > len(looks) / 3
