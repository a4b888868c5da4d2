"""Compares the fault `full-disk` with a tmpfs that is really full."""

import resource
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.conftest import skip_unless_available
from tests.environments.preload.conftest import PreloadedDisk, SupervisedDisk

pytestmark = [
    pytest.mark.skipif(sys.platform != "linux", reason="the library is for Linux"),
    pytest.mark.build,  # it compiles a program, and needs user namespaces
]

# The differences that docs/reference/disks-and-clocks.md lists.
DIFFERENCES = {"hole", "freed"}
SUPERVISOR_DIFFERENCES = DIFFERENCES | {"sendfile", "copy_file_range", "splice"}


@pytest.fixture(scope="module", params=["cc", "musl-gcc"])
def program(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> str:
    skip_unless_available(shutil.which(request.param) is not None, f"{request.param} is missing")
    path = str(tmp_path_factory.mktemp("full-disk") / "program")
    subprocess.run([request.param, Path(__file__).with_name("full_disk.c"), "-o", path], check=True)
    return path


def by_way(output: str) -> dict[str, str]:
    return dict(line.split(" ", 1) for line in output.splitlines())


@pytest.fixture(scope="module")
def on_tmpfs(program: str, tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    """The program's results on a full tmpfs, which exists only in a private mount namespace."""
    if resource.getpagesize() != 4096:
        pytest.skip("the blocks of this machine's tmpfs are larger than those of the fault")
    mount = 'mount -t tmpfs -o size=1m,huge=never none "$0"'
    unshare, folder = ["unshare", "--map-root-user", "--mount"], tmp_path_factory.mktemp("tmpfs")
    skip_unless_available(
        shutil.which("unshare") is not None
        and subprocess.run([*unshare, "sh", "-c", mount, folder], check=False).returncode == 0,
        "cannot mount a tmpfs in a user namespace",
    )
    script = f'{mount} && cd "$0" && "$1" prepare && ! head -c 2000000 /dev/zero >filler && "$1"'
    argv = [*unshare, "sh", "-c", script, folder, program]
    return by_way(subprocess.run(argv, capture_output=True, text=True, check=True).stdout)


@pytest.mark.parametrize(
    ("kind", "differences"),
    [(PreloadedDisk, DIFFERENCES), (SupervisedDisk, SUPERVISOR_DIFFERENCES)],
    ids=["library", "supervisor"],
)
def test_writes_end_as_on_a_full_tmpfs(
    kind: type[PreloadedDisk],
    differences: set[str],
    program: str,
    on_tmpfs: dict[str, str],
    tmp_path: Path,
) -> None:
    disk = kind(tmp_path / "data")
    disk.run(program, "prepare")
    disk.order("flush")
    synced = disk.files()
    disk.order("write", 1)
    injected = by_way(disk.run(program))
    assert injected["write"].startswith("96 -1:ENOSPC size=8192 position=8192 ")
    differing = {way: (found, on_tmpfs[way]) for way, found in injected.items()}
    differing = {way: pair for way, pair in differing.items() if pair[0] != pair[1]}
    assert differing.keys() == differences, differing
    # The journal knows the accepted bytes: only those of the synchronous write are durable.
    durable = synced | {"dsync": disk.files()["dsync"]}
    assert (disk.cut(), disk.bypassed) == (durable, ())
