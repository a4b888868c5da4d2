"""Clients in several processes produce one history, which is checked like any other history."""

import asyncio
import itertools
import os
import signal
import subprocess
import sys
import time
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from harness.errors import EnvironmentFailed, UsageError
from harness.history.files import read_history
from harness.history.record import PlannedFault
from harness.running.building.assembly import assemble
from harness.running.execution import client_processes
from harness.running.execution.client_processes import KEY_OFFSET
from harness.spec import Spec
from tests.environments.conftest import harness
from tests.support.exploration import soak
from tests.support.fault_plans import LOSSY_FAILOVER, plan_file
from tests.support.leftovers import differences, snapshot

THREE_PROCESS_FLAGS = ("--client-processes", "3", "--concurrency", "16", "--seed", "1")
WORKLOADS = ["register", "set", "counter", "bank", "lock", "list-append", "rw-register"]


def read_client_operations(folder: Path) -> list:
    return [op for op in read_history(folder / "history.jsonl")[0] if isinstance(op.process, int)]


@pytest.mark.real
@pytest.mark.parametrize("workload", [w if w == "register" else soak(w) for w in WORKLOADS])
def test_the_reference_is_valid_through_a_failover(tmp_path: Path, workload: str) -> None:
    plan = plan_file(tmp_path, PlannedFault(at_s=2, fault="failover", until_s=3))
    result = harness(
        tmp_path,
        "--target",
        "memorydb",
        "--workload",
        workload,
        "--plan",
        plan,
        "--time-limit",
        "5",
        "--rate",
        "200",
        *THREE_PROCESS_FLAGS,
    )
    assert result.code == 0, result.out + result.err
    operations = read_client_operations(result.folder)
    assert {op.process % 16 for op in operations} == set(range(16))
    assert {op.value[0] % 10**9 // KEY_OFFSET for op in operations} == {0, 1, 2}
    assert len({op.node for op in operations if op.type == "ok"}) > 1
    assert not list(result.folder.glob("clients-*"))


@pytest.mark.real
@pytest.mark.parametrize(
    ("target", "faults", "seconds"),
    [
        ("redis", LOSSY_FAILOVER.faults, "4"),
        soak("cluster", [PlannedFault(at_s=1, fault="partition-primary", until_s=9)], "11"),
    ],
    ids=["redis", "cluster"],
)
def test_lost_writes_are_found(tmp_path: Path, target: str, faults, seconds: str) -> None:
    result = harness(
        tmp_path,
        "--target",
        target,
        "--workload",
        "set",
        "--time-limit",
        seconds,
        "--rate",
        "200",
        "--plan",
        plan_file(tmp_path, *faults),
        *THREE_PROCESS_FLAGS,
    )
    assert result.code == 1, result.out + result.err
    assert result.results["claims"]["set"]["valid"] is False, result.out + result.err


@pytest.mark.real
def test_every_process_continues_until_the_outage_ends(tmp_path: Path) -> None:
    plan = plan_file(tmp_path, PlannedFault(at_s=1, fault="kill", until_s=3))
    result = harness(
        tmp_path,
        "--target",
        "redis",
        "--nodes",
        "1",
        "--workload",
        "set",
        "--rate",
        "200",
        "--time-limit",
        "3",
        "--plan",
        plan,
        *THREE_PROCESS_FLAGS,
    )
    added = [op for op in read_client_operations(result.folder) if (op.f, op.type) == ("add", "ok")]
    late = {op.value[0] // KEY_OFFSET for op in added if op.time > 3e9}
    assert late == {0, 1, 2}, result.out + result.err


@pytest.mark.parametrize("killed", [False, True])
def test_client_process_may_exit_while_the_topology_changes(tmp_path, monkeypatch, killed) -> None:
    """Exiting with unread topology updates is not a crash, and the final messages are still
    processed.
    """

    async def work(run, number, count, talk, file, last):
        await asyncio.sleep(0.1)
        last.other_keys = [f"of {number}"]
        if killed:
            os.kill(os.getpid(), signal.SIGKILL)

    async def scenario():
        async with client_processes.run_client_processes(run):
            pass

    monkeypatch.setattr(client_processes, "_run_clients", work)
    run = Mock(keys={}, folder=Mock(path=tmp_path), now=lambda: 0, recovery_deadline=None)
    run.spec.client_processes, run.spec.time_limit_s = 2, 0
    run.is_healed = run.recovery_failed = True  # the healing has nothing to do
    run.target.topology.side_effect = (SimpleNamespace(shards=[n]) for n in itertools.count())
    if killed:
        with pytest.raises(EnvironmentFailed, match="the process was killed"):
            asyncio.run(scenario())
    else:
        asyncio.run(scenario())
        assert sorted(run.keys) == ["of 0", "of 1"]


@pytest.mark.real
@pytest.mark.xdist_group("machine")
@pytest.mark.parametrize("ending", [signal.SIGINT, signal.SIGKILL])
def test_client_processes_exit_with_the_harness(tmp_path: Path, ending: signal.Signals) -> None:
    before = snapshot(folders=[tmp_path])
    argv = [
        sys.executable,
        "-m",
        "harness",
        "run",
        *THREE_PROCESS_FLAGS,
        "--results",
        str(tmp_path),
    ]
    with subprocess.Popen(argv, start_new_session=True, env=os.environ) as process:
        while not any(file.stat().st_size for file in tmp_path.glob("*/*/clients-3.jsonl")):
            assert process.poll() is None
            time.sleep(0.1)
        process.send_signal(ending)
    deadline = time.monotonic() + 30
    while found := differences(before, snapshot(folders=[tmp_path])):
        assert time.monotonic() < deadline, found
        time.sleep(0.2)
    if ending == signal.SIGINT:
        assert process.returncode == 130
        assert len(read_client_operations(next(tmp_path.glob("*/2*")))) > 10


@pytest.mark.parametrize(
    ("fields", "expected_error"),
    [
        ({"environment": "simulated", "target": "memorydb"}, "which runs in a single process"),
        ({"workload": "queue"}, "workload queue, whose clients share state"),
        ({"concurrency": 1}, "between 1 and --concurrency"),
    ],
)
def test_run_that_cannot_be_split_across_processes_is_rejected(
    tmp_path: Path, fields: dict, expected_error: str
) -> None:
    with pytest.raises(UsageError, match=expected_error):
        assemble(Spec(client_processes=2, **fields), tmp_path)
