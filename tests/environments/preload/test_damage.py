"""The record of what a power loss did to each file of a real process, and its copies."""

import asyncio
import random
import sys

import pytest

from harness.environments.preload import copying, journal, power
from harness.environments.preload.audit import FileStat
from harness.history.event_types.damaged_files import FileDamaged
from harness.history.file_damage import Damage
from harness.results.disk_evidence import MAX_COPY_BYTES
from tests.environments.preload.conftest import PreloadedDisk, SupervisedDisk
from tests.support.environments.file_damage import assert_record_matches

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(sys.platform != "linux", reason="the interceptors are for Linux"),
]

CALLS = """
def put(name, data, at=None, sync=False):
    fd = os.open(name, os.O_WRONLY | os.O_CREAT | (os.O_APPEND if at is None else 0))
    os.write(fd, data) if at is None else os.pwrite(fd, data, at)
    sync and os.fsync(fd)
    os.close(fd)
def sync_folder():
    os.fsync(os.open('.', os.O_RDONLY))
"""
SYNCED_LOG = "put('log', b'a' * 100, sync=True)"
BUGS = {
    "an unsynced log": (
        "put('log', b'a'); sync_folder(); put('log', b'b'); put('log', b'c')",
        "log",
        {"missing": ("file-sync",), "lost_bytes": 3, "never_synced": True, "waiting_writes": 3},
    ),
    "the tail of a correct log": (
        f"{SYNCED_LOG}; put('log', b'b')",
        "log",
        {"never_synced": False, "waiting_writes": 1, "later_changes": 0, "trimmed": ()},
    ),
    "a rename before the sync": (
        "put('tmp', b'abc'); os.rename('tmp', 'dump'); sync_folder()",
        "dump",
        {"missing": ("sync-before-rename",), "renamed_from": "tmp", "size_after": 0},
    ),
    "an append after a correct rename": (
        "put('tmp', b'a', sync=True); os.rename('tmp', 'log'); sync_folder(); put('log', b'b')",
        "log",
        {"missing": ("file-sync",), "renamed_from": None, "size_after": 1},
    ),
    "an append after the rename of an empty file": (
        "put('tmp', b''); os.rename('tmp', 'log'); sync_folder(); put('log', b'b')",
        "log",
        {"missing": ("file-sync",), "renamed_from": None},
    ),
    "an unsynced directory": (
        f"{SYNCED_LOG}; put('tmp', b'abc', sync=True); os.rename('tmp', 'dump')\n"
        "os.truncate('log', 0); put('log', b'', sync=True)",
        "dump",
        {"missing": ("directory-sync",), "undone": "rename", "trimmed": ("log",)},
    ),
    "a log that is trimmed too early": (
        f"{SYNCED_LOG}; put('dump', b'abc'); sync_folder()\n"
        "os.truncate('log', 0); put('log', b'', sync=True)",
        "dump",
        {"missing": ("file-sync",), "size_before": 3, "size_after": 0, "trimmed": ("log",)},
    ),
    "an append after a correct rotation": (
        f"{SYNCED_LOG}; put('new', b''); os.remove('log'); sync_folder(); put('new', b'b')",
        "new",
        {"missing": ("file-sync",), "later_changes": 0, "trimmed": ()},
    ),
    "a header that is overwritten in place": (
        f"{SYNCED_LOG}; put('log', b'12345678', at=4)",
        "log",
        {"overwritten": True, "reverted_bytes": 8, "reverted_at": 4, "lost_bytes": 0},
    ),
    "a removal": (
        f"{SYNCED_LOG}; os.remove('log')",
        "log",
        {"undone": "removal", "size_before": None, "size_after": 100},
    ),
}


@pytest.fixture(params=[PreloadedDisk, SupervisedDisk])
def disk(request, tmp_path) -> PreloadedDisk:
    return request.param(tmp_path / "a disk")


@pytest.mark.parametrize("bug", BUGS)
def test_the_record_names_the_file_and_the_missing_call(disk, bug: str) -> None:
    code, name, expected = BUGS[bug]
    disk.python(CALLS + code)
    before = disk.files()
    assert_record_matches(damage_of(disk), before, disk.files())
    assert list(disk.damage) == [name]
    assert {field: getattr(disk.damage[name], field) for field in expected} == expected


