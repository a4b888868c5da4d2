"""Holds the files that power failures damaged, and bounded copies of them, until a run ends.

The copies stay in memory, so a run that is killed leaves no unredacted bytes behind.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from msgspec.structs import replace

from harness.history.event_types.damaged_files import FileDamaged
from harness.history.file_damage import Damage, suspicion
from harness.results.disk_evidence import (
    MAX_COPY_BYTES,
    MAX_FAILURE_BYTES,
    MAX_RUN_BYTES,
    REDACTION_MARGIN_BYTES,
    FileCopies,
    folder_of,
)

MAX_FILES: Final = 8  # for each process and power failure


class DamagedFile(NamedTuple):
    """The record of a damaged file, and its copies if they were taken."""

    event: FileDamaged
    copies: FileCopies | None = None


class Window(NamedTuple):
    """The part of a file that is kept, from the offset `first` up to `end`."""

    first: int
    end: int

    @property
    def with_margin(self) -> slice:
        """The part to read, so that the redactor recognizes a secret that crosses an edge."""
        return slice(max(0, self.first - REDACTION_MARGIN_BYTES), self.end + REDACTION_MARGIN_BYTES)


def choose_windows(damage: Sequence[Damage]) -> dict[str, Window]:
    """Choose what to copy of one process's damaged files, which are sorted by suspicion."""
    windows, budget = {}, MAX_FAILURE_BYTES
    for name, event, first_damaged in damage[:MAX_FILES]:
        sizes = [event.size_before or 0, event.size_after or 0]
        first = max(0, min(first_damaged - MAX_COPY_BYTES // 2, max(sizes) - MAX_COPY_BYTES))
        cost = sum(min(MAX_COPY_BYTES, max(0, size - first)) for size in sizes)
        if cost <= budget:
            windows[name] = Window(first, first + MAX_COPY_BYTES)
            budget -= cost
    return windows


def file_copies(name: str, window: Window, before: bytes | None, after: bytes | None) -> FileCopies:
    """Return the copies of a file, given the bytes in `Window.with_margin`."""
    return FileCopies(name, window.first, window.first - window.with_margin.start, before, after)


def damaged_files(
    process: str, damage: Sequence[Damage], copies: Sequence[FileCopies]
) -> list[DamagedFile]:
    """Return the records of one process's most suspicious files, and count the others."""
    by_name, listed = {each.name: each for each in copies}, damage[:MAX_FILES]
    omitted = len(damage) - len(listed)
    return [
        DamagedFile(
            replace(each.event, node=process, omitted=omitted if each is listed[-1] else 0),
            by_name.get(each.name),
        )
        for each in listed
    ]


@dataclass
class DamageLog:
    """The damaged files of a run, each with the ordinal of its power failure."""

    _files: list[tuple[int, DamagedFile]] = field(default_factory=list)
    _failures: int = 0

    def add(self, fault: int, files: Sequence[DamagedFile]) -> None:
        """Record the next power failure, whose fault has the number `fault`."""
        self._failures += 1
        self._files += [
            (self._failures, each._replace(event=replace(each.event, fault=fault)))
            for each in files
        ]
        self._enforce_limit()

    def _enforce_limit(self) -> None:
        """Drop the copies of the least suspicious damage until the others fit.

        Among equals, the middle of the run goes first. The first such damage is the likeliest to
        have lost data, and the last to have prevented a recovery.
        """
        copied = {i: each for i, (_, each) in enumerate(self._files) if each.copies}
        excess = sum(each.copies.size for each in copied.values() if each.copies) - MAX_RUN_BYTES

        def worth(index: int) -> tuple[tuple[int, ...], float]:
            from_middle = abs(self._files[index][0] - (self._failures + 1) / 2)
            return suspicion(copied[index].event)[:-1], from_middle

        for index in sorted(copied, key=worth) if excess > 0 else ():
            failure, (event, copies) = self._files[index]
            if excess > 0 and copies:
                excess -= copies.size
                self._files[index] = failure, DamagedFile(event)

    def events(self) -> list[FileDamaged]:
        """Return the events for the history."""
        return [
            replace(event, copies=folder_of(event.node, failure)) if copies else event
            for failure, (event, copies) in self._files
        ]

    def copies(self) -> Iterator[tuple[str, FileCopies]]:
        """Yield the copies, each with its folder."""
        for failure, (event, copies) in self._files:
            if copies:
                yield folder_of(event.node, failure), copies

    def count_without_copies(self) -> int:
        """Return the number of damaged files of which no copies are held."""
        return sum(event.omitted + (copies is None) for _, (event, copies) in self._files)
