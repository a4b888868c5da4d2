"""A loss of power keeps all that was synced, and may lose all that was not."""

from __future__ import annotations

import itertools
import random
import sys
import tempfile
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.environments.preload.conftest import PreloadedDisk
from tests.support.exploration import amount

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the library is for Linux")
NAMES = st.sampled_from(["a", "b c", "d'\né"])
SIZES = st.sampled_from([0, 1, 300, 512, 1500])
CALLS = st.one_of(
    st.tuples(st.sampled_from(["append", "overwrite", "cut", "anew"]), NAMES, SIZES),
    st.tuples(st.just("rename"), NAMES, NAMES),
    st.tuples(st.sampled_from(["sync", "sync", "remove", "sync-folder"]), NAMES, st.none()),
)


class File:
    def __init__(self) -> None:
        self.now = self.synced = b""
        self.had = [b""]  # since its last sync

    def becomes(self, content: bytes) -> None:
        self.now = content
        self.had.append(content)


class Model:
    """Generates a program, and tracks the data that the program has synced.

    Attributes:
        names: The directory entries after each change since the last durable change.
        changed: The file that each of those changes named.
    """

    def __init__(self) -> None:
        self.names: list[dict[str, File]] = [{}]
        self.changed: list[File | None] = [None]
        self.lines: list[str] = []

    def rename(self, old: str | None, new: str | None) -> None:
        names = dict(self.names[-1])
        file = File() if old is None else names.pop(old)
        self.names.append(names | ({} if new is None else {new: file}))
        self.changed.append(None if new is None else file)

    def settle(self, upto: int) -> None:
        del self.names[:upto], self.changed[:upto]
        self.changed[0] = None

    def call(self, what: str, name: str, other) -> None:
        if name not in self.names[-1]:
            self.rename(None, name)
            self.lines.append(f"open({name!r}, 'ab').close()")
        file, fill = self.names[-1][name], bytes([65 + len(self.lines) % 26])
        if what == "append":
            file.becomes(file.now + fill * other)
            self.lines.append(f"open({name!r}, 'ab', 0).write({fill} * {other})")
        elif what == "overwrite":
            file.becomes(fill * other + file.now[other:])
            self.lines.append(f"open({name!r}, 'r+b', 0).write({fill} * {other})")
        elif what == "anew":
            file.becomes(b"")
            file.becomes(fill * other)
            self.lines.append(f"open({name!r}, 'wb', 0).write({fill} * {other})")
        elif what == "cut":
            file.becomes(file.now[:other])
            self.lines.append(f"os.truncate({name!r}, {len(file.now)})")
        elif what == "sync":
            file.synced, file.had = file.now, [file.now]
            self.settle(max(i for i, its in enumerate(self.changed) if not i or its is file))
            self.lines.append(f"os.fdatasync(os.open({name!r}, os.O_RDONLY))")
        elif what == "sync-folder":
            self.settle(len(self.names) - 1)
            self.lines.append("os.fsync(os.open('.', os.O_RDONLY))")
        elif what == "remove":
            self.rename(name, None)
            self.lines.append(f"os.remove({name!r})")
        elif name != other:
            self.rename(name, other)
            self.lines.append(f"os.rename({name!r}, {other!r})")


def is_valid_after_power_loss(content: bytes, file: File) -> bool:
    """Return whether each byte is one that the file had there since its last sync, and none is
    missing that it had all the time."""
    had = (
        any(its[i : i + 1] == content[i : i + 1] for its in file.had) for i in range(len(content))
    )
    return all(had) and len(content) >= min(map(len, file.had))


@settings(max_examples=amount(25, 300))
@given(st.lists(CALLS, min_size=3, max_size=14), st.none() | st.integers(0, 1000))
def test_files_after_power_loss_match_the_model(calls, seed: int | None) -> None:
    model = Model()
    for call in calls:
        model.call(*call)
    with tempfile.TemporaryDirectory() as folder:
        bench = PreloadedDisk(Path(folder) / "data")
        bench.python("\n".join(model.lines))
        left = bench.cut(None if seed is None else random.Random(seed))
        assert not bench.bypassed
        if seed is None:
            assert left == {name: file.synced for name, file in model.names[0].items()}
        assert any(
            names.keys() == left.keys()
            and all(is_valid_after_power_loss(left[n], names[n]) for n in left)
            for names in model.names
        )
        bench.python("")
        assert bench.cut() == left, "what a machine finds when it starts is on its disk"


