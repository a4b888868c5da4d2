"""Keeps the files that power failures damaged, as evidence in the folder of a failing run."""

import contextlib
import os
import shutil
from collections.abc import Iterable
from pathlib import Path
from typing import Final, NamedTuple

from harness.inputs.known_secrets import redactors

DISKS: Final = "disks"
MIB: Final = 2**20
# The limits for one copy, for one process at one power failure, and for a run.
MAX_COPY_BYTES, MAX_FAILURE_BYTES, MAX_RUN_BYTES = 2 * MIB, 8 * MIB, 64 * MIB
REDACTION_MARGIN_BYTES: Final = 16384
_MAX_PART_BYTES: Final = 200  # of a name, which leaves room for a suffix
_EXPLANATION: Final = f"""\
NODE/N/before has the files that the run's Nth power failure damaged, as NODE had written them.
NODE/N/after has what the power failure left. A file that did not exist has no copy.

Secrets are overwritten with asterisks.

A copy has at most {MAX_COPY_BYTES // MIB} MiB. Of a larger file, the part around the first
damaged byte is kept, as FILE.from-byte-OFFSET. The copies of one node and power failure have at
most {MAX_FAILURE_BYTES // MIB} MiB, and those of the run {MAX_RUN_BYTES // MIB} MiB.
"""


class FileCopies(NamedTuple):
    """The unredacted contents of a file around a power failure; None where it did not exist.

    Attributes:
        first: The offset from which the file is kept.
        margin: How many earlier bytes the contents begin with. They may also end with a margin.
    """

    name: str
    first: int
    margin: int
    before: bytes | None
    after: bytes | None

    @property
    def size(self) -> int:
        """The number of bytes that are kept."""
        sizes = (len(each or b"") - self.margin for each in (self.before, self.after))
        return sum(max(0, min(size, MAX_COPY_BYTES)) for size in sizes)


def folder_of(process: str, failure: int) -> str:
    """Return the folder for a process's files at the run's power failure of that ordinal."""
    return f"{DISKS}/{_safe_part(process)}/{failure}"


def kept_folders(run_dir: Path) -> list[str]:
    """Return the folders with copies of damaged files, in the form of `FileDamaged.copies`.

    Each folder, such as `disks/n1/2`, has the subfolders `before` and `after`.
    """
    folders = (each for each in run_dir.glob(f"{DISKS}/*/*") if each.name.isdecimal())
    ordered = sorted(folders, key=lambda each: (int(each.name), each.parent.name))
    return [each.relative_to(run_dir).as_posix() for each in ordered]


def store(run_dir: Path, copies: Iterable[tuple[str, FileCopies]], omitted: int) -> None:
    """Write redacted copies into their folders. A failure to write loses only that evidence.

    Args:
        omitted: The number of damaged files that have no copies.
    """
    has_copies = False
    for folder, each in copies:
        has_copies = True
        try:
            _store_file(run_dir / folder, each)
        except OSError:
            omitted += 1
    if has_copies:
        count = f"\nDamaged files without copies: {omitted}\n" if omitted else ""
        with contextlib.suppress(OSError):
            (run_dir / DISKS / "README.txt").write_text(_EXPLANATION + count, encoding="utf-8")


def discard(run_dir: Path) -> None:
    """Delete the copies of a run."""
    shutil.rmtree(run_dir / DISKS, ignore_errors=True)


def _store_file(folder: Path, copies: FileCopies) -> None:
    name = redactors().masking(os.fsencode(copies.name))
    parts = [_safe_part(each) for each in os.fsdecode(name).split("/") if each]
    before, after = _redacted(copies.before or b"", copies.after or b"")
    for side, original, data in (("before", copies.before, before), ("after", copies.after, after)):
        (folder / side).mkdir(parents=True, exist_ok=True)
        if original is None:
            continue
        is_part = copies.first > 0 or len(data) > MAX_COPY_BYTES
        suffix = f".from-byte-{copies.first}" if is_part else ""
        path = folder.joinpath(side, *parts[:-1], parts[-1] + suffix)
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("xb") as file:
            file.write(data[copies.margin : copies.margin + MAX_COPY_BYTES])


def _safe_part(name: str) -> str:
    """Return a name that cannot lead out of its folder."""
    name = os.fsdecode(os.fsencode(name)[-_MAX_PART_BYTES:]).replace("/", "_")
    return "_" * len(name) if name in (".", "..") else name


def _redacted(before: bytes, after: bytes) -> tuple[bytes, bytes]:
    """Mask the secrets in two versions of a file, and keep their lengths.

    A power failure can tear a secret, so that the redactor finds it in only one version. Its
    remains in the other version are at the same offsets.
    """
    masked = _mask(before), _mask(after)
    if masked == (before, after):
        return masked
    results = bytearray(masked[0]), bytearray(masked[1])
    for own, own_masked, other, result in (
        (before, masked[0], after, results[1]),
        (after, masked[1], before, results[0]),
    ):
        at = own_masked.find(b"*")
        while 0 <= at < len(other):
            if own[at] == other[at]:
                result[at] = own_masked[at]
            at = own_masked.find(b"*", at + 1)
    return bytes(results[0]), bytes(results[1])


def _mask(data: bytes) -> bytes:
    # Before an ellipsis, the redactor also finds a secret whose end was never written.
    return redactors().masking(data + b"...")[: len(data)]
