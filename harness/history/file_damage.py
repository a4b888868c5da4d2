"""Describes what a power failure did to each file, from the facts that a model of a disk knows.

Real servers and simulated models have different disks. Both report their facts in the types of this
module, so that a `FileDamaged` event means the same for every database.

All `number` fields order the operations on one disk. A file's identity is an integer, such as its
inode, that does not change with its name.
"""

import bisect
import math
import os
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from msgspec.structs import replace

from harness.history.event_types.damaged_files import FileDamaged, MissingCall, UndoneChange

MAX_TRIMMED: Final = 3
MAX_NAME_CHARS: Final = 300


class NameChange(NamedTuple):
    """A directory change. `old` is None for a creation, and `new` for a removal."""

    number: float
    file: int
    old: str | None
    new: str | None


class Trim(NamedTuple):
    """A file was truncated, removed or replaced."""

    number: float
    name: str


class UnsyncedRename(NamedTuple):
    """A file of `size` bytes lost its name `old` while some of its data awaited a sync."""

    number: float
    old: str
    size: int


class ContentLoss(NamedTuple):
    """What a power failure did to a file's contents. See `FileDamaged` for most fields.

    Attributes:
        number: No later than this, the first lost change was made.
        first: The offset of the first damaged byte.
    """

    number: float
    first: int
    lost_bytes: int = 0
    zeros: int = 0
    reverted_bytes: int = 0
    reverted_at: int | None = None
    overwritten: bool = False
    torn: bool = False
    sync_failed: bool = False


class FileFacts(NamedTuple):
    """A file at a power failure. See `FileDamaged` for most fields.

    Attributes:
        unsynced_since: The earliest known change of the file's data that no sync has followed.
        rename: The latest rename, if it preceded the sync of the file's data.
        loss: None if the contents survived.
    """

    size_before: int
    size_after: int
    unsynced_bytes: int = 0
    waiting_writes: int = 0
    never_synced: bool = False
    unsynced_since: float = math.inf
    rename: UnsyncedRename | None = None
    loss: ContentLoss | None = None


class Damage(NamedTuple):
    """A damaged file.

    Attributes:
        name: The exact name. The event has a printable and possibly shorter one.
        first: The offset of the first damaged byte.
    """

    name: str
    event: FileDamaged
    first: int = 0


@dataclass
class DiskFacts:
    """A disk at a power failure.

    Attributes:
        before: The file that each name referred to, for the process.
        after: The file that each name refers to afterwards.
        undone: The directory changes that were undone, in their original order.
        trims: The truncations, removals and replacements that survived.
        steps: The sorted numbers of the syncs, truncations, renames and removals.
        sync_covers_name: Whether the sync of a file also makes its name durable.
    """

    before: Mapping[str, int]
    after: Mapping[str, int]
    files: Mapping[int, FileFacts]
    undone: Sequence[NameChange] = ()
    trims: Sequence[Trim] = ()
    steps: Sequence[float] = ()
    sync_covers_name: bool = False
    _names_after: dict[int, str] = field(init=False)

    def __post_init__(self) -> None:
        self._names_after = {file: name for name, file in self.after.items()}

    def damage(self) -> list[Damage]:
        """Return the damaged files, the most suspicious first. Their events lack the node."""
        arrivals = {(each.new, each.file): each for each in self.undone}
        departures = {each.old: each for each in self.undone}
        found = []
        for name, file in self.before.items():
            if self.after.get(name) != file:
                if arrival := arrivals.get((name, file)):
                    found.append(self._undone_arrival(name, arrival))
            elif loss := self.files[file].loss:
                found.append(self._lost_contents(name, self.files[file], loss))
        # The earlier name of a renamed file returns too, which the rename's event already says.
        explained = {each.event.renamed_from for each in found if each.event.undone}
        for name in self.after.keys() - self.before.keys():
            if printable_name(name) not in explained and (removal := departures.get(name)):
                event = self._event(name, ("directory-sync",), removal.number)
                found.append(Damage(name, replace(event, undone="removal", trimmed=())))
        found.sort(key=lambda each: each.name)
        return sorted(found, key=lambda each: suspicion(each.event), reverse=True)

    def _undone_arrival(self, name: str, change: NameChange) -> Damage:
        """Describe a name whose creation, or a rename to which, was undone."""
        facts = self.files[change.file]
        survivor = self._names_after.get(change.file)
        has_lost_data = facts.loss is not None if survivor else facts.unsynced_bytes > 0
        missing: list[MissingCall] = ["directory-sync"]
        undone: UndoneChange = "creation" if change.old is None else "rename"
        if change.old is not None:
            missing += ["sync-before-rename"] if facts.rename and has_lost_data else []
        elif facts.unsynced_bytes:
            missing.insert(0 if self.sync_covers_name else 1, "file-sync")
        event = self._event(name, missing, change.number)
        old = change.old and printable_name(survivor or change.old)
        return Damage(name, replace(event, undone=undone, renamed_from=old))

    def _lost_contents(self, name: str, facts: FileFacts, loss: ContentLoss) -> Damage:
        rename, number = facts.rename, loss.number
        missing: list[MissingCall] = ["file-sync"]
        # An append has no exact number, but its offset shows whether it preceded the rename.
        tail = facts.size_before - loss.lost_bytes if loss.lost_bytes else math.inf
        if rename and (number < rename.number or tail < rename.size):
            number = min(number, rename.number - 0.5)
            missing = ["sync-before-rename", *(missing if facts.size_before > rename.size else ())]
        else:
            rename = None
        event = replace(
            self._event(name, missing, min(number, facts.unsynced_since)),
            renamed_from=printable_name(rename.old) if rename else None,
            lost_bytes=loss.lost_bytes,
            zeros=loss.zeros,
            reverted_bytes=loss.reverted_bytes,
            reverted_at=loss.reverted_at,
            overwritten=loss.overwritten,
            torn=loss.torn,
            sync_failed=loss.sync_failed,
        )
        return Damage(name, event, loss.first)

    def _event(
        self, name: str, missing: Iterable[MissingCall], unsynced_since: float
    ) -> FileDamaged:
        """Return the fields that every kind of damage has."""
        written = self.files[self.before[name]] if name in self.before else None
        trimmed = (t.name for t in self.trims if t.number > unsynced_since and t.name != name)
        return FileDamaged(
            node="",
            file=printable_name(name),
            size_before=written.size_before if written else None,
            size_after=self.files[self.after[name]].size_after if name in self.after else None,
            missing=tuple(missing),
            unsynced_bytes=written.unsynced_bytes if written else 0,
            waiting_writes=written.waiting_writes if written else 0,
            never_synced=written.never_synced if written else False,
            later_changes=len(self.steps) - bisect.bisect_right(self.steps, unsynced_since),
            trimmed=tuple(map(printable_name, list(dict.fromkeys(trimmed))[:MAX_TRIMMED])),
        )


def suspicion(event: FileDamaged) -> tuple[bool, bool, bool, bool, int]:
    """Return a key that is greater for damage that a correct server is less likely to suffer."""
    return (
        bool(event.trimmed),
        event.undone != "removal" and bool(event.size_before or event.size_after),
        "sync-before-rename" in event.missing,
        event.later_changes > 0 or event.waiting_writes > 1,
        (event.size_before or 0) if event.undone else event.lost_bytes + event.reverted_bytes,
    )


def printable_name(name: str) -> str:
    """Return a file's name as valid Unicode, short enough for a line of the history."""
    return os.fsencode(name).decode(errors="backslashreplace")[-MAX_NAME_CHARS:]
