"""Finds the fault or promotion that most likely explains a violation.

A fault or a promotion is named in the run's summary only if it falls within the counterexample, and
a fault not if it hit only uninvolved nodes. That does not prove causation. The preferred
explanation is a promotion, then a killed node, then any other fault, such as a partition.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from harness.account.faults import Faults
from harness.account.primaries import Primaries
from harness.account.promotions import PROMOTION_DETECTION_DELAY_NS, Promotions
from harness.checkers.stale_or_lost import detail_values
from harness.history.fault_timeline import FaultSpan
from harness.history.faults import Tag
from harness.history.recorded import Recorded


class Cause(NamedTuple):
    """A clause such as `after n2 was promoted`, and the time of that event in ns.

    Attributes:
        promoted: The new primary, if the cause is a single promotion.
    """

    clause: str
    time: int
    promoted: str | None = None


class _Promotion(NamedTuple):
    """A node began a term as primary, which the harness saw at `time`, in ns."""

    time: int
    node: str

    def as_cause(self) -> Cause:
        return Cause(f"after {self.node} was promoted", self.time, promoted=self.node)


def likely_cause(
    recorded: Recorded,
    begin: int,
    end: int,
    acked_by: str | None = None,
    exposed_by: str | None = None,
    *,
    timed: bool = False,
    span: tuple[int, int] | None = None,
    nodes: Sequence[str] = (),
) -> Cause | None:
    """Return the most likely cause of a violation between two times, or None if there is none.

    Args:
        recorded: The history.
        begin: The start of the interval, in ns.
        end: The end of the interval, in ns.
        acked_by: The node that acknowledged the write that is missing later.
        exposed_by: The primary whose reply exposed the violation.
        timed: The violation concerns timing, so clock faults are preferred and promotions are
            ignored.
        span: The interval of the whole counterexample, if `begin` to `end` is only part of it.
        nodes: The nodes that served the counterexample's operations, if they are known.
    """
    span = span or (begin, end)
    candidates = [
        each
        for each in Faults.of(recorded).effective()
        if (each.began if each.is_request or each.facts.has("gradual") else each.injected) <= end
        if each.injected >= begin
        or ((each.is_request or each.facts.has("lasting")) and each.overlaps(begin, end))
        if not nodes or not _hit_only_bystanders(each, nodes, end, recorded)
    ]
    if (
        not timed
        and acked_by is not None
        and (found := _explaining_promotion(recorded, begin, end, acked_by, exposed_by, span))
    ):
        # An election that follows a crash of both nodes is only a consequence of that crash.
        for each in candidates:
            hit = each.details.get("nodes", ()) if each.facts.has("kills") else ()
            if each.began <= found.time and {acked_by, exposed_by} <= {*hit}:
                return _describe_fault(each, begin, end)
        return found
    preferred: list[Tag] = ["clock", "kills"] if timed else ["kills"]
    for tag in (*preferred, None):
        tagged = [each for each in candidates if tag is None or each.facts.has(tag)]
        if tagged:
            return _describe_fault(_most_relevant_fault(tagged, begin, acked_by), begin, end)
    return None


def shard_peers(recorded: Recorded, nodes: Sequence[str]) -> set[str]:
    """Return the nodes that can exchange data with any of `nodes`; an empty set if unknown."""
    found = recorded.record and recorded.record.found
    shards = [set(shard.nodes) for shard in found.shards] if found else []
    if Faults.of(recorded).tagged("reshards"):
        return set()  # the record lists only the initial shards
    return {node for shard in shards if not shard.isdisjoint(nodes) for node in shard}


def _hit_only_bystanders(
    fault: FaultSpan, nodes: Sequence[str], end: int, recorded: Recorded
) -> bool:
    """Return whether a fault hit only other shards, or replicas that are not among `nodes`."""
    grudge = fault.details.get("grudge", {})
    hit = fault.victims.union(*({node, *cut} for node, cut in grudge.items() if cut))
    # The effect of a fault on any other process, such as a Sentinel or a log replica, is unknown.
    if not hit or recorded.record is None or not hit <= {*recorded.record.nodes} - {*nodes}:
        return False
    hit &= shard_peers(recorded, nodes) or hit
    return not any(may_have_been_primary(recorded, node, fault.began, end) for node in hit)


def may_have_been_primary(recorded: Recorded, node: str, begin: int, end: int) -> bool:
    """Return False if other nodes were the primary of a node's shard throughout an interval."""
    promotions = Promotions.of(recorded)
    return promotions.other_primary(node, begin) is None or any(
        new == node for _, new in promotions.between(node, begin, end)
    )


def fault_behind_failover(recorded: Recorded, old: str, new: str, time: int) -> FaultSpan | None:
    """Return the first fault that hit the primary `old` or separated it from its successor `new`.

    Only faults count that were active at the promotion, which the harness saw at `time`. The label
    of a partition is reduced to the two nodes, so that it fits into a headline and a drawing.
    """
    earliest = time - PROMOTION_DETECTION_DELAY_NS
    for each in Faults.of(recorded).injected():
        if not each.effective or each.promoted or not each.overlaps(earliest, time):
            continue
        grudge = each.details.get("grudge", {})
        if each.facts.has("network-partition") and old in grudge.get(new, ()):
            return replace(each, wording=f"{old} was partitioned from {new}")
        # Every partition lists the primaries of its time, even if it blocks none of their links.
        if old in grudge or old in detail_values({**each.details, "primaries": None}):
            return each
    return None


