"""Selects the faults and promotions that help to explain a violation.

Few of a run's faults matter to one violation: the promotion after which a write was missing, and
the fault that kept the write from reaching the new primary. The table of faults lists the others.
"""

from collections.abc import Sequence

import msgspec

from harness.history.fault_timeline import FaultSpan
from harness.history.recorded import Recorded
from harness.judging.story import Kind, Story, StoryEvent, has_preparation, story_of_operations
from harness.judging.story_wording import label_of
from harness.judging.violation_time import LossWindow
from harness.report.drawings.bars import Operation


class Mark(msgspec.Struct, frozen=True, kw_only=True):
    """A fault or promotion, marked in a drawing.

    Attributes:
        time: When the injection began, in ns.
        end: When the injection was complete; None for an instantaneous event.
        fault: The fault's number; None for an election, and in an imported history.
        until: When the fault ended, if it outlasted its injection.
        is_unhealed: Whether the fault lasted beyond the history.
        is_election: Whether a node became the primary, as opposed to a fault.
    """

    label: str
    time: int
    end: int | None = None
    fault: int | None = None
    until: int | None = None
    is_unhealed: bool = False
    is_election: bool = False

    @property
    def outlasts_injection(self) -> bool:
        return self.is_unhealed or self.until is not None


class FaultMarks:
    """Marks the faults and promotions around operations that belong to no violation of a run."""

    def __init__(self, recorded: Recorded) -> None:
        self._recorded = recorded

    def between(
        self, operations: Sequence[Operation], loss_window: LossWindow | None = None
    ) -> list[Mark]:
        """Return the marks of the operations' story. `loss_window` is accepted, but not needed."""
        pairs = [self._recorded.by_index[each.index] for each in operations]
        return marks_of(story_of_operations(pairs, self._recorded))


def marks_of(story: Story) -> list[Mark]:
    """Return the faults and promotions of a story. A mark also shows when its fault ended."""
    return sorted(filter(None, map(mark_of_event, story.events)), key=lambda each: each.time)


def mark_of_event(event: StoryEvent) -> Mark | None:
    """Return the mark of a story's event, or None if drawings do not mark its kind."""
    if event.fault is not None and event.kind in (Kind.FAULT, Kind.PROMOTION):
        mark = msgspec.structs.replace(mark_of(event.fault), label=label_of(event))
        if has_preparation(event.fault):  # its preparation has its own mark
            return msgspec.structs.replace(mark, time=event.time, end=None)
        return mark
    if event.fault is not None and (event.is_kill or event.kind is Kind.PREPARATION):
        return Mark(label=label_of(event), time=event.time, fault=event.fault.number)
    if event.kind is Kind.PROMOTION and event.change is not None:
        mark = Mark(label=label_of(event), time=event.time, is_election=True)
        if event.time < event.change.latest:  # the new primary replied before it was seen
            return msgspec.structs.replace(mark, time=event.earliest, end=event.time)
        return mark
    return None


def mark_of(fault: FaultSpan) -> Mark:
    end = fault.injected if fault.injected > fault.began else None
    mark = Mark(label=fault.label, time=fault.began, end=end, fault=fault.number)
    if fault.promoted:  # an event, which healing does not undo
        return msgspec.structs.replace(mark, label=f"{fault.promoted} was promoted")
    until = None if fault.ended == fault.injected else fault.ended
    return msgspec.structs.replace(mark, until=until, is_unhealed=fault.ended is None)
