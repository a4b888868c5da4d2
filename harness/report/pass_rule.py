"""Describes a run's requirements and the result of its gate, in the same words for every output."""

from harness.history.results import EXPECTED_INVALID, Results
from harness.history.schema.reasons import Reason
from harness.verdicts import FAILED, PASSED, worst_code
from harness.violations.checks import CHECKS
from harness.wording.conclusion import side_requirements
from harness.wording.sentences import format_count, join_with_and


def describe_requirements(results: Results) -> str:
    """Return a phrase such as `set, loss (--max-loss 2s) and 6 other checks`; "" without a run."""
    requirements = results.requirements
    if requirements is None:
        return ""
    required = [name for name, check in results.claims.items() if check.judged]
    parts = [
        n for n in requirements.guaranteed if n in required and n not in requirements.requested
    ]
    parts += [f"{name} ({option})" for name, option in requirements.requested.items()]
    others = len(required) - len(parts)
    parts += [f"{name} (--gate)" for name in results.gate if name not in required]
    parts += side_requirements(results)
    if others > 0:
        parts.append(format_count(others, "other check" if parts else "check"))
    text = join_with_and(parts)
    if requirements.tolerated:
        text += f", with {' '.join(requirements.tolerated)}"
    return text


def describe_gate(results: Results, code: int) -> str:
    """Return the result of --gate, given the exit code; "" without that option."""
    if not results.gate:
        return ""
    own = worst_code([PASSED, *results.gate_codes.values()])
    result = {PASSED: "passed", FAILED: "failed"}.get(own, "is unknown")
    if results.gate_codes.get(EXPECTED_INVALID) == FAILED:
        result = "did not find the expected violation"
    if code == PASSED != own:
        option = "--baseline" if own == FAILED else "--allow-unknown"
        result += f", which {option} accepts"
    elif own == FAILED != code:  # a baseline accepts the failures, and unknown checks remain
        result = "is unknown"
    is_overruled = own == PASSED != code  # another requirement, such as a limit, has failed
    outcome = "but another requirement was not met" if is_overruled else f"(exit code {code})"
    parts = [f"--gate {','.join(results.gate)} {result}{', ' if is_overruled else ' '}{outcome}"]
    for name in results.gate:
        check, definition = results.claims.get(name), CHECKS.get(name)
        if check is not None and Reason.NOT_TESTED in check.as_required().reasons:
            parts.append(f"{name} was {check.untested_clause}")
        if check is None or definition is None or check.judged or check.valid is not True:
            continue
        # A gate that cannot fail would otherwise look like evidence.
        if not definition.can_fail:
            parts.append(f"{name} has no limit, so it cannot fail")
        elif definition.options_to_fail:
            parts.append(f"{name} can fail only with {' or '.join(definition.options_to_fail)}")
    return "; ".join(parts)
