"""The snapshot format: a shard's data at a log position, with checksums to verify it.

A snapshot is an RDB file that Redis can also load. Auxiliary fields hold the position, the log's
running checksum at that position, a checksum of the data (as in section 4.2 of the MemoryDB paper,
SIGMOD 2024), the primary, the engine version and the format number.

The format is 3 if the snapshot contains function libraries, and otherwise 2, which earlier releases
can read. Format 1 (release 0.1) lacks the shard's slots, because a shard then owned all of them.
Snapshots of release 0.2 lack the format number.
"""

import asyncio
import hashlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from targets.engine.protocol import RdbLoadingEngine
from targets.engine.serialization import rdb_file
from targets.engine.serialization.rdb import Malformed
from targets.memorydb_py.log.interface import Id
from targets.memorydb_py.slots.migrations import ENCODED_ALL_SLOTS_OWNED
from targets.memorydb_py.thresholds import DEFAULTS, Thresholds

POSITION, LOG_CHECKSUM, DATA_CHECKSUM, LEADER, VERSION, MOVES, FORMAT = (
    b"memorydb-position",
    b"memorydb-log-checksum",
    b"memorydb-data-checksum",
    b"memorydb-leader",
    b"memorydb-version",
    b"memorydb-moves",
    b"memorydb-format",
)
NEWEST_FORMAT = 3


class NewerSnapshotFormat(Malformed):
    """The snapshot is intact, but its format is too new for this release."""


@dataclass(frozen=True, kw_only=True)
class Snapshot:
    """A snapshot file and its metadata.

    Attributes:
        id: The last log entry that the snapshot contains.
        checksum: The log's running checksum at `id`.
        leader: The primary at `id`.
        version: The engine version of the snapshot's writer.
        moves: The shard's slots and migrations; see `MigrationState.encode`.
        file: The RDB file.
    """

    id: Id
    checksum: int
    leader: str | None
    version: int
    moves: bytes
    file: bytes


def snapshot_name(at: Id) -> str:
    """Return the object name of the snapshot at a log position. Names sort by position."""
    return f"snapshot-{at.n:016d}-{at.epoch:016d}.rdb"


def position_from_name(name: str) -> int:
    """Return the log position in a snapshot's name, or -1 if it is not a snapshot's name."""
    parts = name.removesuffix(".rdb").split("-")
    is_snapshot = len(parts) == 3 and parts[0] == "snapshot" and parts[1].isdecimal()
    return int(parts[1]) if is_snapshot else -1


def snapshots_newest_first(names: Sequence[str]) -> list[tuple[int, str]]:
    """Return (log position, name) of every snapshot among the object names, newest first."""
    return sorted(
        ((position_from_name(n), n) for n in names if position_from_name(n) >= 0), reverse=True
    )


def build_snapshot(
    body: bytes,
    id: Id,
    checksum: int,
    leader: str | None,
    version: int,
    moves: bytes,
) -> Snapshot:
    """Build a snapshot from `body`, an RDB file without its header and checksum."""
    file = rdb_file.assemble_file(
        body,
        {
            b"redis-ver": b"7.0.15",
            FORMAT: b"3" if rdb_file.has_functions(body) else b"2",
            VERSION: b"%d" % version,
            POSITION: b"%d.%d" % id,
            LOG_CHECKSUM: b"%08x" % checksum,
            LEADER: (leader or "").encode(),
            MOVES: moves,
            DATA_CHECKSUM: hashlib.sha256(body).hexdigest().encode(),
        },
    )
    return Snapshot(
        id=id, checksum=checksum, leader=leader, version=version, moves=moves, file=file
    )


def parse_snapshot(file: bytes) -> Snapshot:
    """Parse a snapshot file.

    Raises `Malformed` if it is corrupt, and `NewerSnapshotFormat` if its format is too new.
    """
    loader = rdb_file.Loader(file)
    fields = loader.auxiliary
    format_number = fields.get(FORMAT, b"1").decode(errors="replace")
    if format_number not in ("1", "2", "3"):
        raise NewerSnapshotFormat(
            f"its format is {format_number}, this release reads up to {NEWEST_FORMAT}; "
            "use the release that wrote the snapshot, or a later one"
        )
    try:
        epoch, _, n = fields[POSITION].partition(b".")
        at = Id(int(epoch), int(n))
        checksum, version = int(fields[LOG_CHECKSUM], 16), int(fields[VERSION])
        data_checksum = fields[DATA_CHECKSUM].decode()
        leader = fields[LEADER].decode() or None
        moves = fields.get(MOVES, ENCODED_ALL_SLOTS_OWNED)
    except (KeyError, ValueError) as e:
        raise Malformed(f"not a snapshot of a shard: {e}") from e
    if hashlib.sha256(loader.body).hexdigest() != data_checksum:
        raise Malformed("the checksum does not match the data")
    return Snapshot(
        id=at, checksum=checksum, leader=leader, version=version, moves=moves, file=file
    )


async def load_into_engine(
    engine: RdbLoadingEngine,
    snapshot: Snapshot,
    go_on: Callable[[], bool] = lambda: True,
    thresholds: Thresholds = DEFAULTS,
) -> None:
    """Load a snapshot into an empty engine in steps, stopping early if `go_on` returns false.

    Other tasks run between steps. Raises `Malformed`.
    """
    for _ in engine.load(snapshot.file, thresholds.restore_step_keys):
        await asyncio.sleep(0)
        if not go_on():
            return
