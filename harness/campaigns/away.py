"""What a worker does for a hunt, whatever machine it is on: files come and go as bytes."""

from __future__ import annotations

import contextlib
import io
import tempfile
import zipfile
from pathlib import Path

from harness import pipeline
from harness.campaigns.outcome import Outcome, Signature, run_one, told
from harness.campaigns.shrinking.shrink import shrink
from harness.errors import UsageError
from harness.results import Run
from harness.spec import Spec


def packed(folder: Path) -> bytes:
    """Return the files of a folder; links are left out."""
    made = io.BytesIO()
    with zipfile.ZipFile(made, "w", zipfile.ZIP_DEFLATED) as archive:
        for path in sorted(folder.rglob("*")):
            if path.is_file() and not path.is_symlink():
                archive.write(path, path.relative_to(folder))
    return made.getvalue()


def unpack(files: bytes, folder: Path) -> None:
    """Write files that were `packed` into a folder."""
    folder.mkdir(parents=True, exist_ok=True)
    with zipfile.ZipFile(io.BytesIO(files)) as archive:
        archive.extractall(folder)


def run(spec: Spec) -> tuple[Outcome, bytes]:
    """Return the outcome of a run, and its files if it is invalid or a process crashed."""
    with tempfile.TemporaryDirectory(prefix="harness-hunt-") as folder:
        outcome = run_one(spec, Path(folder) / "run")
        kept = outcome.violations or outcome.crashed
        return outcome, packed(Path(outcome.folder)) if kept else b""


def smaller(files: bytes, group: Signature, progress: Path | None = None) -> bytes | None:
    """Return the files of a smaller run that shows what a run shows, given the files of that; None
    if there is none. The file `progress` holds the progress line meanwhile."""

    def say(text: str) -> None:
        if progress is not None:
            with contextlib.suppress(OSError):  # a remote worker does not have the hunt's folder
                progress.write_text(text)

    with tempfile.TemporaryDirectory(prefix="harness-hunt-") as folder:
        found, small = Run(Path(folder) / "run"), Run(Path(folder) / "small")
        unpack(files, found.path)
        try:
            shrink(found, small, say)
        except UsageError:  # as where the violation does not occur again
            return None
        finally:
            if progress is not None:
                with contextlib.suppress(OSError):
                    progress.unlink()
        shows = told(pipeline.judged_before(small)).signatures
        return packed(small.path) if any(map(group.includes, shows)) else None
