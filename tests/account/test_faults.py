"""The account's bounds enclose the times at which faults were really active."""

import random

import pytest

from harness.account.faults import Faults, is_automatic_failover
from harness.history.fault_timeline import FaultSpan
from tests.support.fault_histories import END_MS, MS, ScriptedFault, with_faults


@pytest.mark.parametrize(
    ("fault", "possibly", "certainly"),
    [
        (ScriptedFault("kill", 10, 90), True, True),
        (ScriptedFault("pause", 10, 90), True, True),
        (ScriptedFault("kill", 10, 20), False, False),
        (ScriptedFault("kill", 49, 90), True, False),
        (ScriptedFault("kill", 10, 49), True, False),
        (ScriptedFault("kill", 10), True, False),
        (ScriptedFault("kill", 10, 90, effective=False), True, False),
        (ScriptedFault("kill", 10, 90, error="timed out"), True, False),
        (ScriptedFault("kill", 10, 90, skipped="no victim"), False, False),
        (ScriptedFault("restart", 10, 90), True, False),
        (ScriptedFault("meteor", 10, 90), True, False),
        (ScriptedFault("rewrite", 10, 20, effect={"lingers_ms": 60}), True, False),
        (ScriptedFault("ambush", 10, 90, effect={"struck": {"after_ms": 60}}), False, False),
    ],
)
def test_activity_at_50_ms(fault: ScriptedFault, possibly: bool, certainly: bool) -> None:
    faults, time = Faults.of(with_faults(fault)), 50 * MS
    assert bool(faults.possibly_active(time)) is possibly
    assert bool(faults.certainly_active(time)) is certainly
    assert any(a <= time <= b for a, b in faults.certainly_stopped("n1")) is certainly
    assert any(a <= time <= b for a, b in faults.fault_free_periods()) is not possibly
    assert not faults.certainly_stopped("n2")


@pytest.mark.parametrize("seed", range(30))
def test_overlapping_faults_enclose_the_true_downtime(seed: int) -> None:
    rng = random.Random(seed)
    times = rng.sample(range(10, END_MS - 10, 10), 8)
    script = [
        ScriptedFault("kill", min(both), max(both), rng.choice(["n1", "n2"]))
        for both in zip(times[::2], times[1::2], strict=True)
    ]
    faults = Faults.of(with_faults(*script))
    stopped, free, is_down = faults.certainly_stopped("n1"), faults.fault_free_periods(), False
    changes = {t: t == f.began for f in script if f.node == "n1" for t in (f.began, f.healing)}
    for ms in range(END_MS):
        is_down = changes.get(ms - 1, is_down)
        if is_down:
            assert faults.on("n1").possibly_active(ms * MS)
        assert not any(a <= ms * MS <= b for a, b in (free if is_down else stopped))


def test_imported_faults_may_be_loaded_after_a_query() -> None:
    recorded = with_faults()
    assert not Faults.of(recorded)
    recorded.imported_faults = [FaultSpan(fault="start", began=1, injected=2)]
    assert Faults.of(recorded).possibly_active(5).names() == {"start"}


def test_a_failover_during_a_fault_that_is_never_healed_is_automatic():
    assert is_automatic_failover(9, [FaultSpan(fault="kill", began=1, injected=2)]) is True
