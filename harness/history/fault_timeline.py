"""Joins the start and the end of each fault. Query the result with `harness.account.faults`."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

import msgspec
from msgspec.structs import replace

from harness.history.faults import DIED_AFTER_MS, ENDED_AFTER_MS, FactsOf, FaultFacts
from harness.wording.sentences import FaultSentence, describe_fault_action

if TYPE_CHECKING:
    from harness.history.events import Events

BUS_LINK_SUFFIX: Final = "/bus"  # suffix of the endpoints of a cluster bus link
# In the effect of a `clock-freeze` that changed none of the clocks that the server reads.
ONLY_PAUSED: Final = "only_paused"


def process_at(end: str) -> str:
    """Return the process at an end of a client or bus link: `n1` for both `n1` and `n1/bus`."""
    return end.removesuffix(BUS_LINK_SUFFIX)


class FaultSpan(msgspec.Struct, frozen=True, kw_only=True):
    """One fault, from its injection until it was healed. Times are in ns.

    Attributes:
        facts: What the fault's definition declares.
        wording: The `label`, if it does not follow from `details`.
        began, injected: The interval of the injection, in which the fault took effect.
        healing, healed: The interval in which the fault was healed; None if it never was.
        number: The fault's number in a run; None in an imported history.
        arguments: The fault's parameters in a run.
        details: What the injection did, such as the nodes that it affected.
        effective: False if the fault is known to have had no effect, or was interrupted.
        confirmed: Whether an effect was measured when the fault was healed.
        effect: The measurements, such as the bytes that a partition held back.
        index, healing_index: Where the injection and the healing begin in a run's history.
        skipped: Why the fault was skipped, if it was.
        error, healing_error: Why the injection, or the last failed attempt to heal, failed.
        failed_healing: When the first failed attempt to heal began.
        interrupted: Whether the history ends during the injection.
        lingers: How long after its injection the fault may act, even if it is healed sooner. It
            includes the time for which other faults may have suspended the fault's node.
    """

    fault: str
    facts: FaultFacts = FaultFacts()
    wording: str | None = None
    began: int
    injected: int
    healing: int | None = None
    healed: int | None = None
    number: int | None = None
    arguments: Mapping[str, Any] = {}
    details: Mapping[str, Any] = {}
    effective: bool = True
    confirmed: bool = False
    effect: Mapping[str, Any] = {}
    index: int = 0
    healing_index: int | None = None
    skipped: str | None = None
    error: str | None = None
    healing_error: str | None = None
    failed_healing: int | None = None
    interrupted: bool = False
    lingers: int = 0

    @property
    def happened(self) -> bool:
        """Whether the injection was neither skipped nor failed."""
        return self.skipped is None and self.error is None

    @property
    def reported_end(self) -> int | None:
        """When the fault was first seen to be over, if its definition declares such a measure."""
        after = _duration_ns(self.effect.get(self.facts.end_key)) if self.facts.end_key else None
        return None if after is None else self.injected + after

    @property
    def ends_by_itself(self) -> bool:
        """Whether the fault runs in the background from the end of its injection, and is timed."""
        return self.facts.end_key == ENDED_AFTER_MS

    @property
    def ended(self) -> int | None:
        """The end of the fault as reports show it; None if it lasted beyond the history."""
        if (reported := self.reported_end) is not None:
            is_over_when_healed = self.healed is not None and not self.facts.has("momentary")
            return min(reported, self.healed or 0) if is_over_when_healed else reported
        if not self.happened or (self.facts.has("momentary") and not self.interrupted):
            return self.injected + self.lingers
        return self.healed

    @property
    def possibly_until(self) -> float:
        """The last time at which the fault may have been active.

        It is infinite if the fault was never healed. That includes a failed injection, because
        nothing confirms its rollback. A momentary fault counts until its scheduled healing, because
        the servers may still be recovering from it.
        """
        if self.skipped is not None:
            return self.injected
        return math.inf if self.healed is None else max(self.healed, self.injected + self.lingers)

    @property
    def certain(self) -> tuple[int, int] | None:
        """The interval in which the fault was provably active, if there is one."""
        if self.healing is None or not (self.effective and self.confirmed):
            return None
        # An end is noticed after an unknown delay. `InMemoryFault` also reports a death for a
        # user's fault that does not declare it.
        if self.reported_end is not None or DIED_AFTER_MS in self.effect:
            return None
        lasts = self.facts.has("lasting", "down")
        return (self.injected, self.healing) if lasts and self.injected <= self.healing else None

    @property
    def sentence(self) -> FaultSentence:
        """The description of the injection. Only wording may use it: it loads a fault's class."""
        return describe_fault_action(self.fault, self.details, self.facts)

    @property
    def label(self) -> str:
        """A clause such as `n1 was killed`."""
        if self.wording is not None:
            return self.wording
        return self.sentence.what if self.happened else self.fault

    @property
    def is_request(self) -> bool:
        """Whether a provider accepted a request for a failover, which may occur until `healed`."""
        return self.details.get("requested") is True and "command" in self.details

    @property
    def promoted(self) -> str | None:
        """The node that the fault made a primary, if any."""
        new = self.details.get("new")
        return new if isinstance(new, str) and new != self.details.get("old") else None

    @property
    def victims(self) -> set[str]:
        """The processes that the fault names as its victims. A partition names only links."""
        named = [self.details.get(key) for key in ("node", "nodes", "old", "new")]
        lists = (each if isinstance(each, list) else [each] for each in named)
        return {name for names in lists for name in names if isinstance(name, str)}

    @property
    def blocked_links(self) -> set[tuple[str, str]]:
        """The directed links that the fault blocked, as (sender, receiver).

        An end whose name has a suffix, such as that of a cluster's bus, stands for only that port.
        """
        grudge = self.details.get("grudge", {})
        return {(sender, receiver) for receiver, senders in grudge.items() for sender in senders}

    @property
    def blocked_process_links(self) -> set[tuple[str, str]]:
        """Like `blocked_links`, but a cluster's bus link counts as a link between its processes."""
        return {(process_at(one), process_at(other)) for one, other in self.blocked_links}

    def overlaps(self, begin: int, end: int) -> bool:
        """Return whether the fault overlaps an interval between its injection and its healing."""
        return self.began <= end and (self.healed is None or self.healed >= begin)


