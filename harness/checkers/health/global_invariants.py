"""Checks the global invariants that a simulated target observed from outside its processes."""

from collections import Counter
from typing import Final

from msgspec.structs import replace

from harness.account.attempts import DescribesWrites
from harness.account.faults import Faults
from harness.checkers.findings import Findings
from harness.checkers.replication.election_rules import (
    BEST_REPLICA,
    NEWER_EPOCH,
    ONE_VOTE,
    evaluate_elections,
)
from harness.checkers.replication.failover_promises import (
    ISOLATED_PRIMARY,
    PLANNED_FAILOVER,
    FailoverPromises,
)
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.event_types.global_invariants import GlobalViolation, InvariantsObserved
from harness.history.recorded import Recorded
from harness.history.results import StrictResult
from harness.history.schema.exemptions import ANOMALY, Excuse, exempt
from harness.violations import TYPES
from harness.wording.sentences import format_count, join_with_and

OBSERVER_CHECK: Final = "global-invariants"
RULES: Final = (PLANNED_FAILOVER, ISOLATED_PRIMARY, ONE_VOTE, NEWER_EPOCH, BEST_REPLICA)
GLOBAL_INVARIANT_BROKEN: Final = TYPES["global-invariant-broken"]


class GlobalInvariants:
    """Checks that the observer found no violation of a rule that holds under the run's faults.

    The rule `best-replica` has no proof. If only that rule is broken, the result is a measurement,
    which hunts and --gate act upon.
    """

    def __init__(self, workload: DescribesWrites) -> None:
        self._workload = workload

    def check(self, recorded: Recorded, /) -> Verdict:
        if reports := recorded.events.of(InvariantsObserved):
            return self._check_observed(reports[-1].what, recorded)
        observed = self._evaluate_failovers(recorded)
        if not any(observed.evaluations.values()):
            why = "not tested: no rule applied to the events of this run"
            evidence = {"evaluations": observed.evaluations}
            return Verdict(valid=UNKNOWN, judged=False, why=why, evidence=evidence)
        proven = [each for each in observed.violations if each.rule != BEST_REPLICA]
        if proven or not observed.violations:
            return self._check_observed(replace(observed, violations=proven), recorded)
        return replace(self._check_observed(observed, recorded), judged=False, basis="heuristic")

    def _evaluate_failovers(self, recorded: Recorded) -> InvariantsObserved:
        promises = FailoverPromises(recorded, self._workload)
        results = [*promises.evaluate(), *evaluate_elections(recorded)]
        violations = [each.violation for each in results if each.violation is not None]
        return InvariantsObserved(
            evaluations=dict.fromkeys(RULES, 0) | Counter(each.rule for each in results),
            violations=sorted(violations, key=lambda each: each.time),
        )

    def _check_observed(self, observed: InvariantsObserved, recorded: Recorded) -> Verdict:
        faults, findings, void = Faults.of(recorded), Findings(recorded), Findings(recorded)
        for each in observed.violations:
            (void if _is_void(each, faults) else findings).report(
                GLOBAL_INVARIANT_BROKEN,
                nodes=[each.process, *each.primaries],
                time=each.time,
                cause=each.rule,
                severity=-each.time,  # the first violation often causes the others
                state=each.what,
            )
        evidence = {"evaluations": observed.evaluations}
        verdict = findings.verdict(evidence) if findings else _without_violation(observed)
        if void and not findings:  # only the guarantee is missing, so --gate fails
            verdict = replace(verdict, strict=StrictResult.of(void.verdict(evidence)))
        exemptions = exempt(Excuse.CLOCK_FAULT, "violated", void.counts.total(), ANOMALY)
        return replace(verdict, evidence=verdict.evidence or evidence, exemptions=exemptions)


def _without_violation(observed: InvariantsObserved) -> Verdict:
    """Return the verdict if the observer found nothing, or only violations of void rules."""
    void = dict.fromkeys(each.rule for each in observed.violations)
    held = {rule: n for rule, n in observed.evaluations.items() if n and rule not in void}
    if not held:
        return Verdict(valid=UNKNOWN, judged=False, why="no global invariant could be evaluated")
    why = (
        f"{format_count(len(held), 'invariant')} of the servers' states held in "
        f"{format_count(sum(held.values()), 'evaluation')}"
    )
    if void:
        why += f"; {join_with_and(list(void))} did not hold after a clock fault"
    if missing := [rule for rule, count in observed.evaluations.items() if not count]:
        why += f"; {join_with_and(missing)} could not be evaluated"
    return Verdict(valid=True, why=why)


def _is_void(violation: GlobalViolation, faults: Faults) -> bool:
    """Return whether an earlier fault broke the assumption about clocks on which a rule rests.

    The fault may be over, because a monotonic clock keeps the time that it has gained or lost.
    """
    if (clocks := violation.clocks) is None:
        return False
    for fault in faults.injected():
        changes_rate = fault.facts.has("clock") and fault.facts.has("lasting")
        spares_nodes = fault.victims and fault.victims.isdisjoint(clocks.nodes)
        if changes_rate and not spares_nodes and fault.began <= violation.time:
            drift_ppm = fault.details.get("ppm")  # a freeze has none
            if not isinstance(drift_ppm, int) or abs(drift_ppm) > clocks.max_drift_ppm:
                return True
    return False
