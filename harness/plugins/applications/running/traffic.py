"""Records the history while the user's programs use the database.

Their traffic is stored as frames and converted to operations only after the programs have ended, so
that the conversion takes no CPU time from them. The harness's own events are buffered until then,
and everything is written in time order, even if the run is interrupted.
"""

import asyncio
import contextlib
import gc
import time
from collections.abc import AsyncIterator, Iterable, Iterator
from functools import partial
from itertools import chain
from typing import Any, Final

from msgspec import structs

from harness.environments.protocol import CanStart, ServesApplications
from harness.environments.real import RealTimeEnvironment
from harness.environments.shielded import shielded
from harness.errors import EnvironmentFailed
from harness.history import events
from harness.history.event_types.observations import LOGIN, OPERATIONS, BlindSpot
from harness.history.operations import Op
from harness.inputs.known_secrets import conceal_words, redactors
from harness.plugins.applications.checking.loss_policy import matching_patterns
from harness.plugins.applications.checking.streaming import StreamingVerifier
from harness.plugins.applications.faults.proxy_commands import send_command_table
from harness.plugins.applications.models.recorded import model_of_commands
from harness.plugins.applications.recording import frames
from harness.plugins.applications.recording.frames import TRAFFIC
from harness.plugins.applications.recording.operations import (
    FinalRead,
    Recording,
    no_final_read,
    operations,
)
from harness.plugins.applications.recording.positions import EpochLog
from harness.plugins.applications.running.ancestry import AncestrySampler
from harness.plugins.applications.running.endpoint import POLL_S, poll_primaries
from harness.plugins.applications.running.existing_servers import (
    ForeignActivityTracker,
    track_foreign_activity,
)
from harness.plugins.applications.running.final_read import read_final_state
from harness.plugins.applications.running.large_requests import spare_large_requests
from harness.plugins.applications.running.monitor_observer import MonitorObserver, observe_nodes
from harness.plugins.applications.running.started_servers import BypassDetector
from harness.redis.client import RedisConnection, replies
from harness.redis.history.recorded_commands import command_of, group_of
from harness.running.context import RunContext
from harness.running.execution.record import start_history_clock
from harness.running.healing import heal
from harness.violations.checks import definition_of

# The number of TIME commands for measuring the clock offset. The fastest reply has the smallest
# error, and is used.
CLOCK_SAMPLES: Final = 5
# The wait between healing the faults and reading back the keys. After this time, a read at a new
# primary is no longer excused as a possibly stale replica read; see `recording.roles`.
SETTLE_S: Final = 1.2
PRIMARY_TIMEOUT_S: Final = 3.0
# Recordings with at least this many commands are verified in one pass while they are read. Smaller
# recordings keep every operation in the history.
MIN_STREAMED_COMMANDS: Final = 20_000
# A shorter limit on downtime or recovery needs every operation; see `sampling.RESOLUTION_NS`.
MIN_SAMPLED_LIMIT_S: Final = 1.0
# The number of allocations between garbage collections while a recording is read.
GC_THRESHOLD: Final = 100_000
READING: Final = "reading the application's recorded commands"


