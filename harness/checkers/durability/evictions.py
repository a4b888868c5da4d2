"""What servers drop because they are told to is no broken promise.

A cache whose memory is full evicts keys, and nobody can say whether a key that is missing was
evicted or lost. So a violation that is about data is unknown in a run in which keys were evicted.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from msgspec import structs

from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.events import Evicted
from harness.history.recorded import Recorded
from harness.history.sentences import counted


def excused(
    claims: Mapping[str, Verdict], about_data: Collection[str], recorded: Recorded
) -> dict[str, Verdict]:
    """Return the verdicts of the claims with those that evictions may explain as unknown.
    `about_data`: the claims that a missing key may break."""
    told = "; ".join(
        f"{event.what.node} evicted {counted(event.what.keys, 'key')} under maxmemory-policy "
        f"{event.what.policy}"
        for event in recorded.events.of(Evicted)
    )
    if not told:
        return dict(claims)
    return doubted(claims, about_data, told)


def doubted(
    claims: Mapping[str, Verdict], about_data: Collection[str], why: str
) -> dict[str, Verdict]:
    """Return the verdicts with those about data that something else may explain as unknown."""
    return {
        name: structs.replace(
            v,
            valid=UNKNOWN,
            why=(
                f"{why}, which may explain this anomaly, so it does not count as a violation: "
                f"{v.why}"
            ),
        )
        if name in about_data and v.valid is False
        else v
        for name, v in claims.items()
    }