def damage_of(disk: PreloadedDisk, *args, **options) -> dict[str, FileDamaged]:
    disk.cut(*args, **options)
    return disk.damage


def test_a_file_that_was_synced_before_an_earlier_power_loss_is_not_new(bench) -> None:
    bench.python(CALLS + SYNCED_LOG)
    bench.cut()
    bench.python(CALLS + "put('log', b'b')")
    assert not damage_of(bench)["log"].never_synced


def test_changes_after_a_rename_that_ext4_wrote_back_lack_only_a_sync(bench) -> None:
    bench.python(
        f"{CALLS}{SYNCED_LOG}; put('tmp', b'abc'); os.rename('tmp', 'log'); sync_folder()\n"
        "put('log', b'x', at=0); put('log', b'tail')"
    )
    event = damage_of(bench, ext4=True)["log"]
    assert (event.missing, event.reverted_bytes, event.lost_bytes) == (("file-sync",), 1, 4)


def random_call(rng: random.Random) -> str:
    name, other = rng.sample("abc", 2)
    data = f"bytes([{rng.randint(1, 255)}]) * {rng.choice((1, 300, 5000))}"
    call = rng.choice(
        [
            *[f"put({name!r}, {data})"] * 3,
            f"put({name!r}, {data}, sync=True)",
            f"put({name!r}, {data}, at=0)",
            f"os.truncate({name!r}, os.path.getsize({name!r}) // 2)",
            f"os.rename({name!r}, {other!r})",
            f"put('tmp', {data}); os.rename('tmp', {name!r})",
            f"os.remove({name!r})",
            "sync_folder()",
        ]
    )
    return f"try: {call}\nexcept FileNotFoundError: pass\n"


def test_the_record_and_the_copies_agree_with_the_files(disk) -> None:
    seen = set()
    for seed in range(10):
        rng = random.Random(seed)
        disk.python(CALLS + "".join(random_call(rng) for _ in range(16)))
        before = disk.files()
        after = disk.cut(rng, ext4=seed % 2 == 0, copy=True)
        assert not disk.bypassed
        assert_record_matches(disk.damage, before, after)
        assert {each.name: (each.before, each.after) for each in disk.copies} == {
            name: (before.get(name), after.get(name)) for name in disk.damage
        }
        seen.update(call for each in disk.damage.values() for call in each.missing)
    assert seen == {"file-sync", "sync-before-rename", "directory-sync"}


def test_nothing_is_stated_after_a_bypass() -> None:
    lines = f"B 1\nC 2 7 {b'log'.hex()}\n"
    files = {"log": FileStat(7, 10)}
    assert power.plan_power_loss("d", journal.replay_journal(lines), files, None).damage
    loss = power.plan_power_loss("d", journal.replay_journal(f"{lines}Z 3 0\n"), files, None)
    assert (bool(loss.bypassed), loss.damage) == (True, ())


def test_a_failed_sync_is_recorded() -> None:
    cache = journal.replay_journal(f"B 1\nC 2 7 {b'log'.hex()}\nD 3 1 0\nF 4 7 4096\nS 5 7 5000\n")
    (damage,) = power.plan_power_loss("d", cache, {"log": FileStat(7, 5000)}, None).damage
    assert (damage.event.sync_failed, damage.event.reverted_bytes) == (True, 4096)


def test_a_large_file_is_copied_around_its_damage(bench) -> None:
    size = 3 * MAX_COPY_BYTES
    bench.python(f"{CALLS}put('log', bytes({size}), sync=True); put('log', b'tail')")
    bench.cut(copy=True)
    (copies,) = bench.copies
    assert copies.first == size + 4 - MAX_COPY_BYTES
    assert copies.before == copies.after + b"tail"
    assert len(copies.before) - copies.margin == MAX_COPY_BYTES


@pytest.mark.parametrize("name", ["link", "folder/private"])
def test_no_copy_follows_a_symbolic_link(bench, tmp_path, name: str) -> None:
    (tmp_path / "private").write_text("x")
    (bench.data / "link").symlink_to(tmp_path / "private")
    (bench.data / "folder").symlink_to(tmp_path)
    event = FileDamaged(node="n1", file=name, size_before=1, size_after=1, missing=("file-sync",))
    assert asyncio.run(copying.run_with_copies(bench.machine, ":", [Damage(name, event)])) == []