class SurvivingChanges(random.Random):
    """Decides how many changes survive a power loss: these counts in turn, then the last again."""

    def __init__(self, *counts: int) -> None:
        super().__init__()
        self._counts = itertools.chain(counts, itertools.repeat(counts[-1]))

    def randint(self, least: int, most: int) -> int:
        return min(next(self._counts), most)

    def choice(self, seq):
        return seq[-1]


def test_an_append_is_torn_at_a_sector(bench: PreloadedDisk) -> None:
    sizes = set()
    for sectors in range(4):
        (bench.data / "log").write_bytes(b"x" * 700)
        bench.python("open('log', 'ab', 0).write(b'y' * 1000)")
        sizes.add(len(bench.cut(SurvivingChanges(sectors))["log"]))
    assert sizes == {700, 1024, 1536, 1700}


@pytest.mark.parametrize(("ext4", "left"), [(True, b"new"), (False, b"")])
def test_a_file_that_replaces_another_without_a_sync_may_be_empty_on_xfs(
    bench: PreloadedDisk, ext4: bool, left: bytes
) -> None:
    found = set()
    for names, data in itertools.product((0, 1, 9), (0, 9)):
        (bench.data / "temp").unlink(missing_ok=True)
        (bench.data / "conf").write_bytes(b"old")
        bench.python("open('temp', 'wb', 0).write(b'new')\nos.rename('temp', 'conf')")
        found.add(bench.cut(SurvivingChanges(names, data), ext4=ext4)["conf"])
    assert {b"old", left} <= found <= {b"old", b"new", left}


SYNCS_TWICE = """
fd = os.open('log', os.O_WRONLY | os.O_APPEND | os.O_CREAT)
os.write(fd, b'a' * 5000)
try:
    os.fsync(fd)
except OSError as e:
    print(e.strerror)
os.write(fd, b'b' * 100)
os.fsync(fd)
"""


def test_sync_after_a_failed_sync_falsely_succeeds(bench: PreloadedDisk) -> None:
    bench.order("sync", 1)
    assert bench.python(SYNCS_TWICE) == "Input/output error\n"
    assert bench.files() == {"log": b"a" * 5000 + b"b" * 100}
    assert bench.cut() == {"log": bytes(4096) + b"a" * 904 + b"b" * 100}


@pytest.mark.parametrize(
    "code",
    [
        "os.write(os.open('f', os.O_WRONLY | os.O_CREAT | os.O_DSYNC), b'kept')",
        "os.pwritev(os.open('f', os.O_WRONLY | os.O_CREAT), [b'kept'], 0, os.RWF_DSYNC)",
        "open('f', 'wb', 0).write(b'kept')\nimport ctypes\nctypes.CDLL(None).syncfs(0)\n"
        "open('f', 'ab', 0).write(b' and lost')",
        "import mmap\nopen('f', 'wb', 0).write(b'kept')\nmmap.mmap(-1, 4096).flush()\n"
        "mmap.mmap(os.open('f', os.O_RDWR), 4).flush()",
    ],
)
def test_what_is_synced_in_other_ways_stays(bench: PreloadedDisk, code: str) -> None:
    bench.python(code)
    assert bench.cut() == {"f": b"kept"}


def test_a_file_comes_back_with_its_folder(bench: PreloadedDisk) -> None:
    (bench.data / "old").mkdir()
    (bench.data / "old" / "a").write_bytes(b"a")
    bench.python("os.remove('old/a')\nos.rmdir('old')")
    assert bench.cut() == {"old/a": b"a"}


def test_data_written_before_the_run_survives_power_loss(bench: PreloadedDisk) -> None:
    (bench.data / "f").write_bytes(b"old")
    bench.python("")
    (bench.data / "f").write_bytes(b"from a backup")
    bench.order("begin")
    assert bench.cut() == {"f": b"from a backup"}


def test_files_elsewhere_are_left_alone(bench: PreloadedDisk) -> None:
    beside = Path(f"{bench.data}-beside")
    bench.order("write", 1)
    bench.python(f"open({str(beside)!r}, 'wb', 0).write(b'mine')")
    bench.cut()
    assert beside.read_bytes() == b"mine"


def test_a_journal_that_can_not_be_written_is_noticed(bench: PreloadedDisk) -> None:
    bench.python("os.remove('.harness/journal')\nos.fsync(os.open('f', os.O_RDWR | os.O_CREAT))")
    assert bench.order().unrecorded
