"""Mutants of snapshots and of the snapshotter."""

from __future__ import annotations

from tests.targets.memorydb_py.mutants.mutant import Mutant

TRIMMING = "snapshots/test_trimming.py"
SNAPSHOTS = "snapshots/test_snapshots.py"
FAILING = "snapshots/test_failing_stores.py"

MUTANTS = {
    "off-by-one": Mutant(
        "snapshot.read",
        "int(n)",
        "int(n) - 1",
        f"{SNAPSHOTS}::test_snapshot_at_any_position_plus_log_suffix_restores_all_data",
    ),
    "data-unchecked": Mutant(
        "snapshot.read",
        "hashlib.sha256(loader.body).hexdigest() != data_checksum",
        "False",
        f"{SNAPSHOTS}::test_a_snapshot_that_is_wrong",
    ),
    "file-unchecked": Mutant(
        "Loader._check",
        "is_damaged(self._data)",
        "False",
        f"{SNAPSHOTS}::test_a_snapshot_that_was_corrupted",
    ),
    "unrehearsed": Mutant(
        "Snapshotter.take",
        "await self._verify(made.file)",
        "None",
        f"{SNAPSHOTS}::test_snapshot_is_test_restored_before_publication",
    ),
    "up-to-the-newest": Mutant(
        "Snapshotter.trim",
        "KEPT - 1",
        "0",
        f"{TRIMMING}::test_second_newest_snapshot_remains_usable_for_recovery",
    ),
    "damaged-counts": Mutant(
        "recovery.usable_snapshots",
        "validate_snapshot(read(file), n, version)",
        "file",
        f"{TRIMMING}::test_a_damaged_snapshot",
    ),
    "newer-than-the-oldest": Mutant(
        "ShadowReplica._observe",
        "version > self._version",
        "False",
        f"{SNAPSHOTS}::test_an_older_node",
    ),
    "not-deleted-again": Mutant(
        "Snapshotter.run",
        "await self._delete_needless(stored)",
        "None",
        f"{FAILING}::test_a_snapshot_that_could_not_be_deleted",
    ),
    "half-written-left": Mutant(
        "DiskObjectStore.put",
        "self._discard(part)",
        "None",
        f"{FAILING}::test_a_disk_that_fails_once",
    ),
    "listed-while-written": Mutant(
        "DiskObjectStore.put",
        """self._disk.append(part, data)
await self._disk.fsync(part)
self._disk.rename(part, name)""",
        """self._disk.append(part, data)
self._disk.rename(part, name)
await self._disk.fsync(name)""",
        f"{FAILING}::test_a_disk_that_fails_once",
    ),
}
