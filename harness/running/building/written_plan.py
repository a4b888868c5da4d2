"""Gives the victims of a plan that a user wrote their literal meaning.

In a generated plan, a role stands for any process that fits the state of the run. In a written
plan, `helper 2` means the second auxiliary process, just as if the plan had its name.
"""

import re
from collections.abc import Sequence
from typing import Any, Final

from msgspec.structs import replace

from harness.errors import UsageError
from harness.history.record import Plan, PlannedFault
from harness.nemesis.system import System

_HELPER: Final = re.compile(r"helper ([1-9]\d{0,8})")


def written_victim(fault: PlannedFault) -> str:
    """Return the process that a fault is meant to hit or to promote, or "" if it names none."""
    named = fault.arguments.get("victim", fault.arguments.get("to"))
    return named if isinstance(named, str) else ""


def with_literal_victims(
    plan: Plan, given: Sequence[PlannedFault], system: System[Any, Any], where: str
) -> Plan:
    """Replace the numbered helpers of a completed plan by their names. Raises `UsageError`.

    Args:
        given: The faults as written, without the arguments that were then chosen at random.
    """
    written = [written_victim(each) for each in sorted(given, key=lambda each: each.at_s)]
    faults, roles, helpers = [], dict[str, str](), system.helpers
    for fault, victim in zip(plan.faults, written, strict=True):
        if helpers and "victim" in fault.arguments and (found := _HELPER.fullmatch(victim)):
            name = helpers[(int(found[1]) - 1) % len(helpers)]
            if (other := roles.setdefault(name, victim)) != victim:
                raise UsageError(
                    f"{where}: {other!r} and {victim!r} would both be {name}, because the only "
                    f"auxiliary processes are {', '.join(helpers)}; use these names"
                )
            fault = replace(fault, arguments={**fault.arguments, "victim": name})
        faults.append(fault)
    return replace(plan, faults=tuple(faults), written_victims=tuple(written))
