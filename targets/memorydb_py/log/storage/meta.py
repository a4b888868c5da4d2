"""The `meta` file: the persistent state that other AZs rely on.

It contains Raft's term and vote. Because a store can be wiped, it also contains the store's
incarnation (an id that changes with each wipe) and the index of the last membership record known to
be committed. The last trimmed record is noted here too, so that a single rename moves the log's
start atomically.

The file is a list with the format number at the same position in every release, so that a release
can refuse a newer format. In formats 1 and 2 the fields precede the number. In format 3 the fields
follow the number, and nils precede it. The reason is release 0.2, which ignores the number and
would mistake all format 3 records for a torn write. The nils make that release set the files aside
instead.
"""

import asyncio
import zlib
from typing import Any

import msgspec

from harness.host import Disk, Host
from targets.memorydb_py.invariants import InvariantViolation
from targets.memorydb_py.log.messages import LogBase
from targets.memorydb_py.log.storage.disk_writability import DiskWritability
from targets.memorydb_py.log.storage.records import DamagedData

STORAGE_FORMAT = 3
_FORMAT_FIELD_INDEX = 5
META = "meta"
NEW_META = "meta-new"
SAVE_RETRY_DELAY_S = 0.1


class UnreadableStore(Exception):
    """Data that this release cannot open and must not replace. The message says what to do."""


class Meta(msgspec.Struct, array_like=True, frozen=True):
    """The contents of the `meta` file.

    Attributes:
        incarnation: The store's id: 0 if it has existed since the log was created, a random number
            if it was created after a disk wipe.
        agreed: The index of the last membership record known to be committed.
        format: The format of the segments.
        lost: (term, index) of the newest record that this AZ may have acknowledged and then lost to
            corruption.
    """

    incarnation: int
    term: int
    vote: str | None
    agreed: int
    base: LogBase = LogBase()
    format: int = STORAGE_FORMAT
    lost: tuple[int, int] = (0, 0)


def read_meta(disk: Disk, name: str = META) -> Meta:
    """Read a `meta` file. Raises `DamagedData`, or `UnreadableStore` if its format is newer."""
    body = disk.read(name)
    try:
        if int.from_bytes(body[:4], "big") != zlib.crc32(body[4:]):
            raise DamagedData(f"{name} is damaged")
        fields = msgspec.msgpack.decode(body[4:], type=list[Any])
        number = fields[_FORMAT_FIELD_INDEX] if len(fields) > _FORMAT_FIELD_INDEX else 2
        if number == 2:  # or 1, which has the same contents
            return msgspec.structs.replace(msgspec.convert(fields, Meta), format=2)
        if number != STORAGE_FORMAT:
            raise UnreadableStore(
                f"{name} has format {number}, "
                f"but this release reads only formats 1 to {STORAGE_FORMAT}; "
                "use the release that wrote the file, or a later one"
            )
        return msgspec.convert(fields[_FORMAT_FIELD_INDEX + 1 :], Meta)
    except msgspec.MsgspecError as e:
        raise DamagedData(f"{name} is damaged") from e


async def replace_meta(disk: Disk, body: bytes) -> None:
    """Replace `meta` atomically and durably. Raises OSError."""
    if NEW_META in disk.names():
        disk.remove(NEW_META)
    disk.append(NEW_META, zlib.crc32(body).to_bytes(4, "big") + body)
    await disk.fsync(NEW_META)
    disk.rename(NEW_META, META)
    await disk.fsync_dir()


class MetaFile:
    """Reads and writes the `meta` file.

    Attributes:
        now: The current state, in memory.
        saved: The state that is known to be on disk.
    """

    def __init__(self, host: Host, room: DiskWritability) -> None:
        self.now = self.saved = Meta(0, 0, None, 0)
        self.save_s = 0.0  # how long the last call of `save` took
        self._host = host
        self._writability = room
        self._saving = asyncio.Lock()
        self._tasks: list[asyncio.Task[None]] = []

    def load(self) -> None:
        """Read the file. Raises `DamagedData` and `UnreadableStore`."""
        self.now = self.saved = read_meta(self._host.disk)

    def save_soon(self, *, term: int | None = None, agreed: int | None = None) -> None:
        """Save a later term, or a committed membership record's index, in the background."""
        task = asyncio.get_running_loop().create_task(self.save(term=term, agreed=agreed))
        self._tasks = [t for t in self._tasks if not t.done()] + [task]

    async def save(
        self,
        *,
        term: int | None = None,
        vote: str | None = None,
        agreed: int | None = None,
        base: LogBase | None = None,
    ) -> None:
        """Save a later term, a vote in it, or a new `agreed` or `base`.

        `agreed` is the index of a committed membership record, and `base` the last trimmed record.

        `now` changes immediately, because a new term takes effect at once, and is durable when the
        call returns. The call retries for as long as the disk rejects writes. A new term starts
        without a vote.
        """
        now = self.now
        if term is not None and term > now.term:
            now = msgspec.structs.replace(now, term=term, vote=None)
        if vote is not None:
            if term != now.term or now.vote not in (None, vote):
                raise InvariantViolation(
                    f"a vote for {vote} in term {term} was cast by a log replica that had already "
                    f"voted for {now.vote} in term {now.term}"
                )
            now = msgspec.structs.replace(now, vote=vote)
        if agreed is not None:
            now = msgspec.structs.replace(now, agreed=agreed)
        if base is not None:
            now = msgspec.structs.replace(now, base=base)
        self.now = now
        async with self._saving:
            began = asyncio.get_running_loop().time()
            has_logged = False
            while True:
                try:
                    await self.write()
                    break
                except OSError as e:
                    self._writability.record_write_failure(e)
                if not has_logged:
                    refused = self._writability.refused
                    self._host.log(f"log: waits until the disk accepts its term: {refused}")
                has_logged = True
                await asyncio.sleep(SAVE_RETRY_DELAY_S)
            self.save_s = asyncio.get_running_loop().time() - began

    async def save_lost_record(self, last: tuple[int, int]) -> None:
        """Save the (term, index) of the newest record lost to corruption. Raises OSError."""
        self.now = msgspec.structs.replace(self.now, lost=max(self.now.lost, last))
        await self.write()

    async def write(self) -> None:
        """Write `now` to disk. Raises OSError; a retry is safe, because it writes a new file."""
        meta = self.now
        fields = (*[None] * _FORMAT_FIELD_INDEX, STORAGE_FORMAT, *msgspec.structs.astuple(meta))
        await replace_meta(self._host.disk, msgspec.msgpack.encode(fields))
        self.saved = meta

    def check_vote_is_saved(self, term: int, vote: str) -> None:
        """Check that a vote is durable before it is used, so a crash cannot cause a double vote."""
        saved = self.saved
        if saved.term < term or (saved.term == term and saved.vote != vote):
            raise InvariantViolation(
                f"a vote for {vote} in term {term} was used before it was saved: the disk has a "
                f"vote for {saved.vote} in term {saved.term}"
            )
