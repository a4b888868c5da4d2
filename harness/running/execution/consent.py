"""Refuses a run that could destroy data that its servers already hold, unless the user consents.

`protect_existing_data` precedes every write and fault on servers that the harness did not start,
or started with the user's own command. Until it has decided, it only reads.
"""

import asyncio
import contextlib
import os
import re
import shutil
import sys
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

from harness.db import Database
from harness.environments.protocol import CanPartition, CanStart
from harness.errors import DataAtRisk, EnvironmentFailed
from harness.nemesis.protocol import Arguments, Fault
from harness.printing import echo
from harness.running.context import RunContext
from harness.running.execution.earlier_files import find_earlier_file
from harness.running.execution.memory_watch import MemoryWatch
from harness.running.execution.risks import UNDECLARED, risk_of_fault, risk_of_workload
from harness.running.resolution.resolving import known_faults
from harness.spec import Spec
from harness.wording.sentences import format_count

OVERRIDE = "or pass --disposable if the data may be lost"
QUESTION = "Answer yes only if the data of these servers may be lost. Continue? [y/N]"
DECLARE = "let its method destroys_data return None if it is harmless"
MAX_LISTED_REASONS = 4  # a hunt may choose dozens of faults
BUNDLED_TARGETS = Path(__file__).parents[3] / "targets"
_confirmed: set[str] = set()  # the deployments for which the user said yes, for a series of runs


@dataclass(frozen=True)
class Risk:
    """How a run could destroy existing data, and how the user can avoid that.

    Attributes:
        harm: What may happen, such as "the faults may permanently erase 5 existing keys".
        reason: Why, such as "kill can stop a server"; "" if `harm` says so.
    """

    harm: str
    reason: str
    remedies: tuple[str, ...]


@dataclass(frozen=True)
class ExistingData:
    """The data that servers held before the run.

    Attributes:
        label: Its name in messages, such as "5 existing keys".
        unreplicated: Why it may not survive a failover; "" if it does.
    """

    label: str
    unreplicated: str


def starts_users_command(spec: Spec, target: type[Database]) -> bool:
    """Return whether the user wrote the servers' command, which may name any directory."""
    file = getattr(sys.modules.get(target.__module__), "__file__", None)
    is_bundled = Path(file or "").is_relative_to(BUNDLED_TARGETS)
    binaries = filter(None, map(shutil.which, re.split("[,=]", spec.binary or "")))
    return bool(spec.program or spec.database or not is_bundled or any(map(_is_script, binaries)))


def _is_script(path: str) -> bool:
    with open(path, "rb") as file:
        return file.read(2) == b"#!"


def may_hold_data(run: RunContext) -> bool:
    """Return whether the servers may have data from before the run."""
    if not isinstance(run.env, CanStart):
        return True
    return not run.env.simulated and starts_users_command(run.spec, type(run.target))


def possible_faults(run: RunContext) -> list[Fault]:
    """Return the faults that may be chosen later on existing data, in a run without a plan."""
    if not may_hold_data(run):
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
        label = _label(keys)
        await require_consent(run, [Risk(memory.lack_of_room(label), "", ("raise maxmemory",))])
        run.accepted_risk = None  # so that the other risks are shown too


def spare_future_replicas(run: RunContext) -> None:
    """Make the target's start raise `DataAtRisk` before nodes with data become replicas."""

    async def confirm(keys: int | None) -> None:
        harm = f"replication may permanently erase {_label(keys)}"
        remedies = "pass --nodes 1", _safe_data(run)
        await require_consent(run, [Risk(harm, "a replica discards its own data", remedies)])
        run.accepted_risk = None  # so that the other risks are shown too

    if isinstance(run.env, CanStart) and may_hold_data(run):
        run.target.before_replication = confirm


async def protect_existing_data(
    run: RunContext, faults: Sequence[Fault], *, any_workload: bool = False
) -> None:
    """Decide whether a workload and `faults` may begin, and then save the data and watch memory.

    Call this before the clients start: saving their writes would hide the data loss under test.
    Raises `DataAtRisk`.

    Args:
        any_workload: Whether a hunt will choose the workloads.
    """
    if not may_hold_data(run):
        return
    is_started, memory = isinstance(run.env, CanStart), MemoryWatch(run)

    async def may_fill_memory() -> bool:
        return run.workload.uses_key_prefix and await memory.may_have_limit()

    has_limit = not is_started and await may_fill_memory()
    is_harmful = is_started or risk_of_workload(run.workload) or any(_harms(run, f) for f in faults)
    if not (has_limit or is_harmful) or (data := await inspect_data(run, faults)) is None:
        return
    has_limit = has_limit or (is_started and await may_fill_memory())
    risks = await _workload_risks(run, data.label, any_workload=any_workload and is_started)
    if shortage := memory.shortage_at_start(data.label):
        remedy = "raise maxmemory, or lower --concurrency, --rate, --keys or --value-size"
        risks.append(Risk(shortage, "", (remedy,)))
    await require_consent(run, [*risks, *fault_risks(run, data, faults)])
    await save_as_precaution(run, faults)
    if has_limit and not has_consent(run):
        memory.start(data.label)


async def save_as_precaution(run: RunContext, faults: Sequence[Fault]) -> None:
    """Save the data of running servers that the user has allowed `faults` to stop."""
    may_stop = has_consent(run) and any(fault.traits.ends_processes for fault in faults)
    if not may_stop or isinstance(run.env, CanStart):  # a started server has just loaded its files
        return
    run.begin("start", "saving the existing data")
    for node in run.env.nodes:  # one at a time, because each snapshot needs memory on the host
        try:
            await run.probes.persist(node)
        except EnvironmentFailed as e:
            run.tell(f"warning: could not save the data of {node}: {e}")


