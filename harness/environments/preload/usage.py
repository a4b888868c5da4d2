"""Collects how a server used its files, which explains the damage of a power loss.

Nothing here influences which changes a power loss discards.
"""

from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass, field

from harness.environments.preload.dirty_ranges import DurableFileState
from harness.history.file_damage import UnsyncedRename


@dataclass
class Usage:
    """Facts from the journal's lines, which the module `journal` describes. Keys are inodes.

    Attributes:
        steps: The numbers of the syncs, truncations, renames and removals.
        trims: The number of each truncation with the inode, and that of each removal or replacement
            with the name.
        created: The number of each file's creation.
        synced: The files of which at least a part was synced since the journal began.
        unsynced_renames: Each file's latest rename, if some data was unsynced then, and still is.
        waiting_appends: The number of appends for which no sync had begun.
        waiting_since: The number of the first of those appends.
    """

    steps: list[int] = field(default_factory=list)
    trims: list[tuple[int, int | str]] = field(default_factory=list)
    created: dict[int, int] = field(default_factory=dict)
    synced: set[int] = field(default_factory=set)
    unsynced_renames: dict[int, UnsyncedRename] = field(default_factory=dict)
    waiting_appends: dict[int, int] = field(default_factory=dict)
    waiting_since: dict[int, int] = field(default_factory=dict)

    def apply_line(
        self,
        kind: str,
        number: int,
        values: Sequence[int],
        names: Sequence[str],
        files: Mapping[int, DurableFileState],
        existing: Container[str],
    ) -> None:
        """Apply a line, given the files and the names that existed just before it."""
        inode = values[0] if values else 0
        if kind in "DRSTUY":
            self.steps.append(number)
        if kind in "CT" or (kind == "S" and len(values) < 4):
            self.unsynced_renames.pop(inode, None)
        if kind in "SY":
            self.synced.add(inode)
        elif kind == "C":  # the inode may be reused
            self.synced.discard(inode)
            self.created[inode] = number
        elif kind == "A":
            self.waiting_appends[inode], self.waiting_since[inode] = values[2:]
        elif kind == "T":
            self.trims.append((number, inode))
        elif kind == "U" and names:
            self.trims.append((number, names[0]))
        elif kind == "R" and names:
            if names[-1] in existing:
                self.trims.append((number, names[-1]))
            file = files.get(inode, DurableFileState())
            size = max(values[1:])
            if size > file.synced or any(file.dirty.values()):
                self.unsynced_renames[inode] = UnsyncedRename(number, names[0], size)
