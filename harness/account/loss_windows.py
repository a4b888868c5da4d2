"""The loss window: for how long a primary accepted writes that were then lost.

A window begins at the first lost write. It ends when the old primary provably stopped accepting
writes, or at its successor's first write if that is earlier, but never before the last lost write.
A timeout or an idle client proves nothing, so that time counts, except for a timeout in a requested
failover. Proven downtime between two lost writes does not. Times are in ns.
"""

import re
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from itertools import accumulate
from typing import Final, NamedTuple

from harness.account.faults import Faults
from harness.account.intervals import clipped
from harness.account.primaries import Primaries
from harness.account.service import new_primary_at
from harness.account.stops import stops_of
from harness.history.columns import OPEN
from harness.history.event_types.plugin_events import ClientReport
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.table import OperationTable

# Errors of servers that refuse every write. A conflict or a redirection concerns only some keys.
_REFUSAL: Final = re.compile(
    r"\b(BUSY|CLUSTERDOWN(?! Hash slot)|LOADING|MASTERDOWN|MISCONF|NOREPLICAS|OOM|READONLY)\b"
    r"|(?i:\bnot?[ _-]?(the |a )?(leader|primary)\b|read-only (transaction|mode|replica))"
)
_NOT_LISTENING: Final = re.compile(r"connection ?refused|ECONNREFUSED|Err(or|no) 111\b", re.I)


class Window(NamedTuple):
    """The length of a loss window.

    Attributes:
        at_least_s: The time from the first to the last lost write, without downtime.
        is_complete: Whether the end is known. Otherwise `seconds` equals `at_least_s`.
    """

    seconds: float
    at_least_s: float
    is_complete: bool


class LossWindows:
    """Measures the loss windows of a run, for workloads and applications alike."""

    def __init__(self, recorded: Recorded) -> None:
        self._recorded = recorded
        self._by_node: dict[str | None, _Evidence] = {}

    @classmethod
    def of(cls, recorded: Recorded) -> LossWindows:
        return recorded.derived(cls)

    def measure(
        self, lost: Sequence[Pair], successor: tuple[int, str | None] | None, accepted_at: int = 0
    ) -> Window:
        """Return the window of the writes that one node lost in one failover or restart.

        Args:
            successor: The time and the node of the next primary's first write, if it is known.
            accepted_at: When a later write was sent that the old primary still accepted, if any.
        """
        completions = [pair.done or pair.invoke for pair in lost]
        first, last = min(op.time for op in completions), max(op.time for op in completions)
        node = completions[0].node
        if node not in self._by_node:
            self._by_node[node] = _Evidence(self._recorded, node)
        sent = max(accepted_at, *(pair.invoke.time for pair in lost))
        evidence = self._by_node[node]
        end = evidence.stopped_after(sent, max(sent, last))
        if successor is not None and successor[0] < end:
            end = successor[0]
            if successor[1] == node:
                # The node was down for part of that time, from when its role reports changed.
                roles = Primaries.of(self._recorded).roles_of(node)
                later = (r.since for r in roles if sent <= (r.since if r.role else r.until))
                end = next((time for time in later if time <= end), last)
        until = last if end == OPEN else max(last, end)
        down = sum(b - a for a, b in clipped(evidence.downtime, first, last))
        return Window((until - first - down) / 1e9, (last - first - down) / 1e9, end != OPEN)


class _Evidence:
    """The proofs that one node accepted no writes."""

    def __init__(self, recorded: Recorded, node: str | None) -> None:
        self.downtime = Faults.of(recorded).certainly_stopped(node)
        stops = list(stops_of(recorded, node))
        self._pauses = [each for each in stops if each.is_pause]
        times = [each.since for each in stops if not each.is_pause]
        times += [since for since, _ in Primaries.of(recorded).reported(node, "replica")]
        proofs = [*_refusals(recorded, node), *_requested_stops(recorded, node)]
        proofs = sorted([*((time, time) for time in times), *proofs])
        self._began = [began for began, _ in proofs]
        ends = (end for _, end in reversed(proofs))
        self._earliest_end = [*accumulate(ends, min, initial=OPEN)][::-1]

    def stopped_after(self, sent: int, acknowledged: int) -> int:
        """Return the time of the first proof that follows a write, or OPEN.

        A reply may arrive after the kill, so a proof only has to follow the request. A paused node
        may instead have executed the request after it was resumed.
        """
        pauses = (p.since for p in self._pauses if sent <= p.since and acknowledged < p.until)
        return min([self._earliest_end[bisect_left(self._began, sent)], *pauses])


def _times(table: OperationTable) -> list[tuple[int, int]]:
    return list(zip(table.column("began"), table.column("ended"), strict=True))


def _requested_stops(recorded: Recorded, node: str | None) -> Iterator[tuple[int, int]]:
    """Yield (last, first) for the times at which a node was silent in a requested failover.

    A provider's failed host drops packets instead of refusing them. Unless another fault explains
    the silence, the outage that follows the last lost write is not part of the window.
    """
    requests = Faults.of(recorded).where(lambda each: new_primary_at(each) is not None)
    if not requests:
        return
    others = Faults.of(recorded).where(lambda each: not each.is_request)
    unanswered = recorded.table.where(lambda p: p.type == "info" and p.done and p.done.node == node)
    silences = Primaries.of(recorded).reported(node, None)
    for since, until in (*silences, *((sent, sent) for sent, _ in _times(unanswered))):
        if requests.possibly_active(since) and not others.possibly_active(since):
            yield until, since


def _refusals(recorded: Recorded, node: str | None) -> Iterator[tuple[int, int]]:
    """Yield (sent, received) for the replies that show that a node accepted no writes."""
    if node is None:
        return
    own, faults = (
        recorded.table.where(lambda p: p.done and p.done.node == node),
        Faults.of(recorded),
    )
    errors = _times(own.with_error(_REFUSAL.search))
    closed = _times(own.with_error(_NOT_LISTENING.search))
    # A failure to connect names no node, so it counts only while this node ignored role queries.
    unsent = recorded.primary_table.with_error(_NOT_LISTENING.search)
    unsent = unsent.where(lambda p: p.done and p.done.node is None)
    for since, until in Primaries.of(recorded).reported(node, None):
        closed += _times(unsent.between("ended", since, until))
    migrations = faults.tagged("hands-over")  # their errors concern single slots
    if not recorded.is_traffic:  # unlike an application, these workloads queue only valid commands
        aborted = _times(own.with_error(lambda error: error.startswith("EXECABORT")))
        errors += [each for each in aborted if not migrations.possibly_active(*each)]
    for report in (event.what for event in recorded.events.of(ClientReport)):
        times = (time for span in report.unavailable_intervals().get(node, ()) for time in span)
        errors += [(time, time) for time in times if not migrations.possibly_active(time)]
        errors += [(time, time) for time in report.refused_writes(node)]
        closed += [(time, time) for time in report.refused_connections(node)]
    yield from _times(own.where(lambda p: p.outcome.role == "replica"))
    # These faults may refuse one client on behalf of a node that still serves the others.
    forged, blocked = faults.tagged("forges-replies"), faults.tagged("blocks-clients")
    yield from (each for each in errors if not forged.possibly_active(*each))
    yield from (each for each in closed if not blocked.possibly_active(*each))
