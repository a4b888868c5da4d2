"""The point at which a checker runs out of time, memory or work, which leaves it undecided."""

import signal
from types import SimpleNamespace

import pytest

from harness.checkers import budget
from harness.checkers.budget import BudgetExceeded, Meter, WorkBudget, enforce_limits


@pytest.fixture
def machine(monkeypatch):
    """Replace the clock and the resident memory, and keep the real timer from firing."""
    state = SimpleNamespace(seconds=10_000.0, bytes=5000)
    monkeypatch.setattr(budget, "time", SimpleNamespace(monotonic=lambda: state.seconds))
    monkeypatch.setattr(budget, "_resident_bytes", lambda: state.bytes)
    monkeypatch.setattr(budget, "POLL_INTERVAL_S", 50.0)
    monkeypatch.setattr(budget, "REPEAT_INTERRUPT_S", 50.0)
    return state


@pytest.mark.parametrize(
    ("limits", "seconds", "bytes_", "over", "interrupt"),
    [
        ((100, None), 100, 999, None, None),
        ((100, None), 101, 0, "time", None),
        ((100, None), 110, 0, "time", None),
        ((100, None), 111, 0, "time", "time"),
        ((None, 100), 999, 100, None, None),
        ((None, 100), 0, 101, "memory", None),
        ((None, 100), 0, 110, "memory", None),
        ((None, 100), 0, 111, "memory", "memory"),
        ((100, 100), 0, 111, "memory", "memory"),
    ],
)
def test_a_check_is_interrupted_only_after_a_grace(
    machine, limits, seconds, bytes_, over, interrupt
):
    interrupted = None
    with enforce_limits(*limits) as meter:
        machine.seconds += seconds
        machine.bytes += bytes_
        assert meter.over() == over
        try:
            signal.getsignal(signal.SIGALRM)(signal.SIGALRM, None)
        except BudgetExceeded as e:
            interrupted = str(e)
    assert interrupted == interrupt


def test_the_remaining_time_counts_from_the_creation_of_the_meter(machine):
    limited, unlimited = Meter(100), Meter()
    machine.seconds += 30
    assert (limited.seconds_left(), unlimited.seconds_left()) == (70, None)


@pytest.mark.parametrize(("at_most", "granted"), [(1000, 25), (10, 10)])
def test_a_step_gets_its_share_of_the_remaining_work(at_most, granted):
    work = WorkBudget(120)
    work.spend(20)
    share = work.share(0.25, at_most)
    assert share.left == granted
    share.spend(granted)
    assert (share.left, work.left) == (0, 100 - granted)
