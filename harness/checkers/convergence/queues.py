"""Checks an at-least-once queue, which may reorder, repeat and delay its deliveries."""

from collections.abc import Hashable
from operator import attrgetter

from harness.checkers.convergence.key_history import (
    Call,
    ConvergenceViolation,
    KeyHistory,
    KeyResult,
)
from harness.history.columns import freeze
from harness.wording.sentences import format_count

CallsByElement = dict[Hashable, list[Call]]


def check_queue(queue: KeyHistory) -> KeyResult:
    """Check one queue, whose `adds` are the enqueues and whose `reads` are the dequeues."""
    result = KeyResult()
    enqueues: CallsByElement = {}
    for add in queue.adds:
        enqueues.setdefault(freeze(add.value), []).append(add)
    deliveries: CallsByElement = {}
    for read in sorted(queue.reads, key=attrgetter("end")):
        if read.value is not None:
            deliveries.setdefault(freeze(read.value), []).append(read)
    for element, (first, *_) in deliveries.items():
        earlier = [add for add in enqueues.get(element, ()) if add.start < first.end]
        if not earlier:
            result.violations.append(
                ConvergenceViolation("element-never-pushed", first, None, [element])
            )
        elif all(add.failed for add in earlier):
            violation = ConvergenceViolation("failed-push-visible", first, earlier[-1], [element])
            result.violations.append(violation)
    for element, adds in enqueues.items():
        received = deliveries.get(element, [])
        possible = sum(not add.failed for add in adds)
        result.counts["confirmed"] += min(len(received), possible)
        result.counts["redelivered"] += max(0, len(received) - possible)
    _check_losses(queue, deliveries, result)
    return result


def _undelivered(adds: list[Call], deliveries: CallsByElement) -> list[Call]:
    """Return the enqueues that have no delivery of their own. A value may be enqueued twice."""
    unmatched = {element: [each.end for each in calls] for element, calls in deliveries.items()}
    missing = []
    for add in reversed(adds):
        ends = unmatched.get(freeze(add.value))
        if ends and ends[-1] > add.start:
            ends.pop()
        else:
            missing.append(add)
    return missing[::-1]


def _check_losses(queue: KeyHistory, deliveries: CallsByElement, result: KeyResult) -> None:
    """Add the losses to `result`. Each indeterminate dequeue may have removed one element."""
    last = queue.final[-1] if queue.final else None
    drained_at = last.start if last and last.value is None else -1
    missing = _undelivered([add for add in queue.adds if add.ok], deliveries)
    gone = _undelivered([add for add in queue.adds if add.end < drained_at], deliveries)
    if last and len(gone) > queue.indeterminate_reads:
        fields = {"open_pops": queue.indeterminate_reads}
        result.violations += [
            ConvergenceViolation(
                "queue-element-lost", last, add, [freeze(add.value)], fields=fields
            )
            for add in gone
        ]
    else:
        result.counts["excused"] = len(gone)
    if remaining := len(missing) - len(gone):
        result.undecided = (
            f"{format_count(remaining, 'acknowledged element')} may be lost or still in the queue, "
            "because the queue was not drained at the end"
        )
