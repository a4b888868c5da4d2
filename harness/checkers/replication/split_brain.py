"""Checks for split brain: two nodes that serve as the primary at the same time."""

from collections.abc import Sequence
from itertools import combinations

from harness.checkers.findings import Findings
from harness.checkers.verdict import Verdict
from harness.history.events import PrimariesAtStart, PrimaryRead, StalePrimaryProbes
from harness.history.recorded import Recorded
from harness.violations import TYPES
from harness.wording.sentences import format_count

SPLIT_BRAIN = TYPES["split-brain"]
SEVERAL_PRIMARIES = TYPES["several-primaries"]


def concurrent_primaries(reads: Sequence[PrimaryRead]) -> tuple[PrimaryRead, PrimaryRead] | None:
    """Return a read, and another node's read that provably lies within the same term; or None.

    `reads` are in the order in which they were sent.
    """
    for first, other, last in combinations(reads, 3):
        is_one_term = (first.node, first.term) == (last.node, last.term)
        is_between = first.replied <= other.sent and other.replied <= last.sent
        if is_one_term and is_between and other.node != first.node:
            return first, other
    return None


class NoSplitBrain:
    """Checks that an old primary serves no read sent after its successor has served one.

    See `harness.redis.probes.stale_primary`.
    """

    def check(self, recorded: Recorded, /) -> Verdict:
        seen = [event.what for event in recorded.events.of(StalePrimaryProbes)]
        findings = Findings(recorded)
        for event in recorded.events.of(PrimariesAtStart):
            if found := concurrent_primaries(event.what.reads):
                holder, other = found
                findings.report(
                    SEVERAL_PRIMARIES,
                    nodes=[holder.node, other.node],
                    time=other.replied,
                    shard=event.what.shard,
                    holder=holder.node,
                    other=other.node,
                )
        for each in seen:
            for stale_read in each.served:
                findings.report(
                    SPLIT_BRAIN,
                    nodes=[stale_read.old, stale_read.new],
                    time=stale_read.time,
                    rival=stale_read,
                )
            findings.count(SPLIT_BRAIN, each.count - len(each.served))
        takeovers = sum(each.asked for each in seen)
        if findings:
            return findings.verdict({"takeovers": takeovers})
        why = (
            f"no split brain in {format_count(takeovers, 'failover')}: the old primary "
            "served no read "
            "once its successor was serving"
        )
        evidence = {"takeovers": takeovers}
        return Verdict(
            valid=True, why=why if takeovers else "", evidence=evidence, occasions=takeovers
        )
