"""Compares the disk model with a plain page cache, for every way to write and to sync a file."""

import asyncio
import random
import sys
import tempfile

import pytest

from harness.environments.preload.disk_clock_faults import Preloading
from harness.environments.protocol import EnvironmentOptions, ProcessSpec
from harness.errors import UsageError
from tests.environments.preload.conftest import PreloadedDisk, SupervisedDisk
from tests.support.exploration import seeds

pytestmark = [
    pytest.mark.skipif(sys.platform != "linux", reason="the interceptors are for Linux"),
    pytest.mark.slow,
]
PAGE = 4096
INITIAL = b"." * (3 * PAGE)
OPEN = "import mmap\nf, d = os.open('f', os.O_RDWR), os.open('f', os.O_RDWR | os.O_DSYNC)\n"


@pytest.fixture(params=[PreloadedDisk, SupervisedDisk])
def disk(request, tmp_path):
    made = request.param(tmp_path / "a disk")
    (made.data / "f").write_bytes(INITIAL)
    return made


def resized(content, size):
    return content[:size].ljust(size, b"\0")


class Oracle:
    """Keeps a file's whole content twice, and generates the program that changes it."""

    def __init__(self, arm):
        self.cached, self.durable = bytearray(INITIAL), bytearray(INITIAL)
        self.dirty, self.shortest, self.allocated = set(), len(INITIAL), 0
        self.versions, self.lines, self.arm = [], [OPEN], arm

    def write(self, at, data):
        self.cached[at : at + len(data)] = data
        self.dirty.update(range(at // PAGE, (at + len(data) - 1) // PAGE + 1))

    def resize(self, size):
        if size < len(self.cached):
            self.shortest, self.allocated = min(self.shortest, size), 0
            self.dirty.add(size // PAGE)
        elif size > len(self.cached):
            self.allocated = size
        self.cached = resized(self.cached, size)

    def sync(self, first, end, *, fails=False):
        pages = range(first // PAGE, -(-end // PAGE))
        size = max(self.shortest, self.allocated)
        if not fails:
            size = max(size, min(len(self.cached), pages.stop * PAGE))
        self.durable, self.shortest = resized(self.durable[: self.shortest], size), size
        for page in () if fails else self.dirty.intersection(pages):
            part = slice(page * PAGE, min(size, (page + 1) * PAGE))
            self.durable[part] = self.cached[part]
        self.dirty.difference_update(pages)

    def step(self, rng, calls):
        call, size = rng.choice(calls), len(self.cached)
        at, length = rng.choice([size, rng.randrange(size)]), rng.choice([1, 700, 5000])
        if call in ("store", "msync"):
            at = rng.randrange(size) // PAGE * PAGE
            length = min(length, size - at)
        byte = bytes([64 + len(self.lines)])
        self.lines.append(
            {
                "write": f"os.pwrite(f, {byte} * {length}, {at})",
                "dsync": f"os.pwrite(d, {byte} * {length}, {at})",
                "store": f"mmap.mmap(f, {length}, offset={at})[:] = {byte} * {length}",
                "msync": f"mmap.mmap(f, 0).flush({at}, {length})",
                "resize": f"os.ftruncate(f, {at + length})",
                "fsync": "os.fsync(f)",
                "fail": f"os.system({self.arm!r})\ntry: os.fsync(f)\nexcept OSError: pass",
            }[call]
        )
        if call in ("write", "dsync", "store"):
            self.write(at, byte * length)
        if call == "resize":
            self.resize(at + length)
        elif call in ("dsync", "msync"):
            self.sync(at, at + length)
        elif call in ("fsync", "fail"):
            self.sync(0, 100 * PAGE, fails=call == "fail")
        self.versions.append(bytes(self.cached))

    def permits(self, left):
        return len(left) >= self.shortest and all(
            left[i : i + 1] == self.durable[i : i + 1]
            or (
                (i // PAGE in self.dirty or i >= self.shortest)
                and (not left[i] or any(v[i : i + 1] == left[i : i + 1] for v in self.versions))
            )
            for i in range(0, len(left), 97)
        )


@pytest.mark.parametrize(
    "calls",
    [
        ["write", "write", "write", "dsync", "resize", "fsync", "fail"],
        ["write", "store", "store", "msync", "dsync", "resize", "fsync"],
    ],
    ids=["written", "mapped"],
)
def test_random_programs_lose_what_a_plain_page_cache_loses(disk, calls):
    for seed in seeds(10):
        rng, oracle = random.Random(seed), Oracle(disk.machine.script("sync", 1))
        for _ in range(rng.randint(3, 14)):
            oracle.step(rng, calls)
        (disk.data / "f").write_bytes(INITIAL)
        disk.python("\n".join(oracle.lines))
        assert disk.files()["f"] == oracle.cached
        left = disk.cut(rng if seed % 2 else None)["f"]
        assert not disk.bypassed
        is_right = oracle.permits(left) if seed % 2 else left == oracle.durable
        assert is_right, "\n".join([f"seed {seed}", *(line[:70] for line in oracle.lines)])


@pytest.mark.parametrize("rewrite", ["", "m[:1] = b'x'", "os.pwrite(f, b'x', 0)"])
def test_a_mapped_page_must_be_written_again_after_a_failed_sync(disk, rewrite):
    disk.order("sync", 1)
    disk.python(
        f"{OPEN}m = mmap.mmap(f, 0)\nm[:1] = b'x'\ntry: m.flush()\nexcept OSError: pass\n"
        f"{rewrite}\nm.flush()\nm[-1:] = b'y'\nm.flush()"
    )
    left = disk.cut()["f"]
    if "stored its bytes again" in str(disk.bypassed):
        pytest.skip("the kernel does not report dirty pages")
    assert left.strip(b".") == (b"x" + INITIAL[2:] if rewrite else b"") + b"y"


def test_other_stores_after_a_failed_sync_are_a_named_blind_spot(disk):
    disk.order("sync", 1)
    disk.python(
        f"{OPEN}m = mmap.mmap(f, 0)\nm[:1] = b'x'\ntry: m.flush()\nexcept OSError: pass\n"
        "m[-1:] = b'y'\nm.flush()"
    )
    disk.cut()
    assert "'f' is mapped" in disk.bypassed[0]


def test_a_store_can_revert_a_synchronous_write(disk):
    disk.python(f"{OPEN}m = mmap.mmap(f, 0)\nos.write(d, b'x')\nm[:1] = b'.'")
    assert disk.cut()["f"] == b"x" + INITIAL[1:]


def test_a_sync_of_another_file_system_covers_nothing(disk):
    disk.python(f"{OPEN}import ctypes\nos.write(f, b'x')\nctypes.CDLL(None).syncfs(os.pipe()[0])")
    assert disk.cut()["f"] == INITIAL


def test_concurrent_synchronous_appends_all_survive(disk):
    disk.order("slow", 1)
    disk.python("""import threading
f = os.open('f', os.O_WRONLY | os.O_APPEND | os.O_SYNC)
for _ in range(16): threading.Thread(target=os.write, args=(f, b'x' * 3000)).start()""")
    assert disk.order().syncs == 16
    assert disk.cut()["f"] == INITIAL + b"x" * 48_000


def test_pages_reach_the_disk_in_any_order(bench):
    def second_write_survives_alone(seed):
        (bench.data / "f").write_bytes(INITIAL)
        bench.python(f"{OPEN}for page in range(3): os.pwrite(f, b'x', page * {PAGE})")
        return b".x" in bench.cut(random.Random(seed))["f"][::PAGE]

    assert any(map(second_write_survives_alone, range(100)))


def test_tracking_releases_no_file_lock(bench):
    (bench.data / "f").write_bytes(INITIAL)
    output = bench.python(f"""{OPEN}import fcntl
m = mmap.mmap(f, 0)
fcntl.lockf(f, fcntl.LOCK_EX)
os.write(f, b'x'), os.write(os.open('f', os.O_WRONLY), b'y'), m.flush()
if os.fork(): os.wait()
else:
    try: fcntl.lockf(f, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError: print('locked')""")
    assert output == "locked\n"


def test_a_power_loss_follows_no_link(bench, tmp_path):
    for folder in (bench.data / "sub", tmp_path / "mine"):
        folder.mkdir()
        (folder / "f").write_text(folder.name)
    bench.python(
        "open('sub/f', 'w')\nos.remove('sub/f')\nos.rmdir('sub')\nos.symlink('../mine', 'sub')"
    )
    bench.cut()
    assert (tmp_path / "mine" / "f").read_text() == "mine"


def lose_power(disk, code, **declared):
    env = Preloading()
    env.given = EnvironmentOptions(nodes=1, run_dir=disk.data, own={"unsynced": "lost"})
    env.preload()
    env.processes, env.machine = {"n1": "n1"}, lambda process: disk.machine
    asyncio.run(env._declare_files(ProcessSpec(name="n1", node="n1", **declared)))
    disk.python(code)
    loss, _ = asyncio.run(env._discard_unsynced("n1", disk.machine))
    return loss


def test_every_surviving_file_that_was_written_elsewhere_is_named(disk, tmp_path):
    for name in ("changed", "unchanged", "cut"):
        (tmp_path / name).write_text("old")
    code = """os.symlink('../linked', 'link'), os.symlink('..', 'up'), os.mkdir('../tmp')
for name in 'link ../changed ../gone ../tmp/inner ../old ../a.log ../pid /dev/null'.split():
    open(name, 'ab', 0).write(b'x')
open('../unchanged', 'r+'), os.truncate('../cut', 1), os.remove('../gone')
os.rename('../old', '../renamed'), os.rename('../tmp', '../folder')"""
    loss = lose_power(disk, code, ignore_files=["*.log", "up/pid"])
    expected = ["changed", "cut", "folder/inner", "linked", "renamed"]
    assert sorted(loss.untracked) == [str(tmp_path.resolve() / name) for name in expected]


def test_an_ignored_file_of_another_program_is_left_alone(disk):
    disk.python("")
    (disk.data / "f").write_bytes(INITIAL + b"mine")
    assert not lose_power(disk, "", ignore_files=["f"]).bypassed
    assert disk.files()["f"] == INITIAL + b"mine"


def test_a_declared_directory_may_be_on_another_file_system(disk):
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
        (disk.data / "wal").symlink_to(folder)
        code = "f = open('wal/a', 'ab', 0)\nf.write(b'kept'), os.fsync(f), f.write(b'lost')\n"
        loss = lose_power(disk, f"{code}os.remove('wal/a')", data_dirs=["wal"])
        assert (loss.untracked, loss.bypassed) == ((), ())
        assert (disk.data / "wal" / "a").read_bytes() == b"kept"


def test_a_declared_directory_must_not_contain_the_nodes(bench):
    with pytest.raises(UsageError, match="a directory of its own"):
        lose_power(bench, "", data_dirs=[".."])
