"""Words the story of a run's violation as steps, for both the terminal and the report."""

import re
from collections.abc import Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.judging.story import Story, StoryEvent
from harness.judging.story_wording import describe_event
from harness.judging.violations import Violation
from harness.report.drawings.bars import Operation
from harness.report.drawings.fault_markers import mark_of_event
from harness.report.drawings.picture import DrawingStyle
from harness.report.steps import Step
from harness.wording.details import timestamp_decimals

LONG_NS: Final = 100_000_000  # a longer step also has the time of its end
LOSS_WINDOW: Final = "loss-window"


def story_steps(
    violation: Violation,
    story: Story,
    recorded: Recorded,
    operations: Mapping[int, Operation],
    observations: Sequence[Step],
    style: DrawingStyle,
) -> list[Step]:
    """Return a step for each event of a story, in time order.

    Args:
        operations: The labelled operations of the story, by the index of their invocation.
        observations: The checker's steps that are no client's operation.
    """
    # No reply is wrong in a loss window, so each write needs a remark.
    remarks = {o.index: o.what for o in violation.operations if violation.id == LOSS_WINDOW}
    steps = []
    for event in story.events:
        if (pair := event.operation) is None:
            steps.append(_event_step(event, story, style))
        else:
            o = operations[pair.invoke.index]
            o = replace(o, remark=remarks.get(o.index, o.remark))
            steps.append(_operation_step(o, pair, event))
    for each in observations:
        action = ": ".join(filter(None, [each.who, each.what]))
        text = "; ".join(filter(None, [action, each.then]))
        steps.append(Step(kind="did", what=text, time=each.time))
    # The headline already states an outage in full.
    if steps and not violation.operations and not observations and violation.id != "availability":
        end = recorded.ended_at if violation.end_ns is None else violation.end_ns
        without_statistics = violation.sentence.partition("; ")[0]
        steps.append(Step(kind="stuck", what=without_statistics, time=end))
    return sorted(steps, key=lambda step: step.time)


def format_times(times: Sequence[int]) -> list[str]:
    """Format the times of a story's steps, with enough decimals to distinguish them."""
    digits = max(3, timestamp_decimals(times))
    return [f"{time / 1e9:.{digits}f} s" for time in times]


def _event_step(event: StoryEvent, story: Story, style: DrawingStyle) -> Step:
    mark = mark_of_event(event)
    return Step(
        kind="mark",
        what=describe_event(event, story),
        time=event.time,
        when_in_detail="" if mark is None else style.period(mark),
        fault=None if event.fault is None else event.fault.number,
        mark=None if mark is None else mark.time,
    )


def _operation_step(o: Operation, pair: Pair, event: StoryEvent) -> Step:
    text = "; ".join(o.lines).replace("; →", " →")
    variant = pair.invoke.how or ""
    notes = [
        variant if o.meaning and variant not in re.split("[ ;,]", text) else "",
        _describe_end(o.call, pair.done.time if pair.done else None),
        o.remark or ("" if o.meaning else o.ending),
    ]
    note = "; ".join(filter(None, notes))
    return Step(
        kind="stuck" if o.kind == "stuck" else "did",
        what=text + (note and f"  ({note})"),
        time=o.call,
        who=f"{o.name} {o.at}".rstrip() if o.is_numbered else o.who,
        node=o.at.removeprefix("at "),
        role=event.role,
        operations=[o.index],
    )


def _describe_end(start: int, end: int | None) -> str:
    return f"ended at {end / 1e9:.3f} s" if end is not None and end - start > LONG_NS else ""
