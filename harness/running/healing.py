"""The phase after the time limit: heals all faults and waits for the database to recover."""

import asyncio
import contextlib
from collections import Counter
from collections.abc import AsyncIterator, Callable, Sequence

import msgspec

from harness.checkers.deadlines import OBSERVATION_MARGIN_S, Deadline
from harness.environments.pods import ManagesPods
from harness.environments.protocol import CanCutClients, CanPartition, CanStart
from harness.errors import EnvironmentFailed, StepIncomplete
from harness.generators import Generator, TimeLimit, seconds
from harness.history.event_types.observations import RECOVERY, BlindSpot
from harness.history.events import FaultBegan, Healed, Settled
from harness.history.events import encode_invocation as invocation_of
from harness.history.record import PlannedFault
from harness.history.server_logs.crash_reports import reports_resource_shortage
from harness.nemesis.schedule import FaultSchedule
from harness.running.building.request_plan import traffic_after_s
from harness.running.context import RunContext
from harness.running.execution.redundancy_watch import CountsReplicas, RedundancyWatch
from harness.wording.sentences import format_count

HEAL_ATTEMPTS = 3
POLL_S = 0.02
FIRST_RETRY_PAUSE_S = 0.25  # doubles, so that a long limit causes few restarts
NOT_EXECUTABLE = (126, 127)  # the exit codes of a shell that cannot run the program


class PlannedDuration(msgspec.Struct, frozen=True):
    """The times before `limit`, in ns, and the later times that `is_overtime` accepts."""

    limit: int
    is_overtime: Callable[[int], bool] = lambda time: False

    def __contains__(self, time: int) -> bool:
        return time < self.limit or self.is_overtime(time)


class HealingState(msgspec.Struct, frozen=True, kw_only=True):
    """The progress of the healing, from which clients decide when to stop.

    Attributes:
        has_faults: A fault is active or still to come.
        is_recovering: The run has faults, and the database is not yet known to have recovered.
        deadline: When to stop waiting for service, in ns; None until the wait has begun.
    """

    has_faults: bool
    is_recovering: bool
    deadline: int | None


class ConcurrentHealing:
    """Heals while the clients continue, if a fault or an outage outlasts the planned duration.

    Otherwise it does nothing, and the phase `heal` follows when the clients have stopped.
    """

    def __init__(self, run: RunContext, planned: PlannedDuration) -> None:
        self._run, self._planned = run, planned
        self._is_plan_done = self._has_begun = self._is_futile = False
        self._task: asyncio.Task[None] | None = None
        # The new primary of a requested failover may appear long after the planned end.
        self._needs_traffic = bool(run.spec.requested_failovers)

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Enclose the clients. A healing that has begun is completed, unless the block raises."""
        try:
            yield
            if self._task is not None and self._has_begun:
                await self._task
        finally:
            if self._task is not None:
                self._task.cancel()
                await asyncio.gather(self._task, return_exceptions=True)

    def end_plan(self, faults_left: Generator) -> None:
        """Take over from the nemesis, whose generator is exhausted."""
        run = self._run
        self._is_plan_done, run.faults_left = True, faults_left
        if self._needs_traffic or run.nemesis.faults_to_heal() or run.now() not in self._planned:
            self.start()

    def start(self) -> None:
        """Heal at the planned end. This has no effect until the nemesis has finished."""
        if self._is_plan_done and self._task is None:
            self._task = asyncio.create_task(self._heal())

    def state(self) -> HealingState:
        run = self._run
        deadline = 0 if self._is_futile else run.recovery_deadline
        if deadline:  # clients must outlast --max-unavailable to show that an outage exceeds it
            deadline += max(0, seconds(_required_wait_s(run)) - recovery_limit(run).ns)
        has_faults = not self._is_plan_done or bool(run.nemesis.faults_to_heal())
        return HealingState(
            has_faults=self._needs_traffic or (has_faults and deadline is None),
            is_recovering=bool(run.faults) and not run.is_healed,
            deadline=deadline,
        )

    async def _heal(self) -> None:
        run = self._run
        while run.now() in self._planned:  # noqa: ASYNC110 - overtime has no fixed end
            await asyncio.sleep(POLL_S)
        self._has_begun = is_futile = True
        try:
            await heal_once(run)
            # From here on, nothing restarts a server that has exited.
            nodes = run.target.current_members if isinstance(run.env, CanStart) else ()
            is_futile = run.recovery_failed or {await run.env.state(n) for n in nodes} == {"dead"}
            if self._needs_traffic and not is_futile:
                run.begin("heal", "observing the clients after the recovery")
                await asyncio.sleep(traffic_after_s(run.spec))
        finally:
            self._is_futile, self._needs_traffic = is_futile, False


def recovery_limit(run: RunContext) -> Deadline:
    return Deadline.for_recovery(run.spec.max_recovery_s, run.target.features.relinks_ms)


def _required_wait_s(run: RunContext) -> float:
    """Return how long after healing a failure must last to miss the user's limits; 0 without."""
    outage_s = run.spec.max_unavailable_s
    return max(run.spec.max_recovery_s or 0, outage_s + OBSERVATION_MARGIN_S if outage_s else 0)


