"""Decides whether a run of a hunt tested the options with which the user required checks.

The hunt generates the faults, so a run without an occasion is not inconclusive. Instead, at least
one run of the hunt must test each option.
"""

from collections.abc import Collection

from msgspec.structs import replace

from harness.campaigns.unexpected import requested_checks
from harness.history.results import Results, Verdict
from harness.history.schema.reasons import Reason
from harness.spec import Spec
from harness.verdicts import UNKNOWN, worst


def named_options(results: Results, spec: Spec, fixed: Collection[str] | None) -> dict[str, bool]:
    """Return whether a run tested each option. `fixed` names the fields that the user chose."""
    requested = results.requirements.requested if results.requirements else {}
    named = [(requested[name], name) for name in sorted(requested_checks(results, fixed))]
    named += [(f"--fail-on {name}", name) for name in spec.fail_on]
    named += [(f"--gate {name}", name) for name in results.gate]
    if spec.config or spec.sentinel_config:
        named.append(("--config" if spec.config else "--sentinel-config", "coverage"))
    checks = results.gated_claims
    return {option: name in checks and checks[name].valid != UNKNOWN for option, name in named}


def without_missing_tests(results: Results) -> Results:
    """Return the results, in which a check that only lacked its occasion has passed."""
    missing = {name for name, check in results.claims.items() if _only_lacks_test(check)}
    if not missing:
        return results
    claims = {
        name: replace(check, valid=True, reasons=()) if name in missing else check
        for name, check in results.claims.items()
    }
    valid = results.valid
    if valid == UNKNOWN:
        valid = worst(check.valid for check in claims.values() if check.judged)
    return replace(results, claims=claims, valid=valid)


def _only_lacks_test(check: Verdict) -> bool:
    return check.valid == UNKNOWN and check.reasons == (Reason.NOT_TESTED,)
