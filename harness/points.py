"""Points: places in the code that only some runs reach, such as a write refused after the lease.

A line `sometimes("a write was refused after the lease ended")` marks one. It costs a look at a
global while nobody listens, and changes nothing in what a run does. A hunt listens, and keeps
the points of each run: one that no run has reached is code about which the hunt proves nothing.
In a simulation they can also trigger faults.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

_listeners: tuple[Callable[[str], None], ...] = ()


def sometimes(what: str) -> None:
    """Say that a point was reached. `what`: a constant text that tells what happened."""
    for tell in _listeners:
        tell(what)


@contextmanager
def telling(tell: Callable[[str], None]) -> Iterator[None]:
    """Call `tell` with each point that this process reaches meanwhile."""
    global _listeners
    before = _listeners
    _listeners = (*before, tell)
    try:
        yield
    finally:
        _listeners = before


@contextmanager
def listening() -> Iterator[set[str]]:
    """Yield the points that this process reaches meanwhile, which grow as it does."""
    reached: set[str] = set()
    with telling(reached.add):
        yield reached