def watches_redundancy(run: RunContext) -> bool:
    """Return whether a provider will replace one of the replicas, and the target can count them."""
    is_requested = any(fault.traits.requested for fault in run.faults)
    is_attached = not isinstance(run.env, CanStart)
    return is_requested and is_attached and isinstance(run.target, CountsReplicas)


async def watch_redundancy(run: RunContext) -> None:
    """Count the replicas from now on, if a provider will replace one of them."""
    if watches_redundancy(run):
        assert isinstance(run.target, CountsReplicas)
        run.redundancy = RedundancyWatch(run.target, run.env.now)
        run.undo.push_async_callback(run.redundancy.stop)
        await run.redundancy.start()


async def _await_redundancy(run: RunContext, watch: RedundancyWatch) -> None:
    """Record the redundancy, and keep the final checks away from nodes that are being replaced."""
    # A failed recovery already fails the run, unless a gate has replaced that check.
    limit_s = None if run.recovery_failed and not run.spec.gate else run.spec.max_degraded_s
    limit = f" (--max-degraded {limit_s:g}s)" if limit_s else ""
    run.begin("heal", f"waiting for redundancy to be restored{limit}")
    seen = await watch.finish(limit_s, origin=-run.since_begin(0))
    run.note(seen)
    run.probes.absent = seen.absent

    def can_read(node: str, keys: Sequence[str]) -> bool:
        # A worker would send the read of another shard's node to any node of this shard.
        shard = run.target.topology().of_keys(keys)
        return node not in seen.absent and (shard is None or node in shard.nodes)

    if seen.absent:
        run.workload.restrict_final_reads(can_read)


async def heal(run: RunContext) -> None:
    """Heal all faults, and wait until writes succeed and replicas catch up."""
    await heal_once(run)
    if run.redundancy is not None:
        await _await_redundancy(run, run.redundancy)
    if run.recovery_failed:
        # Convergence is not checked then, so waiting for every node's reply would be futile. The
        # primaries are still polled, because the database may fail over during the final reads.
        run.workload.restrict_final_reads(lambda node, keys: False)
    else:
        await run.primaries.stop_polling()


async def heal_once(run: RunContext) -> None:
    """Heal all faults and record the recovery, unless the run has already done so.

    Unlike `heal`, this keeps polling the primaries, for clients that continue to run.
    """
    if run.is_healed:
        return
    replicas = "" if run.redundancy else " and replicas to catch up"
    run.begin("heal", f"healing: waiting for writes to succeed{replicas}")
    await _end_faults(run)
    for number, fault in _unstarted_faults(run.faults_left):
        run.note(
            FaultBegan(
                fault=fault.fault,
                number=number,
                arguments=fault.arguments,
                skipped="the time limit was reached before it began",
            )
        )
    run.note(Healed())
    run.recovery_deadline = run.now() + recovery_limit(run).ns
    if run.faults or run.spec.max_recovery_s is not None:
        settled, error = await _recover_within_limits(run)
        run.note(settled, error)
        run.recovery_failed = error is not None
    run.is_healed = True


async def _end_faults(run: RunContext) -> None:
    """Heal the active faults, retrying those that could not be healed."""
    for _ in range(HEAL_ATTEMPTS):
        for ended in run.nemesis.faults_to_heal():
            await run.perform(*invocation_of(ended))


async def _stopped_damaged_nodes(run: RunContext) -> list[str]:
    return [node for node, each in run.parts.system.damaged.items() if await each.has_stopped()]


async def exclude_stopped_nodes(run: RunContext) -> None:
    """Continue without the damaged nodes that have stopped since the recovery.

    A final read may be the first to reach the corrupt bytes.
    """
    for node in await _stopped_damaged_nodes(run):
        if not run.parts.system.damaged[node].exclude():
            what = f"the damaged node {node} stopped, and the database cannot be checked without it"
            run.parts.system.down.add(node)
            run.note(BlindSpot(observation=RECOVERY, what=what, where=node))


async def _recover_within_limits(run: RunContext) -> tuple[Settled, str | None]:
    """Recover the database, and keep trying for as long as the user's limits allow.

    An attempt ends as soon as a server exits. That proves no missed limit, because a later start
    may succeed.
    """
    timeout_s = recovery_limit(run).seconds
    settled, error = await _recover(run, timeout_s)
    if error is not None and await _stopped_damaged_nodes(run):  # they stopped meanwhile
        settled, error = await _recover(run, timeout_s)
    began_at = run.env.now() - settled.waited_ms * 10**6
    stalled_before_ns = run.stalls.total_ns - settled.stalled_ms * 10**6
    until, pause_s = began_at + seconds(_required_wait_s(run)), FIRST_RETRY_PAUSE_S
    while error is not None and not settled.unfinished and run.env.now() < until:
        if settled.waited_ms < timeout_s * 1000 and not await _has_failed_process(run, error):
            break
        await asyncio.sleep(max(0, min(pause_s, (until - run.env.now()) / 1e9)))
        if (left_s := (until - run.env.now()) / 1e9) > 0:
            settled, error = await _recover(run, left_s)
        pause_s, ms = 2 * pause_s, round((run.env.now() - began_at) / 1e6)
        settled = msgspec.structs.replace(
            settled,
            ms=None if error else ms,
            waited_ms=ms,
            stalled_ms=round((run.stalls.total_ns - stalled_before_ns) / 1e6),
        )
    return settled, error


