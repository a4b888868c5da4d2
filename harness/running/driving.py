"""The phases in which clients work: with the faults, and once more when all is over."""

from __future__ import annotations

from harness.environments.protocol import CanReplay
from harness.generators import Generator, Nothing, TimeLimit, rate, seconds
from harness.history.events import FinalBegan
from harness.nemesis.schedule import planned
from harness.running.client_processes import clients_apart
from harness.running.context import RunContext
from harness.running.interpreter import Interpreter
from harness.running.record import begin_time
from harness.running.repeating import repeated
from harness.streams import stream
from harness.workloads.base import ScriptContext, Scripted

HEAL_NS = 10**9  # for the faults that last until the time limit
FINAL_S = 60.0  # for final reads, or as long as the run if that is longer


def _begin_time(run: RunContext) -> None:
    begin_time(run)
    if isinstance(run.env, CanReplay):
        run.env.note("clients begin: 0 s of the history")


async def play(run: RunContext) -> None:
    """Run a workload that is a script."""
    assert isinstance(run.workload, Scripted)
    run.begin("play")
    _begin_time(run)
    stage = ScriptContext(run.env, run.target, run.recorder, run.now, run.folder.path)
    await run.workload.play(stage)


async def drive(run: RunContext) -> None:
    """Let clients work while faults happen, until the time limit."""
    apart = run.spec.client_processes
    run.begin("drive", "" if apart is None else f"running clients in {apart} processes")
    _begin_time(run)
    await run.probes.watch_clocks()
    run.probes.watch_takeovers()
    limit = seconds(run.spec.time_limit_s)
    # Faults are healed in time also while clients still wait for an answer.
    faults = TimeLimit(planned(run.parts.plan.faults, limit), limit + HEAL_NS)
    run.undo.push_async_callback(run.primaries.stop_polling)
    run.primaries.start_polling()
    if apart is None:
        run.faults_left = await _interpret(run, TimeLimit(_operations(run), limit), faults=faults)
        return
    async with clients_apart(run):
        run.faults_left = await _interpret(run, Nothing(), faults=faults)


def _operations(run: RunContext) -> Generator:
    """Return what clients do: the operations of the plan, if it has any, or the workload's."""
    given = run.parts.plan.operations
    if given is not None:
        return repeated(given, run.workload)
    return rate(run.spec.rate, run.workload.generator())


async def read_again(run: RunContext) -> None:
    """Let new clients read everything, if the workload does so."""
    final = run.workload.final()
    if final is None:
        return
    run.begin("read-again", "reading all data again for the final check")
    run.note(FinalBegan())
    most = seconds(max(FINAL_S, run.spec.time_limit_s))
    await _interpret(run, TimeLimit(final, most), "final/")


async def _interpret(
    run: RunContext, generator: Generator, streams: str = "", faults: Generator | None = None
) -> Generator:
    """Run generators to their ends with new clients; return the generator of the faults that are
    left. `streams`: prefix of the names of random streams."""
    n, seed = run.spec.concurrency, run.spec.seed
    interpreter = Interpreter(
        generator,
        n,
        run.clients.of,
        run.nemesis,
        faults=faults,
        record=run.recorder,
        now=run.now,
        stream=lambda name: stream(seed, streams + name),
        first_index=run.recorder.index,
        first_process=run.next_process,
    )
    await interpreter.run()
    highest = max(p for p in interpreter.processes if isinstance(p, int))
    run.next_process = (highest // n + 1) * n
    return interpreter.faults_left
