"""Parses a requested fault: `kill primary`, `partition n2`, or `slow replica` with `delay_ms`.

`harness fault`, the HTTP API and `Database.fault` share this syntax. A request is carried out as
written or rejected. A plan, in contrast, picks another node if the primary is already down, which
would surprise a user who has named the primary.
"""

import random
from collections.abc import Mapping
from typing import Any, get_type_hints

from harness.errors import UsageError
from harness.nemesis import catalogue, grudges, victims
from harness.nemesis.protocol import Arguments, Fault, NoPrimary
from harness.nemesis.refusal import why_refused
from harness.nemesis.system import System
from harness.registry import names
from harness.running.building.fault_arguments import (
    UNNUMBERED_VICTIM,
    complete_arguments,
    parameter_types,
    parse_arguments,
)


def parse_fault(
    text: str,
    given: Mapping[str, Any],
    rng: random.Random,
    system: System[Any, Any],
    commands: Mapping[str, str] = catalogue.NO_COMMANDS,
) -> tuple[Fault, Arguments]:
    """Return a fault and its arguments; omitted arguments are chosen at random.

    Raises `UsageError`, or `Skipped` if the fault is currently impossible.

    Args:
        text: The fault's name, optionally followed by the process that it acts on.
        given: Other arguments, possibly as strings.
        commands: User-defined faults.
    """
    name, _, victim = (text, "", "") if text in commands else text.strip().partition(" ")
    arguments = dict(given)
    if name == "partition" and f"partition-{victim}" in names(catalogue.GROUP):
        name, victim = f"partition-{victim}", ""
    fault = catalogue.fault(name, commands)
    reason = why_refused(fault, system.target, system.env)
    if name == "command" and not system.target.protocol:
        reason = "it acts only on Redis commands"
    if reason is not None:
        raise UsageError(
            f"the fault {name} is not available for this target and environment: {reason}"
        )
    if victim and name == "partition":
        arguments |= _isolation_arguments(_normalize_victim(victim, system), system)
    elif victim:
        arguments[_victim_parameter(fault)] = _normalize_victim(victim, system)
    arguments = parse_arguments(name, fault, arguments)
    return fault, complete_arguments(name, fault, arguments, rng, system)


def _victim_parameter(fault: Fault) -> str:
    """Return the name of the fault's argument that selects the process to act on.

    Raises `UsageError` if there is none.
    """
    for argument, hint in parameter_types(fault).items():
        if hint == victims.Name:
            return argument
    takes = ", ".join(get_type_hints(fault.takes)) or "no arguments"
    raise UsageError(f"the fault {fault.name} cannot be aimed at one process; it takes {takes}")


def _normalize_victim(text: str, system: System[Any, Any]) -> str:
    """Validate the name of the process that a fault acts on, and return its normal form.

    Raises `UsageError` for an unknown name, and `NoPrimary` for a primary that is down.
    """
    victim = UNNUMBERED_VICTIM.sub(r"\1 1", text.strip())
    victims.check(victim, system)
    if victim.startswith("primary") and victims.shard_of(victim, system).primary not in system.up:
        raise NoPrimary
    return victim


def _isolation_arguments(victim: str, system: System[Any, Any]) -> Arguments:
    """Return the arguments of a partition that cuts off the host of a process from all others."""
    host = system.env.processes[victims.resolve(victim, system)]
    grudge = grudges.as_json(grudges.isolate_host(system.hosts, host))
    return {"kind": "one", "grudge": grudge}
