"""An object store of named, write-once objects: its interface, backends and server."""

import asyncio
import contextlib
import hashlib
import os
from collections.abc import Awaitable, Callable, Container, Iterator
from pathlib import Path
from typing import Any, Protocol

import msgspec

from harness.host import Address, Disk, Host
from targets.memorydb_py.log.interface import FIRST_SHARD
from targets.memorydb_py.snapshots.snapshot import position_from_name
from targets.memorydb_py.thresholds import DEFAULTS, Thresholds

PARTIAL_SUFFIX = ".part"  # suffix of objects that are still being written
ABANDONED_AFTER_S = 3600
# A log replica on the same disk waits for a snapshot's fsync, and a long wait ends the primary's
# lease. Objects are therefore synced in pieces, as with Redis's `rdb-save-incremental-fsync`.
FSYNC_BYTES = 4 << 20


def _pieces(data: bytes) -> Iterator[bytes]:
    return (data[at : at + FSYNC_BYTES] for at in range(0, len(data) or 1, FSYNC_BYTES))


class ObjectStore(Protocol):
    """An object store. Its methods raise OSError when it is not available."""

    async def names(self) -> list[str]:
        """Return the names of all objects, sorted."""
        ...

    async def get(self, name: str) -> bytes: ...

    async def put(self, name: str, data: bytes) -> None:
        """Store an object, atomically and durably."""
        ...

    async def delete(self, name: str) -> None: ...


