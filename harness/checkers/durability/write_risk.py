"""Determines from a history which acknowledged writes a fault could have lost."""

from bisect import bisect_left
from collections.abc import Container, Iterator
from typing import Any, Final, NamedTuple

from harness.account.faults import Faults
from harness.account.primaries import Failover, Primaries, Terms
from harness.account.promotions import PROMOTION_DETECTION_DELAY_NS
from harness.account.service import new_primary_at
from harness.history.events import LagSeen
from harness.history.fault_timeline import FaultSpan
from harness.history.recorded import Recorded
from harness.history.table import OperationTable

# A write may be unreplicated if it was acknowledged within this time before the primary stopped, or
# before a lag measurement first showed the replica to be behind.
RISK_MARGIN_NS: Final = 10**9
CATCH_UP_NS: Final = 10**9  # for how long a replica counts as behind after a fault is healed


class RiskWindow(NamedTuple):
    """An interval in which acknowledged writes were at risk of being lost. Times are in ns.

    Attributes:
        node: The node that acknowledged the writes; None stands for every node.
        visible_at: The time from which a read would show the loss.
    """

    node: str | None
    start: int
    end: int
    visible_at: int


def risk_windows(recorded: Recorded, reads: Container[str]) -> list[RiskWindow]:
    """Return the intervals in which acknowledged writes were at risk of being lost.

    They come from failovers, restarts of primaries and slot migrations.

    Args:
        recorded: The history.
        reads: The kinds of operation that cannot write.
    """
    by_failover = failover_risks(recorded, reads)
    return [
        *(w for _, windows in by_failover for w in windows),
        *unverified_failover_windows(recorded),
        *data_reload_windows(recorded),
    ]


def unverified_failover_windows(recorded: Recorded) -> Iterator[RiskWindow]:
    """A failover that only a probe confirmed may have occurred at any time since its request."""
    observed = [each.time for each in Primaries.of(recorded).failovers]
    for fault in Faults.of(recorded).where(lambda each: each.effect.get("confirmed_by") == "probe"):
        end = new_primary_at(fault)
        if end and not any(fault.began <= time <= end for time in observed):
            yield RiskWindow(None, fault.began - RISK_MARGIN_NS, end, end)


def failover_risks(
    recorded: Recorded, reads: Container[str]
) -> list[tuple[Failover, list[RiskWindow]]]:
    """Return the failovers in time order, each with the intervals whose writes it may lose.

    Args:
        reads: The kinds of operation that cannot write.
    """
    primaries = Primaries.of(recorded)
    if not primaries.failovers:
        return []
    writes = WriteTimes(recorded.primary_table, reads)
    lag, end = ReplicaLag(recorded), recorded.ended_at + 1
    found = []
    for failover in primaries.failovers:
        shard, old, new, since = failover
        terms = primaries.terms[shard]
        i = terms.index((since, new))
        primary_again_at = next((at for at, node in terms[i:] if node == old), end)
        stopped = writes.served_until(old, since)
        start = min(lag.behind_since(new, old, since), stopped) - RISK_MARGIN_NS
        windows = [
            RiskWindow(node, max(start, first), until, since)
            for node, first, until in _missed_terms(terms[:i], new, primary_again_at)
        ]
        if old == new:  # the name moved, and the lag of the replica behind it is unknown
            until = since - PROMOTION_DETECTION_DELAY_NS  # later writes may be the successor's
            start = writes.acknowledged_by(old, 0, until).latest("ended", until) - RISK_MARGIN_NS
            windows = [RiskWindow(old, max(start, terms[i - 1][0]), since, since)]
        found.append((failover, windows))
    return found


def _missed_terms(terms: Terms, replica: str, until: int) -> Iterator[tuple[str, int, int]]:
    """Yield (primary, start, end) for the terms since a replica was last the primary itself.

    A replica that stays partitioned through several failovers lacks the writes of several
    primaries.
    """
    for i in reversed(range(len(terms))):
        since, node = terms[i]
        if node == replica:
            return
        # A primary may acknowledge writes before the history records its term, so its writes are at
        # risk from the start of the previous term.
        yield node, terms[i - 1][0] if i else 0, until
        until = since


def slot_migrations(recorded: Recorded) -> Iterator[tuple[int, int]]:
    """Yield the times at which each fault that migrates slots began and was healed, in ns."""
    record = recorded.record
    harms = record.asked.harms if record is not None and record.asked is not None else {}
    for fault in Faults.of(recorded).injected():
        if "slots" in harms.get(fault.fault, ()):
            yield fault.began, recorded.ended_at if fault.healed is None else fault.healed


