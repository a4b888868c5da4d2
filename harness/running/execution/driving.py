"""The phases in which clients run: the main phase with faults, and the final reads."""

import asyncio
from collections.abc import Callable
from functools import partial

from msgspec import Struct
from msgspec.structs import replace

from harness.checkers.deadlines import DEFAULT_RECOVERY_S, convergence_deadline
from harness.checkers.durability.commits import DurableCommits
from harness.environments.protocol import CanReplay, CanStart, runs_models
from harness.formats.run_history import read_run_history
from harness.generators import (
    PENDING,
    Context,
    Generator,
    Nothing,
    On,
    Once,
    Step,
    TimeLimit,
    phases,
    rate,
    seconds,
)
from harness.history.events import FinalBegan
from harness.history.operations import Op
from harness.history.recorded import Recorded
from harness.nemesis.schedule import schedule_faults
from harness.random_streams import stream
from harness.running.context import RunContext
from harness.running.execution import every_shard, read_first
from harness.running.execution.aiming import Aim
from harness.running.execution.client_processes import run_client_processes
from harness.running.execution.failover_overtime import FailoverOvertime
from harness.running.execution.interpreter import Interpreter
from harness.running.execution.overtime import Overtime, OvertimeClients
from harness.running.execution.planned_operations import replay_operations
from harness.running.execution.probing_nemesis import ProbingNemesis
from harness.running.execution.record import start_history_clock
from harness.running.execution.replica_reader import ReplicaReader
from harness.running.execution.request_schedule import RequestSchedule
from harness.running.execution.until_recovered import OpenOutages, UntilRecovered
from harness.running.healing import ConcurrentHealing, PlannedDuration, recovery_limit
from harness.workloads.base import ScriptContext, Scripted, retry_until_ok
from harness.workloads.promises import RelaxableWorkload

HEAL_GRACE_NS = 10**9  # extra time to heal the faults that last until the time limit
FINAL_READS_TIMEOUT_S = 60.0  # or the run's time limit, if that is longer
DEGRADED_READS_TIMEOUT_S = 5.0  # for a consensus group that may have lost its quorum permanently
FIRST_SUCCESS_TIMEOUT_S = 2.0  # for the final reads of a run in which no operation has succeeded
FIRST_REREAD_PAUSE_S = 0.5  # doubles, because every round reads the whole history
MAX_REREAD_PAUSE_S = 8.0


def _start_clock(run: RunContext) -> None:
    start_history_clock(run)
    if isinstance(run.env, CanReplay):
        run.env.note("clients begin: 0 s of the history")


async def run_script(run: RunContext) -> None:
    """Run a workload that follows its own script instead of generating operations."""
    assert isinstance(run.workload, Scripted)
    run.begin("play")
    _start_clock(run)
    stage = ScriptContext(run.env, run.target, run.recorder, run.now, run.folder.path)
    await run.workload.play(stage)


async def drive(run: RunContext) -> None:
    """Run the clients and the nemesis until the time limit, and the clients until recovery."""
    processes = run.spec.client_processes
    run.begin("drive", "" if processes is None else f"running clients in {processes} processes")
    _start_clock(run)
    await run.probes.watch_clocks()
    run.probes.watch_takeovers()
    limit = seconds(run.spec.time_limit_s)
    faults: Generator
    if run.spec.requested_failovers:
        faults = RequestSchedule(run, "drive")
        if run.faults and _request_may_miss_keys(run) and not _spreads_keys(run):
            run.tell(
                "this run may write little to the shard that fails over; to write to every shard, "
                f"press Ctrl-C and pass --workload {' or '.join(every_shard.WORKLOADS)}"
                + ("" if processes is None else ", without --client-processes")
            )
    else:
        # A separate time limit heals the faults even while clients still wait for replies.
        faults = TimeLimit(schedule_faults(run.parts.plan.faults, limit), limit + HEAL_GRACE_NS)
    run.undo.push_async_callback(run.primaries.stop_polling)
    run.primaries.start_polling()
    aim = Aim(run)
    async with run.probes.watch_replicas(run.workload), ReplicaReader(run).sampling():
        if (operations := run.parts.plan.operations) is not None:
            clients = TimeLimit(replay_operations(operations, run.workload), limit)
            run.faults_left = await _run_generators(run, clients, faults=faults)
        elif run.spec.overtime_s:
            await _drive_with_overtime(run, faults, aim)
        elif processes is None:
            planned = PlannedDuration(run.now() + limit)
            overtime = Overtime(run, faults, aim)
            await _drive_until_recovered(run, _client_generator(run, aim), overtime, planned, aim)
        else:
            extended = FailoverOvertime(run, faults)
            async with run_client_processes(run):
                await _run_generators(run, Nothing(), faults=extended)
                run.faults_left = extended.planned
            extended.record()
    if run.spec.requested_failovers:  # rates and shares of time must cover the failover
        run.folder.write_record(replace(run.folder.read_record(), extended_to_s=run.now() / 1e9))


