"""Deliberate bugs of replicas and snapshots."""

from targets.bugs import Bugs, Hit, OriginalMethod
from targets.engine.python import PythonEngine
from targets.memorydb_py.entries import running_checksum
from targets.memorydb_py.log.interface import Batch
from targets.memorydb_py.node.follower import Follower
from targets.memorydb_py.node.shard import Shard
from targets.memorydb_py.snapshots.snapshot import Snapshot, build_snapshot, snapshot_name
from targets.memorydb_py.snapshots.snapshotter import ShadowReplica

BUGS = Bugs()


@BUGS.replaces(Follower, "_restore_snapshot")
async def serves_before_it_caught_up(
    right: OriginalMethod, hit: Hit, follower: Follower, found: Snapshot | None
) -> bool:
    """A restarted replica serves reads from its snapshot before it has replayed the log."""
    restored: bool = await right(follower, found)
    if restored:
        hit()
        follower.ready = True
    return restored


@BUGS.replaces(ShadowReplica, "_apply")
def snapshot_position_too_low(
    right: OriginalMethod, hit: Hit, copy: ShadowReplica, batch: Batch
) -> None:
    """A snapshot records too low a log position, so its last entries are applied twice."""
    before = copy.id, copy.checksum
    right(copy, batch)
    if copy._upto is not None and copy._done.is_set() and copy.wrong is None and before[0].n:
        hit()
        copy.id, copy.checksum = before


@BUGS.replaces(ShadowReplica, "_apply")
def snapshot_position_too_high(
    right: OriginalMethod, hit: Hit, copy: ShadowReplica, batch: Batch
) -> None:
    """A snapshot records too high a log position, so it is missing entries that it should
    contain."""
    if copy._upto is None or batch.last < copy._upto or copy._done.is_set():
        right(copy, batch)
        return
    hit()
    copy.checksum, copy.id = running_checksum(batch, copy.checksum), batch.id
    copy._done.set()


@BUGS.replaces(Shard, "_append_renewal")
async def snapshot_of_the_primary(
    right: OriginalMethod, hit: Hit, shard: Shard, lease_ms: int
) -> bool:
    """The primary takes snapshots of its own memory, including uncommitted writes."""
    follower, progress = shard.follower, shard.progress
    engine, objects = follower._engine, follower._objects
    if shard.tracker.waiting and objects is not None and isinstance(engine, PythonEngine):
        hit()
        snapshot = build_snapshot(
            engine.rdb(),
            progress.id,
            progress.checksum,
            shard.election.leader,
            follower._settings.engine_version,
            shard.moves.encode(),
        )
        await objects.put(snapshot_name(snapshot.id), snapshot.file)
    done: bool = await right(shard, lease_ms)
    return done
