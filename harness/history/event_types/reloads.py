"""The event in which a simulated real server reports the reload of its append-only file."""

from typing import ClassVar, Literal

import msgspec

from harness.history.event_types.mismatches import MismatchFound

Skip = Literal["no-file", "damaged", "first-rewrite"]


class FileReloaded(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The comparison of a node's data with its append-only file, after the end of a simulated run.

    Attributes:
        skipped: Why the file need not hold the node's data, so that it was not loaded.
        problem: Why the comparison failed to reach a conclusion.
        keys: The number of keys and function libraries that the node held.
        found: The failure to load the file, or the first difference without an excuse.
        differences: The number of differences without an excuse.
        known_bug: The label of the known bug that explains `found`, if any.
        known_bugs: The number of excused differences, by the label of the bug.
        refused_zeros: Whether the last file that the node refused as malformed, at any time, has
            zeros in place of a command. None if there is no such file.
    """

    NAME: ClassVar[str] = "file-reloaded"

    node: str
    skipped: Skip | None = None
    problem: str = ""
    keys: int = 0
    found: MismatchFound | None = None
    differences: int = 0
    known_bug: str = ""
    known_bugs: dict[str, int] = {}
    refused_zeros: bool | None = None
