"""Reports writes that bypassed the recorder, which can look like data loss.

The keys that they changed are not known. So a violation of a guarantee about data becomes unknown
in a run in which other programs wrote, or may have written.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from msgspec import to_builtins

from harness.checkers.durability.evictions import doubted
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.application_events import OthersSeen
from harness.history.recorded import Recorded

MAX_NAMED = 3  # of commands and connections in the sentence; the evidence has more


class OtherPrograms:
    """Measures what other programs did on the same servers, at addresses that are not recorded."""

    def check(self, recorded: Recorded, /) -> Verdict:
        why, evidence = "no other program bypassed the recording proxy", {}
        for event in recorded.events.of(OthersSeen):
            evidence = to_builtins(event.what)
            if reason := _unrecorded_writes(event.what):
                return Verdict(valid=UNKNOWN, judged=False, why=reason, evidence=evidence)
            if event.what.readers:
                why = (
                    "other programs bypassed the recording proxy, but did not write: "
                    f"{_some(event.what.readers)}"
                )
        return Verdict(valid=True, judged=False, why=why, evidence=evidence)


def explained(
    claims: Mapping[str, Verdict], about_data: Collection[str], recorded: Recorded
) -> dict[str, Verdict]:
    """Return the verdicts, with the violations that unrecorded writes may explain made unknown.
    `about_data`: the checks that such a write can appear to violate."""
    reasons = [
        reason
        for event in recorded.events.of(OthersSeen)
        if (reason := _unrecorded_writes(event.what))
    ]
    if not reasons:
        return dict(claims)
    return doubted(claims, about_data, reasons[0])


def _unrecorded_writes(seen: OthersSeen) -> str:
    """Describe what other programs wrote or may have written; empty if they wrote nothing."""
    for node, counts in seen.written.items():
        most = sorted(counts, key=lambda name: -counts[name])
        what = _some([f"{'up to ' * (n in seen.of_scripts)}{counts[n]} {n.upper()}" for n in most])
        who = f" from {_some(seen.writers)}" if seen.writers else ""
        return f"programs that bypassed the recording proxy also wrote to {node}: {what}{who}"
    return (
        "programs that bypassed the recording proxy may have written to the servers, because "
        f"{seen.untold}"
        if seen.untold
        else ""
    )


def _some(texts: list[str]) -> str:
    return ", ".join(texts[:MAX_NAMED]) + (
        f" and {len(texts) - MAX_NAMED} more" if texts[MAX_NAMED:] else ""
    )
