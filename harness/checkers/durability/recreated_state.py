"""Detects the loss of state that clients create on demand, such as a function library."""

from harness.account.primaries import Primaries
from harness.account.service import MAX_POLL_DELAY_NS
from harness.checkers.findings import Findings
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.operations import Op, Pair
from harness.history.recorded import Recorded
from harness.violations import TYPES
from harness.wording.sentences import format_count

STATE_RECREATED = TYPES["state-recreated"]


class CreatedOnce:
    """Checks that no client has to create again what an acknowledged operation has created.

    Such a client would repair a lost write, and so hide it from the other checks.
    The repair counts even if the rest of its operation fails. See `Op.created_state`.

    Args:
        per_shard: The state belongs to no key, and each shard has its own.
        concern: The run has a write concern. An unconfirmed repair then proves no loss, because
            another node may have retained the state, but it may hide a loss.
    """

    def __init__(self, noun: str, *, per_shard: bool = False, concern: bool = False) -> None:
        self._noun, self._per_shard, self._concern = noun, per_shard, concern

    def applies_to(self, recorded: Recorded) -> bool:
        return any(p.done and p.done.created_state for p in recorded.table.examples())

    def check(self, recorded: Recorded, /) -> Verdict:
        findings = Findings(recorded)
        creations = [(p, p.done) for p in recorded.pairs if p.done and p.done.created_state]
        unknown_reason = ""
        creators: dict[tuple[str, str | None], Pair] = {}
        for pair, done in sorted(creations, key=lambda each: each[1].index):
            shard = _shard_of(recorded, done) if self._per_shard else None
            for name in done.created_state:
                first, what = creators.get((name, shard)), f"{self._noun} {name}"
                is_repair = first is not None and first.outcome.index < pair.invoke.index
                if pair.type == "ok" and (first is None or is_repair):
                    creators[name, shard] = pair
                if first is None or not is_repair:
                    continue
                if pair.type == "ok" or not self._concern:
                    rows = [(first, f"created the {what}"), (pair, f"found no {what}")]
                    findings.report(
                        STATE_RECREATED,
                        rows,
                        first=first,
                        wrong=pair,
                        lost=[first],
                        cause=self._noun,
                        what=what,
                    )
                elif not unknown_reason and not _is_on_former_primary(recorded, first, done):
                    unknown_reason = (
                        f"operation {pair.invoke.index} recreated the {what} on {done.node} "
                        "without the required acknowledgements, which may hide a lost write"
                    )
        evidence = {"created": len(creators)}
        if findings:
            return findings.verdict(evidence)
        if unknown_reason:
            return Verdict(valid=UNKNOWN, why=unknown_reason, evidence=evidence)
        times = format_count(len(creators), "time")
        why = f"clients created a {self._noun} {times}, and found none missing afterwards"
        return Verdict(valid=True, why=why, evidence=evidence)


def _is_on_former_primary(recorded: Recorded, first: Pair, repair: Op) -> bool:
    """Return whether a repair ran on a node that was replaced before the state was created."""
    routes = Primaries.of(recorded).routes_to(repair.node)
    noticed = repair.time + 2 * MAX_POLL_DELAY_NS  # the client may have found a new primary first
    promotions = [each.since for each in routes if each.since <= noticed]
    is_earlier = bool(promotions) and max(promotions) < first.invoke.time
    return is_earlier and repair.node != first.outcome.node


def _shard_of(recorded: Recorded, done: Op) -> str | None:
    """Return the shard that served an operation, or the node if it is no known primary."""
    shards = {each.shard for each in Primaries.of(recorded).routes_to(done.node)}
    if len(shards) > 1:
        # The node has changed shards, and the harness may have noticed that late.
        return f"unknown for operation {done.index}"
    return shards.pop() if shards else done.node
