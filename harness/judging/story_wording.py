"""Words the events of a story, and sums them up for a headline."""

from collections.abc import Collection
from typing import Final

from harness.account.primary_changes import Change
from harness.history.fault_timeline import FaultSpan
from harness.judging.causes import hits
from harness.judging.story import INSTANT_NS, Kind, Part, Story, StoryEvent, lags_log_replica
from harness.wording.sentences import join_with_and

MAX_LABEL_CHARS: Final = 50  # in a headline, a longer partition is only called a partition


def label_of(event: StoryEvent) -> str:
    """Return a clause such as `n2 was promoted`, for any event but an operation."""
    fault = event.fault
    if event.kind is Kind.DEMOTION:
        return f"{event.node} became a replica"
    if fault is None:
        return f"{event.node} became the primary"
    if event.kind is Kind.REQUEST:
        command = event.change.command if event.change else ""
        return f"a failover was requested{f' with {command}' if command else ''}"
    if event.kind is Kind.RESUMPTION:
        return f"{_subject(fault.details['paused'])} resumed"
    if event.failed:
        return f"a restart of {join_with_and(sorted(fault.victims))} was attempted"
    if event.kind is Kind.HEALING:
        return _describe_healing(fault)
    if event.kind is Kind.PREPARATION:
        return _describe_preparation(fault)
    return f"{fault.promoted} was promoted" if fault.promoted else _describe_injection(fault)


def _subject(names: Collection[str]) -> str:
    return f"{join_with_and(sorted(names))} {'were' if len(names) > 1 else 'was'}"


def _describe_preparation(fault: FaultSpan) -> str:
    if lags_log_replica(fault):
        return f"{fault.details['behind']} was briefly partitioned from all others"
    if fault.blocked_links:
        return fault.label
    return fault.sentence.detail.removeprefix("while ").removeprefix("after ")


def _describe_injection(fault: FaultSpan) -> str:
    """Also name the return of a process, unless the fault's healing brings it back."""
    if fault.facts.has("kills-when-injected") and fault.blocked_links and fault.victims:
        return f"{_subject(fault.victims)} killed"
    if fault.facts.has("restarts") and fault.facts.has("momentary"):
        return f"{fault.label} and restarted" if fault.label.endswith(" killed") else fault.label
    return f"{fault.label} and replaced" if fault.facts.has("replaced") else fault.label


def _describe_healing(fault: FaultSpan) -> str:
    if lags_log_replica(fault):
        return f"the partition of {fault.details['cut_off']} was healed"
    victims = fault.victims or {*filter(None, [fault.details.get("process")])}
    if victims and fault.facts.has("kills-when-healed"):
        return f"{_subject(victims)} killed and restarted"
    is_damaged = fault.facts.has("alters-files") and fault.facts.has("restarts")
    if victims and (is_damaged or fault.facts.has("down", "kills-when-injected")):
        return f"{_subject(victims)} restarted"
    if victims and fault.facts.has("paused"):
        return f"{_subject(victims)} resumed"
    if fault.facts.has("network-partition"):
        return _describe_end_of_partition(fault)
    return f"the fault {fault.fault} of {fault.began / 1e9:.3f} s ended"


def _describe_end_of_partition(fault: FaultSpan) -> str:
    return f"the partition of {fault.began / 1e9:.3f} s was healed"


def describe_event(event: StoryEvent, story: Story) -> str:
    """Return the label of an event with its details, and with its part in the violation."""
    text, notes = label_of(event) + _details(event, story), _what_ended(event, story)
    if event.part is Part.CANDIDATE:
        notes.append("a candidate for the cause")
    elif event.part is Part.CAUSE:
        notes.append(f"the cause: {_how_it_lost(event, story)}")
    return f"{text}  ({'; '.join(notes)})" if notes else text


def _what_ended(event: StoryEvent, story: Story) -> list[str]:
    """Return what the history shows to have stopped working at a fault."""
    origins = story.origins
    if event.kind is not Kind.FAULT or not origins.is_final:
        return []
    ends = [each for each in origins.of_nodes if each.fault == event.fault]
    notes = ["service ended here"] if [event.fault] == [*origins.of_service] else []
    if exited := [each.node for each in ends if each.exits]:
        notes.append(f"{join_with_and(exited)} exited after the restart")
    elif not notes and ends:
        notes.append(f"{join_with_and([each.node for each in ends])} never served again")
    return notes


def origin_clause(story: Story) -> str:
    """Return a clause such as ` after n1 lost power at 2.8 s`, for a failure to recover."""
    faults = story.origins.faults
    events = [each for each in story.of_kind(Kind.FAULT) if each.fault in faults]
    if not events or not story.origins.of_service:
        return ""
    if faults[1:]:
        are_alike = all(each.facts.has("cuts-power") for each in faults)
        return f" after {len(faults)} power failures" if are_alike else ""
    label = faults[0].label if len(faults[0].label) <= MAX_LABEL_CHARS else "a fault"
    return f" after {label} at {events[0].time / 1e9:.1f} s"


