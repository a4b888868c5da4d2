"""A target is not accused of what it never promised.

Under some faults a target promises nothing, as Redis does on a disk that lies. What a run then
finds is measured and told, but not judged. Such a run is not valid either: it is unknown.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import structs

from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.record import Promise
from harness.history.recorded import Recorded

CLAIM = "promised"
# The user has set these bounds, or they hold whatever happens to disks and clocks.
ALWAYS = frozenset({"availability", "performance", "replies"})


def within_promises(
    claims: Mapping[str, Verdict], under: Mapping[str, Promise], recorded: Recorded
) -> dict[str, Verdict]:
    """Return the verdicts; those that fail after a fault without a promise as measurements.
    `under`: the promises by kind of fault."""
    happened = {
        began.what.fault
        for began, healed in recorded.events.faults()
        if began.happened and (healed is None or healed.what.effective)
    }
    kinds = [kind for kind, promise in under.items() if not promise.binds and kind in happened]
    broken = [n for n, v in claims.items() if v.judged and v.valid is False and n not in ALWAYS]
    if not kinds or not broken:
        return dict(claims)
    why = (
        f"nothing is promised under {kinds[0]} ({under[kinds[0]].says}), so this is measured, not "
        f"judged: {broken[0]}: {claims[broken[0]].why}"
    )
    rest = {n: structs.replace(v, judged=False) if n in broken else v for n, v in claims.items()}
    return {CLAIM: Verdict(valid=UNKNOWN, why=why), **rest}