def data_reload_windows(recorded: Recorded) -> Iterator[RiskWindow]:
    """Yield the at-risk intervals for faults that reload data from disk or another shard.

    Such faults put every earlier write at risk of being lost.
    """
    record, shards = recorded.record, Primaries.of(recorded).terms
    harms = record.asked.harms if record is not None and record.asked is not None else {}
    for fault in Faults.of(recorded).injected():
        harmed, details = harms.get(fault.fault, ()), fault.details
        healed = fault.healed or fault.began
        if "slots" in harmed or ("memory" in harmed and not shards):
            yield RiskWindow(None, 0, healed, fault.began)
        elif "memory" in harmed:
            victims = details.get("nodes") or ([details["node"]] if details.get("node") else None)
            for terms in shards.values():
                nodes = [node for since, node in terms if since <= healed]
                replaced = any(fault.began < since <= healed for since, _ in terms)
                if nodes and not replaced and (victims is None or nodes[-1] in victims):
                    yield from (RiskWindow(node, 0, healed, fault.began) for node in set(nodes))


class WriteTimes:
    """Finds writes by time, in ns. Every kind of operation is a write, except those in `reads`."""

    def __init__(self, table: OperationTable, reads: Container[str]) -> None:
        writes = table.where(lambda p: p.invoke.f not in reads)
        self._unacknowledged = writes.where(lambda p: p.type != "ok")
        self._by_node = writes.succeeded().groups(lambda p: p.outcome.node)

    def acknowledged_by(self, node: str | None, start: int, end: int) -> OperationTable:
        """Return the writes that a node acknowledged from `start` until before `end`."""
        return self._by_node.get(node, OperationTable.of([])).between("ended", start, end - 1)

    def served_until(self, old: str, replaced_at: int) -> int:
        """Return when a replaced primary stopped serving.

        This is the time of its last acknowledgement if writes failed afterwards, else the time of
        the failover.
        """
        last = self.acknowledged_by(old, 0, replaced_at).latest("ended", replaced_at)
        return last if self._unacknowledged.between("began", last + 1, replaced_at) else replaced_at


class ReplicaLag:
    """The lag of replicas over time.

    The lag sampled during the run covers every cause: partitions, pauses, kills, slow links,
    user-defined faults and overload. For a target that reports no lag, it is inferred from the
    faults that hit the replica.
    """

    def __init__(self, recorded: Recorded) -> None:
        self._samples = [
            (time, {node: lags[i] for node, lags in event.what.behind.items()})
            for event in recorded.events.of(LagSeen)
            for i, time in enumerate(event.what.times)
        ]
        self._faults = Faults.of(recorded).injected()
        record = recorded.record
        volatile = record is not None and record.volatile is not None
        harms = record.asked.harms if volatile and record and record.asked else {}
        self._data_erasing_faults = {kind for kind, harmed in harms.items() if "memory" in harmed}

    def behind_since(self, replica: str, primary: str, promoted_at: int) -> int:
        """Return the time in ns since which a promoted replica had been behind its primary.

        The result is `promoted_at` if the replica had caught up, and 0 if it may have lacked every
        write.
        """
        samples = self._samples[: bisect_left(self._samples, promoted_at, key=lambda s: s[0])]
        # A lag measurement holds until the next one. A replica that does not reply has no known
        # lag.
        since, lags = promoted_at, [(time, behind.get(replica)) for time, behind in samples]
        if all(lag is None for _, lag in lags):
            return self._disturbed_since(replica, primary, promoted_at)
        for time, lag in reversed(lags):
            if lag == 0:
                erased = since < promoted_at and self._was_erased(replica, time, promoted_at)
                return 0 if erased else since
            since = time
        return 0

    def _was_erased(self, replica: str, caught_up_at: int, promoted_at: int) -> bool:
        """Return whether a replica without persistence was killed after it last caught up."""
        return any(
            fault.fault in self._data_erasing_faults
            and caught_up_at <= fault.began < promoted_at
            and replica in (fault.details.get("nodes") or [fault.details.get("node")])
            for fault in self._faults
        )

    def _disturbed_since(self, replica: str, primary: str, promoted_at: int) -> int:
        """Return the start of the overlapping faults that hit a replica until its promotion."""
        since = promoted_at
        for fault in sorted(self._faults, key=lambda fault: -fault.began):
            healed_at = promoted_at if fault.healed is None else fault.healed
            if fault.began < since <= healed_at + CATCH_UP_NS:
                since = fault.began if _affects_replica(fault, replica, primary) else since
        return since


def _affects_replica(fault: FaultSpan, replica: str, primary: str) -> bool:
    """Return whether a fault acted on a replica, or on its link to the primary."""
    if "by_link" in fault.effect:
        return any({*link.split(">")} == {replica, primary} for link in fault.effect["by_link"])
    return replica in _strings_in_json(fault.details)


def _strings_in_json(value: Any) -> Iterator[str]:
    """Yield the strings in a JSON value. Each kind of fault names its victims in its own fields."""
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict):
        yield from _strings_in_json([*value, *value.values()])
    elif isinstance(value, list | tuple):
        for each in value:
            yield from _strings_in_json(each)