async def _drive_until_recovered(
    run: RunContext, clients: Generator, faults: Overtime, planned: PlannedDuration, aim: Aim
) -> None:
    healing = ConcurrentHealing(run, planned)
    outages = OpenOutages(run.workload, lambda: run.primaries.topology)
    clients = UntilRecovered(clients, outages, planned, healing.state, healing.start)
    extended = FailoverOvertime(run, faults)

    def after_faults(_: Generator) -> None:
        healing.end_plan(extended.planned)

    try:
        async with healing.running():
            aimed = aim.aiming(extended)
            await _run_generators(run, clients, faults=aimed, after_faults=after_faults)
    finally:
        aim.record()
    extended.record()


async def _drive_with_overtime(run: RunContext, faults: Generator, aim: Aim) -> None:
    """Run until the run has tested enough, and record the extension for `harness shrink`."""
    overtime = Overtime(run, faults, aim)
    clients = OvertimeClients(_client_generator(run, aim), overtime)
    planned = PlannedDuration(seconds(run.spec.time_limit_s), overtime.needs_clients_at)
    await _drive_until_recovered(run, clients, overtime, planned, aim)
    end_s = max([clients.last_invocation_s, *(fault.until_s for fault in overtime.added)])
    if end_s >= run.spec.time_limit_s:
        record = run.folder.read_record()
        run.folder.write_record(
            replace(record, extended_to_s=round(end_s + 1e-6, 6), overtime_faults=overtime.added)
        )


def _client_generator(run: RunContext, aim: Aim) -> Generator:
    generator = run.workload.generator()
    # A model's seed must keep its history.
    elects = run.parts.system.is_consensus_group and not runs_models(run.env)
    if elects and run.faults and run.spec.workload in read_first.WORKLOADS:
        generator = read_first.ReadFirst(generator)
    if _spreads_keys(run):
        generator = every_shard.EveryShard(generator, run.target.topology(), run.workload.keys_of)
    return rate(run.spec.rate, aim.observing(generator))


def _request_may_miss_keys(run: RunContext) -> bool:
    return bool(run.spec.requested_failovers) and len(run.target.topology().shards) > 1


def _spreads_keys(run: RunContext) -> bool:
    can_spread = run.spec.workload in every_shard.WORKLOADS and run.spec.client_processes is None
    return can_spread and _request_may_miss_keys(run)


class _FirstSuccessDeadline(Struct, frozen=True):
    """Ends a generator if no operation succeeds within `timeout_s` of the first.

    If the client is broken or the database is dead, retries only delay the result.
    The final reads are still attempted, because they may reveal the effect of an unsuccessful
    write.
    """

    inner: Generator
    timeout_s: float
    deadline: int | None = None  # in ns; set by the first invocation

    def next(self, ctx: Context, /) -> Step:
        if self.deadline is not None and ctx.time >= self.deadline:
            # An operation in flight may still succeed.
            return None if ctx.free == ctx.workers else (PENDING, self)
        step = self.inner.next(ctx)
        return None if step is None else (step[0], replace(self, inner=step[1]))

    def update(self, ctx: Context, op: Op, /) -> Generator:
        inner = self.inner.update(ctx, op)
        deadline = self.deadline or ctx.time + seconds(self.timeout_s)
        return inner if op.type == "ok" else replace(self, inner=inner, deadline=deadline)


async def _is_given_up(run: RunContext) -> bool:
    """Return whether a failed recovery has had all its time, or has left no node running.

    After a shorter wait, the remaining nodes may still elect a leader and reveal a lost write.
    """
    if not run.recovery_failed or run.recovery_deadline is None or run.env.simulated:
        return False
    healed_at = run.recovery_deadline - recovery_limit(run).ns
    if run.now() >= max(run.recovery_deadline, healed_at + seconds(DEFAULT_RECOVERY_S)):
        return True
    nodes = run.target.current_members if isinstance(run.env, CanStart) else ()
    return {await run.env.state(node) for node in nodes} == {"dead"}


