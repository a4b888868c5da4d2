"""Finds the workloads and faults that a server cannot run, so that a hunt avoids them."""

import contextlib
import tempfile
from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from harness.db import ViolationAtStart
from harness.environments.protocol import CanStart, runs_models
from harness.errors import UsageError
from harness.host import run_real
from harness.nemesis.protocol import Fault
from harness.results import Run
from harness.running.building.assembly import RunParts, assemble
from harness.running.context import RunContext
from harness.running.events import print_messages
from harness.running.execution.compatibility import compatibility_of, describe_need
from harness.running.execution.consent import (
    has_consent,
    may_hold_data,
    protect_existing_data,
    spare_full_servers,
)
from harness.running.execution.starting import start_servers
from harness.running.resolution.resolving import make_workload, registered_faults
from harness.spec import NONE, Spec
from harness.workloads.base import PreparesOnServer, require_suitable_target

FAILING_DISKS = ("failing-sync", "full-disk", "unreadable-disk")


class Unsupported(NamedTuple):
    """The reasons, by name, why workloads and faults cannot run."""

    workloads: dict[str, str]
    faults: dict[str, str]


def find_unsupported(
    spec: Spec, workloads: Collection[str], faults: Collection[str], password: str | None = None
) -> Unsupported:
    """Start the servers of `spec`, or connect to them, and probe their commands.

    Nothing is started for a Python model, where only --without counts, or if the protocol has no
    optional commands. Raises `UsageError` or `Unreachable`.
    """
    found = Unsupported({}, {})
    with tempfile.TemporaryDirectory(prefix="harness-") as temporary:
        folder = Path(temporary, Path(temporary).name)  # the name makes the key prefix unique
        parts = assemble(replace(spec, nemesis=NONE, plan=None), folder, password=password)
        if not isinstance(parts.env, CanStart):
            faults = _without_administrative(faults, parts, found)
        with contextlib.suppress(ViolationAtStart):  # a run can store it as a finding
            run_real(_survey(RunContext(parts, Run(folder)), workloads, faults, found))
    for name in FAILING_DISKS if spec.database else ():
        if name in faults:
            found.faults[name] = (
                f"the fault {name} makes most servers exit, and a table [database] does not "
                "state whether they may"
            )
    if spec.program and "unreadable-disk" in faults:
        found.faults["unreadable-disk"] = (
            "the fault unreadable-disk makes most servers exit, and --command does not state "
            "whether they may"
        )
    return found


def confirm_risk_to_data(
    spec: Spec, password: str | None, faults: Callable[[], Sequence[Fault]], *, any_workload: bool
) -> bool:
    """Print a hunt's destination, and decide whether its runs may inject `faults` there.

    The hunt's workers decide again for each run, but have no terminal at which to ask. Returns
    whether the user has declared the servers disposable. Raises `DataAtRisk`.

    Args:
        faults: Lists the faults. It is called only if the servers may hold data.
        any_workload: Whether the hunt chooses the workloads.
    """

    async def confirm(run: RunContext) -> None:
        run.show_destination()
        if may_hold_data(run):
            async with run.undo:
                await start_servers(run, spare_full_servers)
                await protect_existing_data(run, faults(), any_workload=any_workload)

    with tempfile.TemporaryDirectory(prefix="harness-") as temporary:
        folder = Path(temporary, Path(temporary).name)
        parts = assemble(replace(spec, nemesis=NONE, plan=None), folder, password=password)
        run = RunContext(parts, Run(folder), [print_messages])
        run.spec = replace(run.spec, nemesis=spec.nemesis, fault_parameters=spec.fault_parameters)
        run_real(confirm(run))
        return has_consent(run)


def _without_administrative(
    names: Collection[str], parts: RunParts, found: Unsupported
) -> list[str]:
    """Return the faults that may be probed on servers that the harness did not start."""
    allowed = []
    for fault in registered_faults(names):
        if fault.available(parts.target, parts.env) is not None:
            continue
        if fault.traits.administrative:
            found.faults[fault.name] = (
                f"the fault {fault.name} sends administrative commands; name it with --nemesis to "
                "allow them"
            )
        else:
            allowed.append(fault.name)
    return allowed


async def _survey(
    run: RunContext, names: Collection[str], faults: Collection[str], found: Unsupported
) -> None:
    spec, servers = run.spec, compatibility_of(run)
    if servers is None:
        return
    workloads = {}
    for name in names:
        with contextlib.suppress(UsageError):  # other options may suit this workload
            workloads[name] = make_workload(
                replace(spec, workload=name, timeout_s=None, write_concern="none", concurrency=2),
                run.env.nodes,
                run.target.describe(),
                protocol=run.parts.protocol,
                promises=run.target.features.promises,
                owned=isinstance(run.env, CanStart),
            )
    for name, workload in list(workloads.items()):
        try:  # a workload that refuses these servers must not probe them either
            require_suitable_target(workload, name, run.target)
        except UsageError as e:
            found.workloads[name] = str(e)
            del workloads[name]
    async with run.undo:
        if not runs_models(run.env):
            await start_servers(run)
        await servers.probe([*workloads.values()], faults, run.parts.prefix, spec.answers_as or "")
        for name, workload in workloads.items():
            if workload.uses_key_prefix:
                servers.require_key_access(workload)
            if commands := servers.missing_for(workload):
                why = describe_need(commands, spec.without, servers.denied_commands)
                found.workloads[name] = f"--workload {name} {why}"
            elif isinstance(workload, PreparesOnServer) and not runs_models(run.env):
                try:
                    await run.probes.ask_primary(run.target.topology().shards[0], workload.prepare)
                except UsageError as e:
                    found.workloads[name] = str(e)
    for name in faults:
        if commands := servers.missing_for(name):
            why = describe_need(commands, spec.without, servers.denied_commands)
            found.faults[name] = f"the fault {name} {why}"
