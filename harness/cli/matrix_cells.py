"""Where the runs of a matrix happen: in processes here, or on the workers of a Dask scheduler."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Protocol

from harness.campaigns.away import packed, unpack
from harness.campaigns.matrix import Cell
from harness.campaigns.workers import Workers
from harness.inputs.code import said
from harness.verdicts import CRASH, WITHOUT_VERDICT

Ended = tuple[int, Path | None, str]  # exit code, folder, None without a verdict, what it said


class RunsCells(Protocol):
    def run(self, cell: Cell, folder: Path) -> Ended:
        """Run a cell, and return how it ended; its results are in the folder then."""
        ...

    def interrupt(self) -> None:
        """End what runs."""
        ...


class Here:
    """Runs each cell in a process of its own."""

    def __init__(self) -> None:
        self._running: set[subprocess.Popen[str]] = set()

    def run(self, cell: Cell, folder: Path) -> Ended:
        # A session of its own: the terminal's Ctrl-C reaches it through this process, once.
        process = subprocess.Popen(
            cell.argv(folder), stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
            start_new_session=True, env={**os.environ, "GITHUB_STEP_SUMMARY": ""},
        )  # fmt: skip
        self._running.add(process)
        out, err = process.communicate()
        self._running.discard(process)
        try:
            document: Mapping[str, str] = json.loads(out)
            return process.returncode, Path(document["report"]).parent, ""
        except (ValueError, KeyError):
            code = process.returncode
            if code < 0:
                return CRASH, None, f"the run was killed by {signal.Signals(-code).name}"
            last = err.strip().splitlines()[-1:] or ["the run exited without any output"]
            code = code if code in WITHOUT_VERDICT else CRASH
            return code, None, last[0].removeprefix("harness: ")

    def interrupt(self) -> None:
        for process in [*self._running]:
            process.send_signal(signal.SIGINT)


class Elsewhere:
    """Runs cells on workers, which may share no disk with this machine."""

    def __init__(self, workers: Workers) -> None:
        self._executor = workers.executor

    def run(self, cell: Cell, folder: Path) -> Ended:
        try:
            code, path, error, files = self._executor.submit(_away, cell).result()
        except Exception as e:  # as when the run has killed each worker that tried it
            return CRASH, None, said(e)
        unpack(files, folder)
        return code, None if path is None else folder / path, error

    def interrupt(self) -> None:
        self._executor.shutdown(wait=False)


def _away(cell: Cell) -> tuple[int, Path | None, str, bytes]:
    """Run a cell where this is called; return how it ended, and the files."""
    with tempfile.TemporaryDirectory(prefix="harness-matrix-") as name:
        folder = Path(name).resolve()
        code, path, error = Here().run(cell, folder)
        return code, path and path.relative_to(folder), error, packed(folder)
