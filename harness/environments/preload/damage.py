"""Translates a journal, and the choices of a power loss, into facts about each file."""

import math
from collections import Counter
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from harness.environments.preload.audit import FileStat
from harness.environments.preload.control import STATE_DIR
from harness.environments.preload.dirty_ranges import Change, DurableFileState, Kind
from harness.environments.preload.journal import DirectoryChange, PageCache
from harness.history.file_damage import ContentLoss, Damage, DiskFacts, FileFacts, NameChange, Trim


class Rollback(NamedTuple):
    """What a power loss does to the contents of one file.

    Attributes:
        size: The size that is left, without `zeros`.
        undone: The parts of changes that are undone, even if they lie behind `size`.
    """

    size: int
    undone: Sequence[Change] = ()
    zeros: int = 0


def describe_damage(
    cache: PageCache,
    listed: Mapping[str, FileStat],
    left: Mapping[str, FileStat],
    undone: Sequence[DirectoryChange],
    rollbacks: Mapping[int, Rollback],
    ignored: Container[str],
) -> list[Damage]:
    """Return the files that a power loss damages, the most suspicious first.

    Args:
        listed: The files before the power loss.
        left: The same files under the names that they have afterwards.
        undone: The directory changes that are undone, in their original order.
        rollbacks: By inode.
        ignored: The files that hold no data.
    """
    before, after = _inodes(listed, ignored), _inodes(left, ignored)
    sizes = {file.inode: file.size for file in listed.values()}
    reverted = {change.number for change in undone}
    reverted.update(int(c.number) for each in rollbacks.values() for c in _truncations(each))
    names = {inode: name for name, inode in (*after.items(), *before.items())}
    trims = [
        Trim(number, name)
        for number, what in cache.usage.trims
        if (name := what if isinstance(what, str) else names.get(what))
        if number not in reverted and name not in ignored
    ]
    files = {
        inode: _file_facts(cache, inode, sizes[inode], rollbacks.get(inode)) for inode in names
    }
    changes = [each for change in undone for each in _name_changes(change)]
    steps = cache.usage.steps
    return DiskFacts(before, after, files, changes, trims, steps, sync_covers_name=True).damage()


def _inodes(files: Mapping[str, FileStat], ignored: Container[str]) -> dict[str, int]:
    return {
        name: file.inode
        for name, file in files.items()
        if STATE_DIR not in name.split("/") and name not in ignored
    }


def _name_changes(change: DirectoryChange) -> Iterator[NameChange]:
    yield NameChange(change.number, change.inode, change.old, change.new)
    if change.exchanged is not None:
        yield NameChange(change.number, change.exchanged, change.new, change.old)


def _truncations(rollback: Rollback) -> list[Change]:
    return [each for each in rollback.undone if each.kind is Kind.TRUNCATION]


def _file_facts(cache: PageCache, inode: int, size: int, rollback: Rollback | None) -> FileFacts:
    if inode not in cache.files or inode in cache.audit.untouched:
        return FileFacts(size, size)
    file, usage = cache.files[inode], cache.usage
    if rollback is None:  # the file loses its name, so nothing has reported its last appends
        file.observe_size(math.inf, size)
        rollback = Rollback(size)
    pages = (*file.dirty.values(), *file.dropped.values())
    unsynced = [part.within(0, size) for parts in pages for part in parts]
    changes = file.unsynced_changes()
    # One call can cause several lines, but not for the same offset.
    rewrites = Counter(each.first for each in changes if each.kind is Kind.OVERWRITE)
    appends = usage.waiting_appends.get(inode, 0)
    first_append = usage.waiting_since.get(inode, math.inf)
    return FileFacts(
        size_before=size,
        size_after=rollback.size + rollback.zeros,
        unsynced_bytes=_covered(unsynced),
        waiting_writes=max(appends, *rewrites.values(), int(_covered(unsynced) > 0)),
        never_synced=inode in usage.created and inode not in usage.synced,
        unsynced_since=min([first_append, *(each.number for each in changes)]),
        rename=usage.unsynced_renames.get(inode),
        loss=_content_loss(file, size, rollback, unsynced),
    )


def _content_loss(
    file: DurableFileState, size: int, rollback: Rollback, unsynced: Sequence[Change]
) -> ContentLoss | None:
    within = (each.within(0, rollback.size) for each in rollback.undone)
    reverted = [each for each in within if each.first < each.end]
    tail = Change(Kind.APPEND, math.inf, size, min(rollback.size, size), size)
    if not reverted and rollback.size == size:
        return None
    damaged = [*reverted, tail]
    reverted_at = min((each.first for each in reverted), default=None)
    dropped = {part.number for parts in file.dropped.values() for part in parts}
    together = _covered([*damaged, *unsynced])
    return ContentLoss(
        number=min((each.number for each in rollback.undone), default=math.inf),
        first=tail.first if reverted_at is None else reverted_at,
        lost_bytes=tail.end - tail.first,
        zeros=rollback.zeros,
        reverted_bytes=_covered(reverted),
        reverted_at=reverted_at,
        overwritten=any(each.kind is Kind.OVERWRITE for each in reverted),
        torn=_covered(damaged) < together < _covered(damaged) + _covered(unsynced),
        sync_failed=any(each.number in dropped for each in rollback.undone),
    )


def _covered(parts: Iterable[Change]) -> int:
    """Return the number of bytes that lie in at least one of the parts."""
    total = reached = 0
    for first, end in sorted((each.first, each.end) for each in parts if each.first < each.end):
        total += max(0, end - max(first, reached))
        reached = max(reached, end)
    return total
