"""States the longest time without an acknowledged write that was kept."""

from collections.abc import Callable, Collection, Mapping
from typing import Any, Final

from harness.account.outages import MIN_OUTAGE_NS
from harness.account.primary_operations import PrimaryOperations
from harness.history.operations import Op

SECONDS: Final = "without_kept_write_s"
IS_OPEN: Final = "without_kept_write_is_open"
IS_EXACT: Final = "without_kept_write_is_exact"
DETAILS: Final = "without_kept_write_details"


def kept_write_evidence(
    operations: PrimaryOperations,
    lost: Collection[int],
    changed: Callable[[Op], bool],
    *,
    lists_losses: bool,
) -> dict[str, Any]:
    """Return the evidence, given the invocation indices of the writes that are known to be lost."""
    gap = operations.longest_without_kept_write(lost, changed)
    if gap is None:
        return {SECONDS: 0.0, IS_OPEN: False, IS_EXACT: lists_losses}
    shards = operations.by_shard(operations.writes)
    during = shards.get(gap.shard, operations.writes).between("ended", gap.since, gap.until)
    return {
        SECONDS: round(gap.length / 1e9, 3),
        IS_OPEN: gap.is_open,
        IS_EXACT: lists_losses and not gap.is_abandoned,
        DETAILS: {
            "at_s": round(gap.since / 1e9, 3),
            "shard": gap.shard if len(shards) > 1 and gap.shard else None,
            "lost": sum(call in lost for call in during.column("call")),
        },
    }


def is_prolonged_by_loss(evidence: Mapping[str, Any], outage_s: float) -> bool:
    """Return whether lost writes make the figure much longer than the outage that clients saw."""
    has_loss = bool(evidence.get(DETAILS, {}).get("lost"))
    return has_loss and evidence[SECONDS] >= outage_s + MIN_OUTAGE_NS / 1e9


def format_gap(evidence: Mapping[str, Any]) -> str:
    """Return the figure as in `at least 7.7 s`."""
    is_lower_bound = evidence[IS_OPEN] or not evidence[IS_EXACT]
    return f"{'at least ' if is_lower_bound else ''}{evidence[SECONDS]:.1f} s"


def describe_gap(evidence: Mapping[str, Any]) -> str:
    """Return a clause such as `no acknowledged write in s2 was kept for 7.7 s`."""
    shard = evidence[DETAILS]["shard"]
    where = f" in {shard}" if shard else ""
    return f"no acknowledged write{where} was kept for {format_gap(evidence)}"
