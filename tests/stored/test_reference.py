"""Tests that data written by earlier releases loads completely, even after a crash."""

import asyncio
import hashlib
import itertools
import json
import random
import tarfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest
from redis.asyncio import Redis

from targets.engine.serialization.rdb_file import Loader
from targets.memorydb_py.log.format_upgrade import upgrade_data_directory
from targets.memorydb_py.log.scoped_host import LogScopedHost
from targets.memorydb_py.log.store import Meta, Store
from targets.memorydb_py.snapshots.object_store import ShardObjectStore
from tests.stored import LARGE_SAMPLES, NO_LARGE_SAMPLES
from tests.stored.reference_data import AZS, RELEASES, digests, unpack_release_data
from tests.support.exploration import seeds, soak, soak_except
from tests.support.memorydb.crashing_disk import Crash, CrashingDisk, write_files_durably
from tests.targets.memorydb_py.logs import Logs
from tests.targets.memorydb_py.memory_store import MemoryStore
from tests.targets.memorydb_py.shards import SHORT, Shards

LARGE_ARCHIVE = LARGE_SAMPLES / "memorydb-data-d120ed1.tar.xz"
# The first release of each format, and the latest release. `make nightly` tests the others.
RELEASES_IN_CI = ("d120ed1", "8f14c01", "c9740fa9", "f63831ef", RELEASES[-1])


def read_files(folder: Path) -> dict[str, bytes]:
    return {file.name: file.read_bytes() for file in sorted(folder.iterdir())}


class PreloadedShard(Shards):
    """A simulated shard that starts from the log files and snapshots in a folder."""

    def __init__(self, seed: object, folder: Path, **shard_options: Any) -> None:
        self.store = MemoryStore()
        super().__init__(
            seed, options=SHORT, objects=ShardObjectStore(self.store, "s1"), **shard_options
        )
        self.folder = folder
        if (folder / "objects").exists():
            self.store.objects |= read_files(folder / "objects")

    async def load_az_disks(self) -> None:
        """Copy the files of each log replica (AZ) from the folder to its simulated disk."""
        for az in AZS:
            # Assign the AZ to its machine before it starts, so that other processes can find it.
            self.world.places[az] = self.world.machines[f"m{az[2:]}"]
            await write_files_durably(self.world.disk(az), read_files(self.folder / az))

    async def digests(self) -> dict[str, str]:
        """Return the digest of each key, and assert that all nodes have the same digests."""
        await self.settled()
        digests_per_node = []
        for name in self.names:
            connection = await self.connect(name, "READONLY")
            digest_commands, reply = digests(), None
            try:
                while True:
                    reply = await connection.ask(digest_commands.send(reply))
            except StopIteration as end:
                digests_per_node.append(end.value)
        assert all(each == digests_per_node[0] for each in digests_per_node)
        return digests_per_node[0]


@pytest.mark.system
@pytest.mark.parametrize(
    ("release", "state"),
    [
        *((release, "trimmed") for release in RELEASES_IN_CI),  # snapshots and a log
        *(soak(release, "trimmed") for release in RELEASES if release not in RELEASES_IN_CI),
        (RELEASES[0], "whole"),
        *(soak(release, "whole") for release in RELEASES[1:]),
    ],
)
def test_data_of_an_earlier_release_loads_completely(
    release: str, state: str, tmp_path: Path
) -> None:
    """Every node has every key, the log accepts writes, and new snapshots replace the old."""
    folder = unpack_release_data(release, tmp_path) / state
    expected = json.loads((folder / "digests.json").read_text())
    assert len(expected) > 90

    async def scenario(shards: PreloadedShard) -> None:
        await shards.load_az_disks()
        for name in shards.names:
            shards.start_node(name)
        for az in random.Random(release + state).sample(AZS, 3):
            shards.start(az)
            await asyncio.sleep(1)
        assert await shards.digests() == expected
        before = set(shards.store.objects)
        shards.start_snapshotter(every=40)
        connection = await shards.to_primary()
        for i in range(200):
            assert await connection.ask(f"INCR after{i % 10}") == i // 10 + 1
            await asyncio.sleep(0.02)
        async with asyncio.timeout(30):
            while len(shards.store.objects) < 2 or before & set(shards.store.objects):
                await asyncio.sleep(0.1)
        shards.restart_nodes()
        found = await shards.digests()
        assert {key: found[key] for key in expected} == expected
        assert len(found) == len(expected) + 10
        assert not shards.exits

    PreloadedShard(0, folder).run(scenario, begin=False)