def _details(event: StoryEvent, story: Story) -> str:
    fault, change = event.fault, event.change
    if event.kind is Kind.DEMOTION:
        return " (by this time)"
    if event.kind is Kind.PROMOTION and change is not None and change.new:
        has_request = any(each.change == change for each in story.of_kind(Kind.REQUEST))
        names_command = change.command and fault and fault.promoted and not has_request
        text = f" with {change.command}" if names_command else ""
        text += f", in place of {change.old}" if change.old not in (None, change.new) else ""
        return text + ("" if fault and not fault.promoted else _uncertain_time(event, story))
    if fault is None:
        return ""
    if event.kind is Kind.HEALING and fault.blocked_links and fault.facts.has("kills"):
        return f", and {_describe_end_of_partition(fault)}"
    if event.kind is not Kind.FAULT or fault.facts.has("kills-when-injected"):
        return ""
    # Only the detail of the fault's sentence has these other steps of a fault.
    detail = fault.sentence.detail if fault.wording is None and fault.happened else ""
    has_steps = fault.facts.has("alters-files") or detail.startswith(("while ", "after "))
    text = f", {detail}" if detail and (has_steps or "zero_tails" in fault.details) else ""
    if _overlaps_an_operation(event, fault.injected, story):
        state = "back by" if fault.facts.has("restarts") else "fully in effect at"
        text += f" ({state} {fault.injected / 1e9:.3f} s)"
    return text


def _uncertain_time(promotion: StoryEvent, story: Story) -> str:
    """The harness polls the roles, so a promotion's time is only an upper bound."""
    if unordered := story.unordered_with(promotion):
        return f" (by this time, possibly before the operation of {unordered[0].time / 1e9:.3f} s)"
    is_exact = promotion.fault and promotion.time - promotion.fault.began <= INSTANT_NS
    return "" if is_exact else " (by this time)"


def _overlaps_an_operation(event: StoryEvent, injected: int, story: Story) -> bool:
    """Return whether an operation may have escaped a fault that was still being injected."""
    is_slow = injected - event.time > 10**6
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
    if change.new == writer and event.earliest <= write.written.answered:
        if write.is_lost:
            return f"this failover was abandoned after {writer} had accepted the write"
        return f"{change.old or 'the old primary'} kept serving reads"
    if change.time < write.written.sent:
        return f"{writer} kept accepting writes"
    if writer == change.old and event.earliest < write.written.answered:
        return f"{writer} accepted the write around this failover, and {change.new} lacked it"
    return f"{change.new} lacked the write"


def stale_primary_clause(story: Story, replaced: Change) -> str:
    """Name a replaced primary, its successor, and the fault that led to the failover."""
    clause = f" at the stale primary {replaced.old}, which {replaced.new} had replaced"
    earlier = (each for each in story.of_kind(Kind.FAULT) if each.time <= replaced.latest)
    event = next((each for each in earlier if each.fault and hits(each.fault, replaced.old)), None)
    if event is None or event.fault is None:
        return clause
    label = label_of(event)
    is_long = event.fault.facts.has("network-partition") and len(label) > MAX_LABEL_CHARS
    return f"{clause} after {'a partition' if is_long else label}"


def circumstance_clause(story: Story, span: tuple[int, int]) -> str:
    """Return a clause such as ` after n2 was promoted`; "" if no event stands out."""
    named = story.notable(span)
    losing = [e for e in named if e.change or (e.fault and not e.fault.facts.has("reshards"))]
    losing = [each for each in losing if not any(_led_to(each, other) for other in losing)]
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
    if event.is_kill and not event.fault.facts.has("lasting"):
        return f" after {label_of(event)}"
    return f" {fault_clause(event.fault, *story.window)}"


def _led_to(kill: StoryEvent, promotion: StoryEvent) -> bool:
    """Return whether a promotion replaced the victim of a kill, so that both count as one event."""
    fault, change = kill.fault, promotion.change
    if kill.change is not None or fault is None or change is None or not change.new:
        return False
    return change.old in fault.victims and fault.overlaps(promotion.earliest, promotion.time)


def _promotion_clause(change: Change, time: int, story: Story, since: int) -> str:
    faults = [each.fault for each in story.of_kind(Kind.FAULT) if each.fault and each.time <= time]
    for kill in (each for each in story.events if each.is_kill and each.time <= time):
        if kill.fault and change.new in kill.fault.victims and since <= kill.began:
            return f" after {label_of(kill)} and {change.new} was promoted"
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
