"""Selects the available faults among those requested, and orders them."""

from collections.abc import Iterable, Sequence

from harness.db import Database
from harness.environments.protocol import Environment, Preloads
from harness.errors import UsageError
from harness.nemesis.definition import variant_of
from harness.nemesis.protocol import Fault
from harness.nemesis.refusal import why_refused
from harness.spec import ALL


def in_order(faults: Iterable[Fault]) -> list[Fault]:
    """Sort faults in the order in which they begin: link, process, then role faults.

    Faults of the same `Layer` keep their order.
    """
    return sorted(faults, key=lambda f: f.traits.layer)


def select_available_faults(
    text: str, faults: Sequence[Fault], target: Database, env: Environment
) -> list[Fault]:
    """Return the available faults among those that `--nemesis` names.

    Raises `UsageError` if an explicitly named fault is unavailable, or if `all` finds none.
    """
    if text == ALL:
        found = [f for f in faults if variant_of(f, target).traits.in_all]
        found = [f for f in found if f.available(target, env) is None]
        # `all` omits faults that need a library to be preloaded into real server processes.
        found = [f for f in found if not (f.traits.preloads and isinstance(env, Preloads))]
        if not found:
            raise UsageError(f"--nemesis all: no fault is available in the {env.name} environment")
        return found
    for fault in faults:
        reason = why_refused(fault, target, env)
        if reason is not None:
            raise UsageError(f"--nemesis {fault.name}: this fault is not available: {reason}")
    return in_order(faults)
