"""An object store as a process, for shards whose machines share no folder.

A connection begins with a challenge of the server, to which the client answers with a proof that it
knows the shard's secret. Then each request, `[what, name, data]`, is answered by `[ok, value]`, all
as msgpack after the length in four bytes.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec

from harness.host import Address, Host
from targets.memorydb_py.snapshots.objects import ObjectStore

CALL_S = 5.0
SIZE_MAX = 1 << 30
_encoder, _decoder = msgspec.msgpack.Encoder(), msgspec.msgpack.Decoder(list[Any])


def _proof(secret: bytes, challenge: bytes) -> bytes:
    return hashlib.blake2b(challenge, key=hashlib.sha256(secret).digest()).digest()


async def _send(writer: asyncio.StreamWriter, what: list[Any]) -> None:
    data = _encoder.encode(what)
    writer.write(len(data).to_bytes(4, "big") + data)
    await writer.drain()


async def _receive(reader: asyncio.StreamReader, most: int = SIZE_MAX) -> list[Any]:
    """Return the next message. Raises OSError for one that is none, and at the end."""
    try:
        size = int.from_bytes(await reader.readexactly(4), "big")
        if size > most:
            raise OSError(f"received a message of {size} bytes, but the limit is {most}")
        return _decoder.decode(await reader.readexactly(size))
    except (asyncio.IncompleteReadError, msgspec.MsgspecError) as e:
        raise OSError(f"no message: {e}") from e


async def serve_objects(host: Host, store: ObjectStore, secret: bytes) -> None:
    """Serve a store until the process ends."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError, TimeoutError):
            challenge = host.rng.getrandbits(128).to_bytes(16, "big")
            await _send(writer, [challenge])
            async with asyncio.timeout(CALL_S):
                proof = await _receive(reader, 200)
            while proof == [_proof(secret, challenge)]:
                await _send(writer, await _answer(store, await _receive(reader)))
        writer.close()

    def connected() -> asyncio.Protocol:
        return asyncio.StreamReaderProtocol(asyncio.StreamReader(limit=1 << 20), serve)

    server = await host.serve(connected)
    async with server:
        await server.serve_forever()


async def _answer(store: ObjectStore, request: list[Any]) -> list[Any]:
    calls: dict[str, Callable[..., Awaitable[Any]]] = {
        "names": store.names, "get": store.get, "put": store.put, "delete": store.delete,
    }  # fmt: skip
    try:
        what, *arguments = request
        return [True, await calls[what](*arguments)]
    except FileNotFoundError:
        return [False, "missing"]
    except (OSError, LookupError, TypeError, ValueError) as e:
        return [False, f"{type(e).__name__}: {e}"]


class RemoteStore:
    """A store that is served elsewhere; each call opens a connection. `address`: of the server."""

    def __init__(self, address: Callable[[], Address], secret: bytes) -> None:
        self._address = address
        self._secret = secret

    async def names(self) -> list[str]:
        return [str(name) for name in await self._call("names")]

    async def get(self, name: str) -> bytes:
        return bytes(await self._call("get", name))

    async def put(self, name: str, data: bytes) -> None:
        await self._call("put", name, data)

    async def delete(self, name: str) -> None:
        await self._call("delete", name)

    async def _call(self, *request: Any) -> Any:
        """Return the server's answer. Raises OSError."""
        writer: asyncio.StreamWriter | None = None
        try:
            async with asyncio.timeout(CALL_S):
                reader, writer = await asyncio.open_connection(*self._address())
                challenge = (await _receive(reader))[0]
                await _send(writer, [_proof(self._secret, challenge)])
                await _send(writer, list(request))
                ok, value = await _receive(reader)
        except (TimeoutError, ValueError) as e:
            raise OSError(f"the object store for snapshots did not reply: {e}") from e
        finally:
            if writer is not None:
                writer.close()
        if ok:
            return value
        raise FileNotFoundError(request[1]) if value == "missing" else OSError(value)
