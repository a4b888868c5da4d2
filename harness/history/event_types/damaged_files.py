"""The event that records what a power failure did to one file.

A failing run also keeps copies of these files. `harness.results.disk_evidence.kept_folders` lists
the folders that hold them.
"""

from typing import ClassVar, Literal

import msgspec

# A call that had not completed when the power failed, and that would have prevented the damage:
#   file-sync: The file was written, but not synced.
#   sync-before-rename: The file was renamed before its data was synced, and not synced afterwards.
#   directory-sync: The file was created, renamed or removed, but its directory was not synced.
MissingCall = Literal["file-sync", "sync-before-rename", "directory-sync"]
UndoneChange = Literal["creation", "rename", "removal"]


class FileDamaged(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A power failure left a file different from what its process had written.

    Damage is no proof of a bug. A correct server also loses temporary files, and writes whose sync
    was in flight or would have been its next call. `never_synced`, `waiting_writes`,
    `later_changes` and `trimmed` help to distinguish these cases.

    The event's own time and position mean nothing; use those of the fault. The events of one node
    and power failure are ordered with the most suspicious damage first.

    Attributes:
        fault: The `FaultBegan.number` of the power failure.
        node: The process that owns the file; it may be an auxiliary process.
        file: The name that the process last gave the file, relative to its data directory. The
            beginning of a very long name is cut off.
        size_before: The size as the process had written it; None if it had removed the file.
        size_after: The size that the power failure left under this name; None if there is no file.
        missing: The calls whose absence at that moment allowed the damage, the decisive one first.
        undone: The directory change that was undone. After an undone rename, `file` is again the
            file that the rename had replaced, if there was one.
        renamed_from: The earlier name, if the rename was undone or preceded the sync of the data.
        lost_bytes: The bytes lost at the end of the file, including those that `zeros` replace.
            After an undone directory change, this and the next five fields are empty, because the
            name no longer refers to the same file.
        zeros: The zeros that the file ends with, in place of lost bytes.
        reverted_bytes: The bytes within the file that have their earlier contents again: those of
            overwrites and truncations, and zeros in place of appends that later appends outlived.
        reverted_at: The offset of the first of those bytes.
        overwritten: Some of the reverted bytes had been overwritten in place.
        torn: One part of the unsynced data survived, and another part did not.
        unsynced_bytes: The bytes that awaited a sync, whether or not they survived.
        waiting_writes: A lower bound on the writes that awaited a sync. A correct server may also
            gather several writes for one sync.
        never_synced: The file was created after the previous power failure, and no sync of it had
            completed.
        sync_failed: A sync of the file had failed, and dropped data that was lost now.
        later_changes: A lower bound on the syncs, truncations, renames and removals that followed
            the first unsynced change. If this is 0, the missing call may have been the next.
        trimmed: Other files that the process truncated, removed or replaced, and that stayed so,
            between the first unsynced change of this file and the missing call. An example is a
            log that was trimmed although the snapshot that replaces it was not durable. At most
            three are listed.
        omitted: The number of further damaged files of this node and power failure that have no
            event. Only the last event of the group has it.
        copies: The folder, relative to the run's folder, in which a failing run keeps the file
            under `before` and `after`; empty if no copies were taken. A passing run has no such
            folder, so use `kept_folders` to find out whether it exists.
    """

    NAME: ClassVar[str] = "file-damaged"

    fault: int = 0
    node: str
    file: str
    size_before: int | None
    size_after: int | None
    missing: tuple[MissingCall, ...]
    undone: UndoneChange | None = None
    renamed_from: str | None = None
    lost_bytes: int = 0
    zeros: int = 0
    reverted_bytes: int = 0
    reverted_at: int | None = None
    overwritten: bool = False
    torn: bool = False
    unsynced_bytes: int = 0
    waiting_writes: int = 0
    never_synced: bool = False
    sync_failed: bool = False
    later_changes: int = 0
    trimmed: tuple[str, ...] = ()
    omitted: int = 0
    copies: str = ""

    @property
    def shows_omission(self) -> bool:
        """Whether the process had gone on without the call, which was thus not its next one."""
        is_renamed = "sync-before-rename" in self.missing
        return bool(is_renamed or self.later_changes or self.trimmed)