def _explaining_promotion(
    recorded: Recorded,
    begin: int,
    end: int,
    acked_by: str,
    exposed_by: str | None,
    span: tuple[int, int],
) -> Cause | None:
    """Return the promotion or restart of a primary that falls within a counterexample, if any.

    The arguments are those of `likely_cause`. The first of these explanations that applies is used:

    1. The node that exposed the violation had returned as a second primary.
    2. The node that acknowledged the write had already been replaced at `begin`.
    3. Terms as primary began between `begin` and `end`.
    4. The node that exposed the violation had already been replaced at `begin`.
    """
    promotions = Promotions.of(recorded)
    returned_at = promotions.second_primary_since(exposed_by, end)
    if returned_at is not None and exposed_by != acked_by:
        return Cause(f"after {exposed_by} returned as a second primary", returned_at)
    if replacement := _promotion_replacing(promotions, acked_by, begin, not_before=span[0]):
        return replacement.as_cause()
    new_terms = _new_terms(promotions, begin, end, acked_by, exposed_by, not_after=span[1])
    if _is_one_primary_seen_repeatedly(recorded, begin):
        new_terms = new_terms[:1]
    if new_terms:
        return _describe_new_terms(promotions, new_terms, begin, acked_by)
    if replacement := _promotion_replacing(promotions, exposed_by, begin, not_before=span[0]):
        return replacement.as_cause()
    return None


def _promotion_replacing(
    promotions: Promotions, old: str | None, time: int, *, not_before: int
) -> _Promotion | None:
    """Return the promotion that had replaced the former primary `old` by `time`, if any.

    A promotion before `not_before`, the start of the counterexample, is too old to explain it.
    """
    if old is None or not promotions.term_count_at(old, time):
        return None
    found = promotions.other_primary(old, time)
    if found is None:
        return None
    promotion = _Promotion(*found)
    return promotion if promotion.time >= not_before else None


def _new_terms(
    promotions: Promotions,
    begin: int,
    end: int,
    acked_by: str,
    exposed_by: str | None,
    *,
    not_after: int,
) -> list[_Promotion]:
    """Return the promotions and restarts of primaries in the shard of `acked_by` in an interval.

    The harness sees a promotion late, which has two consequences. A term of `acked_by` that is seen
    just after `begin` is the term in which it acknowledged the write, so it is not new. A term that
    is seen after `not_after`, the end of the counterexample, counts only if a reply of the new
    primary proves that it had begun.
    """
    terms = []
    for seen_at, node in promotions.between(acked_by, begin, end):
        was_already_primary = node == acked_by and seen_at <= begin + PROMOTION_DETECTION_DELAY_NS
        began_in_time = seen_at <= not_after or node == exposed_by
        if began_in_time and not was_already_primary:
            terms.append(_Promotion(seen_at, node))
    return terms


def _is_one_primary_seen_repeatedly(recorded: Recorded, begin: int) -> bool:
    """Return whether the terms after `begin` are one promotion that was seen several times.

    That is so if all later routes lead to one server, and either that server has several node
    names, or a failover moved a node name from one server to another.
    """
    primaries = Primaries.of(recorded)
    routes = [each for each in primaries.routes if each.node and each.server and begin < each.since]
    servers, names = {each.server for each in routes}, {each.node for each in routes}
    name_moved = any(each.old == each.new and begin < each.time for each in primaries.failovers)
    return len(servers) == 1 and (name_moved or len(names) > 1)


def _describe_new_terms(
    promotions: Promotions, terms: Sequence[_Promotion], begin: int, acked_by: str
) -> Cause | None:
    """Return one or more terms that began after `begin` as a cause.

    Several terms are only counted, because the history does not show which caused the violation.
    A single restart of `acked_by` gives None: the fault behind it is the more informative cause.
    """
    first = terms[0]
    if len(terms) == 1:
        return None if first.node == acked_by else first.as_cause()
    was_replaced = promotions.other_primary(acked_by, begin) is not None or any(
        each.node != acked_by for each in terms
    )
    kinds = "failovers or restarts" if was_replaced else "restarts"
    return Cause(f"after {len(terms)} {kinds} of the primary", first.time)


def _most_relevant_fault(faults: Sequence[FaultSpan], begin: int, node: str | None) -> FaultSpan:
    """Return the first fault from `begin` on, preferring faults that hit `node`."""
    later = [each for each in faults if each.injected >= begin] or list(faults)
    return next((each for each in later if node in detail_values(each.details)), later[0])


def _describe_fault(fault: FaultSpan, begin: int, end: int) -> Cause:
    """Return a fault as a clause that starts with `while` or `after`."""
    active = fault.healing is None or fault.injected < begin or fault.healing > end
    conjunction = "while" if active and fault.facts.has("lasting") else "after"
    promoted = fault.promoted if fault.facts.moves_primary else None
    return Cause(f"{conjunction} {fault.label}", fault.began, promoted)
