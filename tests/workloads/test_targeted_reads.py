"""Tests that workloads read the keys on which a short-lived anomaly is most likely to show."""

from pathlib import Path

import pytest

from harness import pipeline
from harness.history.operations import Pair
from harness.results import plan_run
from harness.spec import Spec
from harness.workloads.base import is_read_only
from harness.workloads.register import FIRST_QUIET, QUIET_KEYS

pytestmark = pytest.mark.system


def run_and_get_client_pairs(
    folder: Path, workload: str, nemesis: str, **spec_fields
) -> list[Pair]:
    spec = Spec(
        target="memorydb",
        environment="simulated",
        workload=workload,
        nemesis=nemesis,
        rate=200,
        time_limit_s=3,
        interval_s=0.7,
        seed=1,
        **spec_fields,
    )
    run = plan_run(folder, spec.directory_name)
    pipeline.execute(spec, run)
    return [p for p in pipeline.judge(run).recorded.pairs if isinstance(p.invoke.process, int)]


def test_new_primary_soon_gets_a_write_and_readers_target_its_key(tmp_path: Path) -> None:
    done = [
        p
        for p in run_and_get_client_pairs(tmp_path, "register", "failover", concurrency=5, keys=0)
        if p.type == "ok"
    ]
    writers = [p for p in done if not is_read_only(p.invoke.process)]
    first = next(i for i, p in enumerate(writers) if p.done.node != writers[0].done.node)
    soon = [p.invoke for p in writers[first : first + 3]]
    assert any(op.f == "write" and op.value[0] >= FIRST_QUIET for op in soon)
    fresh, read_hits = None, []
    for p in done:
        if is_read_only(p.invoke.process):
            read_hits.append(p.invoke.value[0] == fresh)
        elif p.invoke.f == "write" and p.invoke.value[0] >= FIRST_QUIET:
            fresh = p.invoke.value[0]
    assert sum(read_hits) > 2 * len(read_hits) / QUIET_KEYS


def test_commands_workload_reads_the_keys_of_in_flight_writes(tmp_path: Path) -> None:
    all_pairs = run_and_get_client_pairs(tmp_path, "commands", "slow-disk", concurrency=4)
    read_hits = []
    for write in (p for p in all_pairs if p.invoke.f == "write" and p.done is not None):
        command = write.invoke.value[1][0]
        read_hits += [
            p.invoke.f == "read" and p.invoke.value[1][0][1] in command
            for p in all_pairs
            if write.invoke.index < p.invoke.index < write.done.index
            if len(p.invoke.value[1][0]) > 1
        ]
    assert len(read_hits) > 30
    assert sum(read_hits) > len(read_hits) / 3
