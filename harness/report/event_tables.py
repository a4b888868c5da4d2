"""Builds the report's tables of faults and of other events, such as crashes."""

from __future__ import annotations

import msgspec

from harness.history import event_descriptions, sentences
from harness.history.events import Event, FaultBegan, FaultEnded, Healed, Settled
from harness.history.recorded import Recorded


class FaultRow(msgspec.Struct, kw_only=True):
    """A row in the table of faults.

    Attributes:
        did: A description of the fault's action.
        effect: A description of the fault's measured effect.
    """

    fault: str
    number: int
    start_s: float
    end_s: float
    did: str
    effect: str
    effective: bool
    skipped: bool


class EventRow(msgspec.Struct, kw_only=True):
    """A row in the table of events, such as a heal or a crash.

    Attributes:
        what: The event's name.
        said: The event's description, without a final period.
    """

    time_s: float
    what: str
    said: str


def faults(recorded: Recorded) -> list[FaultRow]:
    """Return a table row for each fault of the run, including skipped faults."""
    rows = []
    for began, ended in recorded.events.faults():
        end = recorded.ended_at if ended is None else ended.ended or ended.time
        if not began.happened:
            end = began.ended or began.time
        rows.append(
            FaultRow(
                fault=began.what.fault,
                number=began.what.number,
                start_s=began.time / 1e9,
                end_s=end / 1e9,
                did=_describe_action(began),
                effect="" if ended is None else _describe_effect(ended),
                effective=ended is not None and ended.what.effective,
                skipped=began.what.skipped is not None,
            )
        )
    return rows


def _describe_action(began: Event[FaultBegan]) -> str:
    if began.ended is None:
        return "not completed"
    if began.what.skipped is not None:
        return f"skipped: {began.what.skipped}"
    return began.error or str(sentences.describe_fault_action(began.what.fault, began.what.did))


def _describe_effect(ended: Event[FaultEnded]) -> str:
    return ended.error or sentences.describe_fault_effect(ended.what.effect)


def events(recorded: Recorded) -> list[EventRow]:
    """Return the events that have a description, except faults, which have their own table."""
    others = [e for e in recorded.events if not isinstance(e.what, FaultBegan | FaultEnded)]
    if not recorded.events.faults():  # there was nothing to heal or to recover from
        others = [e for e in others if e.error or not isinstance(e.what, Healed | Settled)]
    return [
        EventRow(time_s=event.time / 1e9, what=event.what.NAME, said=description)
        for event in others
        if (description := event_descriptions.describe_run_event(event))
    ]
