"""Lists the failures of a run: the violations that make it invalid, or that fail its gate.

Minimization, replays, transcripts and regression tests all take their failure from here, so that
each accepts the run that another has produced.
"""

from __future__ import annotations

from msgspec.structs import replace

from harness.history.conclusion import conclude
from harness.history.recorded import Recorded
from harness.history.requirements import AppliedRule
from harness.history.results import Results
from harness.judging.violations import Violation, violations


def failures(results: Results, recorded: Recorded) -> list[Violation]:
    """Return a run's failures, beginning with the one that its outputs lead with.

    An unknown check is no failure. A violation that `--expect invalid`, a baseline or a gate on
    other checks accepts is still one, because it can be reproduced like any other.
    """
    rule = recorded.record.applied if recorded.record else AppliedRule()
    results = results.with_gate(rule.gate)
    if not results.gate:
        return violations(results, recorded)
    found = violations(replace(results, claims=results.gated_claims), recorded)
    leading = conclude(results, rule).check
    return sorted(found, key=lambda each: each.claim != leading)