@contextlib.asynccontextmanager
async def recorded(run: RunContext, env: ServesApplications) -> AsyncIterator[None]:
    """Record the programs that use the database during the block, then heal the faults.

    History time starts on entry. The recorded commands are written to the history on exit, even
    after an error or cancellation.
    """
    run.owns_keys = False
    ancestry = AncestrySampler(run)
    run.undo.push_async_callback(ancestry.stop)
    await _await_primaries(run)
    probe = await ancestry.start()
    command_table = await send_command_table(
        run.target, env.nodes, probe=probe, expects_wait=run.concern is not None
    )
    start_history_clock(run)
    await run.probes.watch_clocks()
    ahead_ms = await _clock_ahead_ms(run)
    if ahead_ms is None:  # assume that the servers share this machine's wall clock
        ahead_ms = (time.time_ns() - time.monotonic_ns()) / 1e6
    server = run.workload.options.target.answers_as or run.target.describe().version
    model = model_of_commands(server)
    model.command_table = command_table
    foreign_activity = await track_foreign_activity(run, env)
    # Other clients' writes are measured while the application cannot be running. The harness does
    # not stop the programs that the user starts, so for those only the time before them qualifies.
    stops_program = run.spec.application is not None or run.spec.driver is not None
    if foreign_activity is not None and not stops_program:
        await foreign_activity.measure_background(SETTLE_S)
    observer = run.undo.enter_context(observe_nodes(run))
    if observer.shows_values and isinstance(env, RealTimeEnvironment):
        await run.undo.enter_async_context(spare_large_requests(env.proxy, observer))
    bypass = None if foreign_activity else BypassDetector(run, observer, command_table)
    if bypass is not None:
        await bypass.start()
    run.undo.push_async_callback(run.primaries.stop_polling)
    run.primaries.start_polling()
    run.recorder.hold()
    polling = asyncio.create_task(poll_primaries(run, env))
    final_read: FinalRead = no_final_read

    async def finish() -> None:
        await ancestry.stop()
        # Correct replies do not show that a key of --must-keep was never evicted.
        unsampled = run.spec.must_keep if ancestry.evictions.has_evicted() else ()
        await write(
            run,
            env,
            final_read,
            ahead_ms,
            model,
            foreign_activity,
            observer,
            ancestry.log,
            bypass,
            unsampled,
        )
        await ancestry.note_evictions(after_final_read=final_read is not no_final_read)

    try:
        yield
        await heal(run)
        if foreign_activity is not None and stops_program:
            await foreign_activity.measure_background(SETTLE_S)
        else:
            await asyncio.sleep(SETTLE_S)
        await _await_primaries(run)
        await ancestry.sample_final_primaries()
        final_read = partial(read_final_state, run)
    finally:
        polling.cancel()
        try:
            await shielded(finish())  # without its evictions, a history shows false losses
        finally:
            # The raw recording contains the application's values, so it is retained only on
            # request.
            if run.spec.keep_values:
                frames.mask_secrets(run.folder.path / TRAFFIC)
            else:
                (run.folder.path / TRAFFIC).unlink(missing_ok=True)


async def _await_primaries(run: RunContext) -> None:
    """Wait briefly until every shard of existing servers has a primary.

    One slow poll leaves a shard without a known primary, and no poll runs during the final read.
    """
    if isinstance(run.env, CanStart) or run.target.leaderless or run.recovery_failed:
        return
    for _ in range(round(PRIMARY_TIMEOUT_S / POLL_S)):
        if all(shard.primary for shard in run.target.topology().shards):
            return
        await asyncio.sleep(POLL_S)


async def _clock_ahead_ms(run: RunContext) -> float | None:
    """Return how far the servers' clock is ahead of the local monotonic clock; None if
    unavailable."""
    ahead: float | None = None

    async def sample_clock(connection: RedisConnection) -> None:
        nonlocal ahead
        samples = []
        for _ in range(CLOCK_SAMPLES):
            sent_ns = time.monotonic_ns()
            reply = await connection.call("TIME")
            round_trip_ns = time.monotonic_ns() - sent_ns
            seconds, micros = map(int, replies.array("TIME", reply, length=2))
            samples.append(
                (round_trip_ns, seconds * 1e3 + micros / 1e3 - (sent_ns + round_trip_ns / 2) / 1e6)
            )
        _, ahead = min(samples)

    with contextlib.suppress(EnvironmentFailed):
        await run.probes.ask_primary(run.target.topology().shards[0], sample_clock)
    return ahead


