"""Keeps the files that power failures damaged, as evidence in the folder of a failing run."""

from __future__ import annotations

from pathlib import Path
from typing import Final

DISKS: Final = "disks"


def kept_folders(run_dir: Path) -> list[str]:
    """Return the folders with copies of damaged files, in the form of `FileDamaged.copies`.

    Each folder, such as `disks/n1/2`, has the subfolders `before` and `after`.
    """
    folders = (each for each in run_dir.glob(f"{DISKS}/*/*") if each.name.isdecimal())
    ordered = sorted(folders, key=lambda each: (int(each.name), each.parent.name))
    return [each.relative_to(run_dir).as_posix() for each in ordered]
