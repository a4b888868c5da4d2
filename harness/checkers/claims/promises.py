"""A target is not accused of what it never promised.

Under some faults a target promises nothing, as Redis does on a disk that lies. What a run then
finds is measured and told, but not judged. Such a run is not valid either: it is unknown. What was
wrong before the first such fault is judged.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import structs

from harness.checkers.verdict import UNKNOWN, Checker, Verdict
from harness.history.operations import History
from harness.history.record import Promise
from harness.history.recorded import Recorded

CLAIM = "promised"
# The user has set these bounds, or they hold whatever happens to disks and clocks.
ALWAYS = frozenset({"availability", "performance", "replies"})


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
        f"nothing is promised under {kind} ({under[kind].says}), so this is measured, not "
        f"judged: {broken[0]}: {claims[broken[0]].why}"
    )
    rest = {n: structs.replace(v, judged=False) if n in broken else v for n, v in claims.items()}
    return {CLAIM: Verdict(valid=UNKNOWN, why=why), **rest}
