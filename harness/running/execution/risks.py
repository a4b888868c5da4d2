"""Decides how a fault or a workload could destroy the data that servers already hold.

Whatever does not declare itself harmless is a risk. `consent.py` asks the user about the risks.
"""

from typing import Final

from harness.environments.pods import ManagesPods
from harness.environments.protocol import Environment
from harness.nemesis.definition import declared_facts
from harness.nemesis.protocol import Arguments, Fault, MayDestroyData
from harness.workloads.base import Workload

UNDECLARED: Final = "does not declare itself harmless"


def risk_of_fault(fault: Fault, arguments: Arguments, env: Environment | None = None) -> str | None:
    """Return a phrase such as "can evict keys", or None if the fault is harmless.

    No declaration excuses a fault that stops a server. What the server then loads depends on its
    configuration file, which may differ from the settings that it reports.
    """
    traits = fault.traits
    if traits.destroys_files or (traits.ends_processes and "disks" in traits.known_to_disturb):
        return "can damage the data files"
    if "wall-clock" in traits.known_to_disturb:
        return "can make keys expire early"
    if traits.moves_slots:
        return "moves keys between shards"
    if traits.ends_processes or "kills" in declared_facts(fault).tags:
        return "can stop a server, which may restart without its data"
    if not isinstance(fault, MayDestroyData):
        return UNDECLARED
    if declared := fault.destroys_data(arguments) or _inherited_harmlessness(fault):
        return declared
    if isinstance(env, ManagesPods) and "processes" in traits.disturbs:
        return "can fail a liveness probe, which restarts the server"
    return None


def risk_of_workload(workload: Workload) -> str | None:
    """Return a phrase such as "sends FLUSHALL", or None if the workload is harmless."""
    return workload.destroys_data() or _inherited_harmlessness(workload)


def _inherited_harmlessness(part: Fault | Workload) -> str | None:
    """Return `UNDECLARED` for a user's class whose declaration is that of a built-in base class.

    Such a declaration knows nothing of the code that the user has added.
    """
    has_users_code = False
    for cls in type(part).__mro__:
        is_built_in = cls.__module__.startswith("harness.")
        if "destroys_data" in vars(cls):
            return UNDECLARED if is_built_in and has_users_code else None
        has_users_code |= not is_built_in
    return None