async def write(
    run: RunContext,
    env: ServesApplications,
    last: FinalRead,
    ahead_ms: float,
    model: Any,
    found: ForeignActivityTracker | None = None,
    observer: MonitorObserver | None = None,
    epochs: EpochLog | None = None,
    bypass: BypassDetector | None = None,
    unsampled: Iterable[str] = (),
) -> None:
    """Write the recorded commands and the buffered events to the history.

    Args:
        last: Produces the frames of the final read; see `recording.operations.operations`.
        ahead_ms: How far the servers' clock was ahead of the recorder's clock at the start.
        found: Tracks existing keys and other clients; only for servers that the run did not start.
        observer: The source of the nodes' MONITOR output, if any.
        epochs: The epochs of the primaries that the harness observed.
        bypass: Detects unrecorded writes; only for servers that the run started.
        unsampled: Patterns of the keys whose operations must all be in the history.
    """
    run.begin("read-traffic", READING)
    lost: str | None = None
    commands = 0
    try:
        # Existing servers are never sampled. They may hold data, and a name may move between them,
        # whereas the sample follows each node by its name.
        if observer is not None and found is None and _may_sample(run):
            commands = (await env.heard()).commands
        await env.end_recording()
    except EnvironmentFailed as e:
        lost = f"some of the application's traffic was not recorded: {e}"
        last = no_final_read  # a final read would find values from unrecorded writes
    if observer is not None:
        await asyncio.to_thread(observer.stop)
    ahead_now_ms = await _clock_ahead_ms(run)
    if last is not no_final_read:
        await _await_primaries(run)
        run.primaries.update()  # or the final read could count as a replica read
    moved_ms = 0 if ahead_now_ms is None else round(ahead_now_ms - ahead_ms)
    offset = run.now() - time.monotonic_ns()
    is_large = commands >= MIN_STREAMED_COMMANDS
    check = StreamingVerifier(model, ahead_ms, unsampled) if is_large else None
    # If every node serves every command, no read is excused as a possibly stale replica read.
    any_node = run.target.leaderless or run.target.features.any_node
    primaries = () if any_node else run.primaries.changes
    with _abortable(run), _reduce_gc_frequency():
        recording = operations(
            run.folder.path / TRAFFIC,
            since=lambda at: at + offset,
            ahead_ms=ahead_ms,
            primaries=primaries,
            said=run.primaries.roles,
            whole=run.spec.keep_values,
            last=last,
            monitor=lambda: observer.monitor() if observer else None,
            commands=commands,
            check=check,
            concern=run.concern if run.workload.options.exposes else None,
            shards={node: s.name for s in run.target.topology().shards for node in s.nodes},
            epochs=epochs,
            last_polls=bypass.last_polls() if bypass else (),
            server=model,
        )
    del check  # frees the model's keyspace
    for _, key in recording.verified_keys:
        run.keys.setdefault(key.decode("latin-1"))
    before, empty = (None, True) if found is None else (found.before(recording), found.began_empty)
    patterns = matching_patterns(run.spec, model, [key for _, key in recording.verified_keys])
    seen = structs.replace(recording.seen, empty=empty, before=before, verified_patterns=patterns)
    activity = structs.replace(recording.activity, whole=recording.activity.whole and not lost)
    _write_history(run, recording._replace(seen=seen, activity=activity), moved_ms)
    whole = not (lost or seen.lost or recording.cut)
    if found is not None:
        run.note(await found.others(recording, whole=whole))
    elif bypass is not None and whole:
        await bypass.note_writes(recording)
    _note_blind_spots(run, recording, lost)


def _write_history(run: RunContext, recording: Recording, moved_ms: int) -> None:
    # The summaries may exceed the size limit of the harness's own history lines.
    now = run.now()
    summaries = recording.seen, recording.activity, recording.continuity
    with _abortable(run):
        summary_ops = [op for each in summaries for op in events.operations(each, None, 0, now)]
        widened = widen_by_clock_jump(recording.operations, moved_ms)
        run.recorder.release(chain(_concealed(_register_keys(run, widened)), summary_ops))


