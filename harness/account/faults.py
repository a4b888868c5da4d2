"""Which faults were active, when, and on which nodes.

A fault takes effect at an unknown time during its injection, and ends at an unknown time while it
is healed. An excuse needs only a fault that was *possibly* active; a proof needs a fault that was
*certainly* active. Times are in ns, and intervals include both ends.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING

from harness.account.intervals import Window, complement, merged
from harness.history.fault_table import facts_in
from harness.history.fault_timeline import FaultSpan, planned_faults
from harness.history.faults import Tag

if TYPE_CHECKING:
    from harness.history.recorded import Recorded


class Faults:
    """A selection of a run's faults, in the order of their injection.

    Selections can be chained: `Faults.of(recorded).tagged("kills").on("n1").possibly_active(t)`.
    """

    def __init__(self, spans: Iterable[FaultSpan], ended_at: int) -> None:
        self._spans = tuple(spans)
        self._ended_at = ended_at

    @classmethod
    def of(cls, recorded: Recorded, *, with_skipped: bool = False) -> Faults:
        """Return the faults that may have disturbed a run, including failed injections.

        Args:
            with_skipped: Also return the faults that were planned but skipped.
        """
        planned = recorded.derived(_planned)
        if not planned:  # an imported history's faults are loaded late, so they are not cached
            return cls(recorded.imported_faults, recorded.ended_at)
        return planned if with_skipped else recorded.derived(_attempted)

    def __iter__(self) -> Iterator[FaultSpan]:
        return iter(self._spans)

    def __len__(self) -> int:
        return len(self._spans)

    # --- selections

    def where(self, test: Callable[[FaultSpan], object]) -> Faults:
        return Faults(filter(test, self._spans), self._ended_at)

    def injected(self) -> Faults:
        """Select the faults whose injection neither failed nor was skipped."""
        return self.where(lambda each: each.happened)

    def effective(self) -> Faults:
        """Select the completely injected faults, except those known to have had no effect."""
        return self.where(lambda each: each.effective)

    def named(self, *names: str) -> Faults:
        return self.where(lambda each: each.fault in names)

    def tagged(self, *tags: Tag) -> Faults:
        """Select the faults that have any of the tags."""
        return self.where(lambda each: each.facts.has(*tags))

    def on(self, node: str | None) -> Faults:
        """Select the faults that name a process as a victim. A partition names only links."""
        return self.where(lambda each: node in each.victims)

    def possibly_active(self, begin: int, end: int | None = None) -> Faults:
        """Select the faults that may have been active at a time, or at any time in an interval."""
        last = begin if end is None else end
        return self.where(lambda each: each.began <= last and begin <= each.possibly_until)

    def certainly_active(self, begin: int, end: int | None = None) -> Faults:
        """Select the faults that were provably active at a time, or throughout an interval."""
        last = begin if end is None else end
        return self.where(lambda f: (span := f.certain) and span[0] <= begin and last <= span[1])

    # --- facts about the selection

    def names(self) -> set[str]:
        return {each.fault for each in self}

    def first_began(self) -> int:
        """Return the start of the first fault, or the end of the run if there is none."""
        return min((each.began for each in self), default=self._ended_at)

    def with_ends(self) -> Iterator[tuple[FaultSpan, int]]:
        """Yield each fault with the time until which it lasted, at most the end of the run."""
        for each in self:
            yield each, self._ended_at if each.ended is None else min(each.ended, self._ended_at)

    def possible_periods(self) -> list[Window]:
        """Return the disjoint periods in which any of the faults may have been active."""
        return merged((f.began, int(min(f.possibly_until, self._ended_at))) for f in self)

    def fault_free_periods(self) -> list[Window]:
        """Return the periods of the run in which certainly none of the faults was active."""
        return complement(self.possible_periods(), 0, self._ended_at)

    def certainly_stopped(self, node: str | None, *tags: Tag) -> list[Window]:
        """Return the disjoint periods in which a process was provably down or paused.

        Pass the tag `down` or `paused` to select only that state.
        """
        own, periods = self.on(node).tagged(*tags or ("down", "paused")), []
        for fault in own:
            if fault.certain is not None:
                since, until = fault.certain
                # Healing an overlapping fault may already have restarted or resumed the process.
                others = self.on(node).tagged("kills", "paused").possibly_active(since, until)
                until = min(each.healing for each in others if each.healing is not None)
                if since < until:
                    periods.append((since, until))
        return merged(periods)


def is_automatic_failover(
    time: int, faults: Iterable[FaultSpan], still_down: Iterable[FaultSpan] = ()
) -> bool:
    """Return whether a failover at a time occurred during a fault, without the harness's request.

    An election after healing began proves nothing, because it may have needed the old primary.

    Args:
        still_down: Faults that count as active although their healing has begun.
    """
    active = [f for f in faults if f.began <= time and (f.healing is None or time <= f.healing)]
    active += still_down
    # A provider may serve a request by failing the primary, which does test automatic failover.
    return bool(active) and not any(f.facts.moves_primary and not f.is_request for f in active)


def _planned(recorded: Recorded) -> Faults:
    return Faults(planned_faults(recorded.events, facts_in(recorded.record)), recorded.ended_at)


def _attempted(recorded: Recorded) -> Faults:
    return recorded.derived(_planned).where(lambda each: each.skipped is None)
