"""Finds the kinds of event without which the checks that a run's options name are not tested."""

from collections.abc import Iterator

from harness.spec import Spec
from harness.violations.checks import CHECKS, check_limited_by


def named_occasions(spec: Spec) -> dict[str, str]:
    """Return the kind of event without which each option is not tested, by option."""
    named = {name: CHECKS[check].occasion for name, check in _named(spec) if check in CHECKS}
    return {option: occasion for option, occasion in named.items() if occasion}


def _named(spec: Spec) -> Iterator[tuple[str, str]]:
    if spec.max_loss_s is not None:
        yield "--max-loss", check_limited_by("max_loss_s", spec)
    if spec.must_keep:
        yield "--must-keep", "kept-writes"
    for flag, names in (("--gate", spec.gate), ("--fail-on", spec.fail_on)):
        # With its limit, `recovers` checks a run without faults as it is.
        is_limited = spec.max_recovery_s is not None
        yield from ((f"{flag} {n}", n) for n in names if n != "recovers" or not is_limited)
