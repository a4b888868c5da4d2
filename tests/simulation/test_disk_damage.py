"""The record of what a power cut did to each file of a simulated disk."""

import contextlib
import random
from collections.abc import Coroutine
from typing import Any

from harness.history.event_types.damaged_files import FileDamaged
from harness.simulation.disk import SimulatedDisk
from tests.support.environments.file_damage import assert_record_matches


class InstantDisk(SimulatedDisk):
    """A disk whose syncs take no time, so that it needs no event loop."""

    def __init__(self, seed: int) -> None:
        super().__init__(None, "n1", random.Random(seed), lambda line: None)
        self.fails = False

    async def _wait_for_fsync(self) -> bool:
        return self.fails

    def files(self) -> dict[str, bytes]:
        return {name: self.read(name) for name in self.names()}

    def cut(self) -> dict[str, FileDamaged]:
        before, cut = self.files(), self.power_cut()
        damage = {each.name: each.event for each in cut.damage}
        assert_record_matches(damage, before, self.files())
        for name in damage:
            assert cut.contents(name, slice(None)) == (before.get(name), self.files().get(name))
        return damage


def finish(sync: Coroutine[Any, Any, None]) -> None:
    with contextlib.suppress(StopIteration):
        sync.send(None)


def random_call(disk: InstantDisk, rng: random.Random) -> None:
    name, other = rng.sample("abc", 2)
    disk.fails = rng.random() < 0.1
    calls = [
        *[lambda: disk.append(name, rng.randbytes(rng.randint(1, 9)))] * 4,
        lambda: disk.truncate(name, disk.size(name) // 2),
        lambda: disk.rename(name, other),
        lambda: disk.remove(name),
        lambda: finish(disk.fsync(name)),
        lambda: finish(disk.fsync_dir()),
    ]
    with contextlib.suppress(OSError):
        rng.choice(calls)()


def test_the_record_agrees_with_the_files() -> None:
    seen = set()
    for seed in range(500):
        disk, rng = InstantDisk(seed), random.Random(seed)
        for _ in range(3):
            for _ in range(12):
                random_call(disk, rng)
            seen.update(call for each in disk.cut().values() for call in each.missing)
    assert seen == {"file-sync", "sync-before-rename", "directory-sync"}


def test_a_snapshot_that_was_renamed_unsynced_names_the_trimmed_log() -> None:
    seen = set()
    for seed in range(20):
        disk = InstantDisk(seed)
        disk.append("log", b"abc")
        finish(disk.fsync("log"))
        disk.append("tmp", b"snapshot")
        disk.rename("tmp", "dump")
        finish(disk.fsync_dir())
        disk.truncate("log", 0)
        finish(disk.fsync("log"))
        seen.update((e.file, e.missing, e.renamed_from, e.trimmed) for e in disk.cut().values())
    assert seen == {("dump", ("sync-before-rename",), "tmp", ("log",))}