def fault_spans(events: Events, facts_of: FactsOf) -> Iterator[FaultSpan]:
    """Yield the faults that a run injected."""
    return (each for each in planned_faults(events, facts_of) if each.happened)


def planned_faults(events: Events, facts_of: FactsOf) -> Iterator[FaultSpan]:
    """Yield a run's faults, including those that failed or were skipped."""
    if not events:  # `harness check` starts faster without the event types
        return
    spans = list(_joined(events, facts_of))
    suspending = [each for each in spans if _may_suspend(each)]
    last_event = max((each.healed or each.injected for each in spans), default=0)
    for each in spans:
        may_outlast = each.lingers and each.reported_end is None
        yield _prolonged(each, suspending, last_event) if may_outlast else each


def _may_suspend(fault: FaultSpan) -> bool:
    """Return whether a fault may stop or slow down the work of a process without ending it."""
    facts = fault.facts
    changes_clock_rate = facts.has("clock") and facts.has("lasting")
    suspends = facts.has("paused", "stops-or-blocks", "delays-disk") or changes_clock_rate
    return fault.skipped is None and (suspends or facts.is_opaque)


def _prolonged(fault: FaultSpan, suspending: Sequence[FaultSpan], last_event: int) -> FaultSpan:
    """Extend a lingering fault by the time for which its node may have made no progress."""
    counted_until, end = fault.injected, fault.injected + fault.lingers
    for other in suspending:
        if other.began > end:
            break
        spares_node = other.victims and fault.victims and other.victims.isdisjoint(fault.victims)
        until = last_event if other.healed is None else other.healed
        if other is not fault and not spares_node and until > counted_until:
            end += until - max(other.began, counted_until)
            counted_until = until
    return replace(fault, lingers=end - fault.injected)


def _duration_ns(ms: object) -> int | None:
    """Convert a measured duration; None if a user's fault stored something else under its key."""
    if isinstance(ms, bool) or not isinstance(ms, int | float) or not 0 <= ms < math.inf:
        return None
    return round(ms * 10**6)


def _joined(events: Events, facts_of: FactsOf) -> Iterator[FaultSpan]:
    from harness.history.events import LINGERS_MS, FaultEnded

    errors = {(e.what.fault, e.what.number): e.error for e in events.of(FaultEnded) if e.error}
    failed = [e for e in events.of(FaultEnded) if e.error]
    attempts = {(e.what.fault, e.what.number): e.time for e in reversed(failed)}
    for start, stop in events.faults():
        effect = {} if stop is None else stop.what.effect
        fault, details, facts = start.what.fault, start.what.did, facts_of(start.what)
        # A fault that waits for a trigger names a node only if the trigger fired.
        fired = start.ended is not None and (not facts.has("deferred") or "node" in details)
        yield FaultSpan(
            fault=fault,
            facts=facts,
            began=start.time,
            injected=max(start.time, start.ended or 0),
            healing=None if stop is None else stop.time,
            healed=None if stop is None else stop.ended or stop.time,
            number=start.what.number,
            arguments=start.what.arguments,
            details=details,
            effective=start.happened and fired and (stop is None or stop.what.effective),
            confirmed=stop is not None and stop.what.effective,
            effect=effect,
            index=start.index,
            healing_index=None if stop is None else stop.index,
            skipped=start.what.skipped,
            error=start.error,
            healing_error=errors.get((fault, start.what.number)),
            failed_healing=attempts.get((fault, start.what.number)),
            interrupted=start.ended is None,
            lingers=_duration_ns(effect.get(LINGERS_MS)) or 0,
        )
