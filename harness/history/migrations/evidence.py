"""Reports the evidence that a stored run lacks, because its release did not record it.

No migration can supply such evidence. `harness.judging.not_recorded` makes the checks that need it
unknown, so the checkers can assume a current recording.
"""

from collections.abc import Iterator
from typing import Any, NamedTuple

from harness.history.events import Ended, Events, FaultBegan


class MissingEvidence(NamedTuple):
    """Something that a run did not record.

    Attributes:
        what: The evidence, as the object of `the run did not record`.
        checks: The ids of the checks that need it.
        is_deducible: The checks can often decide from the other evidence, so they still run.
        of_application: The checks that cannot run belong to the application's result. Otherwise
            they could not fail a run of that release, and count only if the user names them.
    """

    what: str
    checks: tuple[str, ...]
    is_deducible: bool = False
    of_application: bool = False


def missing_evidence(events: Events) -> Iterator[MissingEvidence]:
    """Yield what a complete run lacks. A run that ended early is unknown for that reason."""
    if not events.of(Ended):
        return
    for traffic in events.tagged("traffic")[:1]:
        yield from _of_traffic(traffic.what)
        yield from _of_clients(events)
    if (calls := events.tagged("calls")) and calls[-1].what.until is None:  # up to release 0.3
        yield MissingEvidence("when the database recovered", ("callers",))


def _of_traffic(traffic: Any) -> Iterator[MissingEvidence]:
    sample = traffic.verified
    if traffic.epochs is None:  # up to release 0.4
        positions = "the positions of the application's writes"
        yield MissingEvidence(positions, ("kept-writes", "judged-keys"), is_deducible=True)
        yield MissingEvidence(positions, ("linearizable",), is_deducible=True)
    if sample and sample.omitted_polls is None and sample.omitted.keys() - {"read"}:  # up to 0.8
        retries = "the retries of refused writes"
        yield MissingEvidence(retries, ("error-replies",), is_deducible=True)


def _of_clients(events: Events) -> Iterator[MissingEvidence]:
    of_items, of_consumers = ("lost-items", "duplicate-deliveries"), ("stalled", "resubscribed")
    activity = next((each.what for each in events.tagged("clients")), None)
    if activity is None:  # up to release 0.3
        checks = *of_items, *of_consumers, "stuck", "stale-primary", "time-to-recover"
        yield MissingEvidence("the activity of the clients", checks)
    elif activity.items is None:  # release 0.4
        yield MissingEvidence("a ledger of items", of_items)
        if any(each.happened for each in events.of(FaultBegan)):  # else they have no occasion
            yield MissingEvidence("a ledger of items", of_consumers, of_application=True)
    if activity is None or activity.locks is None:  # up to release 0.9
        yield MissingEvidence("the application's locks", ("two-holders",))
    if not events.tagged("session-continuity"):  # up to release 0.4
        yield MissingEvidence("the clients' reconnections", ("session-state", "connection-leak"))
