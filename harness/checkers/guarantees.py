"""A target is not accused of what it never promised.

Under some faults a target promises nothing, as Redis does on a disk that lies. What a run then
finds is measured and told, but not judged. Such a run is not valid either: it is unknown. What was
wrong before the first such fault is judged.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import structs

from harness.checkers.verdict import UNKNOWN, Checker, Verdict
from harness.history.events import NodeRole, ProcessEnded, RolesSeen
from harness.history.operations import History
from harness.history.record import Promise, RunRecord
from harness.history.recorded import Recorded

CLAIM = "promised"
# The user has set these bounds, or they hold whatever happens to disks and clocks. `crashes`
# applies the guarantees itself, to each crash.
ALWAYS = frozenset({"availability", "crashes", "performance", "replies"})


def within_promises(
    claims: Mapping[str, Verdict],
    under: Mapping[str, Promise],
    recorded: Recorded,
    own: Mapping[str, Checker],
) -> dict[str, Verdict]:
    """Return the verdicts; those that fail after a fault without a promise as measurements.
    `under`: the promises by kind of fault. `own`: the checkers of the workload."""
    kinds = {kind for kind, promise in under.items() if not promise.binds}
    faults = [
        began
        for began, healed in recorded.events.faults()
        if began.what.fault in kinds and began.happened
        if healed is None or healed.what.effective
    ]
    broken = [n for n, v in claims.items() if v.judged and v.valid is False and n not in ALWAYS]
    if not faults or not broken:
        return dict(claims)
    kind, earlier = faults[0].what.fault, History(recorded.history[: faults[0].index])
    before = Recorded(earlier, recorded.record, fenced=recorded.fenced)
    if any(own[name].check(before).valid is False for name in broken if name in own):
        return dict(claims)
    why = (
        f"the target guarantees nothing under {kind} faults ({under[kind].says}), so this anomaly "
        f"does not count as a violation: {broken[0]}: {claims[broken[0]].why}"
    )
    rest = {n: structs.replace(v, judged=False) if n in broken else v for n, v in claims.items()}
    return {CLAIM: Verdict(valid=UNKNOWN, why=why), **rest}


def applicable(record: RunRecord, recorded: Recorded) -> RunRecord:
    """Return the record of a run without the explanations that do not apply to its history.

    The record is written before the run, from the planned faults. A guarantee explains nothing if
    its fault was always skipped. A lack of persistence explains nothing if only commands of the
    user's could have ended a server, and no server is known to have ended."""
    if record.asked is None:
        return record
    injected = {b.what.fault for b, _ in recorded.events.faults() if b.what.skipped is None}
    under = {kind: promise for kind, promise in record.asked.under.items() if kind in injected}
    asked = structs.replace(record.asked, under=under)
    record = structs.replace(record, asked=asked)
    ending = {kind for kind, harmed in asked.harms.items() if "memory" in harmed}
    if ending and ending <= record.spec.fault_commands.keys() and not _server_ended(recorded):
        return structs.replace(record, volatile=None)
    return record


def _server_ended(recorded: Recorded) -> bool:
    """Return whether a server exited, or a primary came back with another replication id. A server
    without such ids counts as restarted if it stopped replying."""
    last: dict[str, NodeRole] = {}
    for event in recorded.events.of(RolesSeen):
        for now in event.what.changes:
            before = last.get(now.node)
            if before is not None and before.role == "primary":
                new_id = now.role == "primary" and now.history != before.history
                if new_id or (now.role is None and not before.history):
                    return True
            if now.role is not None:
                last[now.node] = now
    return bool(recorded.events.of(ProcessEnded))
