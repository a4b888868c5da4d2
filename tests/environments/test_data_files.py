"""File faults change exactly the bytes that they report, and only in files that the run created."""

import asyncio
import random
import subprocess
import sys
import time
from pathlib import Path
from typing import get_args

import pytest

from harness.environments.data_files import BLOCK_BYTES, Corruption, DataDirectory
from harness.environments.shell import LocalShell
from harness.errors import EnvironmentFailed
from tests.support.environments.unstarted import make
from tests.support.exploration import seeds

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the scripts need GNU coreutils")


def directory_in(folder: Path) -> tuple[Path, DataDirectory]:
    home = folder / "data" / "n1"
    home.mkdir(parents=True)
    return home, DataDirectory(LocalShell(), str(home), ["*.conf"])


def names(directory: DataDirectory, pattern: str = "*") -> set[str]:
    return {file.name for file in asyncio.run(directory.data_files(pattern))}


def corrupt(directory: DataDirectory, how: Corruption, seed: int = 0):
    (file,) = asyncio.run(directory.data_files("*"))
    return asyncio.run(directory.corrupt(file, how, random.Random(seed)))


@pytest.mark.parametrize("seed", seeds(2))
@pytest.mark.parametrize("how", get_args(Corruption))
def test_a_corruption_hits_data_and_can_be_undone(tmp_path: Path, how, seed: int) -> None:
    (home, directory), rng = directory_in(tmp_path), random.Random(seed)
    path, used = home / "-a 'b'\n$c é", rng.randint(10, 3 * BLOCK_BYTES)
    old, new = (rng.randbytes(used) + bytes(seed % 2 << 20) for _ in range(2))
    path.write_bytes(old)
    asyncio.run(directory.save_old_versions(asyncio.run(directory.data_files("*"))))
    path.write_bytes(new)
    change = corrupt(directory, how, seed)
    at, end = change.offset, change.offset + BLOCK_BYTES
    assert at < used
    possible = {
        "flip": [new[:at] + bytes([new[at] ^ 1 << bit]) + new[at + 1 :] for bit in range(8)],
        "truncate": [new[:at]],
        "zero": [new[:at] + bytes(len(new[at:end])) + new[end:]],
        "restore": [new[:at] + old[at:end] + new[end:]],
        "delete": [None],
    }
    assert (path.read_bytes() if path.exists() else None) in possible[how]
    assert asyncio.run(directory.undo(change))
    assert path.read_bytes() == new


@pytest.mark.parametrize("how", get_args(Corruption))
def test_a_file_of_zeros_is_not_corrupted(tmp_path: Path, how) -> None:
    home, directory = directory_in(tmp_path)
    (home / "log").write_bytes(bytes(10_000))
    asyncio.run(directory.save_old_versions(asyncio.run(directory.data_files("*"))))
    assert corrupt(directory, how) is None


def test_undoing_never_discards_a_later_write(tmp_path: Path) -> None:
    home, directory = directory_in(tmp_path)
    (home / "log").write_text("first")
    change = corrupt(directory, "flip")
    (home / "log").write_text("later")
    assert not asyncio.run(directory.undo(change))
    assert (home / "log").read_text() == "later"


def test_patterns_select_among_the_data_files(tmp_path: Path) -> None:
    home, directory = directory_in(tmp_path)
    for name in ("a/wal/1", "a/db", "a.conf", ".harness/journal", ".harness/control"):
        (home / name).parent.mkdir(parents=True, exist_ok=True)
        (home / name).write_text("data")
    assert names(directory) == names(directory, "wal/*|db") == {"a/wal/1", "a/db"}
    assert names(directory, "db") == {"a/db"}
    asyncio.run(directory.reset_power_model())
    assert [each.name for each in (home / ".harness").iterdir()] == ["control"]


def test_no_link_leads_out_of_the_directory(tmp_path: Path) -> None:
    (home, directory), outside = directory_in(tmp_path), tmp_path / "outside"
    for folder, name in ((outside, "journal"), (outside, "shared"), (home / "sub", "own")):
        folder.mkdir(exist_ok=True)
        (folder / name).write_text("data")
    (home / "soft").symlink_to(outside / "journal")
    (home / "hard").hardlink_to(outside / "shared")
    (home / ".harness").symlink_to(outside)
    change = corrupt(directory, "delete")
    (home / "sub").rmdir()
    (home / "sub").symlink_to(outside)
    assert not asyncio.run(directory.undo(change))
    assert not names(directory, f"*|../../outside/*|{outside}/*")
    asyncio.run(make("local", tmp_path).wipe("n1"))
    home.symlink_to(outside)
    with pytest.raises(EnvironmentFailed, match="symbolic link"):
        names(directory)
    assert {p.name: p.read_text() for p in outside.iterdir()} == {
        "journal": "data",
        "shared": "data",
    }


def test_a_file_from_before_the_run_is_left_alone(tmp_path: Path) -> None:
    (tmp_path / "older").write_text("data")
    if not int(subprocess.check_output(["stat", "-c", "%W", tmp_path])):
        pytest.skip("the file system records no creation times")
    time.sleep(0.02)  # the resolution of file times
    home, directory = directory_in(tmp_path)
    (tmp_path / "older").rename(home / "older")
    assert not names(directory)
