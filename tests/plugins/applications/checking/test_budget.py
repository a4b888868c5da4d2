"""An exhausted budget causes no wrong verdict, and exact positions need no budget."""

import random

import pytest

from harness.checkers.budget import WorkBudget
from harness.checkers.verdict import UNKNOWN
from harness.history.operations import Position
from harness.history.schema.reasons import Reason
from harness.plugins.applications.checking import analysis
from harness.plugins.applications.recording import frames
from tests.plugins.applications.recording.recording_builder import Tape, bulk
from tests.support.application.shard import Shard


@pytest.fixture
def limit(monkeypatch):
    return lambda *limits: monkeypatch.setattr(
        analysis, "budget_for", lambda _: WorkBudget(*limits)
    )


def test_shares_spend_the_same_budget():
    budget = WorkBudget(100)
    outer = budget.share(0.5)
    inner = budget.share(0.5, at_most=10)
    inner.spend(10)
    assert (inner.left, outer.left, budget.left) == (0, 40, 90)


@pytest.mark.slow
@pytest.mark.parametrize("units", [0, 30, 300, 1000, 3000])
@pytest.mark.parametrize("lost", [0, 3])
@pytest.mark.parametrize("restart", [False, True])
def test_a_small_budget_reports_only_real_losses(tmp_path, limit, units, lost, restart):
    limit(units)
    shard, rng = Shard(tmp_path), random.Random(units)
    for n in range(4):
        shard.send(f"RPUSH q a{n}", "LRANGE q 0 -1", f"RPUSH q b{n}", rng=rng)
    shard.replace_primary(lost, restart=restart)
    shard.check()
    assert set(shard.reported("lost")) <= set(shard.lost)
    assert shard.verdict in (not lost, UNKNOWN)
    if not restart:  # positions decide every write
        assert (shard.verdict, shard.reported("lost")) == (not lost, sorted(shard.lost))


@pytest.mark.parametrize(
    ("limits", "valid"), [((0,), UNKNOWN), ((10**6, 2_000), UNKNOWN), ((10**6,), False)]
)
def test_a_search_needs_work_and_memory(tmp_path, limit, limits, valid):
    limit(*limits)
    shard = Shard(tmp_path)
    for n in range(30):
        shard.send(f"RPUSH q {n}")
    shard.primary.execute("LSET q 0 corrupt")
    found = shard.check()["linearizable"]
    assert (found.valid, Reason.BUDGET in found.reasons) == (valid, valid == UNKNOWN)


@pytest.mark.parametrize(
    ("reported", "expected"),
    [
        ("SET=2-3,GET=4-4,DEL=5-5,SET=7-8", [(2, 3), (5, 5), (7, 8)]),
        ("SET=2-3,DEL=5-5", [(1, 9), (5, 5), (1, 9)]),
        ("DEL=9-10", [(1, 9)] * 3),
        ("", [(1, 9)] * 3),
    ],
)
def test_the_reference_reports_the_position_of_each_write(tmp_path, reported, expected):
    tape, info = Tape(tmp_path / "traffic.bin"), "\r\nlog_history:s1-1\r\nlog_offset:"
    tape.open(1)
    tape.add(frames.POSITION, 1, bulk(f"{info}1\r\n".encode()))
    tape.exchange("SET a 1")
    tape.exchange("DEL b", b":0\r\n")
    tape.exchange("SET a 2")
    tape.add(frames.POSITION, 1, bulk(f"{info}9\r\nclient_positions:{reported}\r\n".encode()))
    positions = [op.position for op in tape.recording().operations if op.type == "ok"]
    assert positions == [Position(0, *each) for each in expected]
