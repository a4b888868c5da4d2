"""Tests that a simulated power loss undoes exactly the unsynced changes of a program.

This must hold for every libc function that the program uses. If a call bypasses the preloaded
library, the power loss must report the bypass instead. The program is `calls.c`, which performs the
steps that its arguments name.
"""

import asyncio
import os
import random
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from harness.environments.preload import inspection, power
from harness.environments.preload.audit import UNOBSERVED_SYNCS_REASON
from harness.environments.preload.disk_clock_faults import Preloading
from harness.environments.processes import ProcessManager
from harness.environments.protocol import EnvironmentOptions
from tests.conftest import skip_unless_available
from tests.environments.preload.conftest import DropUnsynced, PreloadedDisk
from tests.support.environments.power_loss import (
    DIRECTORY_CHANGES,
    DUPS,
    INITIAL_FILES,
    OPENS,
    SYNCS,
    UNSYNCED_PROGRAMS,
    WRITES,
    run_then_lose_power,
)
from tests.support.exploration import seeds

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the library is for Linux")


@pytest.fixture(
    scope="module",
    params=["cc", pytest.param("musl-gcc", marks=[pytest.mark.build, pytest.mark.soak])],
)
def program(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> str:
    skip_unless_available(shutil.which(request.param) is not None, f"{request.param} is missing")
    path, source = tmp_path_factory.mktemp("calls") / "calls", Path(__file__).with_name("calls.c")
    flags = ["-O1", "-D_FORTIFY_SOURCE=2", "-D_FILE_OFFSET_BITS=64"]
    subprocess.run([request.param, *flags, source, "-o", path], check=True)
    return str(path)


@pytest.mark.slow
def test_a_change_without_a_sync_is_undone(bench: PreloadedDisk, program: str) -> None:
    for steps in UNSYNCED_PROGRAMS:
        changed, surviving, bypassed = run_then_lose_power(bench, program, f"listen {steps}")
        assert changed != INITIAL_FILES, steps
        assert (surviving, bypassed) == (INITIAL_FILES, ""), steps


@pytest.mark.slow
def test_random_call_sequences_revert_to_the_last_sync(bench: PreloadedDisk, program: str) -> None:
    for rng in map(random.Random, seeds(6)):
        steps = [rng.choice(OPENS), rng.choice(DUPS), *rng.sample(WRITES, 2), rng.choice(SYNCS)]
        synced, surviving, bypassed = run_then_lose_power(
            bench, program, " ".join(["listen", *steps])
        )
        assert (surviving, bypassed) == (synced, ""), steps
        steps += [rng.choice(DUPS), *rng.sample(WRITES, 2), rng.choice(DIRECTORY_CHANGES)]
        assert run_then_lose_power(bench, program, " ".join(["listen", *steps]))[1:] == (
            synced,
            "",
        ), steps


@pytest.mark.slow
def test_synced_changes_survive_power_loss(bench: PreloadedDisk, program: str) -> None:
    for steps in (
        *(f"open-dsync {how}" for how in ("write", "pwritev", "dprintf", "sendfile", "splice")),
        "open mmap fsync",
        "tmpfile write link-temporary fsync",
        *(f"{how} sync-folder" for how in DIRECTORY_CHANGES),
    ):
        changed, surviving, bypassed = run_then_lose_power(bench, program, f"listen {steps}")
        assert (surviving, bypassed) == (changed, ""), steps


def test_a_stream_that_seeks_back_overwrites(bench: PreloadedDisk, program: str) -> None:
    for how in ("fseek", "rewind", "fsetpos"):
        surviving = run_then_lose_power(
            bench, program, f"fopen-anew fgetpos fwrite fsync {how} fprintf"
        )[1]
        assert surviving["a"] == b"XY", how


def test_a_temporary_file_loses_its_unsynced_data(bench: PreloadedDisk, program: str) -> None:
    for how in ("mkstemp", "mkostemp", "mkstemps", "mkostemps"):
        found = run_then_lose_power(bench, program, f"{how} write rename-temporary sync-folder")
        assert found[1:] == (INITIAL_FILES | {"a": b""}, ""), how


BYPASSES = {
    "listen open-append write raw-fsync": "synced a file with a direct system call",
    "listen open-append write fsync write raw-fdatasync": "synced a file with a direct system call",
    "listen open-append write raw-fsync-in-child": "synced a file with a direct system call",
    "listen open-append raw-open-dsync write": "synced a file with a direct system call",
    "listen open write raw-pwrite": "changed a data file with a direct system call",
    "open write aio_fsync": "asynchronous I/O",
    "open-dsync fdopen fputs": "'a' was written through stdio with O_SYNC",
    "raw-open write": "'a' was changed",
    "raw-open write open-append write": "'a' was changed",
    "open raw-write": "'a' was changed",
    "open-append raw-ftruncate": "'a' was truncated",
    "raw-create write": "'c' was created or renamed",
    "raw-rename": "'a' was created or renamed",
    "raw-unlink": "'a' was removed or replaced",
}


@pytest.mark.slow
def test_after_a_bypass_nothing_is_undone_and_the_reason_is_given(
    bench: PreloadedDisk, program: str
) -> None:
    for steps, reason in BYPASSES.items():
        changed, surviving, bypassed = run_then_lose_power(bench, program, steps)
        assert reason in bypassed, steps
        assert surviving == changed, steps


def test_io_uring_is_a_bypass_unless_it_only_serves_epoll(
    bench: PreloadedDisk, program: str
) -> None:
    if bench.run(program, "ring-epoll_ctl"):
        pytest.skip("this kernel refuses io_uring")
    assert run_then_lose_power(bench, program, "ring-epoll_ctl listen open write")[1:] == (
        INITIAL_FILES,
        "",
    )
    for steps in ("ring-fsync", "raw-ring listen", "listen raw-ring"):
        assert "io_uring" in run_then_lose_power(bench, program, steps)[2], steps


def test_a_direct_sync_is_remembered_after_a_power_loss(bench: PreloadedDisk, program: str) -> None:
    run_then_lose_power(bench, program, "listen open raw-fsync")
    # This direct fsync is not observed, because direct system calls are watched only after
    # `listen`.
    bench.run(program, "open-append", "write", "raw-fsync")
    assert bench.cut()["a"] == b"aaaaXY"
    assert bench.bypassed


def test_renaming_a_directory_is_not_a_bypass(bench: PreloadedDisk) -> None:
    (bench.data / "old").mkdir()
    (bench.data / "old" / "a").write_bytes(b"a")
    bench.python("os.rename('old/', 'new')\nopen('new/a', 'ab', 0).write(b'lost')")
    assert (bench.cut(), bench.bypassed) == ({"new/a": b"a"}, ())


def test_writing_to_a_file_opened_before_the_run_is_not_a_bypass(bench: PreloadedDisk) -> None:
    begin = bench.machine.script("begin")
    bench.python(f"f = open('a', 'ab', 0)\nf.write(b'a')\nos.system({begin!r})\nf.write(b'lost')")
    assert (bench.cut(), bench.bypassed) == ({"a": b"a"}, ())


def test_an_injected_bit_flip_is_not_a_bypass(tmp_path: Path) -> None:
    (tmp_path / "data").mkdir()
    bench = PreloadedDisk(tmp_path / "data" / "az1")
    (bench.data / "a").write_bytes(b"aaaa")
    os.utime(bench.data / "a", (1, 1))
    bench.python("")
    assert ProcessManager(tmp_path, [], lambda: 0).damage("az1", 0.5) == "a"
    assert bench.cut() != {"a": b"aaaa"}
    assert not bench.bypassed


def test_a_file_written_by_the_harness_is_not_a_bypass(bench: PreloadedDisk) -> None:
    bench.python("")
    (bench.data / "password.conf").write_bytes(b"x")
    data = str(bench.data)
    listed = subprocess.check_output(["sh", "-c", inspection.inspect_script(data)], text=True)
    assert power.plan_power_loss(
        data, *inspection.parse_inspection(listed), DropUnsynced()
    ).bypassed
    assert not power.plan_power_loss(
        data, *inspection.parse_inspection(listed), DropUnsynced(), {"password.conf"}
    ).bypassed


def test_without_seccomp_a_server_that_never_syncs_counts_as_a_bypass(
    bench: PreloadedDisk, program: str
) -> None:
    """Without a seccomp filter, direct system calls are invisible, so syncs may have been
    missed."""
    env = Preloading()
    env.given = EnvironmentOptions(nodes=1, run_dir=bench.data)
    for steps, bypassed in (("write", (UNOBSERVED_SYNCS_REASON,)), ("write fsync write", ())):
        (bench.data / "a").write_bytes(b"a")
        bench.run(program, "forbid-seccomp", "listen", "open-append", *steps.split())
        loss, _ = asyncio.run(env._discard_unsynced("n1", bench.machine))
        assert loss.bypassed == bypassed
