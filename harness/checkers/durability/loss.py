"""Measures data loss: the acknowledged writes that the final reads lack, and their time span."""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from typing import Final

import msgspec

from harness.account.faults import Faults
from harness.account.loss_windows import LossWindows, Window
from harness.account.lost_writes import GrowOnlyWorkload, Insertions
from harness.account.primaries import Primaries
from harness.checkers.durability.ledger import Ledger, Write
from harness.checkers.durability.observed_writes import observed_lost_writes
from harness.checkers.findings import Findings
from harness.checkers.verdict import UNKNOWN, Valid, Verdict
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.violations import TYPES
from harness.wording.sentences import format_count

PRIMARY_DETECTION_DELAY_NS: Final = 100_000_000  # how late a history may record a new primary


def is_within_max_loss(seconds: float, limit_s: float | None, *, is_complete: bool) -> Valid:
    """Compare a loss window with --max-loss. An incomplete window may be longer than measured."""
    if not limit_s or seconds > limit_s:
        return False
    return is_complete or UNKNOWN


class Loss(msgspec.Struct, kw_only=True):
    """The lost writes that a node acknowledged in, or after, one of its terms as the primary.

    Attributes:
        writes: The number of lost writes.
        node: The node that acknowledged the lost writes.
        successor: The next node that acknowledged a write. A node that restarts and retains its
            later writes is its own successor.
        seconds: The loss window, as `harness.account.loss_windows` defines it. It is a lower bound
            if the node has no successor and is not known to have stopped.
        at_least_s: The time from the first to the last lost write, without downtime.
    """

    writes: int
    node: str | None
    successor: str | None
    seconds: float
    at_least_s: float


class LossInSeconds:
    """Finds acknowledged insertions that the final reads lack, and measures the loss window.

    `max_loss_s` is the longest window allowed. If it is None, the loss is only measured.
    """

    def __init__(self, workload: GrowOnlyWorkload, max_loss_s: float | None = None) -> None:
        self._workload = workload
        self._max_loss_s = max_loss_s

    def lost_writes(self, recorded: Recorded, /) -> Sequence[Pair] | None:
        found = Insertions.of(recorded, self._workload)
        return None if found is None else found.lost

    def check(self, recorded: Recorded, /) -> Verdict:
        found = Insertions.of(recorded, self._workload)
        verdict = self._check_insertions(recorded, found)
        if found is None or not verdict.judged or verdict.valid is not True:
            return verdict
        # The check `set` leaves these losses to this check too. They prove no window, because the
        # time of an unacknowledged write is not known.
        observed = list(observed_lost_writes(recorded, self._workload))
        if not observed:
            return verdict
        lost = sorted([*found.lost, *observed], key=lambda pair: pair.outcome.time)
        if self._check_insertions(recorded, found._replace(lost=lost)).valid is True:
            return verdict
        count = format_count(
            len(observed), "unacknowledged write was", "unacknowledged writes were"
        )
        why = f"{count} read and then lost, in a window that may exceed --max-loss; {verdict.why}"
        reasons = (Reason.INSUFFICIENT_EVIDENCE,)
        return msgspec.structs.replace(verdict, valid=UNKNOWN, why=why, reasons=reasons)

    def _check_insertions(self, recorded: Recorded, found: Insertions | None) -> Verdict:
        judged = self._max_loss_s is not None
        if found is None:
            return Verdict(
                valid=UNKNOWN,
                judged=judged,
                why="the run has no final reads, so data loss could not be measured",
                reasons=(Reason.NO_FINAL_READS,),
            )
        lost, total = found.lost, len(found.lost) + len(found.retained)
        counts = {"lost": len(lost), "acknowledged": total}
        if found.unread:
            counts["without_final_read"] = len(found.unread)
        if not lost:
            why = f"none of {format_count(total, 'acknowledged write')} is lost"
            return Verdict(valid=bool(total) or UNKNOWN, judged=judged, why=why, evidence=counts)
        findings = Findings(recorded)
        terms = _PrimaryTerms(recorded, found)
        losses, is_complete = [], True
        for in_term, successor in terms.group_lost_writes():
            resumed = terms.restarted_without_failover(in_term[-1])
            window = LossWindows.of(recorded).measure(
                [write.pair for write in in_term],
                None if successor is None else (successor.time, successor.node),
            )
            is_complete &= window.is_complete or resumed
            losses.append(_report_term_loss(in_term, successor, window, findings, resumed=resumed))
        worst = max(losses, key=lambda loss: loss.seconds)
        span = f"up to {worst.seconds:.3f} s" if is_complete else f"{worst.seconds:.3f} s or more"
        why = f"{len(lost):,} of {total:,} acknowledged writes are lost, in a window of {span}"
        if worst.successor == worst.node and worst.node not in terms.moves.values():
            # The restart may be unknown, for example if a user-defined fault caused it.
            cause = (
                "when it restarted"
                if terms.was_restarted(worst.node)
                else "without a known restart"
            )
            why += f"; {worst.node} lost them {cause}"
        valid = is_within_max_loss(worst.seconds, self._max_loss_s, is_complete=is_complete)
        if self._max_loss_s is not None:
            if valid is False:
                why += f"; --max-loss allows {self._max_loss_s:g} s"
            elif valid is True:
                why += f"; that is within the {self._max_loss_s:g} s that --max-loss allows"
            else:
                why += (
                    "; no other primary acknowledged a write afterwards, so the length of the loss "
                    "window is unknown and cannot be compared with --max-loss"
                )
        evidence = {
            **counts,
            "losses": msgspec.to_builtins(losses),
            **({} if is_complete else {"window_may_be_longer": True}),
            **findings.evidence(),
        }
        return Verdict(valid=valid, judged=judged, why=why, evidence=evidence)


