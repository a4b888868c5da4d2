"""Deliberate bugs in leases, elections, and the entries that a primary appends."""

import asyncio
from collections.abc import Iterable, Sequence

from harness.redis.resp import Command
from targets.bugs import Bugs, Hit, OriginalMethod
from targets.engine.python import PythonEngine
from targets.memorydb_py.log.interface import Batch, Id
from targets.memorydb_py.node.appends import AppendPipeline
from targets.memorydb_py.node.election import ElectionWin, PrimaryElection
from targets.memorydb_py.node.follower import Follower
from targets.memorydb_py.node.lease import NS_PER_MS
from targets.memorydb_py.node.shard import Shard

BUGS = Bugs()


# --- leases and elections


@BUGS.replaces(Shard, "serves")
def lease_not_checked(right: OriginalMethod, hit: Hit, shard: Shard) -> bool:
    """A primary keeps serving clients after its lease has expired."""
    if shard.role == "primary" and not right(shard):
        hit()
    return shard.role == "primary"


@BUGS.replaces(PrimaryElection, "may_campaign")
def short_backoff(right: OriginalMethod, hit: Hit, election: PrimaryElection) -> bool:
    """A replica starts an election before the primary's lease has expired."""
    if right(election):
        return True
    waited = election._host.lease_ns() - election._observed
    early = waited > election._settings.lease_ms * NS_PER_MS // 2
    if early:
        hit()
    return early


@BUGS.replaces(PrimaryElection, "campaign")
async def campaigns_on_received(
    right: OriginalMethod, hit: Hit, election: PrimaryElection, first_slots: str | None
) -> ElectionWin | None:
    """A replica can be elected primary before it has applied all log entries."""
    progress = election._progress
    generation, applied = progress.generation, progress.id
    try:
        async with asyncio.timeout(1):
            tail = await election._log.tail()
    except TimeoutError:
        return None
    if progress.generation == generation and tail.n > progress.n:
        hit()
        progress.epoch, progress.n = tail
    elif progress.id != applied:  # the replica applied a renewal meanwhile, so losing is correct
        return None
    won: ElectionWin | None = await right(election, first_slots)
    return won


@BUGS.replaces(PrimaryElection, "campaign")
async def leadership_unconditional(
    right: OriginalMethod, hit: Hit, election: PrimaryElection, first_slots: str | None
) -> ElectionWin | None:
    """A replica that lost an election still becomes primary, right after the winner."""
    progress = election._progress
    generation, observed = progress.generation, election._observed
    won: ElectionWin | None = await right(election, first_slots)
    if won is None and progress.generation == generation and election._observed != observed:
        hit()
        progress.epoch, progress.n = await election._log.tail()
        won = await right(election, first_slots)
    return won


@BUGS.replaces(PythonEngine, "clear")
def memory_kept(right: OriginalMethod, hit: Hit, engine: PythonEngine) -> None:
    """A demoted primary replays the log on top of its old data instead of discarding that data."""
    if len(engine.keys):
        hit()


@BUGS.replaces(Follower, "_replaces_kept_write")
def uncommitted_writes_kept(
    right: OriginalMethod, hit: Hit, follower: Follower, batch: Batch
) -> bool:
    """A demoted primary keeps its data although the log has refused some of its writes."""
    if right(follower, batch):
        hit()
        follower._last_kept_write = Id(follower._last_kept_write.epoch, batch.first - 1)
    return False


# --- the contents of log entries


@BUGS.replaces(AppendPipeline, "append_effects")
def transactions_split(
    right: OriginalMethod,
    hit: Hit,
    appends: AppendPipeline,
    effects: Sequence[Command],
    keys: Iterable[bytes],
) -> int:
    """A transaction's writes are appended to the log one by one instead of atomically."""
    changed, position = list(keys), 0
    for effect in effects:
        position = right(appends, [effect], changed)
        if len(effects) > 1:
            hit()
            appends.send_batch(everything=True)
    return position


@BUGS.replaces(AppendPipeline, "append_effects")
def relative_times_to_live(
    right: OriginalMethod,
    hit: Hit,
    appends: AppendPipeline,
    effects: Sequence[Command],
    keys: Iterable[bytes],
) -> int:
    """The log stores relative TTLs instead of absolute expiry times."""
    now, written = appends._host.wall_ns() // NS_PER_MS, []
    for effect in effects:
        if effect[0] == b"SET" and effect[3:4] == (b"PXAT",):
            hit()
            ttl_ms = max(1, int(effect[4]) - now)
            written.append((*effect[:3], b"PX", b"%d" % ttl_ms))
        else:
            written.append(effect)
    position: int = right(appends, written, keys)
    return position
