"""Measures the loss windows of an application's lost writes, for `--max-loss`.

A window runs from the acknowledgement of the oldest lost write until the next primary took over, or
until the newest lost write if that is later. If the same node returns as primary, the window ends
at the newest lost write. `checkers.durability.loss` measures the same window for `--workload set`.

An application may be idle, so the takeover is the earlier of the next primary's first acknowledged
write and the time at which the harness observed its promotion.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from harness.account.primaries import Primaries
from harness.account.promotions import PROMOTION_DETECTION_DELAY_NS, Promotions
from harness.history.recorded import Recorded
from harness.redis.application.checking.loss_effects import LostWrite
from harness.redis.application.checking.operations import AppOperation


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
    windows = []
    for (node, takeover), writes in groups.items():
        begin = min(each.write.completion_time for each in writes)
        end = max(each.write.completion_time for each in writes)
        if takeover is not None and takeover[1] != node:
            end = max(end, takeovers.serving_since(*takeover))
        windows.append(LossWindow(writes, (end - begin) / 1e9, takeover is not None))
    return windows


class Takeovers:
    """The failovers and restarts that ended the terms of primaries."""

    def __init__(self, recorded: Recorded) -> None:
        self._recorded = recorded
        self._shards = Primaries.of(recorded).terms
        self._promotions = Promotions.of(recorded)
        self._serving_since: dict[tuple[int, str], int] = {}

    def after(self, write: AppOperation) -> tuple[int, str] | None:
        """Return (time seen, next primary) for the end of the term that acknowledged a write.

        The time precedes the write if a stale primary acknowledged it.
        """
        node, time = write.node, write.completion_time
        begun = [
            (since, terms[i - 1][0] if i else -1, terms[i + 1] if terms[i + 1 :] else None)
            for terms in self._shards.values()
            for i, (since, name) in enumerate(terms)
            if name == node and since <= time + PROMOTION_DETECTION_DELAY_NS
        ]
        if not begun:
            return None
        _, previous_term, failover = max(begun, key=lambda term: term[0])
        end = self._recorded.ended_at if failover is None else failover[0]
        promotions = self._promotions.between(node, previous_term, end)
        # The node's first promotion began the term, even if it was reported after the write.
        restarts = [each for each in promotions if each[1] == node][1:]
        return next((each for each in restarts if time < each[0] < end), failover)

    def serving_since(self, promoted_at: int, node: str) -> int:
        """Return when a promoted node first acknowledged a write, but at most `promoted_at`."""
        if (promoted_at, node) in self._serving_since:
            return self._serving_since[promoted_at, node]
        writes = (
            p.done.time
            for p in self._recorded.primary_pairs
            if p.done is not None and p.done.node == node and p.type == "ok"
            if p.invoke.f != "read" and p.done.time > promoted_at - PROMOTION_DETECTION_DELAY_NS
        )
        return self._serving_since.setdefault((promoted_at, node), min([promoted_at, *writes]))
