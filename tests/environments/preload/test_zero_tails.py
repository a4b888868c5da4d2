"""Tests where a power loss on ext4 leaves zeros, under the library and the supervisor."""

import random
import sys
from collections.abc import Sequence
from pathlib import Path

import pytest

from harness.environments.preload import journal, power
from harness.environments.preload.audit import FileStat
from harness.environments.preload.dirty_ranges import PAGE_BYTES
from tests.environments.preload.conftest import DropUnsynced, PreloadedDisk, SupervisedDisk

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the library is for Linux")


@pytest.mark.parametrize("is_ext4", [True, False])
def test_zeros_fill_the_last_synced_block_behind_a_whole_write(is_ext4: bool) -> None:
    rng, with_zeros = random.Random(1), 0
    for _ in range(1000):
        synced = rng.choice((0, PAGE_BYTES, rng.randrange(3 * PAGE_BYTES)))
        syncing = synced + rng.choice((0, rng.randint(1, 900)))
        appends = [rng.randint(1, 3000) for _ in range(rng.randint(1, 4))]
        size, name = syncing + sum(appends), b"log".hex()
        lines = f"B 1\nC 2 7 {name}\nS 3 7 {synced}\nA 5 7 {syncing} {len(appends)} 4"
        cache = journal.replay_journal(lines, is_ext4=is_ext4)
        loss = power.plan_power_loss("d", cache, {"log": FileStat(7, size)}, rng)
        if zeros := loss.zero_tails.get("log"):
            with_zeros += 1
            assert len(appends) > 1
            assert size - loss.bytes == syncing
            assert zeros < PAGE_BYTES
            assert syncing + zeros == min(size, -(-syncing // PAGE_BYTES) * PAGE_BYTES)
    assert with_zeros > 20 if is_ext4 else not with_zeros


class LeaveZeros(DropUnsynced):
    """Makes a power loss discard every unsynced change, and leave zeros wherever it can."""

    def randint(self, least: int, most: int) -> int:
        return least

    def choice[T](self, seq: Sequence[T]) -> T:
        return seq[-1]


PROGRAM = """
import ctypes
def start(name, flags=os.O_APPEND):
    fd = os.open(name, os.O_WRONLY | os.O_CREAT | flags)
    os.write(fd, b'a' * 50), os.write(fd, b'a' * 50), os.fsync(fd)
    return fd
def append(fd, *sizes):
    for size in sizes:
        os.write(fd, b'b' * size)
append(start('short'), 10, 20)
append(start('long', 0), 3000, 3000)
append(start('single'), 10)
os.close(start('stream'))
libc = ctypes.CDLL(None)
libc.fopen.restype = ctypes.c_void_p
stream = ctypes.c_void_p(libc.fopen(b'stream', b'a'))
for _ in range(2):
    libc.fputs(b'bbb', stream), libc.fflush(stream)
"""


@pytest.mark.slow
@pytest.mark.parametrize("kind", [PreloadedDisk, SupervisedDisk])
def test_only_appends_that_wait_for_a_sync_become_zeros(
    kind: type[PreloadedDisk], tmp_path: Path
) -> None:
    disk, zeros = kind(tmp_path / "data"), {"short": 30, "long": 3996, "stream": 6}
    disk.python(PROGRAM)
    left = disk.cut(LeaveZeros(), ext4=True)
    assert left == {name: b"a" * 100 + bytes(zeros.get(name, 0)) for name in (*zeros, "single")}
    assert disk.zero_tails == zeros
    disk.python("")
    assert disk.cut(LeaveZeros(), ext4=True) == left
    assert not disk.zero_tails


DIES_DURING_SYNC = """
import signal
fd = os.open('log', os.O_WRONLY | os.O_APPEND)
os.write(fd, b'b'), os.write(fd, b'b')
if not os.fork():
    signal.setitimer(signal.ITIMER_REAL, 0.2)
    os.fsync(fd)
os.wait()
"""


@pytest.mark.slow
def test_appends_whose_sync_has_begun_are_spared(bench: PreloadedDisk) -> None:
    (bench.data / "log").write_bytes(b"a" * 100)
    bench.order("slow", 60_000)
    bench.python(DIES_DURING_SYNC)
    assert bench.cut(LeaveZeros(), ext4=True) == {"log": b"a" * 100}
