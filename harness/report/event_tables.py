"""Builds the report's tables of faults and of other events, such as crashes."""

import msgspec

from harness.account.faults import Faults
from harness.history.events import FaultBegan, FaultEnded, Healed, Settled
from harness.history.fault_timeline import FaultSpan
from harness.history.recorded import Recorded
from harness.report import event_descriptions
from harness.wording import sentences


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
    return [
        FaultRow(
            fault=each.fault,
            number=each.number or 0,
            start_s=each.began / 1e9,
            end_s=end / 1e9,
            did=_describe_action(each),
            effect="" if each.healed is None else sentences.describe_fault_effect(each.effect),
            effective=each.confirmed,
            skipped=each.skipped is not None,
        )
        for each, end in Faults.of(recorded, with_skipped=True).with_ends()
    ]


def _describe_action(fault: FaultSpan) -> str:
    if fault.interrupted:
        return "not completed"
    if fault.skipped is not None:
        return f"skipped: {fault.skipped}"
    return fault.error or str(fault.sentence)


def events(recorded: Recorded) -> list[EventRow]:
    """Return the events that have a description, except faults, which have their own table."""
    others = [e for e in recorded.events if not isinstance(e.what, FaultBegan | FaultEnded)]
    if not Faults.of(recorded, with_skipped=True):  # there was nothing to heal or to recover from
        others = [e for e in others if e.error or not isinstance(e.what, Healed | Settled)]
    return [
        EventRow(time_s=event.time / 1e9, what=event.what.NAME, said=description)
        for event in others
        if (description := event_descriptions.describe_run_event(event))
    ]
