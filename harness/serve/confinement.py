"""Keeps the server from showing what a run's symbolic links lead to outside the results folder."""

from pathlib import Path

from harness.results import Run


def stays_within(run_folder: Path, root: Path, *, with_logs: bool = False) -> bool:
    """Return whether the files from which a run's pages are made are all inside `root`."""
    run, root = Run(run_folder), root.resolve()
    files = [run.test, run.results, run.original_results, run.history]
    if with_logs:
        files += [*run_folder.glob("logs/*/*"), *run_folder.glob("logs/**/*")]
    return all(file.resolve().is_relative_to(root) for file in files)
