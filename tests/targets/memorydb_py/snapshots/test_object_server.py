"""Tests the object store that a separate process serves over the network."""

import asyncio
import contextlib

import pytest

from harness.environments.ports import LOOPBACK, PortReservations
from harness.host import RealHost
from targets.memorydb_py.snapshots.object_store import RemoteObjectStore, serve_objects


class DictObjectStore(dict):
    async def names(self):
        return list(self)

    async def get(self, name):
        if name not in self:
            raise FileNotFoundError(name)
        return self[name]

    async def put(self, name, data):
        self[name] = data

    async def delete(self, name):
        self.pop(name, None)


def run_with_object_server(tmp_path, use):
    """Run `use(address, objects)` against an object server whose secret is `right`."""

    async def main(address):
        objects = DictObjectStore()
        host = RealHost("objects", address, {}, tmp_path)
        server = asyncio.create_task(serve_objects(host, objects, b"right"))
        try:
            while not server.done():
                with contextlib.suppress(OSError):
                    await RemoteObjectStore(lambda: address, b"right").names()
                    break
                await asyncio.sleep(0.002)
            await use(address, objects)
        finally:
            server.cancel()
            await asyncio.gather(server, return_exceptions=True)

    with contextlib.closing(PortReservations()) as ports:
        asyncio.run(main((LOOPBACK, ports.take())))


def test_objects_are_put_listed_read_and_deleted(tmp_path):
    async def use(address, objects):
        store = RemoteObjectStore(lambda: address, b"right")
        await store.put("a/1", b"\x00one")
        await store.put("b", b"")
        assert await store.names() == ["a/1", "b"]
        assert await store.get("a/1") == b"\x00one"
        await store.delete("a/1")
        assert objects == {"b": b""}
        with pytest.raises(FileNotFoundError):
            await store.get("a/1")

    run_with_object_server(tmp_path, use)


def test_client_without_secret_is_rejected(tmp_path):
    async def use(address, objects):
        objects["a"] = b"one"
        unauthorized = RemoteObjectStore(lambda: address, b"wrong")
        with pytest.raises(OSError, match=r"."):
            await unauthorized.get("a")
        with pytest.raises(OSError, match=r"."):
            await unauthorized.put("b", b"two")
        assert objects == {"a": b"one"}

    run_with_object_server(tmp_path, use)
