"""The final reads end early in a run in which no operation succeeds, or whose database is dead."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from harness.db import Features, TargetOptions
from harness.history import Op
from harness.history.recorder import Recorder
from harness.running.execution.driving import FIRST_SUCCESS_TIMEOUT_S, run_final_reads
from harness.spec import Spec
from harness.workloads.base import final_reads
from tests.simulation.worlds import world
from tests.support.stub_workloads import stub_workload

KEYS = list(range(10))


def read_keys(
    folder: Path,
    earlier: Any,
    *,
    reply_s: float | None = None,
    simulated: bool = False,
    failed_after_s: int | None = None,
) -> tuple[list[int], float]:
    """Run final reads in virtual time, and return the attempted keys and the duration in s.

    Args:
        earlier: The completion type of the run's only earlier operation.
        reply_s: The time after which a read succeeds; None if every read fails.
        failed_after_s: How long after the healing the recovery failed, if it did.
    """
    attempted: dict[int, None] = {}

    async def invoke(op: Op) -> Op:
        attempted[op.value[0]] = None
        await asyncio.sleep(reply_s or 0)
        return op.completed("ok" if reply_s else "fail")

    async def main() -> float:
        loop, recorder = asyncio.get_running_loop(), Recorder(folder / "history.jsonl")
        recorder(Op(0, 0, earlier, 0, "write", [0, 1]))
        client = SimpleNamespace(invoke=invoke, close=lambda: asyncio.sleep(0))
        run: Any = SimpleNamespace(
            workload=stub_workload(final=lambda: final_reads(KEYS)),
            clients=SimpleNamespace(begin_final_reads=lambda: None, of=lambda worker: client),
            env=SimpleNamespace(simulated=simulated, nodes=["n1", "n2", "n3"]),
            target=SimpleNamespace(features=Features(), options=TargetOptions()),
            recovery_failed=failed_after_s is not None,
            recovery_deadline=loop.now_ns + (60 - (failed_after_s or 0)) * 10**9,
            spec=Spec(seed=1, concurrency=3),
            begin=lambda *phase: None,
            note=lambda event: None,
            now=lambda: loop.now_ns,
            recorder=recorder,
            faults=[],
            nemesis=None,
            probes=None,
            next_process=0,
        )
        began = loop.time()
        await run_final_reads(run)
        recorder.close()
        return loop.time() - began

    duration_s = world().run(main())
    return list(attempted), duration_s


@pytest.mark.parametrize("earlier", ["fail", "info"])
def test_final_reads_end_early_if_nothing_succeeds(tmp_path, earlier):
    keys, duration_s = read_keys(tmp_path, earlier)
    assert keys == [0]
    assert duration_s < FIRST_SUCCESS_TIMEOUT_S + 0.5


@pytest.mark.parametrize("reply_s", [0.5, FIRST_SUCCESS_TIMEOUT_S + 1])
def test_all_keys_are_read_once_a_final_read_succeeds(tmp_path, reply_s):
    assert read_keys(tmp_path, "info", reply_s=reply_s)[0] == KEYS


@pytest.mark.parametrize(("earlier", "simulated"), [("ok", False), ("fail", True)])
def test_all_keys_are_attempted_after_a_success_or_in_a_simulation(tmp_path, earlier, simulated):
    assert read_keys(tmp_path, earlier, simulated=simulated)[0] == KEYS


def test_a_database_that_never_recovered_is_not_awaited_a_second_time(tmp_path):
    _, duration_s = read_keys(tmp_path, "ok", failed_after_s=60)
    assert duration_s < 6


@pytest.mark.parametrize(("failed_after_s", "reply_s"), [(60, 0.5), (60, 5.5), (1, None)])
def test_a_failed_recovery_keeps_the_reads_that_may_show_a_loss(tmp_path, failed_after_s, reply_s):
    assert read_keys(tmp_path, "ok", reply_s=reply_s, failed_after_s=failed_after_s)[0] == KEYS
