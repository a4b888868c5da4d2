"""The append-only file: writes in execution order, synced according to `appendfsync`."""

import asyncio
import contextlib
from collections.abc import Callable, Iterator
from typing import Literal

from harness.host import Host
from harness.points import sometimes
from harness.redis.resp import Command, RequestParser, pack

AOF_NAME = "appendonly.aof"
_TEMP_AOF_NAME = "temp-rewrite.aof"
FsyncPolicy = Literal["always", "everysec", "no"]


class TransactionGrouper:
    """Groups replicated or logged commands into transactions and single commands."""

    def __init__(self) -> None:
        self._open_transaction: list[Command] | None = None

    def add_command(self, command: Command) -> list[Command] | None:
        """Return the transaction or single command that this command completes, or None."""
        name = command[0].upper()
        if name == b"MULTI":
            self._open_transaction = [command]
            return None
        if self._open_transaction is None:
            return [command]
        self._open_transaction.append(command)
        if name != b"EXEC":
            return None
        unit, self._open_transaction = self._open_transaction, None
        return unit


def _parse_aof(data: bytes) -> list[Command]:
    """Return the complete commands of an append-only file.

    Unlike a client's requests, the file contains only RESP arrays. The request parser would skip
    the zeros of a failed fsync and read the following lines as inline commands. Zeros at the end
    count as a torn write, although Redis refuses them too: the simulated disk can leave them after
    any power loss.

    Raises ValueError if anything but one incomplete command follows the complete ones.
    """
    commands: list[Command] = []
    position = 0
    for command in RequestParser().feed(data):
        packed = pack(command)
        if not data.startswith(packed, position):
            break
        commands.append(command)
        position += len(packed)
    rest, parser = data[position:].rstrip(b"\0"), RequestParser()
    if rest and (not rest.startswith(b"*") or parser.feed(rest) or parser.error is not None):
        raise ValueError(f"{parser.error or 'expected a RESP array'} after {position} bytes")
    return commands


class AppendOnlyFile:
    """The AOF. `appended` counts its bytes, and `error` is the last write error, if any.

    With `appendfsync always`, replies and the replication stream wait for the fsync of all earlier
    writes. Redis blocks its single thread instead, which clients cannot distinguish. Data that
    cannot be written is retained and retried.
    """

    def __init__(self, host: Host, policy: FsyncPolicy, synced: Callable[[int], None]) -> None:
        """Create the file object.

        Args:
            synced: With the policy `always`, called after each fsync with the synced byte count.
        """
        self.error: str | None = None
        self.appended = 0
        self._on_synced = synced
        self._host = host
        self._policy = policy
        self._unwritten = bytearray()
        self._dirty = False  # whether data was written since the last fsync
        self._synced_bytes = 0  # with `always`, how many of the appended bytes are synced
        self._syncing: asyncio.Task[None] | None = None
        self._rewriting: asyncio.Task[None] | None = None

    async def open(self) -> list[Command]:
        """Open or create the file, truncate an incomplete tail, and return the commands.

        Exits, as Redis does, if the file is unreadable, or malformed before its tail.
        """
        disk = self._host.disk
        if AOF_NAME not in disk.names():
            disk.append(AOF_NAME, b"")
            await disk.fsync(AOF_NAME)
            await disk.fsync_dir()
        try:
            data = disk.read(AOF_NAME)
        except OSError as e:
            self._host.log(f"cannot read {AOF_NAME}: {e.strerror}")
            raise SystemExit(1) from e
        units = TransactionGrouper()
        commands: list[Command] = []
        complete_bytes = 0
        try:
            parsed = _parse_aof(data)
        except ValueError as e:
            self._host.log(f"Bad file format reading the append only file {AOF_NAME}: {e}")
            raise SystemExit(1) from e
        for unit in filter(None, map(units.add_command, parsed)):
            commands += unit
            complete_bytes += sum(len(pack(c)) for c in unit)
        if complete_bytes < len(data):
            sometimes("a file had a torn end")
            self._host.log(
                f"{AOF_NAME}: {len(data) - complete_bytes} bytes of a torn end are cut off"
            )
            disk.truncate(AOF_NAME, complete_bytes)
            await disk.fsync(AOF_NAME)
        if commands:
            sometimes("a node began with the data of its file")
        return commands

    def rewrite(self, commands: bytes) -> None:
        """Start replacing the file's contents with `commands`; later appends go to the new file."""
        self._unwritten.clear()
        before = self._rewriting
        self._rewriting = asyncio.get_running_loop().create_task(
            self._rewrite_file(commands, before)
        )

    async def _rewrite_file(
        self, commands: bytes, previous_rewrite: asyncio.Task[None] | None
    ) -> None:
        disk = self._host.disk
        if previous_rewrite is not None:
            sometimes("a file was to be rewritten while it was")
            await previous_rewrite
        with self._handling_disk_errors():
            if _TEMP_AOF_NAME in disk.names():
                disk.remove(_TEMP_AOF_NAME)
            disk.append(_TEMP_AOF_NAME, commands)
            await disk.fsync(_TEMP_AOF_NAME)
            disk.rename(_TEMP_AOF_NAME, AOF_NAME)
            await disk.fsync_dir()
        if self._unwritten:
            sometimes("effects came while a file was rewritten")
        # If a newer rewrite is waiting, the pending data belongs to its file.
        if self._rewriting is asyncio.current_task():
            self._rewriting = None
            self._write_pending()

    def append(self, data: bytes) -> None:
        """Append data. With `always` a write error exits, as in Redis; else it sets `error`."""
        self._unwritten += data
        self.appended += len(data)
        self._write_pending()
        if self._policy == "always" and self._syncing is None and data:
            self._syncing = asyncio.get_running_loop().create_task(self._sync_until_current())

    def _write_pending(self) -> None:
        if self._rewriting is not None or not self._unwritten:
            return
        disk = self._host.disk
        with self._handling_disk_errors():
            size = disk.size(AOF_NAME)
            try:
                disk.append(AOF_NAME, bytes(self._unwritten))
            except OSError:
                # Remove a partial write, so that the retry does not follow half a command.
                disk.truncate(AOF_NAME, size)
                raise
            self._unwritten.clear()
            self._dirty = True

    async def _sync_until_current(self) -> None:
        """Sync until all appended data is durable. Used with the policy `always`."""
        while self._synced_bytes < self.appended:
            if self._rewriting is not None:
                await asyncio.wait([self._rewriting])
                continue
            written = self.appended - len(self._unwritten)
            await self._fsync_if_dirty()
            self._synced_bytes = written
            self._on_synced(written)
        self._syncing = None

    async def _fsync_if_dirty(self) -> None:
        if self._dirty:
            self._dirty = False
            with self._handling_disk_errors():
                await self._host.disk.fsync(AOF_NAME)

    async def periodic_sync_loop(self) -> None:
        """Each second, sync the file (with `everysec`) and retry failed writes; never return."""
        while True:
            await asyncio.sleep(1.0)
            if self._policy == "always":
                continue
            failed, self.error = self.error, None
            self._write_pending()
            if self._policy == "everysec":
                self._dirty = self._dirty or failed is not None
                await self._fsync_if_dirty()

    @contextlib.contextmanager
    def _handling_disk_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as e:
            self._host.log(f"error writing to the append-only file: {e.strerror}")
            if self._policy == "always":
                raise SystemExit(1) from e
            self.error = e.strerror or str(e)
