"""Keeps a run's folder, which may come from someone else, from supplying the code that runs.

The pytest plugin loads this file without the package, so it imports only the standard library.
"""

import os
from pathlib import Path


def received_folder(run: Path) -> Path:
    """Return the folder that travels with a run: that of its hunt or group, or else its own."""
    run = run.resolve()
    if run.name == "repeat" and (run.parent / "test.json").exists():  # a hunt's experiment
        run = run.parent
    if (run.parent.parent / "hunt.json").exists():
        return run.parent.parent
    return run.parent if (run.parent / "again.txt").exists() else run


def is_inside(path: str | Path, folder: Path) -> bool:
    """Return whether a path leads into a folder, or through a symbolic link in that folder."""
    steps = [path, *Path(os.path.abspath(path)).parents]
    return any(Path(os.path.realpath(each)).is_relative_to(folder.resolve()) for each in steps)
