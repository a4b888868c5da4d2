"""Lists the failures of a run: the violations that make it invalid, or that fail its gate.

Minimization, replays, transcripts and regression tests all take their failure from here, so that
each accepts the run that another has produced.
"""

from typing import Final

from msgspec.structs import replace

from harness.checkers.health.global_invariants import OBSERVER_CHECK
from harness.history.event_types.observations import ServiceExamined
from harness.history.events import ProcessEnded, Settled
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.history.schema.requirements import AppliedRule
from harness.judging.origins import FAILED_RECOVERY
from harness.judging.violations import Violation, violations
from harness.verdicts import UNKNOWN
from harness.wording.conclusion import conclude

# The checks that a database which is still down at the end makes unknown.
_RECOVERY_CHECKS: Final = (FAILED_RECOVERY, "crashes", "coverage")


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


def unproven_failure(results: Results, recorded: Recorded) -> Violation | None:
    """Return a failure to recover or to restart that makes a check only unknown.

    It is no violation, but its story is the same, and the database's author needs it as much.
    """
    unknown = {name for name, c in results.claims.items() if c.judged and c.valid == UNKNOWN}
    events = recorded.events
    is_down = any(each.error for each in events.of(Settled)) or any(
        each.what.problems for each in events.of(ServiceExamined)
    )
    exits = [(e.what.at, e.what.process) for e in events.of(ProcessEnded) if e.what.at]
    if is_down and (claim := next(filter(unknown.__contains__, _RECOVERY_CHECKS), None)):
        sentence = "the database had not recovered"
        return Violation(
            claim=claim, id=FAILED_RECOVERY, kind=claim, rank="time", sentence=sentence
        )
    if exits and "crashes" in unknown:
        time, node = min(exits)
        return Violation(
            claim="crashes",
            id="restart-failed",
            kind="crashes",
            rank="crash",
            sentence=f"{node} exited",
            nodes=[node],
            start_ns=time,
            end_ns=time,
        )
    return None
