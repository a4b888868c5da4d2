"""Words the events of a story, and sums them up for a headline."""

from __future__ import annotations

from typing import Final

from harness.account.primary_changes import Change
from harness.history.fault_timeline import FaultSpan
from harness.history.sentences import join_with_and
from harness.judging.causes import hits
from harness.judging.story import Kind, Part, Story, StoryEvent

MAX_LABEL_CHARS: Final = 50  # in a headline, a longer partition is only called a partition


def label_of(event: StoryEvent) -> str:
    """Return a clause such as `n2 was promoted`, for any event but an operation."""
    fault = event.fault
    if event.kind is Kind.DEMOTION:
        return f"{event.node} became a replica"
    if fault is None:
        return f"{event.node} became the primary"
    if event.kind is Kind.HEALING:
        return _describe_healing(fault)
    return f"{fault.promoted} was promoted" if fault.promoted else fault.label


def _describe_healing(fault: FaultSpan) -> str:
    victims = sorted(fault.victims)
    subject = f"{join_with_and(victims)} {'were' if victims[1:] else 'was'}"
    if victims and fault.facts.has("down"):
        return f"{subject} restarted"
    if victims and fault.facts.has("kills-when-healed"):
        return f"{subject} killed and restarted"
    if victims and fault.facts.has("paused"):
        return f"{subject} resumed"
    if fault.facts.has("network-partition"):
        return f"the partition of {fault.began / 1e9:.3f} s was healed"
    return f"the fault {fault.fault} of {fault.began / 1e9:.3f} s ended"


def describe_event(event: StoryEvent, story: Story) -> str:
    """Return the label of an event with its details, and with its part in the violation."""
    text, fault, change = label_of(event), event.fault, event.change
    if change is not None and change.new:
        text += f" with {change.command}" if change.command and fault and fault.promoted else ""
        text += f", in place of {change.old}" if change.old not in (None, change.new) else ""
    elif fault is not None and _overlaps_an_operation(event, fault.injected, story):
        text += f" (fully in effect at {fault.injected / 1e9:.3f} s)"
    if event.part is Part.CANDIDATE:
        return f"{text}  (a candidate for the cause)"
    return (
        f"{text}  (the cause: {_how_it_lost(event, story)})" if event.part is Part.CAUSE else text
    )


def _overlaps_an_operation(event: StoryEvent, injected: int, story: Story) -> bool:
    """Return whether an operation may have escaped a fault that was still being injected."""
    is_slow = event.kind is Kind.FAULT and injected - event.time > 10**6
    pairs = (each.operation for each in story.events if each.operation)
    return is_slow and any(p.invoke.time < injected and event.time < p.outcome.time for p in pairs)


def _how_it_lost(event: StoryEvent, story: Story) -> str:
    write, change = story.found.write, event.change
    assert write is not None, "only the cause of a missing write is measured"
    writer = write.written.node
    if story.found.cause.has_second_primary:
        return "a replaced primary returned as a second primary"
    if change is None:
        return "the restart did not restore the write"
    if change.new == writer and change.earliest <= write.written.answered:
        if write.is_lost:
            return f"this failover was abandoned after {writer} had accepted the write"
        return f"{change.old or 'the old primary'} kept serving reads"
    if change.latest < write.written.sent:
        return f"{writer} kept accepting writes"
    return f"{change.new} lacked the write"


def stale_primary_clause(story: Story, replaced: Change) -> str:
    """Name a replaced primary, its successor, and the fault that led to the failover."""
    clause = f" at the stale primary {replaced.old}, which {replaced.new} had replaced"
    faults = (e.fault for e in story.of_kind(Kind.FAULT) if e.fault and e.time <= replaced.latest)
    fault = next((each for each in faults if hits(each, replaced.old)), None)
    if fault is None:
        return clause
    is_long = fault.facts.has("network-partition") and len(fault.label) > MAX_LABEL_CHARS
    return f"{clause} after {'a partition' if is_long else fault.label}"


def circumstance_clause(story: Story, span: tuple[int, int]) -> str:
    """Return a clause such as ` after n2 was promoted`; "" if no event stands out."""
    named = story.notable(span)
    losing = [e for e in named if e.change or (e.fault and not e.fault.facts.has("reshards"))]
    if losing[1:]:
        kinds = "failovers or restarts" if any(each.change for each in losing) else "restarts"
        return f" after {len(losing)} {kinds} of the primary"
    if not named:
        return ""
    event = (losing or named)[0]
    if event.change is not None and event.change.new:
        return _promotion_clause(event.change, event.time, story, span[0])
    assert event.fault is not None
    if event.part is Part.CAUSE and story.found.cause.has_second_primary and event.fault.victims:
        return f" after {join_with_and(sorted(event.fault.victims))} returned as a second primary"
    return f" {fault_clause(event.fault, *story.window)}"


def _promotion_clause(change: Change, time: int, story: Story, since: int) -> str:
    faults = [each.fault for each in story.of_kind(Kind.FAULT) if each.fault and each.time <= time]
    for fault in faults:
        if fault.facts.has("kills") and change.new in fault.victims and since <= fault.began:
            return f" after {fault.label} and {change.new} was promoted"
    is_blocked = any(
        (change.old, change.new) in each.blocked_links and each.certain and time <= each.certain[1]
        for each in faults
    )
    partition = f" while partitioned from {change.old}" if is_blocked else ""
    return f" after {change.new} was promoted{partition}"


def fault_clause(fault: FaultSpan, begin: int, end: int) -> str:
    """Return a fault of an interval as a clause that starts with `while` or `after`."""
    active = fault.healing is None or fault.injected < begin or fault.healing > end
    return f"{'while' if active and fault.facts.has('lasting') else 'after'} {fault.label}"
