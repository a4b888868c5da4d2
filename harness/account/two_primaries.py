"""When two primaries of one shard both served clients. Times are in ns."""

from collections.abc import Iterator, Mapping

from harness.account.faults import Faults
from harness.account.intervals import Window, complement, merged
from harness.account.primaries import Primaries
from harness.account.primary_changes import PrimaryChanges
from harness.history.columns import OPEN
from harness.history.recorded import Recorded
from harness.history.table import OperationTable


def two_primaries(recorded: Recorded) -> list[Window]:
    """Return the periods in which replies prove that a replaced primary still served clients.

    The proof is an operation that the replaced primary served between two operations of the current
    primary, each with the role `primary` in its reply. Polls only separate the terms, so that a
    primary that is elected again is not taken for a stale one. The periods exclude the time in
    which the replaced primary was down or paused.
    """
    primaries = Primaries.of(recorded)
    # Where names move between servers, two names may lead to one primary.
    if not primaries.failovers or any(route.server for route in primaries.routes):
        return []
    served = recorded.table.where(lambda p: p.type == "ok" and p.outcome.role == "primary")
    by_node = served.groups(lambda p: p.outcome.node)
    return merged(each for shard in primaries.terms for each in _in_shard(recorded, shard, by_node))


def _in_shard(
    recorded: Recorded, shard: str, by_node: Mapping[str | None, OperationTable]
) -> Iterator[Window]:
    primaries = Primaries.of(recorded)
    dated = PrimaryChanges.of(recorded).followed.items()
    own = [(failover, promotion) for failover, promotion in dated if failover.shard == shard]
    elsewhere = {n for name, terms in primaries.terms.items() if name != shard for _, n in terms}
    for at, (failover, promotion) in enumerate(own):
        if failover.new not in by_node:
            continue
        until = own[at + 1][1].probably_after if at + 1 < len(own) else OPEN
        term = by_node[failover.new].between("ended", promotion.time, until)
        first, last = min(term.column("ended"), default=OPEN), term.latest("began", 0)
        replaced = {each.old for each, _ in own[: at + 1]} - elsewhere - {failover.new}
        for node in sorted(replaced & by_node.keys(), key=str):
            stale = by_node[node].between("began", first).between("ended", high=last)
            stopped = Faults.of(recorded).certainly_stopped(node)
            for since, until in complement(stopped, first, last):
                if running := stale.between("ended", since, until):
                    # A node that was stopped may need time to start, so its first reply counts.
                    start = first if since == first else min(running.column("ended"))
                    if (end := running.latest("began", start)) > start:
                        yield start, end
