"""Lists and unpacks the stored runs of earlier releases."""

import tarfile
from pathlib import Path

from tests.stored.make_runs import ARCHIVE


def archived_run_names(archive: Path) -> list[str]:
    """Return the folders of the runs in an archive."""
    with tarfile.open(archive) as packed:
        return [str(Path(n).parent) for n in packed.getnames() if n.endswith("/test.json")]


SAMPLES = archived_run_names(ARCHIVE)


def unpack_archive(archive: Path, into: Path) -> Path:
    with tarfile.open(archive) as packed:
        packed.extractall(into)
    return into
