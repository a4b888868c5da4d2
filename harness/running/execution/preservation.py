"""Fits a run's advice to an existing deployment, and records what the run changed there."""

import asyncio
import contextlib
from collections.abc import Sequence

from msgspec.structs import replace

from harness.environments.pods import ManagesPods
from harness.environments.protocol import CanDisconnect, CanStart, peer_address
from harness.environments.shielded import shielded
from harness.errors import EnvironmentFailed, UsageError
from harness.history.event_types.observations import UNREACHABLE_REPLICAS
from harness.history.schema.deployment import DeploymentComparison, DeploymentState, ProcessState
from harness.inputs.addresses import format_server_address
from harness.inputs.safe_steps import safe_steps
from harness.nemesis.attached import ProtectsDeployment
from harness.nemesis.protocol import Fault
from harness.running.building.follow_ups import follow_ups
from harness.running.context import RunContext
from harness.wording.sentences import format_count

RECONNECT_POLLS, RECONNECT_POLL_S = 8, 0.25


async def restrict_advice(run: RunContext) -> None:
    """Suggest only the faults that existing servers permit, and from which they recover."""
    target = run.target
    if isinstance(run.env, CanStart) or not isinstance(target, ProtectsDeployment):
        return
    if run.follow_ups:
        unsuitable = await target.refused_faults()
        # Nothing shows which data and which role a server would have after a restart.
        unsuitable |= {"kill"} - {fault.name for fault in run.faults}
        unsuitable -= run.spec.fault_commands.keys()
        run.follow_ups = follow_ups(run.parts, run.folder.path, unsuitable)


async def _verify_members(run: RunContext, target: ProtectsDeployment) -> None:
    """Report the members that the run lacks. Raises `UsageError` if discovery missed them."""
    spots = await target.blind_spots()
    missing = "; ".join(dict.fromkeys(spot.what for spot in spots))
    # Listed addresses or hosts may be partial on purpose, and `harness up` may inject no fault.
    is_containerized = isinstance(run.env, CanDisconnect | ManagesPods)
    if missing and run.faults and is_containerized:
        raise UsageError(
            f"stopped before the first fault, because discovery missed a member: {missing}. If "
            "every member is selected, one may have replied too slowly, so repeat the command"
        )
    if missing and all(spot.observation == UNREACHABLE_REPLICAS for spot in spots):
        run.tell(f"warning: the verdict will not cover every replica: {missing}")
    elif missing:
        run.tell(f"warning: a member is missing, so the verdict may be unknown: {missing}")


async def preserve_deployment(run: RunContext, faults: Sequence[Fault]) -> None:
    """Note the state of existing servers before `faults`, and compare it at the end of the run.

    Raises `UsageError` if discovery missed a member.
    """
    if isinstance(run.env, CanStart) or not faults:
        return
    refused: set[str] = set()
    if isinstance(run.target, ProtectsDeployment):
        await _verify_members(run, run.target)
        if failovers := {fault.name for fault in run.faults if fault.traits.moves_primary}:
            refused = failovers & await run.target.refused_faults()
    before = await _with_keys(run, await _process_states(run))
    run.before_detaching.push_async_callback(lambda: shielded(_compare(run, before, refused)))


async def _process_states(run: RunContext) -> dict[str, ProcessState]:
    states = dict(await run.probes.process_states())
    for process in run.env.processes:
        with contextlib.suppress(EnvironmentFailed):
            address = format_server_address(peer_address(run.env, process))
            states[process] = replace(states.get(process, ProcessState()), address=address)
    return states


async def _with_keys(run: RunContext, states: dict[str, ProcessState]) -> DeploymentState:
    primaries, keys = [node for node, state in states.items() if state.role == "primary"], None
    with contextlib.suppress(EnvironmentFailed):
        keys = await run.probes.count_existing_keys(primaries)
    return DeploymentState(processes=states, keys=keys)


async def _compare(run: RunContext, before: DeploymentState, refused: set[str]) -> None:
    """Store the comparison in test.json, once the cleanup has restored what it can."""

    def links(states: dict[str, ProcessState]) -> int:
        return sum(state.replicas or 0 for state in states.values())

    for _ in range(RECONNECT_POLLS):  # replicas may still be connecting to a restored primary
        states = await _process_states(run)
        has_silent_node = any(states.get(n, ProcessState()).role is None for n in run.env.nodes)
        if links(states) >= links(before.processes) or has_silent_node:
            break
        await asyncio.sleep(RECONNECT_POLL_S)
    after = await _with_keys(run, states)
    comparison = DeploymentComparison(
        before=before,
        after=after,
        changes=describe_changes(before, after),
        at_risk=run.accepted_risk,
        repair=run.target.pending_repair if isinstance(run.target, ProtectsDeployment) else None,
        refused_faults=sorted(refused),
    )
    run.folder.write_record(replace(run.folder.read_record(), deployment=comparison))


def describe_changes(before: DeploymentState, after: DeploymentState) -> list[str]:
    """Describe the differences, the keys first. A value that was unknown before is skipped."""
    changes = []
    if before.keys and after.keys is None:
        changes.append(f"{format_count(before.keys, 'existing key')} could not be counted again")
    elif before.keys and before.keys != after.keys:
        changes.append(f"the number of existing keys went from {before.keys:,} to {after.keys:,}")
    if crowded := [
        f"{name} knows {new.peers} peers (was {was})"
        for name, new in after.processes.items()
        if (was := before.processes.get(name, new).peers) is not None and (new.peers or 0) > was
    ]:
        changes.append(
            f"{', '.join(crowded)}: replaced Sentinels still count towards the majority that a "
            f"failover needs, so run SENTINEL RESET on these; {safe_steps({'sentinel reset': ''})}"
        )
    for name, old in before.processes.items():
        new = after.processes.get(name, ProcessState())
        values = {
            "address": (old.address, new.address),
            "role": (old.role, new.role),
            "replica count": (old.replicas, new.replicas),
        }
        if changed := [
            f"{label} {'unknown' if now is None else now} (was {was})"
            for label, (was, now) in values.items()
            if was not in (None, now)
        ]:
            changes.append(f"{name} has {', '.join(changed)}")
    return changes
