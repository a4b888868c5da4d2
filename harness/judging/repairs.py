"""Keeps a run from crediting a user's deployment with what only the harness's repairs achieved."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec import structs

from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.config_findings import ConfigFinding, Effect
from harness.history.reasons import Reason
from harness.history.sentences import join_with_and


def discount_repaired_failover(
    verdicts: Mapping[str, Verdict], findings: Sequence[ConfigFinding]
) -> dict[str, Verdict]:
    """Make a passed `fails-over` unknown if the user's own files could not have failed over."""
    origins = dict.fromkeys(each.origin for each in findings if each.effect == Effect.NO_FAILOVER)
    check = verdicts.get("fails-over")
    if not origins or check is None or check.valid is not True:
        return dict(verdicts)
    why = (
        f"with your files on every node, no failover is possible because of "
        f"{join_with_and([*origins])}, which the harness repaired; with that repair, {check.why}"
    )
    reasons = (Reason.REPAIRED_CONFIGURATION,)
    unknown = structs.replace(check, valid=UNKNOWN, why=why, reasons=reasons)
    return {**verdicts, "fails-over": unknown}
