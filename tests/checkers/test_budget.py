"""The time and memory limits of a check."""

import signal
import sys
import time
from collections.abc import Callable
from functools import partial
from types import FrameType

import pytest

from harness.checkers import budget
from harness.checkers.budget import BudgetExceeded, enforce_limits
from harness.checkers.isolation.analysis import analyze_history
from harness.checkers.isolation.excerpt_checker import ExcerptChecker
from harness.history import History, Op
from harness.history.recorded import Recorded


class SlowFinalizer:
    """An object with a slow `__del__`. Python discards any exception that is raised in there."""

    def __del__(self) -> None:
        until = time.monotonic() + 0.03
        while time.monotonic() < until:
            pass


def exceed_time_limit(seconds: float) -> None:
    until = time.monotonic() + 20
    with enforce_limits(seconds, None):
        while time.monotonic() < until:
            SlowFinalizer()
            time.sleep(0.03)


@pytest.mark.slow
def test_an_interrupt_that_a_finalizer_swallows_is_silently_repeated() -> None:
    """The swallowed interrupt must not reach `sys.unraisablehook`, or pytest fails the test."""
    for hundredths in range(4, 7):
        with pytest.raises(BudgetExceeded, match="time"):
            exceed_time_limit(hundredths / 100)


def interrupt_at_step(step: int, work: Callable[[], object]) -> bool:
    """Call `work`, and invoke the limit's SIGALRM handler at the given step.

    A step is the start of a Python function or the return from a C function, which is where Python
    handles signals. Return whether `work` reached that step.
    """
    steps = 0

    def on_profile_event(frame: FrameType, event: str, _: object) -> None:
        nonlocal steps
        steps += event in ("call", "c_return")
        if event in ("call", "c_return") and steps == step:
            handler = signal.getsignal(signal.SIGALRM)
            if isinstance(getattr(handler, "__self__", None), enforce_limits):
                handler(signal.SIGALRM, frame)

    before = sys.getprofile()
    sys.setprofile(on_profile_event)
    try:
        work()
    except BudgetExceeded:
        pass
    finally:
        sys.setprofile(before)
    return steps >= step


@pytest.fixture
def by_hand(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep the real timer from firing, so that the test decides when to interrupt."""
    monkeypatch.setattr(budget, "POLL_INTERVAL_S", 1_000.0)
    monkeypatch.setattr(budget, "REPEAT_INTERRUPT_S", 1_000.0)


@pytest.mark.usefixtures("by_hand")
def test_a_limit_ends_with_its_context_wherever_it_interrupts() -> None:
    """A limit that stayed installed would abort later checks, which have other limits or none."""

    def work() -> None:
        with enforce_limits(0, None):
            with enforce_limits(0, None):
                sorted(range(3), key=lambda i: -i)
            sorted(range(3), key=lambda i: -i)

    def installed_handlers() -> tuple[object, ...]:
        return signal.getsignal(signal.SIGALRM), sys.unraisablehook, signal.getitimer(0)[1]

    before, step = installed_handlers(), 1
    while interrupt_at_step(step, work):
        assert installed_handlers() == before, step
        step += 1
    assert step > 30


@pytest.mark.slow
@pytest.mark.usefixtures("by_hand")
def test_an_interrupted_checker_gives_the_same_verdict_when_run_again() -> None:
    """`--model all` reuses one checker for all isolation levels, each with its own time budget."""
    steps = [["w", "x", 1], ["w", "y", 1]], [["r", "x", 1], ["r", "y", None]], [["r", "y", 1]]
    events = [
        Op(2 * i + j, 2 * i + j, kind, i, "txn", value)
        for i, value in enumerate(steps)
        for j, kind in enumerate(("invoke", "ok"))
    ]
    observed = analyze_history(Recorded(History(events)).pairs)

    def check_levels(checker: ExcerptChecker) -> list[object]:
        return [checker.check_level(level) for level in ("serializable", "read-atomic", "causal")]

    expected, step, reached_step = check_levels(ExcerptChecker(observed, True)), 1, True
    while reached_step:
        checker = ExcerptChecker(observed, True)
        with enforce_limits(0, None):
            reached_step = interrupt_at_step(step, partial(check_levels, checker))
        assert check_levels(checker) == expected, step
        step += 7
    assert step > 1000