class _PrimaryTerms:
    """Attributes lost writes to the terms of primaries."""

    def __init__(self, recorded: Recorded, found: Insertions) -> None:
        self._lost = Ledger.by_kind(found.lost, reads=())
        self._retained = Ledger.by_kind(found.retained, reads=())
        self._ledger = Ledger([*self._retained.writes, *self._lost.writes])
        # By node: the times at which faults stopped it.
        self._restarts: dict[str | None, list[int]] = {}
        for fault in Faults.of(recorded).tagged("restarts"):
            for node in () if fault.interrupted else fault.victims:
                self._restarts.setdefault(node, []).append(fault.injected)
        self._downtime = {
            node: Faults.of(recorded).certainly_stopped(node, "down") for node in self._restarts
        }
        # By time: the name that moved to a new primary. It does not tell the two terms apart.
        self.moves = {f.time: f.new for f in Primaries.of(recorded).failovers if f.old == f.new}
        self._terms: dict[str, list[tuple[int, str]]] = {}  # by shard: (start time, primary)
        for route in Primaries.of(recorded).routes:
            if route.node is not None:
                self._terms.setdefault(route.shard, []).append((route.since, route.node))

    def group_lost_writes(self) -> Iterator[tuple[list[Write], Write | None]]:
        """Yield the lost writes of each term, by time, with the first write of the successor."""
        groups: dict[tuple[object, ...], tuple[list[Write], Write | None]] = {}
        for write in self._lost.writes:
            shard, term = self._term_of_write(write)
            successor = self._find_successor_write(write, shard, term)
            first = None if successor is None else successor.op.index
            same_node = (
                self.restarted_without_failover(write)
                if successor is None
                else successor.node == write.node
            )
            # If the same node continues, each of its restarts is a separate loss.
            restarts = bisect_left(self._restarts.get(write.node, []), self._executed_by(write))
            group = shard, term, first, restarts if same_node else 0
            groups.setdefault(group, ([], successor))[0].append(write)
        yield from groups.values()

    def _executed_by(self, write: Write) -> int:
        """Return the latest time at which a write ran. Its reply may arrive after a kill."""
        downtime = self._downtime.get(write.node, ())
        return next((since for since, until in downtime if since < write.time < until), write.time)

    def was_restarted(self, node: str | None) -> bool:
        return node in self._restarts

    def restarted_without_failover(self, write: Write) -> bool:
        """Return whether the node of a write was restarted after it, and never replaced."""
        shard, term = self._term_of_write(write)
        restarted = self._restarts.get(write.node, [-1])[-1] >= self._executed_by(write)
        return restarted and not self._terms.get(shard, [])[term + 1 :]

    def _term_of_write(self, write: Write) -> tuple[str, int]:
        """Return the shard and number of the latest term of the node that acknowledged a write."""
        latest = [
            (since, shard, i)
            for shard, terms in self._terms.items()
            for i, (since, node) in enumerate(terms)
            if node == write.node and since <= write.time + PRIMARY_DETECTION_DELAY_NS
            if since <= write.time or since not in self.moves
        ]
        return max(latest)[1:] if latest else ("", -1)

    def _find_successor_write(self, lost: Write, shard: str, term: int) -> Write | None:
        """Return the next retained write of the same term, else the next primary's first write."""
        later = self._terms.get(shard, [])[term + 1 :]
        for write in self._retained.acknowledged_by(lost.node, lost.time + 1):
            if later and write.time > later[0][0] and later[0][0] not in self.moves:
                break
            if write.pair.invoke.time > lost.time:
                return write
        for since, node in later:
            for write in self._ledger.acknowledged_by(node, since - PRIMARY_DETECTION_DELAY_NS):
                return write
        return None


def _report_term_loss(
    lost: Sequence[Write],
    successor: Write | None,
    window: Window,
    findings: Findings,
    *,
    resumed: bool,
) -> Loss:
    """Report the lost writes of one term, and return their summary.

    Args:
        successor: The next retained write or the next primary's first write, if there is one.
        resumed: Whether the node was restarted after the writes, and never replaced as the primary.
    """
    oldest, newest = lost[0], lost[-1]
    involved = {newest.op.index: (newest.pair, "the last lost write")}
    involved[oldest.op.index] = oldest.pair, "the first lost write"
    if successor is not None:
        involved[successor.op.index] = successor.pair, "the next primary's first write"
    findings.report(
        TYPES["loss-window"],
        involved.values(),
        lost=[write.pair for write in lost],
        writes=len(lost),
        oldest=oldest.pair,
        newest=newest.pair,
        successor=successor.pair if successor else None,
        severity=window.seconds,  # the check's reason cites the longest window
    )
    return Loss(
        writes=len(lost),
        node=oldest.node,
        successor=successor.node if successor else oldest.node if resumed else None,
        seconds=window.seconds,
        at_least_s=window.at_least_s,
    )
