"""The append-only file: effects in the order of execution, synced according to `appendfsync`."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Iterator
from typing import Literal

from harness.host import Host
from harness.points import sometimes
from harness.redis.resp import Command, RequestParser, pack

NAME = "appendonly.aof"
_REWRITTEN = "temp-rewrite.aof"
Policy = Literal["always", "everysec", "no"]


class TransactionGrouper:
    """Groups the commands of a stream into units: transactions and single commands."""

    def __init__(self) -> None:
        self._open: list[Command] | None = None

    def take(self, command: Command) -> list[Command] | None:
        """Return the unit that this command completes, or None."""
        name = command[0].upper()
        if name == b"MULTI":
            self._open = [command]
            return None
        if self._open is None:
            return [command]
        self._open.append(command)
        if name != b"EXEC":
            return None
        unit, self._open = self._open, None
        return unit


def _parse_file(data: bytes) -> list[Command]:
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

    With `always`, replies and the replication stream wait for the fsync of all earlier effects.
    Redis blocks its single thread instead, which clients cannot distinguish. Data that cannot be
    written is retained and retried.
    """

    def __init__(self, host: Host, policy: Policy, synced: Callable[[int], None]) -> None:
        """Create the file object.

        Args:
            synced: With the policy `always`, called after each fsync with the synced byte count.
        """
        self.error: str | None = None
        self.appended = 0
        self._synced = synced
        self._host = host
        self._policy = policy
        self._unwritten = bytearray()
        self._dirty = False  # whether data was written since the last fsync
        self._safe = 0  # with `always`, how many of the appended bytes are synced
        self._syncing: asyncio.Task[None] | None = None
        self._rewriting: asyncio.Task[None] | None = None

    async def open(self) -> list[Command]:
        """Open or create the file, truncate an incomplete tail, and return the commands.

        Exits, as Redis does, if the file is malformed before its tail.
        """
        disk = self._host.disk
        if NAME not in disk.names():
            disk.append(NAME, b"")
            await disk.fsync(NAME)
            await disk.fsync_dir()
        data = disk.read(NAME)
        units = TransactionGrouper()
        commands: list[Command] = []
        whole = 0
        try:
            parsed = _parse_file(data)
        except ValueError as e:
            self._host.log(f"Bad file format reading the append only file {NAME}: {e}")
            raise SystemExit(1) from e
        for unit in filter(None, map(units.take, parsed)):
            commands += unit
            whole += sum(len(pack(c)) for c in unit)
        if whole < len(data):
            sometimes("a file had a torn end")
            self._host.log(f"{NAME}: {len(data) - whole} bytes of a torn end are cut off")
            disk.truncate(NAME, whole)
            await disk.fsync(NAME)
        if commands:
            sometimes("a node began with the data of its file")
        return commands

    def rewrite(self, commands: bytes) -> None:
        """Start replacing the file's contents with `commands`; later appends go to the new file."""
        self._unwritten.clear()
        before = self._rewriting
        self._rewriting = asyncio.get_running_loop().create_task(self._rewrite(commands, before))

    async def _rewrite(self, commands: bytes, before: asyncio.Task[None] | None) -> None:
        disk = self._host.disk
        if before is not None:
            sometimes("a file was to be rewritten while it was")
            await before
        with self._handling_errors():
            if _REWRITTEN in disk.names():
                disk.remove(_REWRITTEN)
            disk.append(_REWRITTEN, commands)
            await disk.fsync(_REWRITTEN)
            disk.rename(_REWRITTEN, NAME)
            await disk.fsync_dir()
        if self._unwritten:
            sometimes("effects came while a file was rewritten")
        # If a newer rewrite is waiting, the pending data belongs to its file.
        if self._rewriting is asyncio.current_task():
            self._rewriting = None
            self._write()

    def append(self, data: bytes) -> None:
        """Append data. With `always` a write error exits, as in Redis; else it sets `error`."""
        self._unwritten += data
        self.appended += len(data)
        self._write()
        if self._policy == "always" and self._syncing is None and data:
            self._syncing = asyncio.get_running_loop().create_task(self._sync())

    def _write(self) -> None:
        if self._rewriting is not None or not self._unwritten:
            return
        disk = self._host.disk
        with self._handling_errors():
            size = disk.size(NAME)
            try:
                disk.append(NAME, bytes(self._unwritten))
            except OSError:
                # Remove a partial write, so that the retry does not follow half a command.
                disk.truncate(NAME, size)
                raise
            self._unwritten.clear()
            self._dirty = True

    async def _sync(self) -> None:
        """Sync until all appended data is durable. Used with the policy `always`."""
        while self._safe < self.appended:
            if self._rewriting is not None:
                await asyncio.wait([self._rewriting])
                continue
            written = self.appended - len(self._unwritten)
            await self._fsync()
            self._safe = written
            self._synced(written)
        self._syncing = None

    async def _fsync(self) -> None:
        if self._dirty:
            self._dirty = False
            with self._handling_errors():
                await self._host.disk.fsync(NAME)

    async def every_second(self) -> None:
        """Each second, sync the file (with `everysec`) and retry failed writes; never return."""
        while True:
            await asyncio.sleep(1.0)
            if self._policy == "always":
                continue
            failed, self.error = self.error, None
            self._write()
            if self._policy == "everysec":
                self._dirty = self._dirty or failed is not None
                await self._fsync()

    @contextlib.contextmanager
    def _handling_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as e:
            self._host.log(f"error writing to the append-only file: {e.strerror}")
            if self._policy == "always":
                raise SystemExit(1) from e
            self.error = e.strerror or str(e)
