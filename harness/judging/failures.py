"""Lists the failures of a run: the violations that make it invalid, or that fail its gate.

Minimization, replays, transcripts and regression tests all take their failure from here, so that
each accepts the run that another has produced.
"""

from __future__ import annotations

from msgspec.structs import replace

from harness.checkers.health.global_invariants import OBSERVER_CHECK
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.history.schema.requirements import AppliedRule
from harness.judging.violations import Violation, violations
from harness.wording.conclusion import conclude


def failures(results: Results, recorded: Recorded) -> list[Violation]:
    """Return a run's failures, beginning with the one that its outputs lead with.

    An unknown check is no failure. A violation that `--expect invalid`, a baseline or a gate on
    other checks accepts is still one, because it can be reproduced like any other. So is a broken
    rule of `global-invariants` without a proof, which a plain run only measures.
    """
    rule = recorded.record.applied if recorded.record else AppliedRule()
    results = results.with_gate(rule.gate)
    claims = {
        name: replace(check, judged=True) if name == OBSERVER_CHECK else check
        for name, check in results.gated_claims.items()
    }
    found = violations(replace(results, claims=claims), recorded)
    if not results.gate:
        return found
    leading = conclude(results, rule).check
    return sorted(found, key=lambda each: each.claim != leading)