async def run_final_reads(run: RunContext) -> None:
    """Run the workload's final reads, if it has any, with new clients."""
    final = run.workload.final()
    if final is None:
        return
    run.begin("read-again", "reading all data again for the final check")
    run.note(FinalBegan())
    run.clients.begin_final_reads()
    # A workload may wait for its nodes to converge before it reads the rest.
    waiting_s = run.spec.max_recovery_s or 0
    length_s = run.now() / 1e9 if run.spec.requested_failovers else run.spec.time_limit_s
    limit = seconds(max(FINAL_READS_TIMEOUT_S, length_s) + waiting_s)
    if run.faults and run.parts.system.is_consensus_group:
        excluded = [node for node, each in run.parts.system.damaged.items() if each.is_excluded]
        states = [await run.env.state(node) for node in run.env.nodes if node not in excluded]
        if "dead" in states:  # the node could not be restarted, so the run cannot be valid
            limit = seconds(DEGRADED_READS_TIMEOUT_S)
    # A model's seed must keep its history.
    if not run.recorder.any_succeeded and not runs_models(run.env):
        final = _FirstSuccessDeadline(final, FIRST_SUCCESS_TIMEOUT_S)
    elif await _is_given_up(run):
        # Some nodes may still serve reads, so a client needs the time to try each of them.
        each_node_s = (len(run.env.nodes) + 1) * run.target.options.timeout_s
        final = _FirstSuccessDeadline(final, max(DEGRADED_READS_TIMEOUT_S, each_node_s))
    await _run_generators(run, TimeLimit(final, limit), "final/")
    claims = run.workload.claims() if run.workload.weaker_models else {}
    if isinstance(durable := claims.get("durable"), DurableCommits):
        await _repeat_stale_reads(run, partial(_stale_reads, durable), limit)
    if isinstance(run.workload, RelaxableWorkload) and run.workload.weaker_promise:
        await _repeat_stale_reads(run, run.workload.repeat_final, limit)


def _stale_reads(durable: DurableCommits, recorded: Recorded) -> Generator | None:
    stale = durable.stale_reads(recorded)
    reads = [retry_until_ok(partial(Once, p.invoke.f, p.invoke.value)) for p in stale]
    return On(1, phases(*reads)) if reads else None


async def _repeat_stale_reads(
    run: RunContext, stale_reads: Callable[[Recorded], Generator | None], limit: int
) -> None:
    """Repeat the final reads that lack acknowledged writes, to distinguish lag from data loss.

    The last round begins after --max-recovery. By default, the rounds continue beyond the
    convergence deadline, for as long as any other recovery may take. `limit` bounds each round, in
    ns.
    """
    pause_s, is_last = FIRST_REREAD_PAUSE_S, False
    fenced = "fenced" in run.target.features.promises
    while not is_last:
        run.recorder.flush()
        recorded, _ = read_run_history(run.folder.history, fenced=fenced)
        if (reads := stale_reads(recorded)) is None:
            return
        deadline = convergence_deadline(recorded, run.spec.max_recovery_s or DEFAULT_RECOVERY_S)
        left_s = max(0.001, (deadline - run.now()) / 1e9)
        if pause_s == FIRST_REREAD_PAUSE_S:
            run.tell(f"acknowledged writes are missing; waiting up to {left_s:.0f} s for them")
        await asyncio.sleep(min(pause_s, left_s))
        pause_s, is_last = min(2 * pause_s, MAX_REREAD_PAUSE_S), run.now() >= deadline
        await _run_generators(run, TimeLimit(reads, limit), "final/")


async def _run_generators(
    run: RunContext,
    generator: Generator,
    streams: str = "",
    faults: Generator | None = None,
    after_faults: Callable[[Generator], None] = lambda faults_left: None,
) -> Generator:
    """Run the generators to completion with new clients, and return the remaining faults.

    Args:
        streams: The prefix for the names of the seeded random number generators.
    """
    n, seed, recorder = run.spec.concurrency, run.spec.seed, run.recorder

    def record(op: Op) -> None:
        op.index = recorder.index  # the healing may record events meanwhile
        recorder(op)

    interpreter = Interpreter(
        generator,
        n,
        run.clients.of,
        ProbingNemesis(run.nemesis, run.probes),
        faults=faults,
        record=record,
        now=run.now,
        stream=lambda name: stream(seed, streams + name),
        first_process=run.next_process,
        after_faults=after_faults,
    )
    await interpreter.run()
    highest = max(p for p in interpreter.processes if isinstance(p, int))
    run.next_process = (highest // n + 1) * n
    return interpreter.faults_left
