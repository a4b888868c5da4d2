"""Lists the failures of a run: the violations that make it invalid, or that fail its gate.

Minimization, replays, transcripts and regression tests all take their failure from here, so that
each accepts the run that another has produced.
"""

from __future__ import annotations

from msgspec.structs import replace

from harness.checkers.health.global_invariants import OBSERVER_CHECK
from harness.history.conclusion import conclude
from harness.history.recorded import Recorded
from harness.history.requirements import AppliedRule
from harness.history.results import Results
from harness.judging.violations import Violation, violations


def failures(results: Results, recorded: Recorded) -> list[Violation]:
    """Return a run's failures, beginning with the one that its outputs lead with.

    An unknown check is no failure. A violation that `--expect invalid`, a baseline or a gate on
    other checks accepts is still one, because it can be reproduced like any other. So is a broken
    rule of real servers, which only a hunt or a gate acts upon.
    """
    rule = recorded.record.applied if recorded.record else AppliedRule()
    results = results.with_gate(rule.gate)
    claims = results.gated_claims
    if OBSERVER_CHECK in claims and not claims[OBSERVER_CHECK].judged:
        claims = {**claims, OBSERVER_CHECK: replace(claims[OBSERVER_CHECK], judged=True)}
    found = violations(replace(results, claims=claims), recorded)
    if not results.gate:
        return found
    leading = conclude(results, rule).check
    return sorted(found, key=lambda each: each.claim != leading)
