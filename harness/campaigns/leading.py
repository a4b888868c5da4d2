"""Makes a stored run lead with the failure for which a hunt, `shrink` or a self-test stored it.

By itself, a run leads with its most severe violation, and passes if it only measures the failed
check. A campaign may report another violation of the run, because the design allows the most severe
one or because it belongs to another group. The choice is stored in test.json, so `harness report`,
`check`, `shrink` and `replay` agree with the campaign too.
"""

from msgspec.structs import replace

from harness import pipeline
from harness.history.record import LeadingViolation, RunRecord
from harness.history.results import Results
from harness.judging.checked_run import CheckedRun
from harness.judging.failures import failures
from harness.judging.violations import closest_violation
from harness.spec import Spec
from harness.verdicts import FAILED
from harness.wording.conclusion import conclude


def failing_spec(spec: Spec, results: Results, check: str) -> Spec:
    """Return the spec of the same run, whose exit code is 1 if `check` fails."""
    if check in spec.gate:
        return replace(spec, expect="valid")
    is_required = results.claims[check].judged
    return replace(spec, expect="valid", gate=() if is_required else (check,))


def with_spec(record: RunRecord, spec: Spec) -> RunRecord:
    """Return the record with a spec that describes the same run, but may have another gate."""
    requirements = record.requirements and replace(record.requirements, gate=spec.gate)
    return replace(record, spec=spec, command=spec.command(), requirements=requirements)


def lead_with(checked: CheckedRun, wanted: LeadingViolation) -> CheckedRun:
    """Let a run fail by a violation and lead with it. If necessary, the run is checked again."""
    check = checked.results.gated_claims.get(wanted.check)
    if check is None or check.valid is not False or _leads_with(checked, wanted):
        return checked
    spec = failing_spec(checked.record.spec, checked.results, wanted.check)
    checked.run.write_record(replace(with_spec(checked.run.read_record(), spec), leading=wanted))
    return pipeline.recheck_run(checked.run, partial=True)


def _leads_with(checked: CheckedRun, wanted: LeadingViolation) -> bool:
    conclusion = conclude(checked.results)
    if conclusion.code != FAILED or conclusion.check != wanted.check:
        return False
    found = failures(checked.results, checked.recorded)
    closest = closest_violation(found, wanted)
    return closest is None or closest is found[0]  # an application's check has no violations
