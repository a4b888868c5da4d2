"""Refuses a run that could destroy the data of running servers, unless the user consents.

`protect_existing_data` precedes every write and fault on servers that the harness did not start.
Until it has decided, it only reads. Whatever it cannot find out counts as a risk.
"""

from __future__ import annotations

import asyncio
import os
import sys
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, replace

from harness.db import Persistence
from harness.environments.protocol import CanPartition, CanStart
from harness.environments.storage import HasEphemeralStorage
from harness.errors import DataAtRisk, EnvironmentFailed
from harness.nemesis.protocol import Arguments, Fault, MayDestroyData
from harness.printing import echo
from harness.running.context import RunContext
from harness.running.execution.memory_watch import MemoryWatch
from harness.running.resolution.resolving import known_faults
from harness.spec import APPLICATION
from harness.wording.sentences import format_count

OVERRIDE = "or pass --disposable if the data may be lost"
QUESTION = "Answer yes only if the data of these servers may be lost. Continue? [y/N]"
_confirmed: set[str] = set()  # the deployments for which the user said yes, for a series of runs


@dataclass(frozen=True)
class Risk:
    """How a run could destroy existing data, and how the user can avoid that."""

    what: str
    remedy: str


@dataclass(frozen=True, kw_only=True)
class _ExistingData:
    """The data that servers held before the run.

    Attributes:
        label: Its name in messages, such as "5 existing keys".
        unsaved: Why it may not survive a restart; "" if it does.
        unreplicated: Why it may not survive a failover; "" if it does.
    """

    label: str
    unsaved: str
    unreplicated: str


def possible_faults(run: RunContext) -> list[Fault]:
    """Return the faults that may be chosen later on existing servers, in a run without a plan."""
    if isinstance(run.env, CanStart):
        return []
    faults = known_faults(run.spec)
    return [fault for fault in faults if fault.available(run.target, run.env) is None]


def has_consent(run: RunContext) -> bool:
    """Return whether the user has declared the servers disposable, by option or at the terminal."""
    return run.spec.disposable or _deployment(run) in _confirmed


async def spare_full_servers(run: RunContext) -> None:
    """Refuse a run before the target queries servers so full that queries could evict keys.

    That includes a replica above its limit, which evicts keys once it is promoted. Raises
    `DataAtRisk`.
    """
    if isinstance(run.env, CanStart) or has_consent(run):
        return
    memory = MemoryWatch(run)
    if await memory.may_have_limit() and (keys := memory.keys_on_full_nodes()):
        label = format_count(keys, "existing key")
        await _require_consent(run, [Risk(memory.lack_of_room(label), "raise maxmemory")])
        run.accepted_risk = None  # so that the other risks are shown too


def _memory_risks(memory: MemoryWatch, label: str) -> list[Risk]:
    remedy = "raise maxmemory, or lower --concurrency, --rate, --keys or --value-size"
    return [Risk(shortage, remedy)] if (shortage := memory.shortage_at_start(label)) else []


async def protect_existing_data(run: RunContext, faults: Sequence[Fault]) -> None:
    """Decide whether a workload and `faults` may begin, and then save the data and watch memory.

    Call this before the clients start: saving their writes would hide the data loss under test.
    Raises `DataAtRisk`.
    """
    if isinstance(run.env, CanStart):
        return
    memory = MemoryWatch(run)
    has_limit = run.spec.workload != APPLICATION and await memory.may_have_limit()
    is_harmful = any(_harms(run, f, arguments) for f in faults for arguments in _planned(run, f))
    if not (has_limit or is_harmful) or (data := await _inspect(run, faults)) is None:
        return
    await _require_consent(run, [*_memory_risks(memory, data.label), *_risks(run, data, faults)])
    await _save_or_refuse(run, data, faults, faults)
    if has_limit and not has_consent(run):
        memory.start(data.label)


async def protect_from_requests(run: RunContext) -> None:
    """Like `protect_existing_data`, for servers without a workload, whose faults come on request.

    Only the user's fault commands are certain to be requested. The other faults are refused one by
    one, through `RunContext.permit_fault`. Raises `DataAtRisk`.
    """
    faults = possible_faults(run)
    if isinstance(run.env, CanStart) or (found := await _inspect(run, faults)) is None:
        return
    commands = [fault for fault in faults if fault.name in run.spec.fault_commands]
    data = await _save_or_refuse(run, found, commands, faults)

    def permit(fault: Fault, arguments: Arguments) -> None:
        if (risk := _risk(run, data, fault, arguments)) is None:
            return
        if not has_consent(run):
            raise DataAtRisk(
                f"refused the fault {fault.name}, because {risk.what}; {risk.remedy}, or start "
                "again with --disposable if the data may be lost"
            )
        run.accepted_risk = run.accepted_risk or risk.what

    run.permit_fault = permit


async def _save_or_refuse(
    run: RunContext, data: _ExistingData, certain: Sequence[Fault], possible: Sequence[Fault]
) -> _ExistingData:
    """Require consent for the `certain` faults, and save the data if a `possible` one needs it."""
    await _require_consent(run, _risks(run, data, certain))
    if any(fault.traits.ends_processes for fault in possible):
        run.begin("start", "saving the existing data")
        failures = await _storage_problems(run, run.probes.persist)
        data = replace(data, unsaved=data.unsaved or failures)
        await _require_consent(run, _risks(run, data, certain))
    return data


# --- what the servers hold


