"""Small disks for tests of full and read-only file systems."""

import contextlib
import os
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.conditions import wait_until


def _succeeds(*argv: str | Path) -> bool:
    return subprocess.run(argv, check=False).returncode == 0


@contextlib.contextmanager
def mounted_disk(size_kb: int) -> Iterator[Path]:
    """Mount a tmpfs and yield its path, or skip the test. Fail if a file on the disk stays open.

    The mount point is outside pytest's temporary directory. A later session deletes that directory,
    and would fail on a mount that a killed session has left in it.
    """
    with tempfile.TemporaryDirectory(prefix="harness-test-disk-") as folder:
        mount = "mount", "-t", "tmpfs", "-o", f"size={size_kb}k", "tmpfs", folder
        if os.geteuid() != 0 or not _succeeds(*mount):
            pytest.skip("mounting a disk needs Linux, and root with CAP_SYS_ADMIN")
        try:
            yield Path(folder)
            # Processes that the test has stopped may still be exiting.
            wait_until(lambda: _succeeds("umount", folder), 0.1)
        finally:
            if os.path.ismount(folder):
                subprocess.run(["umount", "--lazy", folder], check=True)