@pytest.mark.system
@pytest.mark.parametrize("release", soak_except(RELEASES[2:], *RELEASES_IN_CI[2:]))
def test_functions_are_restored_from_a_released_snapshot(release: str, tmp_path: Path) -> None:
    folder = unpack_release_data(release, tmp_path) / "functions"
    assert not any(b"register_function" in file.read_bytes() for file in folder.glob("az?/*"))
    for file in read_files(folder / "objects").values():
        assert Loader(file).auxiliary[b"memorydb-format"] == b"3"

    async def scenario(shards: PreloadedShard) -> None:
        await shards.load_az_disks()
        for az in AZS:
            shards.start(az)
        for name in shards.names:
            shards.start_node(name)
        assert await shards.digests() == json.loads((folder / "digests.json").read_text())
        assert await (await shards.to_primary()).ask("FCALL answer 0") == 42

    PreloadedShard(0, folder).run(scenario, begin=False)


async def open_log_store(host: Any, disk: Any) -> tuple[Meta, list[Any]]:
    """Open the log on a disk as a log replica does; return its metadata and records."""
    original_disk, host.disk = host.disk, disk
    try:
        await upgrade_data_directory(host, ["s1"], create=False)
        store = Store(LogScopedHost(host, "s1"), AZS, lambda: None)
        await store.open(create=False)
    finally:
        host.disk = original_disk
    return store.meta, [store.read_record(i) for i in range(store.base.index + 1, store.last + 1)]


async def open_and_crash(host: Any, after: int, *, power: bool) -> bool:
    """Open the log and crash after `after` disk operations. Return whether it crashed."""
    try:
        await open_log_store(host, CrashingDisk(host.disk, after))
    except Crash:
        if power:
            host.disk.power_cut()
        return True
    return False


async def crash_at_every_step(host: Any, files: Mapping[str, bytes], *, power: bool) -> int:
    """Assert that opening `files` loses nothing, whichever disk operation a crash follows.

    The recovery from each crash is also crashed after each of its own disk operations. Return the
    number of disk operations of an uninterrupted first start.

    Args:
        power: Whether each crash is also a power cut, which can lose unsynced data.
    """
    await write_files_durably(host.disk, files)
    expected = await open_log_store(host, host.disk)
    assert len(expected[1]) > 30
    for first in itertools.count(1):
        for second in itertools.count(1):
            host.disk.wipe()
            await write_files_durably(host.disk, files)
            if not await open_and_crash(host, first, power=power):
                return first - 1
            crashed_again = await open_and_crash(host, second, power=power)
            assert await open_log_store(host, host.disk) == expected, (first, second)
            if not crashed_again:
                break
    raise AssertionError


