"""Finds the kinds of event without which the checks that a run's options name are not tested."""

from collections.abc import Iterator

from harness.running.resolution.client_kind import client_kind
from harness.spec import Spec
from harness.violations.checks import CHECKS, check_limited_by


def named_occasions(spec: Spec, *, needing_faults: bool = False) -> dict[str, str]:
    """Return the kind of event without which each option is not tested, by option.

    With `needing_faults`, omit the options that a run without faults can test, too.
    """
    checks = {**dict(_named(spec)), **client_kind(spec).named_checks(needing_faults=needing_faults)}
    named = {option: CHECKS[check].occasion for option, check in checks.items() if check in CHECKS}
    return {option: occasion for option, occasion in named.items() if occasion}


def _named(spec: Spec) -> Iterator[tuple[str, str]]:
    if spec.max_loss_s is not None:
        yield "--max-loss", check_limited_by("max_loss_s", spec)
    # With its limit, `recovers` checks a run without faults as it is.
    is_limited = spec.max_recovery_s is not None
    yield from ((f"--gate {n}", n) for n in spec.gate if n != "recovers" or not is_limited)
