"""Tests the checks of WAIT, which counts the replicas of a key's shard that have a write."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from harness import pipeline
from harness.pipeline import execute
from harness.redis.bindings.sessions import MOVED_ELEMENT_OFFSET
from harness.redis.bindings.write_variants import EXEC, WOKEN
from harness.redis.client import WrongReply
from harness.redis.workloads.wait import _check_offsets
from harness.results import plan_run
from harness.spec import Spec
from targets.engine.protocol import Outcome
from targets.memorydb_py.node.execution import Execution
from tests.support.exploration import seeds
from tests.support.scripted_runs import NODES, operation, partition, simulate


@pytest.mark.system
@pytest.mark.parametrize("workload", ["wait", "sessions"])
def test_writes_acknowledged_by_all_replicas_of_a_shard_are_checked(
    tmp_path: Path, workload: str
) -> None:
    spec = Spec(
        target="memorydb",
        environment="simulated",
        workload=workload,
        nodes=6,
        rate=100,
        time_limit_s=2.5,
        options={"shards": "2"},
    )
    run = plan_run(tmp_path, spec.directory_name)
    execute(spec, run)
    claims = pipeline.judge(run).results.claims
    assert claims["waited"].valid is True
    assert claims["waited"].evidence["writes"] > 20
    assert "info" not in claims["coverage"].evidence["operations"].get("write", {})


def settle_hiding_writes_from_wait(settle: Any, is_forgotten: Callable[[Outcome], bool]) -> Any:
    """Wrap `Execution.log_outcome` so that WAIT ignores the writes that `is_forgotten` selects."""

    def settled(execution: Execution, session: Any, outcome: Outcome) -> int:
        before = None if session is None else session.written
        position: int = settle(execution, session, outcome)
        if session is not None and outcome.effects and is_forgotten(outcome):
            session.written = before
        return position

    return settled


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize(
    ("workload", "write", "is_forgotten"),
    [
        (
            "wait",
            operation(0.35, 0, "write", [0, 1], how=EXEC),
            lambda outcome: outcome.reply is None,
        ),  # a transaction: its replies are not in `outcome`
        (
            "sessions",
            operation(0.35, 0, "append", [0, MOVED_ELEMENT_OFFSET], how=WOKEN),
            lambda outcome: b"MOVE" in outcome.effects[0][0],
        ),
    ],
    ids=["EXEC", "BLMOVE"],
)
def test_wait_that_ignores_a_write_is_detected(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    workload: str,
    write: Any,
    is_forgotten: Any,
    seed: int,
) -> None:
    """A client waits for all replicas while one is partitioned, and then reads from each node."""
    cut = partition("one", 0.3, 0.8, "replica 1", ["primary", "replica 2"])
    reads = [operation(at, 0, "read", [0, None], node=node) for at in (0.2, 0.4) for node in NODES]
    # The first write reaches all replicas, because it precedes the partition.
    script = [operation(0.1, 0, write.f, [0, 3]), write, *reads]
    spec_fields = {"operations": script, "workload": workload, "time_limit_s": 1, "seed": seed}
    assert simulate(tmp_path, cut, **spec_fields).results.claims["waited"].valid is True
    monkeypatch.setattr(
        Execution,
        "log_outcome",
        settle_hiding_writes_from_wait(Execution.log_outcome, is_forgotten),
    )
    assert simulate(tmp_path, cut, **spec_fields).results.claims["waited"].valid is False


def role_reply(offset, *positions):
    return ["master", offset, [["h", str(port), str(n)] for port, n in enumerate(positions)]]


@pytest.mark.parametrize(
    ("before", "after"),
    [((9, 9), (11, 11)), ((9, 9), (11, 0))],
    ids=["both have it", "one has started again"],
)
def test_wait_count_consistent_with_replica_offsets_is_accepted(before, after):
    _check_offsets(2, role_reply(10, *before), role_reply(11, *after))


@pytest.mark.parametrize(("before", "behind"), [((9, 9), 9), ((9, 9), 10), ((9,), 0)])
def test_wait_must_not_count_a_lagging_replica_that_has_not_restarted(before, behind):
    with pytest.raises(WrongReply, match="that have the write according to ROLE"):
        _check_offsets(2, role_reply(10, *before), role_reply(11, 11, behind))


@pytest.mark.parametrize("rest", [[], [None], [[["h", "1"]]], [[["h", "1", "x"]]]])
def test_malformed_role_reply_is_reported_as_a_wrong_reply(rest):
    with pytest.raises(WrongReply, match="ROLE"):
        _check_offsets(1, ["master", 10, *rest], role_reply(11, 11))
