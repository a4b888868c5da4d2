"""Finds the unacknowledged insertions that a read returned, and that were then lost."""

from collections.abc import Iterator

from msgspec.structs import replace

from harness.account.lost_writes import GrowOnlyWorkload
from harness.checkers.durability.ledger import Effect, Ledger
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.values.keyed_values import membership_of


def observed_lost_writes(recorded: Recorded, workload: GrowOnlyWorkload) -> Iterator[Pair]:
    """Yield each such insertion as if it had been acknowledged when it was sent.

    That is the earliest time at which it can have taken effect. Nothing is yielded if a write
    concern allows the loss of unconfirmed writes.
    """
    has_concern = recorded.record is not None and recorded.record.spec.write_concern != "none"
    if recorded.final_index is None or (has_concern and not recorded.fenced):
        return
    indeterminate = (p for p in recorded.primary_pairs if p.type == "info")
    writes = Ledger.by_effects(indeterminate, workload).writes
    keys = {write.effects[0][1] for write in writes}
    first_node: dict[Effect, str | None] = {}  # where each element was first read
    final_keys: set[str] = set()
    retained: set[Effect] = set()
    for read in (p for p in recorded.primary_pairs if p.invoke.f == "read" and p.type == "ok"):
        if keys.isdisjoint(workload.keys_of(read.outcome)):
            continue
        shown = workload.shown(read.outcome)
        for effect in shown:
            first_node.setdefault(effect, read.outcome.node)
        if read.invoke.index >= recorded.final_index:
            final_keys.update(workload.keys_of(read.outcome))
            retained.update(shown)
    for test in (p for p in recorded.primary_pairs if p.invoke.f == "contains" and p.type == "ok"):
        if membership_of(test.outcome)[1]:  # it shows what the add of its element inserted
            for effect in workload.effects(replace(test.invoke, f="add")):
                first_node.setdefault(effect, test.outcome.node)
    for write in writes:
        invoke, effect = write.pair.invoke, write.effects[0]
        if effect in first_node and effect[1] in final_keys and effect not in retained:
            node = (write.pair.done or invoke).node or first_node[effect]
            yield Pair(invoke, replace(invoke, type="ok", node=node))
