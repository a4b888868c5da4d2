"""A test's disk is unmounted however the test ends."""

import contextlib
from pathlib import Path

import pytest

from tests.support import conditions
from tests.support.disks import mounted_disk

pytestmark = pytest.mark.real


def test_the_disk_is_outside_the_directory_that_pytest_deletes(
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    with mounted_disk(16) as disk:
        assert disk.is_mount()
        assert not disk.is_relative_to(tmp_path_factory.getbasetemp())
    assert not disk.exists()


def test_an_open_file_fails_the_test_and_leaves_no_mount(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(conditions, "TIMEOUT_S", 0)
    with contextlib.ExitStack() as files:
        with pytest.raises(AssertionError, match="still false"), mounted_disk(16) as disk:
            files.enter_context((disk / "file").open("w"))
        assert str(disk) not in Path("/proc/mounts").read_text()
