"""Lists the failures of a run: the violations that make it invalid, or that fail its gate.

Minimization, replays, transcripts and regression tests all take their failure from here, so that
each accepts the run that another has produced.
"""

from __future__ import annotations

from msgspec.structs import replace

from harness.checkers.durability.reloaded_files import RELOAD_CHECK
from harness.checkers.health.global_invariants import OBSERVER_CHECK
from harness.history.event_types.reloads import FileReloaded
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.history.schema.requirements import AppliedRule
from harness.judging.violations import Violation, violations
from harness.results.conclusion import conclude
from harness.wording.sentences import join_with_and


def internal_checks(recorded: Recorded) -> tuple[str, ...]:
    """Return the checks of states that no client saw. No design excuses their violations, which
    are failures even if a plain run only measures them."""
    return (OBSERVER_CHECK, RELOAD_CHECK) if recorded.events.of(FileReloaded) else (OBSERVER_CHECK,)


def measured_failures(results: Results) -> list[str]:
    """Return the internal checks that failed, but that neither the verdict nor the gate counts."""
    checks = results.gated_claims
    internal = [name for name in (OBSERVER_CHECK, RELOAD_CHECK) if name in checks]
    return [name for name in internal if checks[name].valid is False and not checks[name].judged]


def measured_failure_warnings(results: Results) -> list[str]:
    """Return one warning if internal checks failed, but the run only measures them."""
    failed = measured_failures(results)
    if not failed:
        return []
    return [
        f"{join_with_and(failed)} found a violation, but the verdict does not count it, because "
        f"it is only measured by default; pass --gate {','.join(failed)} to fail the run"
    ]


def failures(results: Results, recorded: Recorded) -> list[Violation]:
    """Return a run's failures, beginning with the one that its outputs lead with.

    An unknown check is no failure. A violation that `--expect invalid`, a baseline or a gate on
    other checks accepts is still one, because it can be reproduced like any other. So is one of
    the `internal_checks`, which only a hunt or a gate acts upon.
    """
    rule = recorded.record.applied if recorded.record else AppliedRule()
    results = results.with_gate(rule.gate)
    internal = internal_checks(recorded)
    claims = {
        name: replace(check, judged=True) if name in internal else check
        for name, check in results.gated_claims.items()
    }
    found = violations(replace(results, claims=claims), recorded)
    if RELOAD_CHECK in internal:  # its rank may exceed that of the violation in the verdict
        found.sort(key=lambda each: each.claim == RELOAD_CHECK)
    if not results.gate:
        return found
    leading = conclude(results, rule).check
    return sorted(found, key=lambda each: each.claim != leading)
