"""Tests that no failure of the snapshot store or its disk leaves a partial object behind.

A partial object must never be listed, and must not stay on disk permanently.
"""

import asyncio
import errno
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from harness.host import RealDisk
from targets.memorydb_py.snapshots.object_store import DirectoryObjectStore, DiskObjectStore
from targets.memorydb_py.snapshots.snapshot import position_from_name
from tests.support.exploration import soak
from tests.support.memorydb.shard_operations import node_digests, send_random_commands
from tests.targets.memorydb_py.memory_store import MemoryStore
from tests.targets.memorydb_py.shards import SHORT, Shards

OLD, NEW = b"old" * 1000, b"new" * 1000
DISK_FULL_ERROR = OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


class FailingDisk:
    """A disk wrapper that fails one call. A failing append first writes half of its data.

    Attributes:
        fails: The number of calls that succeed before the failure, not counting reads. None
            disables the failure.
    """

    def __init__(self, disk: RealDisk) -> None:
        self._disk = disk
        self.fails: int | None = None

    def __getattr__(self, name: str) -> Any:
        call = getattr(self._disk, name)
        if name in ("names", "read"):
            return call
        if self.fails is None:
            return call
        self.fails -= 1
        if self.fails != -1:
            return call

        def fail(file: str = "", data: bytes = b"", *rest: Any) -> None:
            if name == "append":
                call(file, data[: len(data) // 2])
            raise DISK_FULL_ERROR

        return fail


def file_names(folder: Path) -> list[str]:
    return sorted(path.name for path in folder.iterdir())


@pytest.mark.parametrize("step", range(5))
def test_put_is_atomic_when_any_disk_call_fails(tmp_path: Path, step: int) -> None:
    """`put` makes four disk calls: append, sync, rename, and sync of the directory."""
    disk = FailingDisk(RealDisk(tmp_path))

    async def scenario() -> None:
        store = DiskObjectStore(disk)  # type: ignore[arg-type]
        await store.put("a", OLD)
        disk.fails = step
        failed = False
        try:
            await store.put("a", NEW)
        except OSError:
            failed = True
        assert failed == (step < 4)
        assert await store.names() == ["a"]
        assert await store.get("a") == (OLD if step < 3 else NEW)
        assert file_names(tmp_path) == ["a"]
        disk.fails = None
        await store.put("a", NEW)
        assert await store.get("a") == NEW

    asyncio.run(scenario())


def test_leftovers_of_previous_process_are_deleted(tmp_path: Path) -> None:
    (tmp_path / "a").write_bytes(OLD)
    (tmp_path / "a.1.part").write_bytes(NEW[:10])
    store = DiskObjectStore(RealDisk(tmp_path))
    assert asyncio.run(store.names()) == file_names(tmp_path) == ["a"]


# The calls to fail, as (owner, function, call number). The second fsync syncs the directory.
FAILING_CALLS = [(os, "fsync", 0), (Path, "rename", 0), (os, "fsync", 1)]


@pytest.mark.parametrize(("owner", "name", "number"), FAILING_CALLS)
def test_directory_put_is_atomic_when_a_system_call_fails(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, owner: Any, name: str, number: int
) -> None:
    store = DirectoryObjectStore(tmp_path)
    asyncio.run(store.put("a", OLD))
    call, count = getattr(owner, name), iter(range(9))

    def fail(*arguments: Any) -> Any:
        if next(count) == number:
            raise DISK_FULL_ERROR
        return call(*arguments)

    with monkeypatch.context() as patched:
        patched.setattr(owner, name, fail)
        with pytest.raises(OSError, match="No space left"):
            asyncio.run(store.put("a", NEW))
    assert file_names(tmp_path) == ["a"]
    assert asyncio.run(store.get("a")) == (NEW if number else OLD)


def test_only_old_partial_files_are_deleted(tmp_path: Path) -> None:
    """A recent partial file must stay, because another process may still be writing it."""
    for name, age_s in (("old", 2 * 3600), ("young", 60)):
        part = tmp_path / f"{name}.1.part"
        part.touch()
        then = part.stat().st_mtime - age_s
        os.utime(part, (then, then))
    store = DirectoryObjectStore(tmp_path)
    assert asyncio.run(store.names()) == []
    asyncio.run(store.put("a", NEW))
    assert file_names(tmp_path) == ["a", "young.1.part"]


class FailingStore(MemoryStore):
    """An in-memory object store whose calls fail if `fails(call_number, method_name)` is true."""

    def __init__(self, fails: Callable[[int, str], bool]) -> None:
        super().__init__()
        self.count = 0
        for name in ("names", "get", "put", "delete"):
            setattr(self, name, self._wrap_with_failure(name, fails, getattr(self, name)))

    def _wrap_with_failure(self, name: str, fails: Callable[[int, str], bool], call: Any) -> Any:
        async def called(*arguments: Any) -> Any:
            self.count += 1
            if fails(self.count, name):
                raise DISK_FULL_ERROR
            return await call(*arguments)

        return called


@pytest.mark.system
@pytest.mark.parametrize("step", [n if n in (1, 11, 16, 31) else soak(n) for n in range(1, 40, 5)])
def test_one_store_failure_loses_at_most_one_snapshot(step: int) -> None:
    """In the end the store holds only the two newest snapshots, and nodes recover from them."""

    async def scenario(shards: Shards) -> None:
        shards.start_snapshotter(every=50)
        for round in range(5):
            await send_random_commands(shards, 60, seed=round)
            await asyncio.sleep(1)
        shards.kill("snapshotter")
        store = shards.objects
        assert isinstance(store, FailingStore)
        assert store.count > step
        assert len(store.objects) == 2
        assert min(map(position_from_name, store.objects)) > 100
        before = set((await node_digests(shards)).values())
        shards.restart_nodes()
        assert set((await node_digests(shards)).values()) == before

    store = FailingStore(lambda count, name: count == step)
    Shards(step, nodes=1, options=SHORT, objects=store).run(scenario)


@pytest.mark.system
def test_a_snapshot_that_could_not_be_deleted_is_deleted_later() -> None:
    """The deletion is retried without waiting for the next snapshot."""
    refused: list[int] = []

    def fails(count: int, name: str) -> bool:
        if name == "delete" and len(refused) < 3:
            refused.append(count)
            return True
        return False

    async def scenario(shards: Shards) -> None:
        shards.start_snapshotter(every=50)
        for round in range(3):
            await send_random_commands(shards, 60, seed=round)
            await asyncio.sleep(1)
        await asyncio.sleep(3)
        store = shards.objects
        assert isinstance(store, FailingStore)
        assert len(refused) == 3
        assert len(store.objects) == 2
        warnings = [line for line in shards.lines if "the object store is not available" in line]
        assert len(warnings) == 1

    Shards(70, nodes=1, options=SHORT, objects=FailingStore(fails)).run(scenario)