@pytest.mark.slow
@pytest.mark.parametrize("power", [soak(False), True])
@pytest.mark.parametrize("state", [soak("whole"), "trimmed"])
@pytest.mark.parametrize("release", soak_except(RELEASES, *RELEASES_IN_CI))
def test_a_crash_after_any_step_of_opening_loses_nothing(
    release: str, state: str, power: bool, tmp_path: Path
) -> None:
    files = read_files(unpack_release_data(release, tmp_path) / state / "az2")

    async def scenario(logs: Logs) -> None:
        done: asyncio.Future[int] = asyncio.get_running_loop().create_future()

        async def main(host: Any) -> None:
            try:
                done.set_result(await crash_at_every_step(host, files, power=power))
            except BaseException as e:
                done.set_exception(e)

        logs.world.start("az2", logs.world.machines["m2"], main)
        assert await done >= (6 if release == "d120ed1" else 2)
        # The upgrade leaves a `meta` file behind, because release d120ed1 would erase a folder
        # without that file if it were started again.
        assert ("meta" in logs.world.disk("az2").names()) == (release == "d120ed1")
        assert not any("set aside" in line or "wiped" in line for line in logs.lines)

    Logs(0).run(scenario, begin=False)


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(2, 40))
def test_machine_failures_during_a_format_upgrade_lose_no_data(seed: int, tmp_path: Path) -> None:
    """Log replicas (AZs) are killed or lose power while they first open the old data.

    The failures come at random times.

    One AZ may therefore have files in the current format while another still has the old format.
    """
    rng = random.Random(seed)
    folder = unpack_release_data("d120ed1", tmp_path) / rng.choice(["whole", "trimmed"])

    async def scenario(shards: PreloadedShard) -> None:
        await shards.load_az_disks()
        for _ in range(20):
            az = rng.choice(AZS)
            if az not in shards.azs or shards.azs[az].state == "dead":
                shards.start(az)
            await asyncio.sleep(rng.random() * rng.choice([0.003, 0.03, 0.3]))
            if rng.random() < 0.5:
                shards.world.power_off(shards.azs[az].machine)
            else:
                shards.world.kill(shards.azs[az])
        for az in AZS:
            if az not in shards.azs or shards.azs[az].state == "dead":
                shards.start(az)
        for name in shards.names:
            shards.start_node(name)
        assert await shards.digests() == json.loads((folder / "digests.json").read_text())
        assert not shards.exits
        assert not any("wiped" in line for line in shards.lines)

    PreloadedShard(seed, folder).run(scenario, begin=False)


async def read_value(client: Redis, key: bytes, kind: str) -> Any:
    """Return a key's value in the form from which the large archive's digests were computed."""
    match kind:
        case "string":
            return await client.get(key)
        case "hash":
            return sorted((await client.hgetall(key)).items())
        case "list":
            return await client.lrange(key, 0, -1)
        case "set":
            return sorted(await client.smembers(key))
        case "zset":
            return await client.zrange(key, 0, -1, withscores=True)
    groups = [sorted(group.items()) for group in await client.xinfo_groups(key)]
    return await client.xrange(key), groups, (await client.xinfo_stream(key))["last-generated-id"]


@pytest.mark.system
@pytest.mark.soak
@pytest.mark.skipif(not LARGE_ARCHIVE.exists(), reason=NO_LARGE_SAMPLES)
def test_large_database_of_the_first_release_loads_completely(tmp_path: Path) -> None:
    """The database has 4,361 keys of all types. Its log is trimmed, so it needs the snapshots."""
    with tarfile.open(LARGE_ARCHIVE) as packed:
        packed.extractall(tmp_path)
    expected = json.loads((tmp_path / "data" / "digest-old.json").read_text())

    async def scenario(shards: PreloadedShard) -> None:
        await shards.load_az_disks()
        for az in AZS:
            shards.start(az)
        shards.start_node("n1")
        await shards.settled()
        found = {}
        async with Redis(host="n1@operator", port=6379) as client:
            async for key in client.scan_iter(count=1000):
                kind = (await client.type(key)).decode()
                value = await read_value(client, key, kind)
                expires = await client.execute_command("PEXPIRETIME", key)
                text = repr((kind, value, expires)).encode()
                found[key.decode("latin1")] = hashlib.sha1(text).hexdigest()[:12]
        assert found == expected

    PreloadedShard(0, tmp_path / "data", nodes=1).run(scenario, begin=False)
