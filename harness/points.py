"""Coverage marks for code that only some runs reach, such as rejecting a write after lease expiry.

A call such as `sometimes("a write was refused after the lease ended")` is a mark. Without
listeners, the call only reads a global variable and does not affect the run. A hunt records the
marks that each run reaches, so a mark that no run reaches shows untested code. In a simulation,
marks also act as failpoints that trigger faults.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

_listeners: tuple[Callable[[str], None], ...] = ()


def sometimes(what: str) -> None:
    """Record that this line of code was reached, for the fuzzer's coverage and failpoints.

    Such a call is a coverage mark. `what` is a constant description of the event.
    """
    for listener in _listeners:
        listener(what)


@contextmanager
def subscribe_to_marks(listener: Callable[[str], None]) -> Iterator[None]:
    """Pass the description of each `sometimes` call during the block to a listener."""
    global _listeners
    before = _listeners
    _listeners = (*before, listener)
    try:
        yield
    finally:
        _listeners = before


@contextmanager
def collect_marks() -> Iterator[set[str]]:
    """Yield a set that collects the descriptions of all `sometimes` calls during the block."""
    reached: set[str] = set()
    with subscribe_to_marks(reached.add):
        yield reached
