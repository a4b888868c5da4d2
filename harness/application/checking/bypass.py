"""Writes that went round the recorder explain what else would be a loss.

Nobody knows which keys they have changed. So what breaks a promise about data is unknown in a run
in which others wrote, or in which it can't be told whether they did.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from msgspec import to_builtins

from harness.checkers.claims.evictions import doubted
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.application_events import OthersSeen
from harness.history.recorded import Recorded

NAMED = 3  # of commands and connections in the sentence; the evidence has more


class OtherPrograms:
    """Measures what other programs did on the same servers, at addresses that are not recorded."""

    def check(self, recorded: Recorded, /) -> Verdict:
        why, evidence = "no other program bypassed the recording proxy", {}
        for event in recorded.events.of(OthersSeen):
            evidence = to_builtins(event.what)
            if doubt := _doubt(event.what):
                return Verdict(valid=UNKNOWN, judged=False, why=doubt, evidence=evidence)
            if event.what.readers:
                why = (
                    "other programs bypassed the recording proxy, but did not write: "
                    f"{_some(event.what.readers)}"
                )
        return Verdict(valid=True, judged=False, why=why, evidence=evidence)


def explained(
    claims: Mapping[str, Verdict], about_data: Collection[str], recorded: Recorded
) -> dict[str, Verdict]:
    """Return the verdicts of the claims with those that writes of others may explain as unknown.
    `about_data`: the claims that such a write may seem to break."""
    doubts = [doubt for event in recorded.events.of(OthersSeen) if (doubt := _doubt(event.what))]
    if not doubts:
        return dict(claims)
    return doubted(claims, about_data, doubts[0])


def _doubt(seen: OthersSeen) -> str:
    """Return in words what others wrote, or may have written; nothing if they did not."""
    for node, its in seen.written.items():
        most = sorted(its, key=lambda name: -its[name])
        what = _some([f"{'up to ' * (n in seen.of_scripts)}{its[n]} {n.upper()}" for n in most])
        who = f" from {_some(seen.writers)}" if seen.writers else ""
        return f"programs that bypassed the recording proxy also wrote to {node}: {what}{who}"
    return (
        "programs that bypassed the recording proxy may have written to the servers, because "
        f"{seen.untold}"
        if seen.untold
        else ""
    )


def _some(texts: list[str]) -> str:
    return ", ".join(texts[:NAMED]) + (f" and {len(texts) - NAMED} more" if texts[NAMED:] else "")