async def _inspect(run: RunContext, faults: Sequence[Fault]) -> _ExistingData | None:
    """Find out what the data can survive, as far as `faults` need it. None if there is no data."""
    try:
        keys = await run.probes.count_foreign_keys()
    except EnvironmentFailed:
        keys = None
    if keys == 0:
        return None
    unsaved, unreplicated = "the data was not saved", "the replicas were not inspected"
    if any(fault.traits.ends_processes for fault in faults):
        unsaved = await _storage_problems(run, run.probes.persistence)
    if run.parts.system.is_consensus_group:
        unreplicated = ""
    elif any(_may_promote(run, fault) for fault in faults):
        shards = run.target.topology().shards
        problems = await asyncio.gather(*map(run.probes.why_unreplicated, shards))
        if any(fault.traits.requested for fault in faults):  # the provider may restart the primary
            problems += [
                f"{each.name} has no known replica" for each in shards if not each.replicas
            ]
        unreplicated = "; ".join(dict.fromkeys(filter(None, problems)))
    label = format_count(keys, "existing key") if keys else "existing data"
    return _ExistingData(label=label, unsaved=unsaved, unreplicated=unreplicated)


async def _storage_problems(run: RunContext, probe: Callable[[str], Awaitable[Persistence]]) -> str:
    """Call `probe` for each node. Return why some nodes would restart without their data, or ""."""
    nodes_by_problem = defaultdict(list)
    for node in run.env.nodes:  # one at a time, because each snapshot needs memory on the host
        try:
            directory, problem = await probe(node)
        except EnvironmentFailed as e:
            directory, problem = None, f"saving failed: {e}"
        if problem is None and isinstance(run.env, HasEphemeralStorage):
            problem = run.env.why_ephemeral(node, directory, replaced=bool(run.spec.fault_commands))
        if problem is not None:
            nodes_by_problem[problem].append(node)
    return "; ".join(f"{', '.join(nodes)}: {why}" for why, nodes in nodes_by_problem.items())


# --- what the faults do


def _planned(run: RunContext, fault: Fault) -> list[Arguments]:
    """Return the arguments of a fault's injections, as far as they are known."""
    planned = (each.arguments for each in run.parts.plan.faults if each.fault == fault.name)
    return [run.spec.fault_parameters.get(fault.name, {}), *planned]


def _harms(run: RunContext, fault: Fault, arguments: Arguments) -> bool:
    """Return whether a fault could destroy the data of some deployment of this kind."""
    is_destructive = _destruction(fault, arguments) is not None
    return is_destructive or fault.traits.ends_processes or _may_promote(run, fault)


def _destruction(fault: Fault, arguments: Arguments) -> str | None:
    """Return how a fault could destroy even data that is saved and replicated, or None."""
    traits = fault.traits
    if traits.destroys_files or (traits.ends_processes and "disks" in traits.known_to_disturb):
        return "can damage the data files"
    if "wall-clock" in traits.known_to_disturb:
        return "can make keys expire early"
    if traits.moves_slots:
        return "moves keys between shards"
    return fault.destroys_data(arguments) if isinstance(fault, MayDestroyData) else None


def _may_promote(run: RunContext, fault: Fault) -> bool:
    """Return whether a fault promotes a replica, or can make the database do so."""
    if fault.traits.moves_primary:
        return True
    # Without `CanPartition`, network faults affect only the links of clients.
    if fault.traits.disturbs <= {"links"} and not isinstance(run.env, CanPartition):
        return False
    shards = run.target.topology().shards
    return any(shard.replicas and run.target.failover_policy(shard) for shard in shards)


def _risks(run: RunContext, data: _ExistingData, faults: Iterable[Fault]) -> list[Risk]:
    found = (_risk(run, data, f, arguments) for f in faults for arguments in _planned(run, f))
    return list(dict.fromkeys(filter(None, found)))


def _risk(run: RunContext, data: _ExistingData, fault: Fault, arguments: Arguments) -> Risk | None:
    erase = f"the faults may permanently erase {data.label}"
    if how := _destruction(fault, arguments):
        return Risk(f"{erase} ({fault.name} {how})", "choose other faults, test a copy of the data")
    if data.unsaved and fault.traits.ends_processes:
        return Risk(
            f"{erase} ({data.unsaved})",
            "choose faults that stop no server, test a copy of the data",
        )
    if data.unreplicated and _may_promote(run, fault):
        return Risk(
            f"{erase} in a failover ({data.unreplicated})",
            "let every replica synchronize, test a copy of the data",
        )
    return None


# --- what the user says


async def _require_consent(run: RunContext, risks: Sequence[Risk]) -> None:
    """Warn of the risks once, and ask at a terminal. Raises `DataAtRisk` without consent."""
    if not risks or run.accepted_risk is not None:
        return
    what = "; ".join(risk.what for risk in risks)
    if has_consent(run) or _is_interactive():
        run.begin("start")  # clears the progress line, which would overwrite the question
        run.tell(f"warning: {what}")
        if has_consent(run) or await _ask():
            if not run.spec.disposable:
                _confirmed.add(_deployment(run))
            run.accepted_risk = what
            return
    remedies = "; ".join(dict.fromkeys(risk.remedy for risk in risks))
    raise DataAtRisk(f"refused to start, because {what}; {remedies}, {OVERRIDE}")


def _deployment(run: RunContext) -> str:
    return repr((run.spec.place, run.spec.addresses))


async def _ask() -> bool:
    echo(QUESTION, err=True)
    # A blocking read would ignore Ctrl-C, which only cancels the run's task.
    loop, typed = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(sys.stdin, typed.set)
    try:
        await typed.wait()
    finally:
        loop.remove_reader(sys.stdin)
    return sys.stdin.readline().strip().lower() in ("y", "yes")


def _is_interactive() -> bool:
    """Return whether the user can answer. Reading the terminal would suspend a background job."""
    try:
        return sys.stderr.isatty() and os.tcgetpgrp(sys.stdin.fileno()) == os.getpgrp()
    except AttributeError, OSError, ValueError:
        return False
