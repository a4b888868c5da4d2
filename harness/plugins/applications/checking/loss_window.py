"""Measures the loss windows of an application's lost writes, for `--max-loss`.

`harness.account.loss_windows` defines the window. An application may exit before it writes to the
next primary. The promotion then stands for that primary's first write.
"""

from bisect import bisect_left
from collections.abc import Iterable
from typing import NamedTuple

from harness.account.loss_windows import LossWindows
from harness.account.primaries import Primaries
from harness.account.promotions import PROMOTION_DETECTION_DELAY_NS, TermStarts
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.plugins.applications.checking.loss_effects import LostWrite
from harness.plugins.applications.checking.operations import AppOperation
from harness.plugins.applications.history.application import TrafficSeen
from harness.plugins.applications.history.client_activity import ClientActivity


class LossWindow(NamedTuple):
    """The writes of one primary that one failover or restart lost.

    Attributes:
        seconds: The length of the window; a lower bound if `is_complete` is False.
        is_complete: Whether the failover or restart is known.
    """

    writes: list[LostWrite]
    seconds: float
    is_complete: bool


def loss_windows(takeovers: Takeovers, lost: Iterable[LostWrite]) -> list[LossWindow]:
    """Group lost writes by the failover or restart that lost them, and measure each group."""
    groups: dict[tuple[str, tuple[int, str] | None], list[LostWrite]] = {}
    for each in lost:
        groups.setdefault((each.write.node, takeovers.after(each.write)), []).append(each)
    return [takeovers.window(writes, takeover) for (_, takeover), writes in groups.items()]


class Takeovers:
    """The failovers and restarts that ended the terms of primaries."""

    def __init__(self, recorded: Recorded) -> None:
        self._recorded = recorded
        self._shards = Primaries.of(recorded).terms
        self._promotions = TermStarts.of(recorded)
        self._epochs = next((each.what.epochs for each in recorded.events.of(TrafficSeen)), None)
        self._first_writes: dict[tuple[int, str], int] = {}
        self._accepted: dict[str, list[int]] = {}

    def after(self, write: AppOperation) -> tuple[int, str] | None:
        """Return (time seen, next primary) for the end of the term that acknowledged a write.

        The time precedes the write if a stale primary acknowledged it.
        """
        node, time = write.node, write.completion_time
        # Consecutive terms behind one name are told apart by the epoch that the server reported.
        epoch_began = time - PROMOTION_DETECTION_DELAY_NS
        if write.position is not None and self._epochs:
            epoch_began = self._epochs[write.position.epoch].since
        begun = [
            (since, terms[i - 1][0] if i else -1, terms[i + 1] if terms[i + 1 :] else None)
            for terms in self._shards.values()
            for i, (since, name) in enumerate(terms)
            for known_at in [epoch_began if i and terms[i - 1][1] == node else time]
            if name == node and since <= known_at + PROMOTION_DETECTION_DELAY_NS
        ]
        if not begun:
            return None
        _, previous_term, failover = max(begun, key=lambda term: term[0])
        end = self._recorded.ended_at if failover is None else failover[0]
        promotions = self._promotions.between(node, previous_term, end)
        # The node's first promotion began the term, even if it was reported after the write.
        restarts = [each for each in promotions if each[1] == node][1:]
        return next((each for each in restarts if time < each[0] < end), failover)

    def window(self, writes: list[LostWrite], takeover: tuple[int, str] | None) -> LossWindow:
        """Measure the writes that one takeover lost."""
        windows, lost = LossWindows.of(self._recorded), [each.write.pair for each in writes]
        node = writes[0].write.node
        if takeover is None:
            return LossWindow(writes, windows.measure(lost, None).at_least_s, is_complete=False)
        if takeover[1] == node:
            window = windows.measure(lost, takeover)
        else:
            successor = self._first_write(*takeover), takeover[1]
            window = windows.measure(lost, successor, self._last_accepted(node, takeover[0]))
        return LossWindow(writes, window.seconds, window.is_complete)

    def _first_write(self, promoted_at: int, node: str) -> int:
        """Return when a promoted node first acknowledged a write, or else `promoted_at`."""
        if (promoted_at, node) not in self._first_writes:
            recorded, earliest = self._recorded, promoted_at - PROMOTION_DETECTION_DELAY_NS
            own = recorded.primary_table.succeeded().where(
                lambda p: p.outcome.node == node and p.invoke.f != "read"
            )
            times = list(own.between("ended", earliest + 1).column("ended"))
            # The history of a large recording has only a sample of the verified writes.
            for event in recorded.events.of(ClientActivity):
                times += [since for since, _ in event.what.writes.get(node, ()) if since > earliest]
            self._first_writes[promoted_at, node] = min(times, default=promoted_at)
        return self._first_writes[promoted_at, node]

    def _last_accepted(self, node: str, before: int) -> int:
        """Return when the last write before a time was sent that a node accepted, or 0.

        Such a write refutes an earlier refusal, even if its own loss is tolerated or went unseen.
        """
        if node not in self._accepted:
            own = self._recorded.primary_table.succeeded().where(lambda p: p.outcome.node == node)
            self._accepted[node] = sorted(p.invoke.time for p in own if _has_written(p))
        count = bisect_left(self._accepted[node], before)
        return self._accepted[node][count - 1] if count else 0


def _has_written(pair: Pair) -> bool:
    """Return False for a script or transaction that may only have read."""
    position = pair.outcome.position
    return pair.invoke.f == "write" or (position is not None and position.before != position.after)
