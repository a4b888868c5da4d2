"""Add a run to `runs.tar.xz`, or replace the run of that name:

    python -m tests.outputs.store NAME results/latest

Only the files that the outputs depend on are stored. The command of each run is in its `test.json`.
"""

import shutil
import sys
import tarfile
import tempfile
from pathlib import Path

from harness.results import Run
from tests.stored import strip_owner_and_mtime
from tests.support.runs.archives import unpack_archive

ARCHIVE = Path(__file__).with_name("runs.tar.xz")


def store(name: str, source: Path) -> None:
    omitted = ["report.html", "results.json", "reproduction.md", "__pycache__", "test_*.json"]
    if not Run(source).read_record().minimized:
        omitted.append("logs")  # only the page of a minimized run quotes them
    with tempfile.TemporaryDirectory() as temporary:
        runs = Path(temporary)
        if ARCHIVE.exists():
            unpack_archive(ARCHIVE, runs)
        shutil.rmtree(runs / name, ignore_errors=True)
        shutil.copytree(source, runs / name, ignore=shutil.ignore_patterns(*omitted))
        with tarfile.open(ARCHIVE, "w:xz") as archive:
            for run in sorted(runs.iterdir()):
                archive.add(run, run.name, filter=strip_owner_and_mtime)


if __name__ == "__main__":
    store(sys.argv[1], Path(sys.argv[2]))
