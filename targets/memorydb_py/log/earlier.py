"""What lies in an AZ's folder when it starts: files of format 1 become those of format 2.

Format 1, written by release 0.1, is a folder with one log, in files `meta` and `segment-…`. In
format 2, written by release 0.2, a folder has several logs, and the names of files begin with
that of their log, as in `s1-meta`. The contents are the same; `storage.migration` then converts
them to format 3.

So the log of format 1 becomes the log `s1` by renaming, its segments first and `meta` last, each
step durable before the next. As long as there is a `meta`, some of its segments may have their new
names already, and a start goes on from there. To read the old names where they are was rejected, as
every later release would need both ways; to copy, as it takes the disk twice.

Release 0.2 did not look for format 1. An AZ that it started beside such files counted as wiped, and
nobody readmitted it: its term is still 0. That store is removed.

Release 0.1 erases all files of a folder that has no `meta`. So a wiped AZ keeps its `meta`, with
which it waits for the other AZs, and erases nothing.
"""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from typing import Final

import msgspec

from harness.host import Disk, Host
from targets.memorydb_py.log.interface import FIRST
from targets.memorydb_py.log.share import Share
from targets.memorydb_py.log.storage.meta import META, Unreadable, read_meta, replace_meta
from targets.memorydb_py.log.storage.records import Damaged
from targets.memorydb_py.log.storage.segments import SEGMENT
from targets.memorydb_py.log.store import is_of_a_store

_WIPED: Final = msgspec.msgpack.encode((1, 0, None, 0))  # as release 0.1 writes it


async def take_over(host: Host, logs: Sequence[str], *, create: bool) -> None:
    """Make what an earlier release has left in the folder today's. Raises `Unreadable` for files
    that can't be, and for the files of other logs only, unless new ones are to be created. `logs`:
    the names of those that the AZ is to serve."""
    names = host.disk.names()
    old = [name for name in names if name == META or SEGMENT.fullmatch(name)]
    if old:
        await _take_over_format_1(host, logs, old)
    elif not create:
        _check_names(names, logs)


async def _take_over_format_1(host: Host, logs: Sequence[str], old: list[str]) -> None:
    disk, first = host.disk, Share(host, FIRST).disk
    begun = [name for name in first.names() if name == META or "damaged-" in name]
    if begun and not _is_idle(first):
        if _is_idle(disk):
            return
        host.log(
            f"log: ignoring {old[0]} from an earlier release, because {FIRST}-{begun[0]} exists; "
            f"to open the older log, move all {FIRST}-* files out of this directory"
        )
        return
    if META not in old:
        raise Unreadable(
            f"found {old[0]} without its {META} file; restore {META}, or move the log files out "
            "of this directory"
        )
    try:
        read_meta(disk)
    except Damaged as e:
        raise Unreadable(
            f"{e}, or not of this program's format; move it and segment-* out of this directory "
            "so that this log replica copies the log from the other two, or use another --dir"
        ) from e
    if FIRST not in logs:
        raise Unreadable(
            f"{META} is from an earlier release, whose log is now named {FIRST}; add --shard "
            f"{FIRST}"
        )
    if begun:
        for name in filter(is_of_a_store, first.names()):
            first.remove(name)
        await disk.fsync_dir()
    for name in old:
        if name != META:
            disk.rename(name, f"{FIRST}-{name}")
    await disk.fsync_dir()
    disk.rename(META, f"{FIRST}-{META}")
    await disk.fsync_dir()
    with contextlib.suppress(OSError):  # there may be no room for it
        await replace_meta(disk, _WIPED)  # with which release 0.1 waits
    host.log(f"log: renamed the files of an earlier release to {FIRST}-*")


def _is_idle(disk: Disk) -> bool:
    """Return whether a store is that of a wiped AZ to which no leader has ever spoken."""
    if any(SEGMENT.fullmatch(name) or "damaged-" in name for name in disk.names()):
        return False
    try:
        meta = read_meta(disk)
    except Damaged:
        return False
    return meta.term == 0 and meta.incarnation != 0 and meta.base.index == 0


def _check_names(names: Sequence[str], logs: Sequence[str]) -> None:
    """Raise `Unreadable` if there are logs, but none of those wanted."""
    end = f"-{META}"
    there = [name.removesuffix(end) for name in names if name.endswith(end)]
    there = [log for log in there if not log.endswith("-damaged")]
    if there and not any(log in there for log in logs):
        raise Unreadable(
            f"the directory contains the log of {', '.join(there)}, not of {', '.join(logs)}; use "
            f"--shard {there[0]} or another --dir"
        )