def _concealed(ops: Iterable[Op]) -> Iterable[Op]:
    """Replace the secrets that are ordinary words, which the history's writer has to leave."""
    if not redactors().words.longest:
        return ops
    return (
        structs.replace(op, value=conceal_words(op.value), error=conceal_words(op.error))
        for op in ops
    )


def _note_blind_spots(run: RunContext, recording: Recording, lost: str | None) -> None:
    for what in (*([lost] if lost else []), *_unchecked_reasons(recording)):
        run.note(BlindSpot(observation=OPERATIONS, what=what))
    for spot in recording.blind_spots:
        # A started server's login never expires.
        if spot.where != LOGIN or run.credentials.refusals:
            run.note(spot)


@contextlib.contextmanager
def _abortable(run: RunContext) -> Iterator[None]:
    """Let Ctrl-C abort a synchronous block and discard the recording; see `cli.interrupts`."""
    try:
        with run.recorder.undone_if_interrupted():
            run.begin("parse-traffic", READING)
            yield
            run.begin("write-traffic", READING)
    except KeyboardInterrupt:
        # It would stop the event loop, with the tasks that the cleanup needs.
        raise asyncio.CancelledError from None


@contextlib.contextmanager
def _reduce_gc_frequency() -> Iterator[None]:
    """Collect garbage less often during the block.

    Reading a recording creates many long-lived objects, which each collection would traverse in
    vain. The only reference cycles are those of the model's exceptions.
    """
    thresholds = gc.get_threshold()
    gc.set_threshold(GC_THRESHOLD)
    try:
        yield
    finally:
        gc.set_threshold(*thresholds)


def _may_sample(run: RunContext) -> bool:
    """Return whether the history may omit most operations that were verified while reading."""
    spec = run.spec
    if spec.keep_values or spec.require_ok or spec.max_p99_s is not None:
        return False
    # Strict linearizability also counts the lost writes that were overwritten before any read.
    if spec.consistency or "linearizable" in spec.gate:
        return False
    limits = spec.max_unavailable_s, spec.max_recovery_s
    if any(each is not None and each < MIN_SAMPLED_LIMIT_S for each in limits):
        return False
    checks = (definition_of(checker, id) for id, checker in run.workload.claims().items())
    return all(each is not None and "everything" not in each.sample for each in checks)


def _unchecked_reasons(recording: Recording) -> Iterator[str]:
    """Yield the reasons why part of the recording is not checked."""
    if recording.cut is not None:
        yield (
            f"only the first {recording.seen.commands} commands ({recording.cut / 1e9:.0f} s of "
            "the run) were checked, because more would need too much memory; run the application "
            "for a shorter time or with fewer commands"
        )
    lost = recording.seen.lost
    if lost:
        count, why = sum(lost.values()), next(iter(lost))
        noun = "connections" if count > 1 else "connection"
        yield (
            f"the recorded traffic of {count} {noun} could not be interpreted, so later commands "
            f"were not checked: {why}"
        )


def widen_by_clock_jump(ops: Iterable[Op], moved_ms: int) -> Iterator[Op]:
    """Yield operations with their server-time intervals widened by a clock jump.

    `moved_ms` is how far the servers' clock jumped during the run, or advanced while this machine
    was suspended. The time of the jump is unknown and key expiry depends on that clock, so every
    interval is widened.
    """
    for op in ops:
        if moved_ms:
            args, reply, called, returned = command_of(op)
            called += min(moved_ms, 0)
            if returned is not None:
                returned += max(moved_ms, 0)
            op = structs.replace(op, value=[group_of(op), [args, reply, called, returned]])
        yield op


def _register_keys(run: RunContext, ops: Iterable[Op]) -> Iterator[Op]:
    """Yield operations, and note their keys in the run, which queries those keys at its end."""
    for op in ops:
        if op.type == "invoke":
            run.keys_of(op)
        yield op
