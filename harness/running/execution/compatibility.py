"""Leaves out of a run whatever needs a command that its servers lack."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import Protocol

import msgspec

from harness.errors import ChoiceRefused, UsageError
from harness.history.record import TargetInfo
from harness.running.context import RunContext
from harness.spec import ALL
from harness.wording.sentences import join_with_and
from harness.workloads.base import Workload


class ServerCompatibility(Protocol):
    """The attribute `compatibility` of the `Probes` of a protocol with optional commands."""

    async def probe(
        self, workloads: Sequence[Workload], faults: Collection[str], prefix: str, answers_as: str
    ) -> None:
        """Find the missing commands of these workloads and faults, and adapt the workloads."""
        ...

    @property
    def denied_commands(self) -> Mapping[str, str]:
        """The permission that each missing command needs, if the server has only denied it."""
        ...

    def require_key_access(self, workload: Workload) -> None:
        """Raise `UsageError` if the user may not access the keys of a probed workload."""
        ...

    def describe(self, info: TargetInfo) -> TargetInfo:
        """Add the findings to the description of the target."""
        ...

    def adapt(self, workload: Workload) -> None:
        """Make a workload avoid the missing commands."""
        ...

    def missing_for(self, part: Workload | str) -> list[str]:
        """Return the missing commands that rule out a probed workload, or a fault by its name."""
        ...


def compatibility_of(run: RunContext) -> ServerCompatibility | None:
    compatibility: ServerCompatibility | None = run.probes.compatibility
    return compatibility


def check_compatibility_options(run: RunContext) -> None:
    """Raise `UsageError` for options that the target's protocol would ignore."""
    if compatibility_of(run) is None and (run.spec.without or run.spec.answers_as):
        raise UsageError(
            "--without and --answers-as apply only to servers that speak the Redis protocol, not "
            f"to target {run.target.name}"
        )


async def fit_to_servers(run: RunContext) -> None:
    """Adapt a run to its started servers.

    Raises `UsageError` if the workload or a fault that the user has named cannot work.
    """
    servers, spec, plan = compatibility_of(run), run.spec, run.parts.plan
    if servers is None:
        return
    await servers.probe([run.workload], plan.kinds, run.parts.prefix, spec.answers_as or "")
    if run.workload.uses_key_prefix:
        servers.require_key_access(run.workload)
    if commands := servers.missing_for(run.workload):
        why = describe_need(commands, spec.without, servers.denied_commands)
        raise ChoiceRefused(
            f"--workload {spec.workload} {why}; choose another workload",
            f"workload={spec.workload}",
        )
    impossible = [kind for kind in plan.kinds if servers.missing_for(kind)]
    if not impossible:
        return
    if spec.nemesis != ALL or impossible == plan.kinds:
        why = describe_need(
            servers.missing_for(impossible[0]), spec.without, servers.denied_commands
        )
        raise ChoiceRefused(
            f"the fault {impossible[0]} {why}; choose other faults with --nemesis",
            f"fault={impossible[0]}",
        )
    possible = tuple(each for each in plan.faults if each.fault not in impossible)
    run.faults = [each for each in run.faults if each.name not in impossible]
    run.parts = replace(
        run.parts, plan=msgspec.structs.replace(plan, faults=possible), faults=run.faults
    )


def describe_need(
    commands: Sequence[str], excluded: Collection[str], denied: Mapping[str, str] | None = None
) -> str:
    """Return a phrase such as `needs EVAL, which the server does not support`."""
    if denied and (forbidden := [name for name in commands if name in denied]):
        rules = " ".join(dict.fromkeys(denied[name] for name in forbidden))
        return f"needs {join_with_and(forbidden)}, for which the ACL user lacks {rules}"
    if rejected := [name for name in commands if name not in excluded]:
        return f"needs {join_with_and(rejected)}, which the server does not support"
    return f"needs {join_with_and(commands)}, which --without excludes"
