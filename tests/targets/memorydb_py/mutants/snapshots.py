"""Mutants of snapshots and of the snapshotter."""

from tests.targets.memorydb_py.mutants.mutant import Mutant

TRIMMING = "snapshots/test_trimming.py"
SNAPSHOTS = "snapshots/test_snapshots.py"
SCHEDULE = "snapshots/test_schedule.py"
FAILING = "snapshots/test_failing_stores.py"

MUTANTS = {
    "off-by-one": Mutant(
        "snapshot.parse_snapshot",
        "int(n)",
        "int(n) - 1",
        f"{SNAPSHOTS}::test_snapshot_at_any_position_plus_log_suffix_restores_all_data",
    ),
    "data-unchecked": Mutant(
        "snapshot.parse_snapshot",
        "hashlib.sha256(loader.body).hexdigest() != data_checksum",
        "False",
        f"{SNAPSHOTS}::test_inconsistent_snapshot_is_detected_by_the_log_checksum",
    ),
    "file-unchecked": Mutant(
        "Loader._verify_checksum",
        "is_damaged(self._data)",
        "False",
        f"{SNAPSHOTS}::test_a_snapshot_that_was_corrupted",
    ),
    "unrehearsed": Mutant(
        "Snapshotter.take_snapshot",
        "await self._verify_snapshot(snapshot.file)",
        "None",
        f"{SNAPSHOTS}::test_snapshot_is_test_restored_before_publication",
    ),
    "up-to-the-newest": Mutant(
        "Snapshotter.trim_log",
        "RETAINED_SNAPSHOTS - 1",
        "0",
        f"{TRIMMING}::test_second_newest_snapshot_remains_usable_for_recovery",
    ),
    "log-bytes-ignored": Mutant(
        "LogMeter.reaches",
        "len(batch.payload)",
        "0",
        f"{SCHEDULE}::test_overwrites_keep_the_log_small",
    ),
    "burst-retained": Mutant(
        "SnapshotSchedule.is_due",
        "await meters[fallback].reaches(2 * size, newest)",
        "False",
        f"{SCHEDULE}::test_a_burst_is_trimmed_without_further_writes",
    ),
    "damaged-counts": Mutant(
        "recovery.usable_snapshots",
        "validate_snapshot(parse_snapshot(file), n, version)",
        "file",
        f"{TRIMMING}::test_a_damaged_snapshot",
    ),
    "newer-than-the-oldest": Mutant(
        "ShadowReplica._apply_leadership_entry",
        "version > self._version",
        "False",
        f"{SNAPSHOTS}::test_older_node_stops_at_the_first_entry_of_a_newer_engine_version",
    ),
    "not-deleted-again": Mutant(
        "Snapshotter.run",
        "await self._delete_obsolete_snapshots(stored)",
        "None",
        f"{FAILING}::test_a_snapshot_that_could_not_be_deleted",
    ),
    "half-written-left": Mutant(
        "DiskObjectStore.put",
        "self._remove_partial_file(part)",
        "None",
        f"{FAILING}::test_put_is_atomic_when_any_disk_call_fails",
    ),
    "listed-while-written": Mutant(
        "DiskObjectStore.put",
        """for piece in _pieces(data):
    self._disk.append(part, piece)
    await self._disk.fsync(part)
self._disk.rename(part, name)""",
        """self._disk.append(part, data)
self._disk.rename(part, name)
await self._disk.fsync(name)""",
        f"{FAILING}::test_put_is_atomic_when_any_disk_call_fails",
    ),
}
