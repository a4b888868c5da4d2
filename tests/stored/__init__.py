import os
import tarfile
from pathlib import Path

from tests.conftest import SHARED_HISTORIES

# Larger samples, which are not part of this project. Their tests skip without them.
LARGE_SAMPLES = Path(
    os.environ.get("HARNESS_STORED_SAMPLES") or SHARED_HISTORIES.parent / "cases" / "stored"
)
NO_LARGE_SAMPLES = f"no larger samples in {LARGE_SAMPLES}: set HARNESS_STORED_SAMPLES"


def strip_owner_and_mtime(info: tarfile.TarInfo) -> tarfile.TarInfo:
    """Remove the owner and the time from a member of an archive."""
    info.uid = info.gid = info.mtime = 0
    info.uname = info.gname = ""
    return info
