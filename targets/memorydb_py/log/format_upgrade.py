"""Upgrades an AZ's data directory from format 1 to format 2 at startup.

Format 1 (release 0.1) has one log per directory, in the files `meta` and `segment-…`. Format 2
(release 0.2) has several logs and prefixes each file with the log's name, as in `s1-meta`. The file
contents are the same; `storage.format_conversion` then converts them to format 3.

The format 1 log becomes the log `s1` by renaming: segments first and `meta` last, each step durable
before the next. While `meta` exists, some segments may already be renamed, and the next startup
resumes from there. Reading the old names in place would burden every later release with both
layouts, and copying would double the disk usage.

Release 0.2 did not detect format 1. An AZ that it started on such files counted as having lost its
disk and never became a voter again, so its term is still 0. That empty store is removed.

Release 0.1 erases all files in a directory without `meta`. The upgrade therefore leaves the `meta`
of a wiped AZ behind, which makes release 0.1 wait for the other AZs and erase nothing.

If a directory contains both a format 1 log and a later log that has been used, the AZ opens the
later log and logs how to open the older one. The AZ exits with code 1 and changes no file, even
with `--create`, if `meta` is damaged or belongs to another program, if format 1 segments have no
`meta`, or if it finds format 1 but does not host the shard `s1`.
"""

import contextlib
from collections.abc import Sequence
from typing import Final

import msgspec

from harness.host import Disk, Host
from targets.memorydb_py.log.interface import FIRST_SHARD
from targets.memorydb_py.log.scoped_host import LogScopedHost
from targets.memorydb_py.log.storage.meta import META, UnreadableStore, read_meta, replace_meta
from targets.memorydb_py.log.storage.records import DamagedData
from targets.memorydb_py.log.storage.segments import SEGMENT
from targets.memorydb_py.log.store import is_store_file

_WIPED_META: Final = msgspec.msgpack.encode((1, 0, None, 0))  # as release 0.1 writes it


async def upgrade_data_directory(host: Host, logs: Sequence[str], *, create: bool) -> None:
    """Upgrade the files of an earlier release. `logs` names the logs that the AZ will serve.

    Raises `UnreadableStore` if the files cannot be upgraded, or if the directory contains only
    other logs and `create` is false.
    """
    names = host.disk.names()
    old = [name for name in names if name == META or SEGMENT.fullmatch(name)]
    if old:
        await _upgrade_format_1(host, logs, old)
    elif not create:
        _check_has_expected_log(names, logs)


async def _upgrade_format_1(host: Host, logs: Sequence[str], old: list[str]) -> None:
    """Rename the format 1 files `old` to the log `s1`, unless `s1` is already in use."""
    disk, first_log_disk = host.disk, LogScopedHost(host, FIRST_SHARD).disk
    newer = [name for name in first_log_disk.names() if name == META or "damaged-" in name]
    if newer and not _is_unused_wiped_store(first_log_disk):
        # A format 1 store that has never been used is only the placeholder that an upgrade leaves
        # behind to stop release 0.1 from erasing files.
        if _is_unused_wiped_store(disk):
            return
        host.log(
            f"log: ignoring {old[0]} from an earlier release, because "
            f"{FIRST_SHARD}-{newer[0]} exists; "
            f"to open the older log, move all {FIRST_SHARD}-* files out of this directory"
        )
        return
    if META not in old:
        raise UnreadableStore(
            f"found {old[0]} without its {META} file; restore {META}, or move the log files out "
            "of this directory"
        )
    try:
        read_meta(disk)
    except DamagedData as e:
        raise UnreadableStore(
            f"{e}, or not of this program's format; move it and segment-* out of this directory "
            "so that this log replica copies the log from the other two, or use another --dir"
        ) from e
    if FIRST_SHARD not in logs:
        raise UnreadableStore(
            f"{META} is from an earlier release, whose log is now named {FIRST_SHARD}; add --shard "
            f"{FIRST_SHARD}"
        )
    if newer:
        for name in filter(is_store_file, first_log_disk.names()):
            first_log_disk.remove(name)
        await disk.fsync_dir()
    for name in old:
        if name != META:
            disk.rename(name, f"{FIRST_SHARD}-{name}")
    await disk.fsync_dir()
    disk.rename(META, f"{FIRST_SHARD}-{META}")
    await disk.fsync_dir()
    with contextlib.suppress(OSError):  # the disk may be full
        await replace_meta(disk, _WIPED_META)  # stops release 0.1 from erasing the files
    host.log(f"log: renamed the files of an earlier release to {FIRST_SHARD}-*")


def _is_unused_wiped_store(disk: Disk) -> bool:
    """Return whether a store was created after a disk wipe and has never seen a leader."""
    if any(SEGMENT.fullmatch(name) or "damaged-" in name for name in disk.names()):
        return False
    try:
        meta = read_meta(disk)
    except DamagedData:
        return False
    return meta.term == 0 and meta.incarnation != 0 and meta.base.index == 0


def _check_has_expected_log(names: Sequence[str], logs: Sequence[str]) -> None:
    """Raise `UnreadableStore` if the directory contains logs, but none of `logs`."""
    end = f"-{META}"
    found = [name.removesuffix(end) for name in names if name.endswith(end)]
    found = [log for log in found if not log.endswith("-damaged")]
    if found and not any(log in found for log in logs):
        raise UnreadableStore(
            f"the directory contains the log of {', '.join(found)}, not of {', '.join(logs)}; use "
            f"--shard {found[0]} or another --dir"
        )
