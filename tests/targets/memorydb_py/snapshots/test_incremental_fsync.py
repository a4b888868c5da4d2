"""Tests that the object stores never sync a large snapshot at once."""

import asyncio
import os
import stat
from contextlib import closing

import pytest

from harness.host import RealDisk
from targets.memorydb_py.snapshots import object_store
from targets.memorydb_py.snapshots.object_store import DirectoryObjectStore, DiskObjectStore


@pytest.mark.parametrize(("size", "expected"), [(0, [0]), (8, [4, 8]), (9, [4, 8, 9])])
def test_a_directory_store_syncs_an_object_in_pieces(tmp_path, monkeypatch, size, expected):
    synced = []
    monkeypatch.setattr(object_store, "FSYNC_BYTES", 4)
    monkeypatch.setattr(os, "fsync", lambda descriptor: synced.append(os.fstat(descriptor)))
    asyncio.run(DirectoryObjectStore(tmp_path).put("a", bytes(range(size))))
    assert [each.st_size for each in synced if stat.S_ISREG(each.st_mode)] == expected
    assert (tmp_path / "a").read_bytes() == bytes(range(size))


def test_a_disk_store_syncs_an_object_in_pieces(tmp_path, monkeypatch):
    sizes = []

    class RecordingDisk(RealDisk):
        async def fsync(self, name):
            sizes.append(self.size(name))

    async def put():
        with closing(RecordingDisk(tmp_path)) as disk:
            await DiskObjectStore(disk).put("a", b"123456789")

    monkeypatch.setattr(object_store, "FSYNC_BYTES", 4)
    asyncio.run(put())
    assert (sizes, (tmp_path / "a").read_bytes()) == ([4, 8, 9], b"123456789")
