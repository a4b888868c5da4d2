"""The last phases: the target's transaction log, and what processes say in theirs."""

from __future__ import annotations

from collections.abc import Mapping

from harness.db import HasAudit, HasBugs
from harness.errors import EnvironmentFailed
from harness.history.events import Alarm, BugHit, Crashed, Doubt, Ended, ProcessEnded
from harness.running.context import RunContext
from harness.running.crashes import exits_and_crashes
from harness.running.invariants import broken_in
from harness.workloads.values import Values


async def audit(run: RunContext) -> None:
    """Read the transaction log of a target that has one, and note how clocks went."""
    run.begin("audit")
    if isinstance(run.target, HasAudit):
        log, digests = await run.target.audit()
        values = Values(run.spec.seed, run.spec.value_size)
        run.recorder.note_log(values.in_history(log), digests, run.now())
    if run.clocks is not None:
        run.note(run.clocks.seen())


async def look_for_crashes(run: RunContext) -> None:
    """Record unexpected exits, crashes, alarms in the logs, and the end of the run."""
    logs = await _logs(run)  # which notices more ends of processes
    target, bug = run.target, run.spec.bug
    if bug is not None and isinstance(target, HasBugs):
        run.note(BugHit(bug=bug, hits=target.bug_hits(logs)))
    for event in await exits_and_crashes(run, logs):
        run.note(event)
    for broken in broken_in(target, logs):
        run.note(broken)
    for helper in await run.env.helpers_ended():
        run.note(ProcessEnded(process=helper, what="exited during the run"))
    for process, text in sorted(logs.items()):
        if text is None:
            run.note(Doubt(what=f"the log file of {process} was deleted or truncated"))
            continue
        for alarm in (*target.alarms, *target.damage):
            if alarm in text:
                damage = alarm in target.damage
                run.note(Alarm(process=process, what=f"logged {alarm!r}", damage=damage))
    run.note(Ended())


async def has_crashed(run: RunContext) -> bool:
    """Return whether a process has crashed so far, or found an invariant broken."""
    try:
        logs = await run.env.logs()
        events = await exits_and_crashes(run, logs)
    except EnvironmentFailed:
        return False
    return any(isinstance(each, Crashed) for each in events) or any(broken_in(run.target, logs))


async def _logs(run: RunContext) -> Mapping[str, str | None]:
    try:
        return await run.env.logs()
    except EnvironmentFailed as e:
        run.note(Doubt(what=f"cannot read the server logs: {e}"))
        return {}