class DirectoryObjectStore:
    """An object store in a directory that all processes of the shard can access.

    An object is written to an unlisted `.part` file and then renamed. A killed process leaves that
    file behind. A later write deletes it once it is `ABANDONED_AFTER_S` old; a younger file may
    still be in use by another process.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    async def names(self) -> list[str]:
        return await asyncio.to_thread(self._list_names_blocking)

    def _list_names_blocking(self) -> list[str]:
        self._folder.mkdir(parents=True, exist_ok=True)
        return sorted(p.name for p in self._folder.iterdir() if p.suffix != PARTIAL_SUFFIX)

    async def get(self, name: str) -> bytes:
        return await asyncio.to_thread((self._folder / name).read_bytes)

    async def put(self, name: str, data: bytes) -> None:
        await asyncio.to_thread(self._write_atomically, name, data)

    def _write_atomically(self, name: str, data: bytes) -> None:
        self._folder.mkdir(parents=True, exist_ok=True)
        part = self._folder / f"{name}.{os.getpid()}{PARTIAL_SUFFIX}"
        try:
            with part.open("wb") as file:
                # Take the time from the new file, so that both times come from the same clock.
                self._delete_abandoned_partial_files(os.fstat(file.fileno()).st_mtime)
                for piece in _pieces(data):
                    file.write(piece)
                    file.flush()
                    os.fsync(file.fileno())
            part.rename(self._folder / name)
        except OSError:
            part.unlink(missing_ok=True)
            raise
        # The rename is durable only after the directory has been synced.
        folder = os.open(self._folder, os.O_RDONLY)
        try:
            os.fsync(folder)
        finally:
            os.close(folder)

    def _delete_abandoned_partial_files(self, now_s: float) -> None:
        for part in self._folder.glob(f"*{PARTIAL_SUFFIX}"):
            with contextlib.suppress(OSError):  # its writer may have renamed it meanwhile
                if now_s - part.stat().st_mtime > ABANDONED_AFTER_S:
                    part.unlink()

    async def delete(self, name: str) -> None:
        await asyncio.to_thread((self._folder / name).unlink, missing_ok=True)


class ShardObjectStore:
    """One shard's view of a shared object store, whose names are prefixed with the shard's.

    In format 1, written by release 0.1, a store held one shard, and `snapshot-…` had no prefix.
    Such objects belong to the shard `FIRST_SHARD` and keep their names until newer snapshots
    replace them.
    """

    def __init__(self, objects: ObjectStore, shard: str) -> None:
        self._objects = objects
        self._prefix = f"{shard}-"
        self._is_first = shard == FIRST_SHARD
        self._unprefixed_names: Container[str] = ()  # objects of format 1

    def stored_name(self, name: str) -> str:
        """Return an object's name in the shared store.

        The shard's prefix is added, unless the last call of `names` found the object without it.
        """
        return name if name in self._unprefixed_names else self._prefix + name

    async def names(self) -> list[str]:
        prefix = self._prefix
        found = await self._objects.names()
        own = [name.removeprefix(prefix) for name in found if name.startswith(prefix)]
        if self._is_first:
            unprefixed = [n for n in found if position_from_name(n) >= 0 and n not in own]
            self._unprefixed_names = unprefixed
            own = sorted(own + unprefixed)
        return own

    async def get(self, name: str) -> bytes:
        return await self._objects.get(self.stored_name(name))

    async def put(self, name: str, data: bytes) -> None:
        await self._objects.put(self.stored_name(name), data)

    async def delete(self, name: str) -> None:
        await self._objects.delete(self.stored_name(name))


class DiskObjectStore:
    """An object store on the server process's own disk.

    Like `DirectoryObjectStore`, it writes a `.part` file and renames it. Leftovers are deleted at
    startup.
    """

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self._partial_file_count = 0
        for name in disk.names():
            if name.endswith(PARTIAL_SUFFIX):
                self._remove_partial_file(name)

    async def names(self) -> list[str]:
        return [name for name in self._disk.names() if not name.endswith(PARTIAL_SUFFIX)]

    async def get(self, name: str) -> bytes:
        return self._disk.read(name)

    async def put(self, name: str, data: bytes) -> None:
        self._partial_file_count += 1
        part = f"{name}.{self._partial_file_count}{PARTIAL_SUFFIX}"
        if part in self._disk.names():  # a leftover that could not be deleted at startup
            self._disk.remove(part)
        try:
            for piece in _pieces(data):
                self._disk.append(part, piece)
                await self._disk.fsync(part)
            self._disk.rename(part, name)
        except OSError:
            self._remove_partial_file(part)
            raise
        await self._disk.fsync_dir()

    def _remove_partial_file(self, part: str) -> None:
        with contextlib.suppress(OSError):
            self._disk.remove(part)

    async def delete(self, name: str) -> None:
        if name in self._disk.names():
            self._disk.remove(name)


# The object store as a process, for shards whose machines share no folder. A connection begins with
# a challenge from the server, and the client proves that it knows the shard's secret. Then each
# request, `[method, name, data]`, gets the reply `[ok, value]`. All messages are MessagePack with a
# four-byte length prefix.

MAX_MESSAGE_BYTES = 1 << 30
_encoder, _decoder = msgspec.msgpack.Encoder(), msgspec.msgpack.Decoder(list[Any])


def _challenge_response(secret: bytes, challenge: bytes) -> bytes:
    return hashlib.blake2b(challenge, key=hashlib.sha256(secret).digest()).digest()


async def _send_message(writer: asyncio.StreamWriter, message: list[Any]) -> None:
    data = _encoder.encode(message)
    writer.write(len(data).to_bytes(4, "big") + data)
    await writer.drain()


async def _receive_message(
    reader: asyncio.StreamReader, max_bytes: int = MAX_MESSAGE_BYTES
) -> list[Any]:
    """Return the next message. Raises OSError on invalid data or end of stream."""
    try:
        size = int.from_bytes(await reader.readexactly(4), "big")
        if size > max_bytes:
            raise OSError(f"received a message of {size} bytes, but the limit is {max_bytes}")
        return _decoder.decode(await reader.readexactly(size))
    except (asyncio.IncompleteReadError, msgspec.MsgspecError) as e:
        raise OSError(f"no message: {e}") from e


async def serve_objects(host: Host, store: ObjectStore, secret: bytes) -> None:
    """Serve a store until the process ends."""

    async def serve_connection(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError, TimeoutError):
            challenge = host.rng.getrandbits(128).to_bytes(16, "big")
            await _send_message(writer, [challenge])
            async with asyncio.timeout(DEFAULTS.object_timeout_ms / 1000):
                # The client is not authenticated yet, so accept only a small message.
                proof = await _receive_message(reader, 200)
            while proof == [_challenge_response(secret, challenge)]:
                await _send_message(
                    writer, await _execute_request(store, await _receive_message(reader))
                )
        writer.close()

    def create_protocol() -> asyncio.Protocol:
        return asyncio.StreamReaderProtocol(asyncio.StreamReader(limit=1 << 20), serve_connection)

    server = await host.serve(create_protocol)
    async with server:
        await server.serve_forever()


async def _execute_request(store: ObjectStore, request: list[Any]) -> list[Any]:
    calls: dict[str, Callable[..., Awaitable[Any]]] = {
        "names": store.names,
        "get": store.get,
        "put": store.put,
        "delete": store.delete,
    }
    try:
        method, *arguments = request
        return [True, await calls[method](*arguments)]
    except FileNotFoundError:
        return [False, "missing"]
    except (OSError, LookupError, TypeError, ValueError) as e:
        return [False, f"{type(e).__name__}: {e}"]


class RemoteObjectStore:
    """The client of an object store server. Each call opens a new connection."""

    def __init__(
        self, address: Callable[[], Address], secret: bytes, thresholds: Thresholds = DEFAULTS
    ) -> None:
        self._timeout_s = thresholds.object_timeout_ms / 1000
        self._address = address
        self._secret = secret

    async def names(self) -> list[str]:
        return [str(name) for name in await self._send_request("names")]

    async def get(self, name: str) -> bytes:
        return bytes(await self._send_request("get", name))

    async def put(self, name: str, data: bytes) -> None:
        await self._send_request("put", name, data)

    async def delete(self, name: str) -> None:
        await self._send_request("delete", name)

    async def _send_request(self, *request: Any) -> Any:
        """Send a request and return the value in the server's reply. Raises OSError."""
        writer: asyncio.StreamWriter | None = None
        try:
            async with asyncio.timeout(self._timeout_s):
                reader, writer = await asyncio.open_connection(*self._address())
                challenge = (await _receive_message(reader))[0]
                await _send_message(writer, [_challenge_response(self._secret, challenge)])
                await _send_message(writer, list(request))
                ok, value = await _receive_message(reader)
        except (TimeoutError, ValueError) as e:
            raise OSError(f"the object store for snapshots did not reply: {e}") from e
        finally:
            if writer is not None:
                writer.close()
        if ok:
            return value
        raise FileNotFoundError(request[1]) if value == "missing" else OSError(value)
