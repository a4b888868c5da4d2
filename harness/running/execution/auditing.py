"""The last phases of a run: compare the nodes, audit the log, find crashes, and reload files."""

from collections.abc import Mapping

from msgspec.structs import replace

from harness.environments.preload.disk_clock_faults import Preloading
from harness.environments.protocol import SimulatesBinaries
from harness.errors import EnvironmentFailed
from harness.history.event_types.observations import LOGS, BlindSpot
from harness.history.event_types.reloads import FileReloaded
from harness.history.events import Alarm, BugHit, Crashed, Ended, ProcessEnded
from harness.running.context import RunContext
from harness.running.execution.crashes import exits_and_crashes
from harness.running.execution.invariants import broken_invariants


async def probe_nodes(run: RunContext) -> None:
    """Compare the nodes' data, and record the role changes that were observed during the run."""
    run.begin("ask-nodes", "inspecting the nodes")
    await run.primaries.stop_polling()
    await run.probes.check_routes([node for _, _, node in run.primaries.changes])
    await run.probes.compare_replicas()
    await run.probes.record_takeovers()
    for event in run.primaries.events():
        run.note(event)
    await run.probes.record_doubts()


async def audit(run: RunContext) -> None:
    """Record the database's transaction log and clock error, if the target can report them."""
    run.begin("audit")
    await run.probes.audit()


async def look_for_crashes(run: RunContext) -> None:
    """Record unexpected exits, crashes, crash patterns in the logs, and the end of the run."""
    logs = await _read_logs(run)  # read the logs first, because doing so may reveal more exits
    features, bug = run.target.features, run.spec.bug
    if bug is not None and (hits := run.probes.bug_hits(logs)) is not None:
        run.note(BugHit(bug=bug, hits=hits))
    for event in (*run.probes.restores(logs), *await exits_and_crashes(run, logs)):
        run.note(event)
    if positions := run.log_counter.positions(run.env.exits, run.since_begin):
        run.note(positions)
    for broken in broken_invariants(features, logs):
        run.note(broken)
    _note_global_invariants(run)
    for helper in await run.env.helpers_ended():
        run.note(ProcessEnded(process=helper, what="exited during the run"))
    for process, text in sorted(logs.items()):
        if text is None:
            what = f"the log file of {process} was deleted or truncated"
            run.note(BlindSpot(observation=LOGS, what=what, where=process))
            continue
        if (node := run.parts.system.damaged.get(process)) and node.was_ever_damaged:
            continue  # such messages are expected, and have no time that would show otherwise
        for alarm in (*features.alarms, *features.damage):
            if alarm in text:
                damage = alarm in features.damage
                run.note(Alarm(process=process, what=f"logged {alarm!r}", damage=damage))
    if isinstance(run.env, Preloading):
        for interrupted in await run.env.interrupted_calls():
            run.note(interrupted)
    run.note_observations()
    run.note(Ended())


async def reload_files(run: RunContext) -> None:
    """Compare the data of each simulated real server with its files.

    This follows the end of the run, and its events have the time of that end. So no other check is
    affected by its duration, or by a server that exits because it cannot load its files.
    """
    if not isinstance(run.env, SimulatesBinaries):
        return
    ended_at = run.now()
    # Corrupt bytes may make a server do anything, such as exhaust the machine's memory.
    damaged = [node for node, each in run.parts.system.damaged.items() if each.is_damaged]
    reloads = await run.probes.reload_files([n for n in run.env.nodes if n not in damaged])
    for each in (*reloads, *(FileReloaded(node=node, skipped="damaged") for node in damaged)):
        run.recorder.note(each, ended_at)


def _note_global_invariants(run: RunContext) -> None:
    if (observed := run.probes.observed_invariants()) is None:
        return
    # A violation during the start-up precedes the history's clock.
    violations = [replace(v, time=max(0, run.since_begin(v.time))) for v in observed.violations]
    run.note(replace(observed, violations=violations))


async def has_crashed(run: RunContext) -> bool:
    """Return whether a process has crashed or reported a broken invariant so far."""
    try:
        logs = await run.env.logs()
        events = await exits_and_crashes(run, logs)
    except EnvironmentFailed:
        return False
    crashed = any(isinstance(each, Crashed) for each in events)
    return crashed or any(broken_invariants(run.target.features, logs))


async def _read_logs(run: RunContext) -> Mapping[str, str | None]:
    try:
        return await run.env.logs()
    except EnvironmentFailed as e:
        run.note(BlindSpot(observation=LOGS, what=f"cannot read the server logs: {e}"))
        return {}
