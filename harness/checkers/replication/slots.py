"""Checks that every hash slot has exactly one owner after all faults are healed."""

from collections import Counter

from msgspec.structs import replace

from harness.checkers.deadlines import SLOT_AGREEMENT_TIMEOUT_S, Deadline, max_recovery_of
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.events import SlotsRepaired, SlotsSeen
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.wording.sentences import format_count

MAX_REPAIRS_SHOWN = 3
# After this many failovers while the nodes are polled for their slot maps, disagreement about slot
# owners is inconclusive.
UNSTABLE_PRIMARY_CHANGES = 3


class SlotOwnership:
    """Checks that slot ownership converges soon after healing, without manual repair.

    No slot may still be migrating, all nodes must name the same owner for every slot, and a node
    may have keys only in the slots of its shard. See `harness.redis.probes.slot_owners`.
    """

    def check(self, recorded: Recorded, /) -> Verdict:
        found = recorded.events.of(SlotsSeen)
        if not found:
            why = (
                "slot ownership was not queried at the end of the run, so it is unknown whether "
                "each slot has one owner"
            )
            return Verdict(valid=UNKNOWN, why=why)
        seen = found[-1].what
        evidence = {"owners": seen.owners, "moving": seen.moving, "after_ms": seen.after_ms}
        if repaired := [event.what for event in recorded.events.of(SlotsRepaired)]:
            why = "; ".join(map(_describe_repair, repaired[:MAX_REPAIRS_SHOWN]))
            if len(repaired) > MAX_REPAIRS_SHOWN:
                why += f"; and {format_count(len(repaired) - MAX_REPAIRS_SHOWN, 'more repair')}"
            cause = "owner unknown to a node" if repaired[0].known else "unowned slots"
            return Verdict(valid=False, why=why, evidence={**evidence, "cause": cause})
        if seen.by_hand:
            why = (
                "slot ownership could not be checked, because the harness had not finished its own "
                f"slot migrations after {seen.after_ms / 1000:.0f} s: "
            )
            return Verdict(valid=UNKNOWN, why=why + ", ".join(seen.by_hand), evidence=evidence)
        if silent := sorted(node for node, owners in seen.owners.items() if owners is None):
            why = (
                f"{', '.join(silent)} did not report slot ownership, so it is unknown whether all "
                "nodes agree on the owner of each slot"
            )
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        views = Counter(seen.owners.values())
        after = f"{seen.after_ms / 1000:.1f} s after {recorded.healing_clause},"
        if seen.changes >= UNSTABLE_PRIMARY_CHANGES and (
            len(views) > 1 or seen.unowned or seen.moving
        ):
            why = (
                f"the primaries changed {seen.changes} times after {recorded.healing_clause}, so "
                "it is unknown whether slot ownership would converge: a lease or failover timeout "
                "may be too short for this network"
            )
            return Verdict(
                valid=UNKNOWN, why=why, evidence=evidence, reasons=(Reason.NOT_RECOVERED,)
            )
        if len(views) > 1:
            cause = "nodes disagree"
            by_node = "; ".join(f"{node}: {owners}" for node, owners in sorted(seen.owners.items()))
            why = f"{after} nodes disagree on slot ownership: {by_node}"
        elif seen.unowned:
            cause = "unowned slots"
            why = f"{after} {format_count(seen.unowned, 'slot has', 'slots have')} no owner"
        elif seen.moving:
            cause = "unfinished migration"
            why = f"{after} slots are still migrating: {', '.join(seen.moving)}"
        elif any(seen.strays.values()):
            cause = "keys in foreign slots"
            have = ", ".join(f"{node} has {n}" for node, n in sorted(seen.strays.items()) if n)
            why = f"{after} nodes have keys in slots that other shards own: {have}"
        elif seen.strays:
            why = (
                f"{', '.join(sorted(seen.strays))} did not report key counts per slot, so it is "
                "unknown whether keys were left in slots that other shards own"
            )
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        else:
            (owners,) = views
            why = f"all {len(seen.owners)} nodes agree on slot ownership: {owners}"
            return Verdict(valid=True, why=why, evidence=evidence)
        verdict = Verdict(valid=False, why=why, evidence={**evidence, "cause": cause})
        if len(views) == 1 and not (seen.unowned or seen.moving):  # the wait ended in agreement
            return replace(verdict, basis="proof")
        deadline = Deadline.at_least(SLOT_AGREEMENT_TIMEOUT_S, max_recovery_of(recorded))
        return deadline.apply(verdict, deadline.outcome(seen.after_ms * 1e6))


def _describe_repair(repair: SlotsRepaired) -> str:
    since, until = f"{repair.since / 1e9:.1f} s", f"{repair.until / 1e9:.1f} s"
    if repair.known:
        return (
            f"{repair.node} knew no owner for {format_count(repair.slots, 'slot')} from {since}, "
            f"although it was in contact with the owner; the harness had to repair this at {until}"
        )
    return (
        f"{format_count(repair.slots, 'slot')} had no owner from {since} until the "
        "harness assigned "
        f"them to {repair.node} at {until}"
    )