# --- what the servers hold


async def _find_data(run: RunContext) -> str | None:
    """Return a name for the data that the servers may hold, or None if they hold none."""
    with contextlib.suppress(EnvironmentFailed):
        if (keys := await run.probes.count_foreign_keys()) is not None:
            return _label(keys) if keys else None
        if isinstance(run.env, CanStart):
            file = await find_earlier_file(run.env, run.folder.path)
            return file and f"the data in {file}, unless ignore-files lists that file"
    return _label(None)


def _label(keys: int | None) -> str:
    return format_count(keys, "existing key") if keys else "existing data"


async def inspect_data(run: RunContext, faults: Sequence[Fault]) -> ExistingData | None:
    """Find the data, and whether it survives the failovers of `faults`. None if there is none."""
    if (label := await _find_data(run)) is None:
        return None
    if run.parts.system.is_consensus_group:
        return ExistingData(label, "")
    if not any(_may_promote(run, fault) for fault in faults):
        return ExistingData(label, "the replicas were not inspected")
    shards = run.target.topology().shards
    problems = await asyncio.gather(*map(run.probes.why_unreplicated, shards))
    return ExistingData(label, "; ".join(dict.fromkeys(filter(None, problems))))


def _safe_data(run: RunContext) -> str:
    """Return the remedy for any risk."""
    if isinstance(run.env, CanStart):
        return "start the servers without data"
    return "test a copy of the data"


# --- what the workload does


async def _workload_risks(run: RunContext, label: str, *, any_workload: bool) -> list[Risk]:
    harm, safe = f"the workload may permanently erase {label}", _safe_data(run)
    if any_workload:
        return [Risk(harm, "a hunt may choose one that sends FLUSHALL", (safe,))]
    if how := risk_of_workload(run.workload):
        remedy = DECLARE if how == UNDECLARED else "choose another workload"
        return [Risk(harm, f"{run.spec.workload} {how}", (remedy, safe))]
    # On servers that the harness starts, the prefix of the run's keys is not unique.
    is_shared = isinstance(run.env, CanStart) and run.workload.uses_key_prefix
    if is_shared and await run.probes.may_have_keys_with(run.parts.prefix):
        reason = f"it writes keys that begin with {run.parts.prefix!r}"
        return [Risk(f"the workload may overwrite {label}", reason, (safe,))]
    return []


# --- what the faults do


def _planned(run: RunContext, fault: Fault) -> list[Arguments]:
    """Return the arguments of a fault's injections, as far as they are known."""
    planned = (each.arguments for each in run.parts.plan.faults if each.fault == fault.name)
    return [run.spec.fault_parameters.get(fault.name, {}), *planned]


def _harms(run: RunContext, fault: Fault) -> bool:
    """Return whether a fault could destroy the data of some deployment of this kind."""
    is_risky = any(risk_of_fault(fault, each, run.env) for each in _planned(run, fault))
    return is_risky or _may_promote(run, fault)


def _may_promote(run: RunContext, fault: Fault) -> bool:
    """Return whether a fault promotes a replica, or can make the database do so."""
    if fault.traits.moves_primary:
        return True
    # Without `CanPartition`, network faults affect only the links of clients.
    if fault.traits.disturbs <= {"links"} and not isinstance(run.env, CanPartition):
        return False
    shards = run.target.topology().shards
    return any(shard.replicas and run.target.failover_policy(shard) for shard in shards)


def fault_risks(run: RunContext, data: ExistingData, faults: Iterable[Fault]) -> list[Risk]:
    found = (fault_risk(run, data, f, each) for f in faults for each in _planned(run, f))
    return list(dict.fromkeys(filter(None, found)))


def fault_risk(
    run: RunContext, data: ExistingData, fault: Fault, arguments: Arguments
) -> Risk | None:
    harm = f"the faults may permanently erase {data.label}"
    if how := risk_of_fault(fault, arguments, run.env):
        remedy = DECLARE if how == UNDECLARED else "choose other faults"
        return Risk(harm, f"{fault.name} {how}", (remedy, _safe_data(run)))
    if data.unreplicated and _may_promote(run, fault):
        remedies = "let every replica synchronize", _safe_data(run)
        return Risk(f"{harm} in a failover", data.unreplicated, remedies)
    return None


# --- what the user says


async def require_consent(run: RunContext, risks: Sequence[Risk]) -> None:
    """Warn of the risks once, and ask at a terminal. Raises `DataAtRisk` without consent."""
    if not risks or run.accepted_risk is not None:
        return
    what = describe_risks(risks)
    if has_consent(run) or _is_interactive():
        run.begin("start")  # clears the progress line, which would overwrite the question
        run.tell(f"warning: {what}")
        if has_consent(run) or await _ask():
            if not run.spec.disposable:
                _confirmed.add(_deployment(run))
            run.accepted_risk = what
            return
    remedies = ", ".join(dict.fromkeys(each for risk in risks for each in risk.remedies))
    raise DataAtRisk(f"refused to start, because {what}; {remedies}, {OVERRIDE}")


def describe_risks(risks: Sequence[Risk]) -> str:
    """State each harm once, with its reasons in parentheses."""
    clauses = []
    for harm in dict.fromkeys(risk.harm for risk in risks):
        reasons = [risk.reason for risk in risks if risk.harm == harm and risk.reason]
        if (unlisted := len(reasons) - MAX_LISTED_REASONS) > 0:
            reasons[MAX_LISTED_REASONS:] = [f"and {unlisted} more"]
        clauses.append(f"{harm} ({'; '.join(reasons)})" if reasons else harm)
    return "; ".join(clauses)


def _deployment(run: RunContext) -> str:
    spec = run.spec
    return repr((spec.place, spec.addresses, spec.target, spec.program, spec.database))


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