async def _has_failed_process(run: RunContext, error: str) -> bool:
    """Return whether a process is down because it exited, and the machine does not explain that."""
    last_exits = {each.process: each for each in run.env.exits}.values()
    failed = [e.process for e in last_exits if not e.expected and e.code not in NOT_EXECUTABLE]
    with contextlib.suppress(EnvironmentFailed):
        is_down = "dead" in [await run.env.state(process) for process in failed]
        return is_down and not reports_resource_shortage(error)
    return False


async def _recover(run: RunContext, timeout_s: float) -> tuple[Settled, str | None]:
    """Heal the network, restart dead processes, and wait for the database to recover."""
    began_at, departing = run.env.now(), run.parts.system.departing
    damaged = {node: each for node, each in run.parts.system.damaged.items() if each.is_damaged}
    try:
        if run.faults and isinstance(run.env, CanPartition | CanCutClients):
            await run.parts.system.network.heal()
        restarts = run.faults and not isinstance(run.env, ManagesPods)  # pods restart by themselves
        for process in run.env.processes if restarts else ():
            if process not in {*departing, *damaged} and await run.env.state(process) == "dead":
                await run.target.restart(process)
        for node in await _stopped_damaged_nodes(run):
            run.tell(f"the damaged node {node} has stopped; repair: {await damaged[node].repair()}")
        if damaged:
            began_at = run.env.now()  # a repair is not part of the database's recovery
    except EnvironmentFailed as e:
        return Settled(), str(e)
    if departing:  # the members are unknown, so waiting for them would prove nothing
        why = f"{min(departing)} did not rejoin the cluster: {run.nemesis.last_error}"
        return Settled(unfinished=True), why
    if isinstance(run.env, ManagesPods):  # a target would not wait for a process that is down
        await run.env.await_processes(timeout_s)
    await run.nemesis.follow_restarts()
    settled, error = await await_recovery(run, began_at, timeout_s, run.tried)
    if error is not None and (left := _left_unhealed(run)):
        settled = msgspec.structs.replace(settled, unfinished=True)
        error = f"{left}, and {error}"
    return settled, error


def _left_unhealed(run: RunContext) -> str:
    """Describe what the harness did not undo, which excuses a failed recovery; "" if nothing."""
    active = [ended.fault for ended in run.nemesis.faults_to_heal()]
    if faults := [*active, *run.nemesis.faults_left_behind()]:
        return f"{', '.join(faults)} could not be healed"
    # A container outside the selection may have taken the address of one that was down.
    moved = [
        name for name, at in run.first_addresses.items() if run.env.control_address(name) != at
    ]
    return f"a restart changed the address of {', '.join(moved)}" if moved else ""


async def await_recovery(
    run: RunContext, since: int, timeout_s: float, sent: Counter[str] | None = None
) -> tuple[Settled, str | None]:
    """Wait until the database has settled and, if the target can test that, accepts writes.

    Returns how long the recovery took, and an error message if the database did not recover.

    Args:
        since: When healing began, as returned by `env.now`.
        sent: Counts the test writes by node; see `Probes.await_writes`.
    """
    stalled_before_ns = run.stalls.total_ns
    error, unfinished = None, False
    try:
        await _settle(run, timeout_s)
        await run.nemesis.follow_restarts()  # a restart need not wait until the server listens
        deadline = since + int(timeout_s * 1e9)
        await run.probes.await_writes(deadline, Counter() if sent is None else sent)
    except EnvironmentFailed as e:
        error, unfinished = str(e), isinstance(e, StepIncomplete)
    ms = round((run.env.now() - since) / 1e6)
    settled = Settled(
        ms=None if error else ms,
        waited_ms=ms,
        stalled_ms=round((run.stalls.total_ns - stalled_before_ns) / 1e6),
        usual_ms=run.target.features.relinks_ms,
        unfinished=unfinished,
    )
    return settled, error


async def _settle(run: RunContext, timeout_s: float) -> None:
    """Wait for the replicas, except for those that a requested failover may have removed."""
    if run.redundancy is None:
        await run.target.settle(timeout_s)
        return
    requests = sum(fault.traits.requested for fault in run.faults)
    if requests < len(run.faults) and not await run.redundancy.wait(timeout_s, requests):
        missing = format_count(run.redundancy.missing, "replica")
        raise EnvironmentFailed(f"{missing} are missing, more than the requested failover explains")


def _unstarted_faults(faults: Generator) -> list[tuple[int, PlannedFault]]:
    if isinstance(faults, TimeLimit):
        faults = faults.inner
    return faults.unstarted_faults() if isinstance(faults, FaultSchedule) else []
