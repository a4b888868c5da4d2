"""Finds the faults at which the database, or one of its nodes, stopped serving. Times are in ns.

The history shows only that no success followed a fault, and not that the fault was the cause.
"""

from typing import Final, NamedTuple

from harness.account.faults import Faults
from harness.history.event_types.log_positions import LogPositions
from harness.history.fault_timeline import FaultSpan
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.table import OperationTable

MIN_FAILURES: Final = 3  # fewer errors do not show that service had already ended


class NodeEnd(NamedTuple):
    """The fault that stopped a process, which did not work again.

    Attributes:
        exits: The process exited by itself after that restart. Otherwise it had served clients
            before, and never did again.
    """

    node: str
    fault: FaultSpan
    exits: bool


def faults_at(time: int, recorded: Recorded) -> list[FaultSpan]:
    """Return the faults that were active at a time, or else the last one before it."""
    earlier = Faults.of(recorded).effective().where(lambda each: each.began <= time)
    return [*earlier.possibly_active(time)] or [*earlier][-1:]


def faults_that_ended_service(recorded: Recorded) -> list[FaultSpan]:
    """Return the faults at which the last success of a run's faulty period occurred.

    A database may keep serving reads, so the end of its other operations counts as well.
    """
    faults = Faults.of(recorded).effective()
    horizon = max((each.healing or each.injected for each in faults), default=0)
    operations = recorded.table.between("began", high=horizon)
    found: list[FaultSpan] = []
    for table in (operations.where(lambda p: p.invoke.f != "read"), operations):
        if successes := table.succeeded():
            found += [f for f in _faults_after(successes[-1], table, recorded) if f not in found]
    return sorted(found, key=lambda each: each.began) or [*faults][:1]


def _faults_after(last: Pair, operations: OperationTable, recorded: Recorded) -> list[FaultSpan]:
    """Return the faults between the last success and the errors that followed it."""
    faults, sent = Faults.of(recorded).effective(), last.invoke.time
    following = next((each for each in faults if each.injected >= sent), None)
    if following is None:
        return faults_at(sent, recorded)
    between = operations.between("began", sent + 1).between("ended", high=following.began)
    errors = len(between.completed().with_error(bool))
    if errors >= MIN_FAILURES:
        return faults_at(sent, recorded) or [following]
    earlier = faults_at(sent, recorded) if errors else faults.possibly_active(sent)
    return [*(each for each in earlier if each != following), following]


def last_served(node: str, recorded: Recorded) -> int | None:
    """Return when the last operation was sent that a node served; None if it served none."""
    served = recorded.table.succeeded().where(lambda p: p.outcome.node == node)
    return served[-1].invoke.time if served else None


def node_ends(recorded: Recorded) -> list[NodeEnd]:
    """Return for each process the first fault that stopped it, and after which it never served.

    A replica, such as a former primary, need not serve clients. A process therefore has an end only
    if it exited by itself, or if it kept failing operations.
    """
    kills = Faults.of(recorded).effective().tagged("kills")
    ends = []
    for node in sorted({node for each in kills for node in each.victims}):
        served = last_served(node, recorded)
        later = [f for f in kills.on(node) if served is None or served <= stopped_by(f)]
        exited = _first_exit_without_return(node, recorded)
        if exited is not None and (before := [f for f in later if f.began <= exited]):
            ends.append(NodeEnd(node, before[-1], exits=True))
        elif served is not None and later and _fails_since(node, later[0], recorded):
            ends.append(NodeEnd(node, later[0], exits=False))
    return sorted(ends, key=lambda each: each.fault.began)


def _fails_since(node: str, fault: FaultSpan, recorded: Recorded) -> bool:
    """Return whether clients tried a node in vain after the last fault on it."""
    since = max(each.healed or each.injected for each in (fault, *Faults.of(recorded).on(node)))
    errors = recorded.table.between("began", since).completed().with_error(bool)
    return len(errors.where(lambda p: p.done and p.done.node == node)) >= MIN_FAILURES


def stopped_by(fault: FaultSpan) -> int:
    """Return the time by which a fault had stopped its victims."""
    is_late = fault.facts.has("kills-when-healed")
    return (fault.healed or fault.injected) if is_late else fault.injected


def _first_exit_without_return(node: str, recorded: Recorded) -> int | None:
    """Return the first of the unexpected exits with which a process ended the run, if any."""
    first = None
    for event in recorded.events.of(LogPositions):
        for each in (each for each in event.what.exits if each.process == node):
            first = (first or each.time) if each.unexpected else None
    return first
